//! Uses linearizable buckets in every protocol, whichever programs the nodes run.

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_types::Bucket;
use dynamo_types::limits::LINEARIZABLE_REDIS_DATABASES_FROM as DATABASE;
use dynamo_versioning::Dot;
use serde_json::json;

use super::{BUCKET, COMMAND_WITHIN, Upgrade};
use crate::caller::Route;
use crate::calls::Operation::{Claim, Get, Put, PutIf};
use crate::calls::{Key, Kind, Precondition, Reply};
use crate::cluster::nodes;
use crate::http::Query;
use crate::redis::{self, Connection, Value};

const OBJECTS: &str = ":locks";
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

impl Upgrade<'_> {
    /// Replaces one key through every node, each time on the condition of the last version, and counts
    /// with a script. So every program continues what the other one has decided.
    pub(super) async fn continue_lasting_keys(&mut self) -> Result<()> {
        let mut caller = self.run.patient_caller(Query::default());
        let baton = Key::object(OBJECTS, "baton");
        for node in nodes() {
            let last = self.lasting.baton.map_or(Precondition::Absent, Precondition::Version);
            let reply = caller.call(node, &baton, PutIf(1, last)).await?;
            ensure!(reply.is_applied, "{node} answers a put of {} with {reply:?}", baton.name);
            self.lasting.baton = reply.version;

            let before = match self.lasting.count {
                0 => Value::Nil,
                count => Value::BulkString(count.to_string().into()),
            };
            let script = redis::line(format!("EVAL {COUNT} 1 count"));
            let reply = self.connect(node).await?.call(script).await?;
            ensure!(reply == before, "{node} answers a script with {reply:?}");
            self.lasting.count += 1;
        }
        Ok(())
    }

    /// A node on a busy machine may take longer to answer `SELECT` than a caller waits.
    async fn connect(&self, node: HostIndex) -> Result<Connection> {
        let address =
            self.run.cluster.redis().get(node).context("the node does not serve Redis")?;
        let mut connection = redis::connect(address).await?;
        let reply = connection.call(redis::line(format!("SELECT {DATABASE}"))).await?;
        ensure!(reply == Value::Okay, "{node} answers SELECT with {reply:?}");
        Ok(connection)
    }

    /// Fails unless the node creates a new key exactly once, in every protocol.
    pub(super) async fn serves_linearizable(&self, node: HostIndex, key: &str) -> Result<()> {
        let mut caller = self.run.patient_caller(Query::default());
        let (object, create) = (Key::object(OBJECTS, key), PutIf(1, Precondition::Absent));
        let (first, second) =
            (caller.call(node, &object, create).await?, caller.call(node, &object, create).await?);
        let is_created_once =
            first.is_applied && !second.is_applied && first.version == second.version;
        ensure!(
            is_created_once,
            "it answers two creations over HTTP with {first:?} and {second:?}"
        );

        let string = Key::typed(DATABASE, Kind::String, key);
        let commands = [Claim(1, None), Claim(2, None), Get].map(|it| (string.clone(), it));
        let replies = redis::perform(&mut self.connect(node).await?, &commands).await;
        let expected = [Reply::applied(true), Reply::applied(false), Reply::showing([1])].map(Ok);
        ensure!(replies == expected, "it answers a Redis client with {replies:?}");

        let mut native = caller.through(Route::NewClient(self.run.cluster.native_target(node)));
        native.call(node, &object, Put(2)).await?;
        let values = native.call(node, &object, Get).await?.values;
        ensure!(values == [2], "it answers a native get with {values:?}");

        let replace = ["put", OBJECTS, key, "command", "--if-present"];
        let command = &self.old_command;
        self.run.cluster.run_command(command, node, &replace, COMMAND_WITHIN).await.map(drop)
    }

    /// Fails unless the command of the last release lists buckets of both kinds, with their settings.
    pub(super) async fn old_command_lists_buckets(&self, node: HostIndex) -> Result<()> {
        let (address, command) = (self.run.cluster.address(node)?, &self.old_command);
        for bucket in [OBJECTS, BUCKET] {
            let settings = json!({ "expiry_ms": 86_400_000 });
            self.run.http.put_bucket(address, &Bucket::parse(bucket)?, settings).await?;
        }
        for words in [&["bucket", "list"][..], &["bucket", "list", "--all"]] {
            let listed = self.run.cluster.run_command(command, node, words, COMMAND_WITHIN).await?;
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
}
