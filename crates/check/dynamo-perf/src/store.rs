//! One interface to every store and protocol, so that one loop measures them all.
//!
//! `dynamo` has the native client and HTTP, and `light_http` has cheap gets over HTTPS. `grpc` is for
//! etcd, `cql` for Cassandra, and `resp` for all Redis servers. `swaps` does compare-and-set.

#[cfg(feature = "cassandra")]
pub(crate) mod cql;
#[cfg(not(feature = "cassandra"))]
pub(crate) mod cql_disabled;
pub(crate) mod dynamo;
pub(crate) mod grpc;
pub(crate) mod light_http;
pub(crate) mod resp;
pub(crate) mod swaps;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;

#[cfg(not(feature = "cassandra"))]
pub(crate) use cql_disabled as cql;

/// A server that hangs must not hang the run. The native client gives up earlier by itself.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
/// The requests in one write of a client that pipelines. A server still answers them one by one.
pub(crate) const PIPELINE: u64 = 16;

/// Failures are counted by their text, so it should have no details.
pub(crate) type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// A connection to a store, which implements the operations that its loads need. The first argument
/// is the operation's number in its load, which chooses the server if the protocol does not. The
/// second is the number of the record.
pub(crate) trait Store: Send + Sync {
    fn put(&self, _: u64, _: u64, _: Bytes) -> impl Future<Output = Outcome> + Send {
        async { Err("this client has no put".into()) }
    }

    /// The length of the record's value, if it has one.
    fn get(&self, _: u64, _: u64) -> impl Future<Output = Outcome<Option<usize>>> + Send {
        async { Err("this client has no get".into()) }
    }

    fn delete(&self, _: u64, _: u64) -> impl Future<Output = Outcome> + Send {
        async { Err("this client has no delete".into()) }
    }
}

/// What to do with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Put,
    Delete,
    /// Fails unless the record has a value of the right length.
    Get,
    /// Fails if the record has a value.
    GetDeleted,
}

/// One operation of a load. A get takes only the expected length from `value`.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) turn: u64,
    pub(crate) action: Action,
    pub(crate) record: u64,
    pub(crate) value: Bytes,
}

/// Any [`Store`], as a trait object.
pub(crate) trait Driver: Send + Sync {
    /// Performs a request, and checks what a get returns.
    fn perform(&self, request: Request) -> BoxFuture<'_, Outcome>;
}

impl<S: Store> Driver for S {
    fn perform(&self, Request { turn, action, record, value }: Request) -> BoxFuture<'_, Outcome> {
        Box::pin(async move {
            match action {
                Action::Put => self.put(turn, record, value).await,
                Action::Delete => self.delete(turn, record).await,
                Action::Get => check(self.get(turn, record).await?, Some(value.len())),
                Action::GetDeleted => check(self.get(turn, record).await?, None),
            }
        })
    }
}

fn check(found: Option<usize>, expected: Option<usize>) -> Outcome {
    match (found, expected) {
        _ if found == expected => Ok(()),
        (None, _) => Err("value missing".into()),
        (Some(_), None) => Err("deleted value returned".into()),
        (Some(_), Some(_)) => Err("wrong length".into()),
    }
}

/// Locks state that callers share. A caller's panic is reported where its load ends.
pub(crate) fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Maps the numbers below `records` to all records, out of order, so that no storage engine profits
/// from sorted input. The factor is a prime above the largest number of records.
pub(crate) fn scattered(number: u64, records: u64) -> u64 {
    number * 2_654_435_761 % records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_get_succeeds_only_with_the_expected_value() {
        assert!(check(Some(3), Some(3)).is_ok() && check(None, None).is_ok());
        for (found, expected) in [(None, Some(3)), (Some(2), Some(3)), (Some(3), None)] {
            assert!(check(found, expected).is_err(), "{found:?} for {expected:?}");
        }
    }

    #[test]
    fn a_pass_visits_every_record_once() {
        for records in [1, 2, 1000, 1024, 4097] {
            let mut visited: Vec<u64> = (0..records).map(|turn| scattered(turn, records)).collect();
            visited.sort_unstable();
            assert!(visited.into_iter().eq(0..records), "{records} records");
        }
    }
}
