//! Tests of the ledger: single rules, and a search over the orders of messages.

#![expect(clippy::unwrap_used, reason = "a failed test is meant to panic")]

mod orders;
mod rules;

use bytes::Bytes;
use dynamo_ledger::{ForcedPlan, Proposer, Report};
use dynamo_ring::ReplicaSet;
use dynamo_types::{ActorId, Bucket, Key, NodeId, ObjectName, RequestId};
use dynamo_versioning::{BodyDigest, Content, Dot, Hlc, Record, Sibling};

/// All clocks stand still, so that ballots must get by without them.
const NOW: Hlc = Hlc::ZERO;

const UNFORCED: ForcedPlan = ForcedPlan::NONE;

fn name(key: u8) -> ObjectName {
    ObjectName { bucket: Bucket::parse(":locks").unwrap(), key: Key::new(vec![key]).unwrap() }
}

fn set(nodes: [u64; 3]) -> ReplicaSet {
    ReplicaSet::new(&nodes.map(NodeId)).unwrap()
}

fn proposer(process: u64) -> Proposer {
    Proposer::new(NodeId(1), ActorId(process))
}

fn value(bytes: usize) -> Content {
    Content::Value { bytes: vec![7; bytes].into(), content_type: Bytes::new() }
}

fn write(home: &mut Proposer, key: u8, request: u128, content: Content) -> Dot {
    let (dot, request, digest) = (home.next_dot(), RequestId(request), BodyDigest(0));
    let sibling = Sibling { dot, hlc: NOW, content, expires_at: None, request, digest };
    home.write(&name(key), sibling, &Record::new());
    dot
}

/// What a replica does with a proposal.
fn vote(ledger: &mut Record, proposal: &Record) -> Bytes {
    ledger.merge(proposal);
    Report::of(ledger, proposal).unwrap().encode()
}
