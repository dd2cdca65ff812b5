//! Performs single operations.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use dynamo_client::{Bucket, Client, Context, GetError, Key, PutError};
use hyper::header::HeaderValue;

use crate::http::HttpTarget;
use crate::workload::{Class, key_of};

/// Bounds a compare-and-set loop, far above the races that a popular key loses among 64 callers.
const SWAP_ATTEMPTS_MAX: u32 = 1000;
const CONDITION_FAILED: &str = "condition failed";

/// The last context that was seen for each record, for puts that must replace something. Bounded by
/// the number of records.
type Contexts<T> = Mutex<BTreeMap<u64, T>>;

/// A cluster, and how the benchmark reaches it.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) bucket: Bucket,
    pub(crate) protocol: Protocol,
    /// Whether puts carry the last context that was seen for their key.
    pub(crate) with_contexts: bool,
}

/// The protocol in use.
#[derive(Debug)]
pub(crate) enum Protocol {
    Native(Client, Contexts<Context>),
    Http(HttpTarget, Contexts<HeaderValue>),
}

impl Target {
    /// Performs an operation. `turn` spreads operations over the nodes if the protocol does not. An
    /// error is returned as its kind.
    pub(crate) async fn perform(
        &self,
        turn: u64,
        class: Class,
        record: u64,
        value: Bytes,
    ) -> Result<(), String> {
        let key = key_of(record);
        match class {
            Class::Read => self.get(turn, record, &key).await,
            Class::Update | Class::Insert => self.put(turn, record, &key, value).await,
            Class::ReadModifyWrite if self.bucket.is_linearizable() => {
                for _ in 0..SWAP_ATTEMPTS_MAX {
                    match self.swap(turn, &key, value.clone()).await {
                        Err(kind) if kind == CONDITION_FAILED || kind == "HTTP 412" => {}
                        outcome => return outcome,
                    }
                }
                Err(CONDITION_FAILED.to_owned())
            }
            Class::ReadModifyWrite => {
                self.get(turn, record, &key).await?;
                self.put(turn, record, &key, value).await
            }
        }
    }

    /// Reads a key of a linearizable bucket, and writes it with that context as the condition.
    async fn swap(&self, turn: u64, key: &Key, value: Bytes) -> Result<(), String> {
        match &self.protocol {
            Protocol::Native(client, _) => {
                let seen = client.get(&self.bucket, key).await.map_err(|error| get_kind(&error))?;
                let put = client.put(&self.bucket, key, value).context(seen.context);
                put.await.map(drop).map_err(|error| put_kind(&error).to_owned())
            }
            Protocol::Http(http, _) => {
                let context = http.get(turn, &self.bucket, key).await?.ok_or("no context")?;
                http.put(turn, &self.bucket, key, value, Some(context)).await.map(drop)
            }
        }
    }

    async fn get(&self, turn: u64, record: u64, key: &Key) -> Result<(), String> {
        match &self.protocol {
            Protocol::Native(client, contexts) => {
                let object = client.get(&self.bucket, key).send().await;
                let object = object.map_err(|error| get_kind(&error).to_owned())?;
                self.remember(contexts, record, Some(object.context));
            }
            Protocol::Http(http, contexts) => {
                let context = http.get(turn, &self.bucket, key).await?;
                self.remember(contexts, record, context);
            }
        }
        Ok(())
    }

    async fn put(&self, turn: u64, record: u64, key: &Key, value: Bytes) -> Result<(), String> {
        match &self.protocol {
            Protocol::Native(client, contexts) => {
                let mut put = client.put(&self.bucket, key, value);
                if let Some(context) = recall(contexts, record) {
                    put = put.context(context);
                }
                let stored = put.send().await.map_err(|error| put_kind(&error).to_owned())?;
                self.remember(contexts, record, Some(stored.context));
            }
            Protocol::Http(http, contexts) => {
                let context = recall(contexts, record);
                let context = http.put(turn, &self.bucket, key, value, context).await?;
                self.remember(contexts, record, context);
            }
        }
        Ok(())
    }

    fn remember<T>(&self, contexts: &Contexts<T>, record: u64, context: Option<T>) {
        if let (true, Some(context)) = (self.with_contexts, context) {
            let mut contexts = contexts.lock().unwrap_or_else(PoisonError::into_inner);
            contexts.insert(record, context);
        }
    }
}

fn recall<T: Clone>(contexts: &Contexts<T>, record: u64) -> Option<T> {
    contexts.lock().unwrap_or_else(PoisonError::into_inner).get(&record).cloned()
}

/// The name under which a report counts this error of a get.
pub fn get_kind(error: &GetError) -> &'static str {
    match error {
        GetError::Invalid { .. } => "invalid",
        GetError::NotEnoughReplicas { .. } => "not enough replicas",
        GetError::Overloaded { .. } => "overloaded",
        GetError::StorageFailed => "storage failed",
        GetError::Unreachable => "unreachable",
        GetError::TimedOut => "timed out",
        _ => "other",
    }
}

/// The name under which a report counts this error of a put.
pub fn put_kind(error: &PutError) -> &'static str {
    match error {
        PutError::Invalid { .. } => "invalid",
        PutError::NotEnoughReplicas { .. } => "not enough replicas",
        PutError::Overloaded { .. } => "overloaded",
        PutError::StorageFull => "storage full",
        PutError::StorageFailed => "storage failed",
        PutError::Unreachable => "unreachable",
        PutError::OutcomeUnknown { .. } => "outcome unknown",
        PutError::ConditionFailed { .. } => CONDITION_FAILED,
        _ => "other",
    }
}
