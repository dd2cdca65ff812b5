//! The settings of a bucket.

use std::time::Duration;

use dynamo_types::{Bucket, BucketPolicy, BucketSettings};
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
    // The default policy is left out, so that release 0.1.1 can read the body.
    #[serde(default, deserialize_with = "fields::quorum")]
    #[serde(skip_serializing_if = "Option::is_none")]
    quorum: Option<String>,
    #[serde(default, deserialize_with = "fields::degraded")]
    #[serde(skip_serializing_if = "Option::is_none")]
    degraded: Option<String>,
}

impl SettingsBody {
    /// The whole settings of a bucket.
    pub fn new(settings: BucketSettings, policy: BucketPolicy) -> Self {
        let named = |name: &str| (policy != BucketPolicy::default()).then(|| name.to_owned());
        let (quorum, degraded) = (named(policy.quorum.name()), named(policy.degraded.name()));
        Self { quorum, degraded, ..settings.into() }
    }

    /// The settings and the policy. An error names the field with an unknown value.
    pub fn parse(self) -> Result<(BucketSettings, BucketPolicy), String> {
        let policy = fields::policy(self.quorum.as_deref(), self.degraded.as_deref())?;
        Ok((self.try_into()?, policy))
    }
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
            quorum: None,
            degraded: None,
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
