//! What each replica of an object holds, as `/v1/explain` reports it.

use std::collections::BTreeSet;

use dynamo_types::{NodeId, PartitionId, RequestId, WallTime};
use dynamo_versioning::Dot;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

use super::{dot, parsed, time};

/// The replicas of an object, and what each of them holds.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Explained {
    /// The object's partition.
    #[serde(deserialize_with = "partition")]
    pub partition: PartitionId,
    /// All nodes in the object's replica set, and no others.
    pub replicas: Vec<ExplainedReplica>,
    /// How many hints any node keeps for the object.
    #[serde(deserialize_with = "count")]
    pub hints: usize,
    /// Whether every replica answered and all of them hold the same versions.
    pub agree: bool,
}

/// What one replica holds.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ExplainedReplica {
    /// The replica's id.
    #[serde(deserialize_with = "parsed")]
    pub node: NodeId,
    /// `present`, `missing`, or why the replica's state is unknown.
    pub state: String,
    /// All its versions.
    pub siblings: Vec<ExplainedSibling>,
}

/// One version.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct ExplainedSibling {
    /// Its dot.
    #[serde(deserialize_with = "dot")]
    pub dot: Dot,
    /// Whether the version is a tombstone.
    pub tombstone: bool,
    /// The length of the value in bytes.
    pub bytes: u64,
    /// When it was written.
    #[serde(deserialize_with = "time")]
    pub written_at: WallTime,
    /// The request that made it.
    #[serde(rename = "request_id", deserialize_with = "parsed")]
    pub request: RequestId,
}

impl ExplainedReplica {
    /// Whether the replica reported what it holds.
    #[must_use]
    pub fn is_known(&self) -> bool {
        matches!(self.state.as_str(), "present" | "missing")
    }
}

impl Explained {
    /// Whether nothing is left to repair: all replicas hold the same versions, and no node keeps a
    /// hint.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.agree && self.hints == 0
    }

    /// All versions at all replicas.
    pub fn siblings(&self) -> impl Iterator<Item = &ExplainedSibling> {
        self.replicas.iter().flat_map(|replica| &replica.siblings)
    }

    /// Whether garbage collection alone can have led from `earlier` to this state. It removes
    /// tombstones. Where the last write wins, it also mints a winning delete again, with the same
    /// request and time, to replace the values that lost against it (history 42).
    #[must_use]
    pub fn differs_only_by_collection(&self, earlier: &Self, last_write_wins: bool) -> bool {
        let values = |state: &Self| -> BTreeSet<Dot> {
            state.siblings().filter(|s| !s.tombstone).map(|s| s.dot).collect()
        };
        let newest = earlier.siblings().max_by_key(|sibling| sibling.written_at);
        let winning_delete = newest
            .filter(|newest| newest.tombstone && last_write_wins && !values(earlier).is_empty());
        let is_known = |sibling: &ExplainedSibling| {
            earlier.siblings().any(|old| old.dot == sibling.dot)
                || winning_delete.is_some_and(|delete| {
                    ExplainedSibling { dot: sibling.dot, ..*delete } == *sibling
                })
        };
        self.siblings().all(is_known)
            && (winning_delete.is_some() || values(self) == values(earlier))
    }
}

fn partition<'de, D: Deserializer<'de>>(json: D) -> Result<PartitionId, D::Error> {
    u16::deserialize(json).map(PartitionId)
}

fn count<'de, D: Deserializer<'de>>(json: D) -> Result<usize, D::Error> {
    Ok(Vec::<IgnoredAny>::deserialize(json)?.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_types::ActorId;

    /// A single replica with versions of this counter, kind and time.
    fn holding(versions: &[(u64, bool, u64)]) -> Explained {
        let sibling = |&(counter, tombstone, time)| ExplainedSibling {
            dot: Dot { actor: ActorId(1), counter },
            tombstone,
            bytes: 0,
            written_at: WallTime(time),
            request: RequestId(u128::from(tombstone)),
        };
        let siblings = versions.iter().map(sibling).collect();
        let replicas =
            vec![ExplainedReplica { node: NodeId(1), state: "present".into(), siblings }];
        Explained { partition: PartitionId(0), replicas, hints: 0, agree: true }
    }

    #[test]
    fn only_a_winning_delete_may_be_minted_again_and_only_with_its_own_time() {
        let (lost, delete) = ((1, false, 10), (2, true, 20));
        let earlier = holding(&[lost, delete]);
        let follows = |now: &[_], wins| holding(now).differs_only_by_collection(&earlier, wins);
        assert!(follows(&[lost, delete], false) && follows(&[lost], false));
        assert!(follows(&[(3, true, 20)], true) && follows(&[], true));
        assert!(!follows(&[(3, true, 20)], false) && !follows(&[delete], false));
        assert!(!follows(&[(3, true, 21)], true), "a retry that became a second delete");
        assert!(!follows(&[lost, delete, (3, false, 10)], true), "a second value");
        let value_wins = holding(&[delete, (3, false, 30)]);
        assert!(!holding(&[delete]).differs_only_by_collection(&value_wins, true));
    }

    #[test]
    fn the_example_of_the_documentation_is_understood() {
        let body = br#"{"bucket": "carts", "key": "alice", "partition": 513,
            "replicas": [{"node": "00000000000000aa", "name": "node-1", "state": "present",
              "digest": "00", "context_intervals": 1,
              "siblings": [{"dot": "00000000000000ab:7", "tombstone": false, "bytes": 4,
                "written_at": "1970-01-01T00:00:01.000000Z", "expires_at": null,
                "request_id": "000000000000000000000000000000ff"}]}],
            "hints": [], "verified_until": null, "agree": false, "behind": ["node-3"]}"#;
        let sibling = ExplainedSibling {
            dot: Dot { actor: ActorId(0xab), counter: 7 },
            tombstone: false,
            bytes: 4,
            written_at: WallTime(1_000_000),
            request: RequestId(0xff),
        };
        let replica = ExplainedReplica {
            node: NodeId(0xaa),
            state: "present".into(),
            siblings: vec![sibling],
        };
        let expected = Explained {
            partition: PartitionId(513),
            replicas: vec![replica],
            hints: 0,
            agree: false,
        };
        assert_eq!(serde_json::from_slice::<Explained>(body).unwrap(), expected);
        assert!(serde_json::from_slice::<Explained>(b"{}").is_err());
    }
}
