//! The read-modify-write loop over several keys of one group: a snapshot, and then a conditional commit.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use dynamo_messages::{Invalid, SiblingReply};
use dynamo_types::{Bucket, Expiry, Key};

use super::CommitEntry;
use super::modify::{ATTEMPTS_DEFAULT, back_off};
use crate::client::Client;
use crate::clock;
use crate::error::{CommitError, TransactError};
use crate::version::{Condition, Version};

/// A transaction under construction: see [`Client::transact`]. Await it to run it.
#[must_use = "nothing is read or written until it is awaited"]
pub struct Transact<F> {
    client: Client,
    bucket: Bucket,
    keys: Vec<Key>,
    change: F,
    timeout: Option<Duration>,
    attempts_max: u32,
}

/// The result of a [`Transact`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transacted {
    /// The values that the function received in its last call, in the order of the keys.
    pub read: Vec<Option<Bytes>>,
    /// The version of each put, in the order in which the function returned them.
    pub versions: Vec<Version>,
    /// `false` if the function returned no put and no delete.
    pub is_written: bool,
}

impl<F: FnMut(&[Option<Bytes>]) -> Vec<CommitEntry>> Transact<F> {
    pub(crate) fn new(client: &Client, bucket: Bucket, keys: Vec<Key>, change: F) -> Self {
        let (client, attempts_max) = (client.clone(), ATTEMPTS_DEFAULT);
        Self { client, bucket, keys, change, timeout: None, attempts_max }
    }

    /// Sets how long all snapshots and commits together may take, instead of the client's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how often to call the function at most, instead of 25 times. 0 counts as 1.
    pub fn attempts_max(mut self, attempts: u32) -> Self {
        self.attempts_max = attempts;
        self
    }

    /// Runs the loop. Only a commit that certainly changed nothing repeats it, so the writes take effect
    /// at most once.
    ///
    /// # Errors
    /// See [`TransactError`].
    pub async fn send(self) -> Result<Transacted, TransactError> {
        let Self { client, bucket, keys, mut change, timeout, attempts_max } = self;
        let deadline = client.deadline(timeout);
        let left = || deadline.saturating_duration_since(clock::now());
        let mut attempts = 0;
        loop {
            attempts += 1;
            let began = clock::now();
            let snapshot = client.snapshot(&bucket, keys.iter().cloned()).timeout(left());
            let objects = snapshot.await.map_err(TransactError::Read)?;
            let found = Vec::from_iter(objects.into_iter().map(|mut it| it.siblings.pop()));
            let read = Vec::from_iter(found.iter().map(|it| Some(it.as_ref()?.value.clone())));
            let mut entries = change(&read);
            if entries.is_empty() {
                return Ok(Transacted { read, versions: Vec::new(), is_written: false });
            }
            let guarded = guard(&mut entries, keys.iter().zip(found))?;
            match client.commit(&bucket, entries).timeout(left()).await {
                Ok(committed) => {
                    let is_written = committed.receipt.is_some();
                    return Ok(Transacted { read, versions: committed.versions, is_written });
                }
                Err(CommitError::ConditionFailed { failed })
                    if failed.iter().any(|position| guarded.contains(position)) => {}
                Err(error) => return Err(error.into()),
            }
            if attempts >= attempts_max || !back_off(attempts, began, deadline).await {
                return Err(TransactError::Contended { attempts });
            }
        }
    }
}

/// Gives each key of the snapshot the condition that it is unchanged, and appends a check if it has no entry.
/// Returns the positions of these conditions.
fn guard<'a>(
    entries: &mut Vec<CommitEntry>,
    snapshot: impl Iterator<Item = (&'a Key, Option<SiblingReply>)>,
) -> Result<Vec<usize>, CommitError> {
    let mut positions = Vec::new();
    for (key, old) in snapshot {
        let position = entries.iter().position(|entry| entry.key == *key).unwrap_or_else(|| {
            entries.push(CommitEntry::check(key.clone()));
            entries.len() - 1
        });
        let entry = &mut entries[position];
        if entry.condition.is_some() || !entry.contexts.is_empty() {
            let detail = format!(
                "operations[{position}] has a condition on a key that the transaction has read, and \
                 that must be unchanged; test the value in the function instead"
            );
            return Err(CommitError::Invalid { reason: Invalid::Option, detail });
        }
        entry.condition = Some(Condition::unchanged(old.as_ref().map(|old| old.dot.into())));
        if let Some(old) = old.filter(|_| entry.is_put()) {
            entry.expiry.get_or_insert(old.expires_at.map_or(Expiry::Never, Expiry::At));
            entry.content_type.get_or_insert(old.content_type);
        }
        positions.push(position);
    }
    Ok(positions)
}

impl<F> fmt::Debug for Transact<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bucket, keys, .. } = self;
        f.debug_struct("Transact")
            .field("bucket", bucket)
            .field("keys", keys)
            .finish_non_exhaustive()
    }
}

/// A function that borrows from its caller needs [`Transact::send`].
impl<F: FnMut(&[Option<Bytes>]) -> Vec<CommitEntry> + Send + 'static> IntoFuture for Transact<F> {
    type Output = Result<Transacted, TransactError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
