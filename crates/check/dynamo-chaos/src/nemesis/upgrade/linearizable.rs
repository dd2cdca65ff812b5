//! Uses linearizable buckets in every protocol, whichever programs the nodes run.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_types::{Bucket, Key, ObjectName};
use dynamo_versioning::Dot;
use serde_json::json;

use super::{BUCKET, COMMAND_WITHIN, UpgradeNemesis};
use crate::cluster::nodes;
use crate::http::{Precondition, Versioned};
use crate::redis::{self, Value};

const OBJECTS: &str = ":locks";
const VALUE: Bytes = Bytes::from_static(b"value");
/// Loses increments unless it is atomic. It has no spaces, which separate the words of a command.
const COUNT: &str = "return(redis.call('SET',KEYS[1],(redis.call('GET',KEYS[1])or(0))+1,'GET'))";

/// What the linearizable keys hold that last through the whole upgrade.
#[derive(Debug, Default)]
pub(super) struct Lasting {
    /// The version of the key that every node replaces in turn.
    baton: Option<Dot>,
    /// How often a script has counted.
    count: u64,
}

impl UpgradeNemesis<'_> {
    /// Replaces one key through every node, each time on the condition of the last version, and counts
    /// with a script. So every program continues what the other one has decided.
    pub(super) async fn continue_lasting_keys(&mut self) -> Result<()> {
        let name = object("baton")?;
        for node in nodes() {
            let last = self.lasting.baton.map_or(Precondition::Absent, Precondition::Version);
            let address = self.cluster.address(node)?;
            match self.http.change_if(address, &name, Some(VALUE), Some(last)).await? {
                Versioned::Stored(version) => self.lasting.baton = Some(version),
                answer @ (Versioned::Read(_)
                | Versioned::Deleted
                | Versioned::ConditionFailed(_)
                | Versioned::Other(_)) => bail!("{node} answers a put of {name} with {answer:?}"),
            }

            let before = match self.lasting.count {
                0 => Value::Nil,
                count => Value::BulkString(count.to_string().into()),
            };
            let replies = self.ask_database(node, &[format!("EVAL {COUNT} 1 count")]).await?;
            ensure!(replies == [Value::Okay, before], "{node} answers a script with {replies:?}");
            self.lasting.count += 1;
        }
        Ok(())
    }

    /// Fails unless the node creates a new key exactly once, in every protocol.
    pub(super) async fn serves_linearizable(&self, node: HostIndex, key: &str) -> Result<()> {
        let (address, name) = (self.cluster.address(node)?, object(key)?);
        let create =
            || self.http.change_if(address, &name, Some(VALUE), Some(Precondition::Absent));
        let answers = [create().await?, create().await?];
        let is_created_once = matches!(
            answers,
            [Versioned::Stored(new), Versioned::ConditionFailed(Some(found))] if new == found
        );
        ensure!(is_created_once, "it answers two creations over HTTP with {answers:?}");

        let lines =
            [format!("SET {key} first NX"), format!("SET {key} second NX"), format!("GET {key}")];
        let replies = self.ask_database(node, &lines).await?;
        let expected = [Value::Okay, Value::Okay, Value::Nil, Value::BulkString(b"first".into())];
        ensure!(replies == expected, "it answers a Redis client with {replies:?}");

        let target = self.cluster.native_target(node);
        let (client, value) = (target.connect().await?, Bytes::from_static(b"native"));
        client.put(&name.bucket, &name.key, value.clone()).only_at(target.id).send().await?;
        let found = client.get(&name.bucket, &name.key).only_at(target.id).send().await?;
        let values: Vec<Bytes> = found.siblings.into_iter().map(|sibling| sibling.value).collect();
        ensure!(values == [value], "it answers a native get with {values:?}");

        let replace = ["put", OBJECTS, key, "command", "--if-present"];
        let command = &self.releases.old_command;
        self.cluster.run_command(command, node, &replace, COMMAND_WITHIN).await.map(drop)
    }

    /// Fails unless the command of the last release lists buckets of both kinds, with their settings.
    pub(super) async fn old_command_lists_buckets(&self, node: HostIndex) -> Result<()> {
        let (address, command) = (self.cluster.address(node)?, &self.releases.old_command);
        for bucket in [OBJECTS, BUCKET] {
            let settings = json!({ "expiry_ms": 86_400_000 });
            self.http.put_bucket(address, &Bucket::parse(bucket)?, settings).await?;
        }
        for words in [&["bucket", "list"][..], &["bucket", "list", "--all"]] {
            let listed = self.cluster.run_command(command, node, words, COMMAND_WITHIN).await?;
            let line = words.join(" ");
            for bucket in [OBJECTS, BUCKET] {
                ensure!(
                    listed.contains(bucket),
                    "the old `dynamo {line}` omits {bucket}:\n{listed}"
                );
            }
        }
        Ok(())
    }

    /// Selects a linearizable database and sends commands. The first reply is that to `SELECT`.
    async fn ask_database(&self, node: HostIndex, lines: &[String]) -> Result<Vec<Value>> {
        let address = self.cluster.redis().get(node).context("it serves no Redis clients")?;
        let mut commands = vec![redis::line("SELECT 100")];
        commands.extend(lines.iter().map(redis::line));
        Ok(redis::connect(address).await?.pipeline(&commands).await?)
    }
}

fn object(key: &str) -> Result<ObjectName> {
    Ok(ObjectName { bucket: Bucket::parse(OBJECTS)?, key: Key::new(key.to_owned())? })
}
