//! Asks one node of the new program for linearizable buckets, in every protocol.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_client::{GetError, PutError};
use dynamo_messages::Invalid;
use dynamo_types::{Bucket, Key, ObjectName};
use redis::Value;
use serde_json::json;

use super::{BUCKET, COMMAND_WITHIN, UpgradeNemesis};
use crate::http::{Answer, Precondition, Versioned};
use crate::typed::connection::Connection;

const OBJECTS: &str = ":locks";
const VALUE: Bytes = Bytes::from_static(b"value");
/// A clear refusal names what is missing.
const REASON: &str = "format 4";

impl UpgradeNemesis<'_> {
    /// Fails unless the node refuses reads and writes because of the cluster's format.
    pub(super) async fn refuses_linearizable(&self, node: HostIndex) -> Result<()> {
        let (address, name) = (self.cluster.address(node)?, object(node)?);
        let get = self.http.get_versioned(address, &name).await?;
        for answer in [get, self.create(node).await?] {
            let refusal = Versioned::Other(Answer::Problem("unsupported".to_owned()));
            ensure!(answer == refusal, "it answers {answer:?} over HTTP");
        }

        // If `SELECT` fails, the connection stays in database 0, where the commands succeed.
        let replies = self.lock_twice(node).await?;
        let is_refusal = |reply: &Value| {
            let Value::ServerError(error) = reply else { return false };
            error.details().is_some_and(|text| text.contains(REASON))
        };
        let is_refused = is_refusal(&replies[0]) || replies[1..].iter().all(is_refusal);
        ensure!(is_refused, "it answers a Redis client with {replies:?}");

        let target = self.cluster.native_target(node);
        let client = target.connect().await?;
        let is_clear = |reason: &Invalid, detail: &str| {
            *reason == Invalid::Unsupported && detail.contains(REASON)
        };
        let get = client.get(&name.bucket, &name.key).only_at(target.id).send().await;
        ensure!(
            matches!(&get, Err(GetError::Invalid { reason, detail }) if is_clear(reason, detail)),
            "it answers a native get with {get:?}"
        );
        let put = client.put(&name.bucket, &name.key, VALUE).only_at(target.id).send().await;
        ensure!(
            matches!(&put, Err(PutError::Invalid { reason, detail }) if is_clear(reason, detail)),
            "it answers a native put with {put:?}"
        );
        Ok(())
    }

    /// Fails unless the node creates each key exactly once. The keys are those of the refused
    /// writes, which thus must have left nothing.
    pub(super) async fn serves_linearizable(&self, node: HostIndex) -> Result<()> {
        let answers = [self.create(node).await?, self.create(node).await?];
        let is_created_once = matches!(
            answers,
            [Versioned::Stored(new), Versioned::ConditionFailed(Some(found))] if new == found
        );
        ensure!(is_created_once, "it answers two creations over HTTP with {answers:?}");

        let replies = self.lock_twice(node).await?;
        let expected = [Value::Okay, Value::Okay, Value::Nil, Value::BulkString(b"first".into())];
        ensure!(replies == expected, "it answers a Redis client with {replies:?}");

        let (target, name) = (self.cluster.native_target(node), object(node)?);
        let (client, value) = (target.connect().await?, Bytes::from_static(b"native"));
        client.put(&name.bucket, &name.key, value.clone()).only_at(target.id).send().await?;
        let found = client.get(&name.bucket, &name.key).only_at(target.id).send().await?;
        let values: Vec<Bytes> = found.siblings.into_iter().map(|sibling| sibling.value).collect();
        ensure!(values == [value], "it answers a native get with {values:?}");
        Ok(())
    }

    /// The last release cannot decode the names of linearizable buckets. Its command must list the
    /// other buckets, although these have data and settings.
    pub(super) async fn old_command_lists_buckets(&self, node: HostIndex) -> Result<()> {
        let (address, command) = (self.cluster.address(node)?, &self.releases.old_command);
        for bucket in [OBJECTS, BUCKET] {
            let settings = json!({ "expiry_ms": 86_400_000 });
            self.http.put_bucket(address, &Bucket::parse(bucket)?, settings).await?;
        }
        for words in [&["bucket", "list"][..], &["bucket", "list", "--all"]] {
            let listed = self.cluster.run_command(command, node, words, COMMAND_WITHIN).await?;
            let line = words.join(" ");
            ensure!(listed.contains(BUCKET), "the old `dynamo {line}` omits {BUCKET}:\n{listed}");
        }
        Ok(())
    }

    async fn create(&self, node: HostIndex) -> Result<Versioned> {
        let (address, name) = (self.cluster.address(node)?, object(node)?);
        Ok(self.http.change_if(address, &name, Some(VALUE), Some(Precondition::Absent)).await?)
    }

    /// Returns the replies to `SELECT`, two `SET NX` and `GET`.
    async fn lock_twice(&self, node: HostIndex) -> Result<Vec<Value>> {
        let address = self.cluster.redis().get(node).context("it serves no Redis clients")?;
        let lines = [
            "SELECT 100".to_owned(),
            format!("SET {node} first NX"),
            format!("SET {node} second NX"),
            format!("GET {node}"),
        ];
        let send = move || Connection::open_without_greeting(address)?.pipeline(&lines);
        tokio::task::spawn_blocking(send).await?
    }
}

fn object(node: HostIndex) -> Result<ObjectName> {
    Ok(ObjectName { bucket: Bucket::parse(OBJECTS)?, key: Key::new(node.to_string())? })
}
