//! Writes a value of `import` or `restore` into a linearizable bucket.
//!
//! Each write names the version that it replaces. So a write whose outcome is unknown cannot
//! overwrite a later value, and a read decides whether another write is needed.

use dynamo_client::{Condition, Expiry, Key, PutError, Version};

use super::{Destination, Outcome};
use crate::comparing::same_values;
use crate::ndjson::Value;
use crate::retries::{ObjectError, Retries, repeat};
use crate::typed_value::TypedValue;

/// Failed conditions between two pauses. The version in a refusal is useful only while it is fresh.
const RACES_PER_PAUSE: u32 = 16;

/// What a key shall hold.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    Object(&'a Value, Option<Expiry>),
    Typed(&'a TypedValue),
}

impl Destination {
    /// With `keeps_value`, the condition is always that the key is absent.
    pub(super) async fn swap(
        &self,
        key: &Key,
        wanted: Wanted<'_>,
        keeps_value: bool,
    ) -> Result<Outcome, ObjectError> {
        let (mut seen, mut races, mut retries) = (None, 0, Retries::new(self.patience));
        while !(keeps_value && seen.is_some()) {
            let error = match self.write_if(key, wanted, Condition::unchanged(seen)).await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => error,
            };
            match error.of_write() {
                Some(PutError::ConditionFailed { current }) => {
                    (seen, races) = (*current, races + 1);
                    if races % RACES_PER_PAUSE == 0 {
                        retries.after(ObjectError::Contended).await?;
                    }
                }
                Some(PutError::OutcomeUnknown { .. }) => {
                    retries.after(error).await?;
                    let (current, is_held) =
                        repeat(self.patience, || self.compare(key, wanted)).await?;
                    if is_held && current != seen {
                        return Ok(Outcome::Written);
                    }
                    seen = current;
                }
                _ => retries.after(error).await?,
            }
        }
        Ok(Outcome::Unchanged)
    }

    async fn write_if(
        &self,
        key: &Key,
        wanted: Wanted<'_>,
        condition: Condition,
    ) -> Result<Outcome, ObjectError> {
        match wanted {
            Wanted::Object(value, expiry) => {
                self.prepare_put(key, value, expiry).only_if(condition).await?;
            }
            Wanted::Typed(value) => {
                let Some(expiry) = value.expiry() else { return Ok(Outcome::Expired) };
                let typed = self.client.typed(&self.bucket, key);
                typed.replace(value.contents().clone(), expiry).only_if(condition).await?;
            }
        }
        Ok(Outcome::Written)
    }

    /// Reads the key's version, and whether it holds the wanted value.
    async fn compare(
        &self,
        key: &Key,
        wanted: Wanted<'_>,
    ) -> Result<(Option<Version>, bool), ObjectError> {
        match wanted {
            Wanted::Object(value, expiry) => {
                let read = self.client.get(&self.bucket, key).answer().await?;
                let found = &read.result.siblings;
                let has_expiry = found.iter().all(|one| {
                    expiry.is_none_or(|expiry| expiry.moment(one.written_at) == one.expires_at)
                });
                Ok((read.version, has_expiry && same_values(std::slice::from_ref(value), found)))
            }
            Wanted::Typed(value) => {
                let read = self.client.typed(&self.bucket, key).read().answer().await?;
                Ok((read.version, read.result.is_some_and(|found| value.is_held_by(&found))))
            }
        }
    }
}
