//! Writes an object with all its siblings, or a typed value, for `import` and `restore`.

mod swapping;

use std::time::Duration;

use dynamo_client::datatypes::{self, Presence};
use dynamo_client::{
    Bucket, Client, Command, Context, Expiry, GetError, Invalid, Key, Object, Put, PutError,
    Replication, RequestId, SiblingReply, Snapshot, UpdateError,
};

use crate::ndjson::Value;
use crate::reading::{read_object, read_typed};
use crate::retries::{ObjectError, Retries, repeat};
use crate::typed_value::TypedValue;
use swapping::Wanted;

/// A bucket, and how to write to it.
#[derive(Debug, Clone)]
pub struct Destination {
    /// The connection to the target cluster.
    pub client: Client,
    /// The target bucket, which may be typed or linearizable.
    pub bucket: Bucket,
    /// Requests name r and w, so that no policy of the bucket lets them end with fewer replicas. In a
    /// linearizable bucket, only listings do.
    pub r: u8,
    /// See [`named_w`].
    pub w: Option<u8>,
    /// How long a failing request is retried.
    pub patience: Duration,
}

/// A value with its own expiry, or `None` for that of the bucket.
pub type Version = (Value, Option<Expiry>);

/// What a successful write did to its key.
#[derive(Debug)]
pub enum Outcome {
    /// The key now holds the value.
    Written,
    /// The key already held the value, or held another value that had to be kept.
    Unchanged,
    /// The value's deadline has passed, so the key stays as it is.
    Expired,
}

/// The w for writes to name. If N is 1 they are strict instead: a named 1 would also hold for the replica
/// sets that have grown already.
pub fn named_w(w: u8, n: Replication) -> Option<u8> {
    (n.get() > 1).then_some(w)
}

impl Destination {
    /// Gives an object exactly these versions, unless `is_equal` says that it has them already.
    pub async fn replace(
        &self,
        key: &Key,
        versions: Vec<Version>,
        is_equal: impl FnOnce(&[SiblingReply]) -> bool,
    ) -> Result<Outcome, ObjectError> {
        let seen = self.read(key).await?;
        if is_equal(&seen.siblings) {
            return Ok(Outcome::Unchanged);
        }
        self.write(key, versions, Some(seen.context)).await?;
        Ok(Outcome::Written)
    }

    /// Gives a key of a typed bucket this value. With `compares`, it reads the key first, and leaves
    /// an equal value alone.
    pub async fn replace_typed(
        &self,
        key: &Key,
        value: &TypedValue,
        compares: bool,
    ) -> Result<Outcome, ObjectError> {
        if compares && self.read_typed(key).await?.is_some_and(|found| value.is_held_by(&found)) {
            return Ok(Outcome::Unchanged);
        }
        self.write_typed(key, value, false).await
    }

    /// Counts only the key's own replicas, as a linearizable bucket always does. A fallback would
    /// report a key as absent, or return an old hint.
    pub async fn read(&self, key: &Key) -> Result<Object, GetError> {
        let get = || {
            let get = read_object(&self.client, &self.bucket, key, self.r);
            if self.bucket.is_linearizable() { get } else { get.strict() }
        };
        repeat(self.patience, get).await
    }

    /// Like [`Self::read`], for a typed value.
    pub async fn read_typed(&self, key: &Key) -> Result<Option<Snapshot>, UpdateError> {
        let read = || {
            let read = read_typed(&self.client, &self.bucket, key, self.r);
            if self.bucket.is_linearizable() { read } else { read.strict() }
        };
        repeat(self.patience, read).await
    }

    /// Replaces what `context` has seen. Without one, the versions stand beside those of the object.
    /// A linearizable bucket takes one version, which replaces any value.
    pub async fn write(
        &self,
        key: &Key,
        versions: Vec<Version>,
        mut context: Option<Context>,
    ) -> Result<(), ObjectError> {
        if self.bucket.is_linearizable() {
            return self.write_linearizable(key, &versions, false).await.map(drop);
        }
        // The first version replaces what was seen, and the others stand beside it.
        for version in versions {
            self.put(key, version, context.take()).await?;
        }
        Ok(())
    }

    /// Writes a key that a listing has omitted, without reading it. Returns false if it must be read after all:
    /// the deletes of a key count as its siblings until a put with a context replaces them.
    pub async fn write_unlisted(
        &self,
        key: &Key,
        versions: Vec<Version>,
    ) -> Result<bool, ObjectError> {
        match self.write(key, versions, None).await {
            Err(ObjectError::Put(PutError::Invalid {
                reason: Invalid::TooManySiblings, ..
            })) => Ok(false),
            written => written.map(|()| true),
        }
    }

    /// Writes an object of a linearizable bucket; with `keeps_value`, only if the key is absent.
    pub async fn write_linearizable(
        &self,
        key: &Key,
        versions: &[Version],
        keeps_value: bool,
    ) -> Result<Outcome, ObjectError> {
        let [(value, expiry)] = versions else { return Err(ObjectError::Siblings(versions.len())) };
        self.swap(key, Wanted::Object(value, *expiry), keeps_value).await
    }

    /// The key's home checks `keeps_value` and writes in one step.
    pub async fn write_typed(
        &self,
        key: &Key,
        value: &TypedValue,
        keeps_value: bool,
    ) -> Result<Outcome, ObjectError> {
        if self.bucket.is_linearizable() {
            return self.swap(key, Wanted::Typed(value), keeps_value).await;
        }
        let only_if = keeps_value.then_some(Presence::Absent);
        let (typed, mut retries) =
            (self.client.typed(&self.bucket, key), Retries::new(self.patience));
        // Each attempt has an id of its own: replacing a value twice does no harm.
        while let Some(expiry) = value.expiry() {
            let replace = Command::Replace { contents: value.contents().clone(), expiry, only_if };
            let update = typed.run([replace]).r(self.r);
            match self.w.into_iter().fold(update, |update, w| update.w(w)).await {
                Ok(done) if done.outcomes == [datatypes::Outcome::Flag(false)] => {
                    return Ok(Outcome::Unchanged);
                }
                Ok(_) => return Ok(Outcome::Written),
                Err(error) => retries.after(error).await?,
            }
        }
        Ok(Outcome::Expired)
    }

    fn prepare_put(&self, key: &Key, value: &Value, expiry: Option<Expiry>) -> Put {
        let put = self.client.put(&self.bucket, key, value.bytes.clone());
        expiry.into_iter().fold(put.content_type(value.content_type.clone()), Put::expiry)
    }

    async fn put(
        &self,
        key: &Key,
        (value, expiry): Version,
        context: Option<Context>,
    ) -> Result<(), PutError> {
        let (mut retries, mut unsettled) = (Retries::new(self.patience), None::<RequestId>);
        loop {
            let put = self.prepare_put(key, &value, expiry);
            let mut put = if let Some(w) = self.w { put.w(w) } else { put.strict() };
            if let Some(context) = &context {
                put = put.context(context.clone());
            }
            // An attempt that may have been applied is repeated under its id, and makes no sibling.
            if let Some(request) = unsettled {
                put = put.again_as(request);
            }
            let Err(error) = put.await else { return Ok(()) };
            if let PutError::OutcomeUnknown { request, .. } = error {
                unsettled = Some(request);
            }
            retries.after(error).await?;
        }
    }
}
