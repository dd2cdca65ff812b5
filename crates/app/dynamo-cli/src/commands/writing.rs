//! Writes an object with all its siblings, or a typed value, for `import` and `restore`.

use std::time::Duration;

use dynamo_client::{Bucket, Client, Context, Expiry, Key, PutError, RequestId, SiblingReply};

use super::retries::{ObjectError, Retries, repeat};
use crate::ndjson::Value;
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
        let seen = repeat(self.patience, || self.client.get(&self.bucket, key).r(self.r)).await?;
        if is_equal(&seen.siblings) {
            return Ok(Outcome::Unchanged);
        }
        self.write(key, versions, Some(seen.context)).await
    }

    /// Writes versions beside those that the object may have.
    pub(super) async fn add(
        &self,
        key: &Key,
        versions: Vec<Version>,
    ) -> Result<Outcome, ObjectError> {
        self.write(key, versions, None).await
    }

    /// Gives a key of a typed bucket this value. With `compares`, it reads the key first, and leaves
    /// an equal value alone.
    pub(super) async fn replace_typed(
        &self,
        key: &Key,
        value: &TypedValue,
        compares: bool,
    ) -> Result<Outcome, ObjectError> {
        let typed = self.client.typed(&self.bucket, key);
        if compares {
            let found = repeat(self.patience, || typed.read().r(self.r)).await?;
            if found.is_some_and(|found| value.is_held_by(&found)) {
                return Ok(Outcome::Unchanged);
            }
        }
        let mut retries = Retries::new(self.patience);
        // Each attempt has an id of its own: replacing a value twice does no harm.
        while let Some(expiry) = value.expiry() {
            match typed.replace(value.contents().clone(), expiry).r(self.r).w(self.w).await {
                Ok(()) => return Ok(Outcome::Written),
                Err(error) => retries.after(error).await?,
            }
        }
        Ok(Outcome::Expired)
    }

    async fn write(
        &self,
        key: &Key,
        versions: Vec<Version>,
        mut context: Option<Context>,
    ) -> Result<Outcome, ObjectError> {
        // The first version replaces what was seen, and the others stand beside it.
        for version in versions {
            self.put(key, version, context.take()).await?;
        }
        Ok(Outcome::Written)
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
