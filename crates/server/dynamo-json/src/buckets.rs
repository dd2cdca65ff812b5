//! The settings of a bucket.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamo_messages::ClusterView;
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, QuorumScope, Retention};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{SlaBody, fields};

/// A bucket with its settings.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = BucketSettings)]
pub struct BucketBody<'a> {
    bucket: &'a str,
    #[schema(value_type = fields::ProfileName)]
    profile: &'static str,
    #[schema(value_type = fields::ReconciliationName)]
    reconciliation: &'static str,
    r: u8,
    w: u8,
    #[schema(value_type = fields::DurabilityName)]
    durability: &'static str,
    expiry_ms: Option<u64>,
    #[schema(value_type = fields::QuorumName)]
    quorum: &'static str,
    #[schema(value_type = fields::DegradedName)]
    degraded: &'static str,
    sla: Option<SlaBody>,
    /// How long the feed keeps changed keys. Absent without a feed, so that a node of release 0.1.3
    /// accepts this body in a PUT.
    #[serde(skip_serializing_if = "Option::is_none")]
    changes_ms: Option<u32>,
    version: u64,
}

impl<'a> BucketBody<'a> {
    /// `version` is 0 if the settings were never changed.
    pub fn new(
        bucket: &'a Bucket,
        settings: BucketSettings,
        policy: BucketPolicy,
        version: u64,
    ) -> Self {
        Self {
            bucket: bucket.as_str(),
            profile: profile_name(bucket, settings),
            reconciliation: settings.reconciliation.name(),
            r: settings.r,
            w: settings.w,
            durability: settings.durability.name(),
            expiry_ms: expiry_ms(settings),
            quorum: policy.quorum.name(),
            degraded: policy.degraded.name(),
            sla: policy.sla.map(SlaBody),
            changes_ms: None,
            version,
        }
    }

    /// Shows the bucket's feed of changed keys. `None` means that it has no feed.
    #[must_use]
    pub fn with_retention(self, retention: Option<Retention>) -> Self {
        Self { changes_ms: retention.map(Retention::milliseconds), ..self }
    }
}

/// No profile applies to a linearizable bucket, so it shows its kind instead.
#[must_use]
pub fn profile_name(bucket: &Bucket, settings: BucketSettings) -> &'static str {
    if bucket.is_linearizable() { fields::LINEARIZABLE } else { settings.profile.name() }
}

/// What an operator who gives a bucket this policy should know about the cluster.
pub fn policy_warning(policy: BucketPolicy, cluster: &ClusterView) -> Option<&'static str> {
    let mut zones = BTreeSet::new();
    let mut holders = cluster.members.iter().filter(|member| member.replicas_held > 0);
    let is_risky = policy.quorum == QuorumScope::Local
        && cluster.replication.get() > 1
        && holders.all(|member| zones.insert(&member.zone));
    is_risky.then_some(
        "each node is a zone of its own, so a local quorum is one node (r = w = 1); give the nodes \
         of a site the same zone, or use the quorum `any`",
    )
}

/// The settings alone, as an export holds them.
///
/// Released programs refuse unknown fields here, so `changes_ms` is not among them.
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sla: Option<SlaBody>,
}

impl SettingsBody {
    /// The whole settings of a bucket.
    pub fn new(settings: BucketSettings, policy: BucketPolicy) -> Self {
        let named = |name: &str| (policy != BucketPolicy::default()).then(|| name.to_owned());
        Self {
            profile: settings.profile.name().to_owned(),
            reconciliation: settings.reconciliation.name().to_owned(),
            r: settings.r,
            w: settings.w,
            durability: settings.durability.name().to_owned(),
            expiry_ms: expiry_ms(settings),
            quorum: named(policy.quorum.name()),
            degraded: named(policy.degraded.name()),
            sla: policy.sla.map(SlaBody),
        }
    }

    /// The settings and the policy. An error names the field with an unknown value.
    pub fn parse(self) -> Result<(BucketSettings, BucketPolicy), String> {
        let settings = BucketSettings {
            profile: fields::PROFILE.find(&self.profile)?,
            reconciliation: fields::RECONCILIATION.find(&self.reconciliation)?,
            r: self.r,
            w: self.w,
            durability: fields::DURABILITY.find(&self.durability)?,
            expiry: self.expiry_ms.map(Duration::from_millis),
        };
        let (quorum, degraded) = (self.quorum.as_deref(), self.degraded.as_deref());
        let policy = fields::policy(BucketPolicy::default(), quorum, degraded)?;
        Ok((settings, policy.with_sla(self.sla.map(|sla| sla.0))))
    }
}

fn expiry_ms(settings: BucketSettings) -> Option<u64> {
    settings.expiry.map(|expiry| u64::try_from(expiry.as_millis()).unwrap_or(u64::MAX))
}
