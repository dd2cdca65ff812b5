//! The settings of a bucket.

use std::time::Duration;

use dynamo_types::{Bucket, BucketSettings};
use serde::{Deserialize, Serialize};

use crate::fields;

/// A bucket with its settings.
#[derive(Debug, Serialize)]
pub struct BucketBody<'a> {
    bucket: &'a str,
    #[serde(flatten)]
    settings: SettingsBody,
    version: u64,
}

impl<'a> BucketBody<'a> {
    /// `version` is 0 if the settings were never changed.
    pub fn new(bucket: &'a Bucket, settings: BucketSettings, version: u64) -> Self {
        Self { bucket: bucket.as_str(), settings: settings.into(), version }
    }
}

/// The settings alone, as an export holds them.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SettingsBody {
    #[serde(deserialize_with = "fields::profile")]
    profile: String,
    #[serde(deserialize_with = "fields::reconciliation")]
    reconciliation: String,
    #[serde(deserialize_with = "fields::r")]
    r: u8,
    #[serde(deserialize_with = "fields::w")]
    w: u8,
    #[serde(deserialize_with = "fields::durability")]
    durability: String,
    #[serde(default, deserialize_with = "fields::expiry_ms")]
    expiry_ms: Option<u64>,
}

impl From<BucketSettings> for SettingsBody {
    fn from(settings: BucketSettings) -> Self {
        Self {
            profile: settings.profile.name().to_owned(),
            reconciliation: settings.reconciliation.name().to_owned(),
            r: settings.r,
            w: settings.w,
            durability: settings.durability.name().to_owned(),
            expiry_ms: settings.expiry.map(|e| u64::try_from(e.as_millis()).unwrap_or(u64::MAX)),
        }
    }
}

impl TryFrom<SettingsBody> for BucketSettings {
    type Error = String;

    fn try_from(body: SettingsBody) -> Result<Self, Self::Error> {
        Ok(Self {
            profile: fields::PROFILE.find(&body.profile)?,
            reconciliation: fields::RECONCILIATION.find(&body.reconciliation)?,
            r: body.r,
            w: body.w,
            durability: fields::DURABILITY.find(&body.durability)?,
            expiry: body.expiry_ms.map(Duration::from_millis),
        })
    }
}
