//! Writes an object with all its siblings, or a typed value, for `import` and `restore`.

use std::time::Duration;

use dynamo_client::datatypes::{self, Presence};
use dynamo_client::{
    Bucket, Client, Command, Context, Expiry, GetError, Key, Object, PutError, RequestId,
    SiblingReply, Snapshot, UpdateError,
};

use crate::ndjson::Value;
use crate::retries::{ObjectError, Retries, repeat};
use crate::typed_value::TypedValue;

/// A bucket, and how to write to it.
#[derive(Clone)]
pub(super) struct Destination {
    pub(super) client: Client,
    pub(super) bucket: Bucket,
    /// Requests name r and w, so that no policy of the bucket lets them end with fewer replicas.
    pub(super) r: u8,
    pub(super) w: u8,
    pub(super) patience: Duration,
}

/// A value with its own expiry, or `None` for that of the bucket.
pub(super) type Version = (Value, Option<Expiry>);

pub(super) enum Outcome {
    Written,
    Unchanged,
    /// The value's deadline has passed, so the key stays as it is.
    Expired,
}

impl Destination {
    /// Gives an object exactly these versions, unless `is_equal` says that it has them already.
    pub(super) async fn replace(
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
    pub(super) async fn replace_typed(
        &self,
        key: &Key,
        value: &TypedValue,
        compares: bool,
    ) -> Result<Outcome, ObjectError> {
        if compares && self.read_typed(key).await?.is_some_and(|found| value.is_held_by(&found)) {
            return Ok(Outcome::Unchanged);
        }
        self.write_typed(key, value, None).await
    }

    pub(super) async fn read(&self, key: &Key) -> Result<Object, GetError> {
        repeat(self.patience, || self.client.get(&self.bucket, key).r(self.r)).await
    }

    pub(super) async fn read_typed(&self, key: &Key) -> Result<Option<Snapshot>, UpdateError> {
        repeat(self.patience, || self.client.typed(&self.bucket, key).read().r(self.r)).await
    }

    /// Replaces what `context` has seen. Without one, the versions stand beside those of the object.
    pub(super) async fn write(
        &self,
        key: &Key,
        versions: Vec<Version>,
        mut context: Option<Context>,
    ) -> Result<(), PutError> {
        // The first version replaces what was seen, and the others stand beside it.
        for version in versions {
            self.put(key, version, context.take()).await?;
        }
        Ok(())
    }

    /// The key's home checks `only_if` and writes in one step.
    pub(super) async fn write_typed(
        &self,
        key: &Key,
        value: &TypedValue,
        only_if: Option<Presence>,
    ) -> Result<Outcome, ObjectError> {
        let (typed, mut retries) =
            (self.client.typed(&self.bucket, key), Retries::new(self.patience));
        // Each attempt has an id of its own: replacing a value twice does no harm.
        while let Some(expiry) = value.expiry() {
            let replace = Command::Replace { contents: value.contents().clone(), expiry, only_if };
            match typed.run([replace]).r(self.r).w(self.w).await {
                Ok(done) if done.outcomes == [datatypes::Outcome::Flag(false)] => {
                    return Ok(Outcome::Unchanged);
                }
                Ok(_) => return Ok(Outcome::Written),
                Err(error) => retries.after(error).await?,
            }
        }
        Ok(Outcome::Expired)
    }

    async fn put(
        &self,
        key: &Key,
        (value, expiry): Version,
        context: Option<Context>,
    ) -> Result<(), PutError> {
        let (mut retries, mut unsettled) = (Retries::new(self.patience), None::<RequestId>);
        loop {
            let put = self.client.put(&self.bucket, key, value.bytes.clone());
            let mut put = put.content_type(value.content_type.clone()).w(self.w);
            if let Some(context) = &context {
                put = put.context(context.clone());
            }
            if let Some(expiry) = expiry {
                put = put.expiry(expiry);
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
