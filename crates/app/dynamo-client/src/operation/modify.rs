//! The compare-and-set loop for an object of a linearizable bucket.

use std::fmt;
use std::future::{Future, IntoFuture};
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use dynamo_types::{Expiry, ObjectName};
use tokio::time::sleep_until;

use super::{Get, Put};
use crate::client::Client;
use crate::clock;
use crate::error::{ModifyError, PutError};
use crate::retry::pause;
use crate::version::{Condition, Version};

/// The pauses between so many attempts add up to about the client's default timeout.
const ATTEMPTS_DEFAULT: u32 = 25;

/// A read-modify-write under construction: see [`Client::modify`]. Await it to run it.
#[must_use = "nothing is read or written until it is awaited"]
pub struct Modify<F> {
    client: Client,
    name: ObjectName,
    change: F,
    content_type: Option<Bytes>,
    expiry: Option<Expiry>,
    timeout: Option<Duration>,
    attempts_max: u32,
}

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
        let (content_type, expiry, timeout) = Default::default();
        let (client, attempts_max) = (client.clone(), ATTEMPTS_DEFAULT);
        Self { client, name, change, content_type, expiry, timeout, attempts_max }
    }

    /// Sets the content type, instead of that of the value that was read.
    pub fn content_type(mut self, content_type: impl Into<Bytes>) -> Self {
        self.content_type = Some(content_type.into());
        self
    }

    /// Sets when the new value expires. By default, it keeps the deadline of the value that was
    /// read, and a key's first value gets the bucket's expiry.
    pub fn expiry(mut self, expiry: Expiry) -> Self {
        self.expiry = Some(expiry);
        self
    }

    /// Sets how long all reads and writes together may take, instead of the client's timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets how often to read and write at most, instead of 25 times. 0 counts as 1.
    pub fn attempts_max(mut self, attempts: u32) -> Self {
        self.attempts_max = attempts;
        self
    }

    /// Runs the loop. Only a failed condition repeats it, so the change takes effect at most once.
    ///
    /// # Errors
    /// See [`ModifyError`].
    pub async fn send(mut self) -> Result<Modified, ModifyError> {
        if !self.name.bucket.is_linearizable() {
            return Err(ModifyError::NotLinearizable(self.name.bucket));
        }
        let deadline = self.client.deadline(self.timeout);
        let left = || deadline.saturating_duration_since(clock::now());
        let mut attempts = 0;
        loop {
            attempts += 1;
            let began = clock::now();
            match self.attempt(left).await {
                Err(ModifyError::Write(PutError::ConditionFailed { .. })) => {}
                outcome => return outcome,
            }
            let took = clock::now() - began;
            let again_at = clock::now() + pause(attempts, Duration::ZERO, rand::random());
            // A write that begins just before the deadline would turn a certain failure into an
            // unknown outcome.
            if attempts >= self.attempts_max || again_at + 2 * took >= deadline {
                return Err(ModifyError::Contended { attempts });
            }
            sleep_until(again_at).await;
        }
    }

    async fn attempt(&mut self, left: impl Fn() -> Duration) -> Result<Modified, ModifyError> {
        let get = Get::new(&self.client, self.name.clone()).timeout(left());
        let read = get.answer().await.map_err(ModifyError::Read)?;
        let old = read.result.siblings.into_iter().next();
        let Some(value) = (self.change)(old.as_ref().map(|old| &old.value)) else {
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
        let put = put.only_if(Condition::unchanged(read.version)).timeout(left());
        Ok(Modified { value: Some(value), version: put.answer().await?.version, is_written: true })
    }
}

impl<F> fmt::Debug for Modify<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Modify").field("name", &self.name).finish_non_exhaustive()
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
