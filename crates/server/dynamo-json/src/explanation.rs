//! What the replicas and fallbacks hold of one key.

use dynamo_messages::{Explanation, HintView, ReplicaView, SiblingView, TypedVersion};
use dynamo_types::{NodeId, ObjectName, WallTime};
use serde::Serialize;
use utoipa::ToSchema;

use crate::values::{KeyBody, timestamp, verified_until};
use crate::versions::version_text;

/// The versions that each replica and fallback holds of one key.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Explanation)]
pub struct ExplanationBody<'a> {
    bucket: &'a str,
    key: KeyBody<'a>,
    partition: u16,
    replicas: Vec<ReplicaBody>,
    hints: Vec<HintBody>,
    /// When anti-entropy last found all replicas of the partition equal.
    #[schema(format = DateTime)]
    verified_until: Option<String>,
    /// Whether every replica answered, and all hold the same versions.
    agree: bool,
    /// Replicas that lack a version which another replica showed.
    behind: Vec<String>,
}

/// What one replica holds.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Replica)]
struct ReplicaBody {
    node: String,
    name: String,
    /// `present`, `missing`, `unsure`, `busy` or `unreachable`.
    state: &'static str,
    /// Equal digests mean equal versions.
    digest: Option<String>,
    siblings: Vec<VersionBody>,
    context_intervals: u32,
}

/// What one fallback holds.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Hint)]
struct HintBody {
    node: String,
    name: String,
    digest: String,
    siblings: Vec<VersionBody>,
}

/// One version, without its value.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Version)]
struct VersionBody {
    dot: String,
    /// Only in a linearizable bucket: the `ETag` without its quotes.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    tombstone: bool,
    bytes: u64,
    #[schema(format = DateTime)]
    written_at: String,
    #[schema(format = DateTime)]
    expires_at: Option<String>,
    request_id: String,
    /// Only in a typed bucket, and not for a delete: `string`, `set`, `hash` or `sorted-set`.
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<&'static str>,
    /// With `type`: the bytes of a string, or the members or fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    length: Option<u64>,
}

/// The explanation of a key, by the clock that shows `now`.
pub fn explanation<'a>(
    name: &'a ObjectName,
    explanation: &Explanation,
    typed: &[TypedVersion],
    name_of: impl Fn(NodeId) -> String,
    now: WallTime,
) -> ExplanationBody<'a> {
    let version = |sibling: &SiblingView| VersionBody {
        dot: sibling.dot.to_string(),
        version: name.bucket.is_linearizable().then(|| version_text(sibling.dot)),
        tombstone: sibling.is_delete(&name.bucket),
        bytes: sibling.value_bytes,
        written_at: timestamp(sibling.written_at),
        expires_at: sibling.expires_at.map(timestamp),
        request_id: sibling.request.to_string(),
        r#type: TypedVersion::of(sibling, typed).map(|typed| typed.kind.name()),
        length: TypedVersion::of(sibling, typed).map(|typed| typed.length),
    };
    let replica = |replica: &ReplicaView| ReplicaBody {
        node: replica.node.to_string(),
        name: name_of(replica.node),
        state: replica.state.name(),
        digest: replica.digest.map(|digest| digest.to_string()),
        siblings: replica.siblings.iter().map(version).collect(),
        context_intervals: replica.context_intervals,
    };
    let hint = |hint: &HintView| HintBody {
        node: hint.node.to_string(),
        name: name_of(hint.node),
        digest: hint.digest.to_string(),
        siblings: hint.siblings.iter().map(version).collect(),
    };
    ExplanationBody {
        bucket: name.bucket.as_str(),
        key: KeyBody::of(&name.key),
        partition: explanation.partition.0,
        replicas: explanation.replicas.iter().map(replica).collect(),
        hints: explanation.hints.iter().map(hint).collect(),
        verified_until: verified_until(explanation, now),
        agree: explanation.agrees(),
        behind: explanation.behind().map(name_of).collect(),
    }
}
