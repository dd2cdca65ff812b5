//! Writing several keys of one group atomically.

use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use dynamo_messages::{CommitOperation, Receipt, Reply, Request};
use dynamo_types::{Bucket, Expiry, Key, ObjectName, RequestId};
use dynamo_versioning::Content;

use super::Context;
use super::options::request_options;
use super::put::CONTENT_TYPE_DEFAULT;
use crate::client::{Attempt, CallOptions, Client, refused, unexpected};
use crate::clock;
use crate::error::CommitError;
use crate::outcome::Failed;
use crate::version::{Condition, Version};

/// A put, a delete or a check within [`Client::commit`] or [`Client::transact`].
#[derive(Debug, Clone)]
#[must_use]
pub struct CommitEntry {
    pub(super) key: Key,
    action: Action,
    pub(super) content_type: Option<Bytes>,
    pub(super) expiry: Option<Expiry>,
    pub(super) condition: Option<Condition>,
    pub(super) contexts: Vec<String>,
}

#[derive(Debug, Clone)]
enum Action {
    Put(Bytes),
    Delete,
    Check,
}

impl CommitEntry {
    /// Replaces the key's value. The new value has the bucket's expiry.
    pub fn put(key: Key, value: impl Into<Bytes>) -> Self {
        Self::new(key, Action::Put(value.into()))
    }

    /// Deletes the key's value, if it has one.
    pub fn delete(key: Key) -> Self {
        Self::new(key, Action::Delete)
    }

    /// Leaves the key unchanged. A check needs [a condition](Self::only_if) or [a context](Self::context).
    pub fn check(key: Key) -> Self {
        Self::new(key, Action::Check)
    }

    fn new(key: Key, action: Action) -> Self {
        let (content_type, expiry, condition, contexts) = Default::default();
        Self { key, action, content_type, expiry, condition, contexts }
    }

    /// Lets the whole commit take effect only if this key meets the condition. A second call replaces the first.
    pub fn only_if(mut self, condition: Condition) -> Self {
        self.condition = Some(condition);
        self
    }

    /// Lets the whole commit take effect only if this key is still as a read saw it. Unlike a
    /// [version](Condition::Version), a context does not let the client resend the commit.
    pub fn context(mut self, context: Context) -> Self {
        self.contexts.push(context.text);
        self
    }

    /// Sets the content type of a put. The default is `application/octet-stream`.
    pub fn content_type(mut self, content_type: impl Into<Bytes>) -> Self {
        self.content_type = Some(content_type.into());
        self
    }

    /// Sets when the value of a put expires. A delete or a check with an expiry is refused.
    pub fn expiry(mut self, expiry: Expiry) -> Self {
        self.expiry = Some(expiry);
        self
    }

    pub(super) fn is_put(&self) -> bool {
        matches!(self.action, Action::Put(_))
    }

    fn into_operation(self, bucket: &Bucket) -> CommitOperation {
        let content_type = self.content_type.unwrap_or(Bytes::from_static(CONTENT_TYPE_DEFAULT));
        let content = match self.action {
            Action::Put(bytes) => Some(Content::Value { bytes, content_type }),
            Action::Delete => Some(Content::Tombstone),
            Action::Check => None,
        };
        let name = ObjectName { bucket: bucket.clone(), key: self.key };
        let mut operation = CommitOperation::new(name, content);
        (operation.expiry, operation.contexts) = (self.expiry, self.contexts);
        operation.condition = self.condition.map(Condition::for_request);
        operation
    }
}

/// A commit under construction: see [`Client::commit`]. Await it to send it.
#[derive(Debug, Clone)]
#[must_use = "nothing is written until it is awaited"]
pub struct Commit {
    client: Client,
    /// `retry` is set if the application repeats an earlier call.
    commit: dynamo_messages::Commit,
    puts: usize,
    call: CallOptions,
}

/// The result of a [`Commit`] whose conditions held.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// The version of each put, in the order of the entries. Deletes and checks have none.
    pub versions: Vec<Version>,
    /// What the commit had reached when the node answered; `None` if it had only checks.
    pub receipt: Option<Receipt>,
}

impl Commit {
    pub(crate) fn new(client: &Client, bucket: &Bucket, entries: Vec<CommitEntry>) -> Self {
        let puts = entries.iter().filter(|entry| entry.is_put()).count();
        let operations = entries.into_iter().map(|entry| entry.into_operation(bucket)).collect();
        let commit = dynamo_messages::Commit::new(operations, RequestId(rand::random()));
        let call = CallOptions {
            name: commit.operations.first().map(|first| first.name.clone()),
            changes: commit.is_write(),
            is_safe_to_resend: commit.is_safe_to_resend(),
            bytes: commit.value_bytes(),
            ..CallOptions::default()
        };
        Self { client: client.clone(), commit, puts, call }
    }

    request_options! {
        /// Sets how long all attempts together may take, instead of the client's timeout.
        timeout,
        only_at,
    }

    /// Sends the commit under this id, like [`Put::request_id`](crate::Put::request_id).
    pub fn request_id(mut self, request: RequestId) -> Self {
        self.commit.request = request;
        self
    }

    /// Repeats an earlier call whose outcome is unknown, with the same entries in the same order. If that
    /// call was applied, the result has its versions. An error also covers the earlier call.
    ///
    /// The cluster may have forgotten the earlier call, and then writes a second time. Only a
    /// [version](Condition::Version) as the condition of a put or delete rules that out.
    pub fn again_as(mut self, request: RequestId) -> Self {
        (self.commit.request, self.commit.retry) = (request, true);
        self
    }

    /// Sends the commit, and waits until a majority of the group's replicas has stored it.
    ///
    /// # Errors
    /// See [`CommitError`].
    pub async fn send(self) -> Result<Committed, CommitError> {
        let Self { client, commit, puts, mut call } = self;
        let (id, is_write) = (commit.request, commit.is_write());
        let repeats = commit.retry && is_write;
        let error =
            |failed: Failed| CommitError::of(if repeats { failed.repeated() } else { failed }, id);
        commit.check().map_err(|failure| error(refused(failure)))?;
        // A conflict after a resend leaves the outcome unknown, so a slow attempt gets more time than usual.
        let half = client.deadline(call.timeout).saturating_duration_since(clock::now()) / 2;
        call.attempt_timeout = is_write.then(|| half.max(client.attempt_timeout()));
        let is_resent = AtomicBool::new(false);
        let request = |attempt: Attempt| {
            let mut commit = commit.clone();
            commit.retry = repeats || is_write && attempt.is_retry;
            commit.options.timeout_ms = Some(attempt.timeout_ms);
            is_resent.store(commit.retry, Ordering::Relaxed);
            Request::Commit(commit)
        };
        let (_, reply) = client.call(call, request).await.map_err(error)?;
        match reply.into_parts().0 {
            Reply::Committed(committed) if committed.versions.len() == puts => {
                let versions = committed.versions.into_iter().map(Version::from).collect();
                Ok(Committed { versions, receipt: committed.receipt })
            }
            // The earlier attempt may be the write that has changed the keys.
            Reply::CommitRejected { .. } if is_resent.load(Ordering::Relaxed) => {
                Err(CommitError::OutcomeUnknown { reached: 0, needed: 0, request: id })
            }
            Reply::CommitRejected { failed } => Err(CommitError::ConditionFailed {
                failed: failed.into_iter().map(|position| position as usize).collect(),
            }),
            _ => Err(error(unexpected())),
        }
    }
}

impl IntoFuture for Commit {
    type Output = Result<Committed, CommitError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
