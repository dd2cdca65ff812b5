//! Performs one operation over any interface, and checks what a get returns.

use std::time::Duration;

use bytes::Bytes;
use dynamo_bench::http::HttpTarget;
use dynamo_bench::target::{get_kind, put_kind};
use dynamo_bench::workload::key_of;
use dynamo_client::{Bucket, Client, DeleteError, Key};

use super::callers::scattered;
use super::cql::Cql;
use super::grpc::Grpc;
use super::light_http::{LightHttp, PIPELINE};
use super::resp::Resp;
use super::swaps::{HOT_RECORD, Link, Swaps};

/// A server that hangs must not hang the trial. The native client gives up earlier by itself.
pub(super) const TIMEOUT: Duration = Duration::from_secs(15);

/// What to do with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Put,
    Delete,
    /// Fails unless the record has a value of the right length.
    Get,
    /// Fails if the record has a value.
    GetDeleted,
}

/// A connection to a store.
#[derive(Debug, Clone)]
pub(super) enum Driver {
    Native(Client, Bucket),
    Http(HttpTarget, Bucket),
    /// Only for gets.
    LightHttp(LightHttp, Bucket),
    Etcd(Grpc),
    /// Only for puts and gets.
    Cassandra(Cql),
    /// Only for puts and gets.
    Redis(Resp, RedisPut),
    /// Only for puts and gets, each of which stands for a pipeline on several of the records.
    Pipelined {
        resp: Resp,
        records: u64,
    },
    /// Only for puts, each of which is one attempt at a compare-and-set.
    Swaps {
        swaps: Swaps,
        is_hot: bool,
    },
}

/// What a put sends over the Redis protocol.
#[derive(Debug, Clone, Copy)]
pub(super) enum RedisPut {
    Set,
    SetOnTwoDisks,
    /// In place of a put, one of a dozen commands on counters and collections.
    Mixed,
}

impl Driver {
    /// Compare-and-set over this connection, if it speaks the store's own protocol.
    pub(super) fn swaps(&self) -> Option<Swaps> {
        Some(Swaps::new(match self {
            Self::Native(client, _) => {
                Link::Native(client.clone(), Bucket::parse(":bench").expect("a valid name"))
            }
            Self::Etcd(grpc) => Link::Etcd(grpc.clone()),
            Self::Http(..)
            | Self::LightHttp(..)
            | Self::Cassandra(_)
            | Self::Redis(..)
            | Self::Pipelined { .. }
            | Self::Swaps { .. } => {
                return None;
            }
        }))
    }

    /// The operations that one action stands for.
    pub(super) fn operations(&self) -> u64 {
        if matches!(self, Self::LightHttp(..) | Self::Pipelined { .. }) { PIPELINE } else { 1 }
    }

    /// Performs an action. `turn` chooses the server if the protocol does not. A get takes only the
    /// expected length from `value`. An error is returned as its kind, and a swap that lost as `false`.
    pub(super) async fn perform(
        &self,
        turn: u64,
        action: Action,
        record: u64,
        value: Bytes,
    ) -> Result<bool, String> {
        let operation = async {
            if let Self::Swaps { swaps, is_hot } = self {
                return swaps.attempt(turn, if *is_hot { HOT_RECORD } else { record }, value).await;
            }
            match action {
                Action::Put => self.put(turn, record, value).await,
                Action::Delete => self.delete(turn, record).await,
                Action::Get => check(self.get(turn, record).await?, Some(value.len())),
                Action::GetDeleted => check(self.get(turn, record).await?, None),
            }
            .map(|()| true)
        };
        tokio::time::timeout(TIMEOUT, operation).await.map_err(|_| "timed out".to_owned())?
    }

    async fn put(&self, turn: u64, record: u64, value: Bytes) -> Result<(), String> {
        let key = key_of(record);
        match self {
            Self::Native(client, bucket) => {
                let stored = client.put(bucket, &key, value).send().await;
                stored.map(drop).map_err(|error| put_kind(&error).to_owned())
            }
            Self::Http(http, bucket) => http.put(turn, bucket, &key, value, None).await.map(drop),
            Self::LightHttp(..) => unreachable!("the light client only gets"),
            Self::Swaps { .. } => unreachable!("`perform` makes the swaps"),
            Self::Cassandra(cql) => cql.put(key.as_bytes(), &value).await,
            Self::Etcd(grpc) => grpc.put(turn, key.as_bytes(), &value).await,
            Self::Pipelined { resp, records } => {
                resp.set(pipeline_keys(record, *records), &value).await.map_err(|it| it.to_string())
            }
            Self::Redis(resp, put) => {
                let sent = match put {
                    RedisPut::Set => resp.set([key], &value).await,
                    RedisPut::SetOnTwoDisks => resp.set_on_two_disks(key.as_bytes(), &value).await,
                    RedisPut::Mixed => resp.mixed(turn, record).await,
                };
                sent.map_err(|error| error.to_string())
            }
        }
    }

    async fn delete(&self, turn: u64, record: u64) -> Result<(), String> {
        let key = key_of(record);
        match self {
            Self::Native(client, bucket) => {
                let deleted = client.delete(bucket, &key).send().await;
                deleted.map(drop).map_err(|error| delete_kind(&error).to_owned())
            }
            Self::Http(..) | Self::LightHttp(..) | Self::Redis(..) | Self::Pipelined { .. } => {
                unreachable!("only a fill deletes, and it uses the native protocol")
            }
            Self::Swaps { .. } => unreachable!("`perform` makes the swaps"),
            Self::Cassandra(_) => unreachable!("only a fill deletes, and Cassandra has no fill"),
            Self::Etcd(grpc) => grpc.delete(turn, key.as_bytes()).await,
        }
    }

    /// The length of the record's value, if it has one.
    async fn get(&self, turn: u64, record: u64) -> Result<Option<usize>, String> {
        let key = key_of(record);
        match self {
            Self::Native(client, bucket) => {
                let object = client.get(bucket, &key).send().await;
                let object = object.map_err(|error| get_kind(&error).to_owned())?;
                Ok(object.siblings.first().map(|sibling| sibling.value.len()))
            }
            Self::Http(http, bucket) => http.value_length(turn, bucket, &key).await,
            Self::LightHttp(light, bucket) => {
                light.get(turn, bucket, record).await.map(Some).map_err(|error| error.to_string())
            }
            Self::Swaps { .. } => unreachable!("`perform` makes the swaps"),
            Self::Cassandra(cql) => cql.get(key.as_bytes()).await,
            Self::Etcd(grpc) => grpc.get(turn, key.as_bytes()).await,
            Self::Redis(resp, _) => resp.get([key]).await.map_err(|it| it.to_string()),
            Self::Pipelined { resp, records } => {
                resp.get(pipeline_keys(record, *records)).await.map_err(|it| it.to_string())
            }
        }
    }
}

/// The keys of one pipeline. They are different if there are enough records.
fn pipeline_keys(record: u64, records: u64) -> impl Iterator<Item = Key> {
    (0..PIPELINE).map(move |place| key_of((record + scattered(place, records)) % records))
}

fn check(found: Option<usize>, expected: Option<usize>) -> Result<(), String> {
    match (found, expected) {
        _ if found == expected => Ok(()),
        (None, _) => Err("value missing".to_owned()),
        (Some(_), None) => Err("deleted value returned".to_owned()),
        (Some(_), Some(_)) => Err("wrong length".to_owned()),
    }
}

fn delete_kind(error: &DeleteError) -> &'static str {
    match error {
        DeleteError::Read(error) => get_kind(error),
        DeleteError::Write(error) => put_kind(error),
    }
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn a_get_succeeds_only_with_the_expected_value() {
        assert_eq!((check(Some(3), Some(3)), check(None, None)), (Ok(()), Ok(())));
        for (found, expected) in [(None, Some(3)), (Some(2), Some(3)), (Some(3), None)] {
            assert!(check(found, expected).is_err(), "{found:?} for {expected:?}");
        }
    }
}
