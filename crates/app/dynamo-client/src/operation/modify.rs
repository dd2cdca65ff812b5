//! The read-modify-write loop, which uses compare-and-set in a linearizable bucket.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use dynamo_messages::{Invalid, SiblingReply};
use dynamo_types::{Expiry, ObjectName};
use tokio::time::{Instant, sleep_until};

use super::{Get, Put};
use crate::client::Client;
use crate::clock;
use crate::error::{ModifyError, PutError};
use crate::retry::pause;
use crate::version::{Condition, Version};

/// The pauses between so many attempts add up to about the client's default timeout.
pub(super) const ATTEMPTS_DEFAULT: u32 = 25;

/// A read-modify-write under construction: see [`Client::modify`]. Await it to run it.
#[must_use = "nothing is read or written until it is awaited"]
pub struct Modify<F> {
    rewrite: Rewrite,
    change: F,
}

/// Reads a key, and replaces exactly what it has read.
pub(super) struct Rewrite {
    client: Client,
    pub(super) name: ObjectName,
    pub(super) content_type: Option<Bytes>,
    pub(super) expiry: Option<Expiry>,
    pub(super) timeout: Option<Duration>,
    pub(super) attempts_max: u32,
}

/// Defines the setters of a request that has the field `rewrite`.
macro_rules! rewrite_options {
    () => {
        /// Sets the content type, instead of that of the value that was read.
        pub fn content_type(mut self, content_type: impl Into<Bytes>) -> Self {
            self.rewrite.content_type = Some(content_type.into());
            self
        }

        /// Sets when the new value expires. By default, it keeps the latest expiry among the values
        /// that were read, and a key's first value gets the bucket's expiry.
        pub fn expiry(mut self, expiry: Expiry) -> Self {
            self.rewrite.expiry = Some(expiry);
            self
        }

        /// Sets how long all reads and writes together may take, instead of the client's timeout.
        pub fn timeout(mut self, timeout: Duration) -> Self {
            self.rewrite.timeout = Some(timeout);
            self
        }

        /// Sets how often to read and write at most, instead of 25 times. 0 counts as 1.
        pub fn attempts_max(mut self, attempts: u32) -> Self {
            self.rewrite.attempts_max = attempts;
            self
        }
    };
}

pub(super) use rewrite_options;

/// What a key holds after a [`Modify`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Modified {
    /// The value that was written, or else the value that was read, if any.
    pub value: Option<Bytes>,
    /// The version of that value.
    pub version: Option<Version>,
    /// `false` if the function chose to leave the key as it was.
    pub is_written: bool,
}

impl<F: FnMut(Option<&Bytes>) -> Option<Bytes>> Modify<F> {
    pub(crate) fn new(client: &Client, name: ObjectName, change: F) -> Self {
        Self { rewrite: Rewrite::new(client, name), change }
    }

    rewrite_options!();

    /// Runs the loop. Only a failed condition repeats it, so the change takes effect at most once.
    ///
    /// # Errors
    /// See [`ModifyError`].
    pub async fn send(self) -> Result<Modified, ModifyError> {
        let Self { rewrite, mut change } = self;
        if !rewrite.name.bucket.is_linearizable() {
            return Err(ModifyError::NotLinearizable(rewrite.name.bucket));
        }
        rewrite.run(|siblings| Ok(change(siblings.first().map(|old| &old.value)))).await
    }
}

impl Rewrite {
    pub(super) fn new(client: &Client, name: ObjectName) -> Self {
        let (content_type, expiry, timeout) = Default::default();
        let (client, attempts_max) = (client.clone(), ATTEMPTS_DEFAULT);
        Self { client, name, content_type, expiry, timeout, attempts_max }
    }

    /// Calls `change` again only after a failed condition or a refusal for too many siblings. Both prove
    /// that nothing was written.
    pub(super) async fn run(
        self,
        mut change: impl FnMut(&[SiblingReply]) -> Result<Option<Bytes>, ModifyError>,
    ) -> Result<Modified, ModifyError> {
        let deadline = self.client.deadline(self.timeout);
        let left = || deadline.saturating_duration_since(clock::now());
        let mut attempts = 0;
        loop {
            attempts += 1;
            let began = clock::now();
            let error = match self.attempt(left, &mut change).await {
                Err(ModifyError::Write(PutError::ConditionFailed { .. })) => {
                    ModifyError::Contended { attempts }
                }
                // Concurrent edits have filled the key since the read. The next read merges them.
                Err(ModifyError::Write(
                    error @ PutError::Invalid { reason: Invalid::TooManySiblings, .. },
                )) => error.into(),
                outcome => return outcome,
            };
            if attempts >= self.attempts_max || !back_off(attempts, began, deadline).await {
                return Err(error);
            }
        }
    }

    async fn attempt(
        &self,
        left: impl Fn() -> Duration,
        change: impl FnOnce(&[SiblingReply]) -> Result<Option<Bytes>, ModifyError>,
    ) -> Result<Modified, ModifyError> {
        let get = Get::new(&self.client, self.name.clone()).timeout(left());
        let read = get.answer().await.map_err(ModifyError::Read)?;
        let changed = change(&read.result.siblings)?;
        // The new value contains every sibling's data, so it must live as long as any of them.
        let lifetime = |old: &SiblingReply| (old.expires_at.is_none(), old.expires_at);
        let old = read.result.siblings.into_iter().max_by_key(lifetime);
        let Some(value) = changed else {
            let value = old.map(|old| old.value);
            return Ok(Modified { value, version: read.version, is_written: false });
        };
        let mut put = Put::new(&self.client, self.name.clone(), value.clone());
        let kept = old.as_ref().map(|old| old.expires_at.map_or(Expiry::Never, Expiry::At));
        if let Some(expiry) = self.expiry.or(kept) {
            put = put.expiry(expiry);
        }
        if let Some(content_type) = self.content_type.clone().or(old.map(|old| old.content_type)) {
            put = put.content_type(content_type);
        }
        let put = match self.name.bucket.is_linearizable() {
            true => put.only_if(Condition::unchanged(read.version)),
            false => put.context(read.result.context),
        };
        let put = put.timeout(left());
        Ok(Modified { value: Some(value), version: put.answer().await?.version, is_written: true })
    }
}

/// Pauses after an attempt that `began` earlier and met a conflict. Returns `false` immediately if no time is
/// left for another attempt.
pub(super) async fn back_off(attempts: u32, began: Instant, deadline: Instant) -> bool {
    let took = clock::now() - began;
    let again_at = clock::now() + pause(attempts, Duration::ZERO, rand::random());
    // A write that begins just before the deadline would turn a certain failure into an unknown outcome.
    let has_time = again_at + 2 * took < deadline;
    if has_time {
        sleep_until(again_at).await;
    }
    has_time
}

impl<F> fmt::Debug for Modify<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Modify").field("name", &self.rewrite.name).finish_non_exhaustive()
    }
}

/// A function that borrows from its caller needs [`Modify::send`].
impl<F: FnMut(Option<&Bytes>) -> Option<Bytes> + Send + 'static> IntoFuture for Modify<F> {
    type Output = Result<Modified, ModifyError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}
