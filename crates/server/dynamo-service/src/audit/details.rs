//! Says what an administrative request changes.

use dynamo_config::access::Permission;
use dynamo_messages::feed::FeedSetting;
use dynamo_messages::{ClusterChange, Request};
use dynamo_types::{BucketPolicy, BucketSettings};

use crate::permissions::Operation;

/// What the request changes, in words; `None` unless it needs the permission `admin`.
pub fn details(request: &Request) -> Option<String> {
    if Operation::of(request).needs != Permission::Admin {
        return None;
    }
    let (policy, feed, n) = match request {
        Request::Extended { extras, .. } => (extras.policy, extras.feed, extras.replication),
        _ => (None, None, None),
    };
    let new_n = n.map(|n| format!("; replication {}", n.get())).unwrap_or_default();
    Some(match request.plain() {
        Request::PutBucket { bucket, settings } => {
            format!("set bucket {bucket}: {}", settings_text(settings, policy, feed))
        }
        Request::DeleteKeys { bucket, .. } => format!("delete keys of bucket {bucket}"),
        Request::RemoveBucket { bucket } => format!("remove the settings of bucket {bucket}"),
        Request::PutIndex(index) => {
            format!(
                "create index {:?} of bucket {} on {:?}",
                index.name, index.bucket, index.fields
            )
        }
        Request::DropIndex { bucket, name } => format!("drop index {name:?} of bucket {bucket}"),
        Request::PlanChange { changes } => format!("plan: {}{new_n}", changes_text(changes)),
        Request::CommitChange { changes, plan } => {
            format!("commit plan {plan:032x}: {}{new_n}", changes_text(changes))
        }
        Request::Revoke { key, holder } => {
            let key: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("revoke {holder}, key {key}")
        }
        Request::CancelMoves => "cancel transfers".to_owned(),
        Request::ForceMoves { given_up, commit } => {
            let step = if *commit { "force" } else { "plan to force" };
            format!("{step}, giving up [{}]{new_n}", given_up.join(", "))
        }
        // A new administrative request appears in full until it has words of its own.
        other => format!("{other:?}"),
    })
}

fn settings_text(
    settings: &BucketSettings,
    policy: Option<BucketPolicy>,
    feed: Option<FeedSetting>,
) -> String {
    let BucketSettings { profile, reconciliation, r, w, durability, expiry } = *settings;
    let mut parts = vec![
        format!("profile {}", profile.name()),
        format!("reconciliation {}", reconciliation.name()),
        format!("r {r}, w {w}"),
        format!("durability {}", durability.name()),
    ];
    parts.extend(expiry.map(|expiry| format!("expiry {} ms", expiry.as_millis())));
    parts.extend(policy.map(|policy| format!("quorum {}", policy.quorum.name())));
    parts.extend(policy.map(|policy| format!("degraded {}", policy.degraded.name())));
    parts.extend(policy.and_then(|policy| policy.sla).map(|sla| format!("SLA {sla}")));
    parts.extend(feed.map(|feed| match feed.retention() {
        Some(retention) => format!("changes {} ms", retention.milliseconds()),
        None => "changes off".to_owned(),
    }));
    parts.join(", ")
}

fn changes_text(changes: &[ClusterChange]) -> String {
    let words = |change: &ClusterChange| match change {
        ClusterChange::Join { node } => format!("join {node}"),
        ClusterChange::Leave { node } => format!("leave {node}"),
        ClusterChange::Remove { node } => format!("remove {node}"),
        ClusterChange::Reweight { node, weight } => format!("reweight {node} to {weight}"),
        ClusterChange::Rezone { node, zone } => format!("rezone {node} to {zone}"),
    };
    let changes: Vec<String> = changes.iter().map(words).collect();
    if changes.is_empty() { "no change of members".to_owned() } else { changes.join(", ") }
}
