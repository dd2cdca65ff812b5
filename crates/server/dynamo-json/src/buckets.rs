//! The settings of a bucket.

use std::time::Duration;

use dynamo_types::{Bucket, BucketSettings, Durability, Profile, Reconciliation};
use serde::{Deserialize, Serialize};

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
    profile: String,
    reconciliation: String,
    r: u8,
    w: u8,
    durability: String,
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
    type Error = &'static str;

    fn try_from(body: SettingsBody) -> Result<Self, Self::Error> {
        Ok(Self {
            profile: Profile::from_name(&body.profile).ok_or("unknown `profile`")?,
            reconciliation: Reconciliation::from_name(&body.reconciliation)
                .ok_or("unknown `reconciliation`")?,
            r: body.r,
            w: body.w,
            durability: Durability::from_name(&body.durability).ok_or("unknown `durability`")?,
            expiry: body.expiry_ms.map(Duration::from_millis),
        })
    }
}
