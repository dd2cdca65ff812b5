//! Tests of the model: laws for any samples, and cases whose answers are known.

#![expect(clippy::unwrap_used, reason = "a failed test is meant to panic")]

mod cases;
mod laws;

use dynamo_advice::{Advice, Bucket, Choice, Member, Prediction};
use dynamo_messages::samples::{CopySample, GetSample, NearbyPut, PutSample, ReadSample, Samples};
use dynamo_types::{Durability, NodeId, QuorumScope, Replication, Sla};

fn synced(r: u8, w: u8) -> Choice {
    Choice { r, w, quorum: QuorumScope::Any, durability: Durability::Synced }
}

fn buffered(choice: Choice) -> Choice {
    Choice { durability: Durability::Buffered, ..choice }
}

fn sla(percentile: f64, within_ms: f64) -> Sla {
    Sla::new(percentile, within_ms).unwrap()
}

fn of(advice: &Advice, choice: Choice) -> Prediction {
    *advice.predictions.iter().find(|prediction| prediction.choice == choice).unwrap()
}

/// A get with the time of each replica, best first.
fn get(reads: impl IntoIterator<Item = (u64, u32)>, acknowledged: Option<NearbyPut>) -> GetSample {
    let read = |(node, took)| ReadSample { node: NodeId(node), took: Some(took), lags: false };
    GetSample {
        weight: 1,
        is_for_write: false,
        asks_all: false,
        hedge_delay: 1_000_000,
        reads: reads.into_iter().map(read).collect(),
        acknowledged,
        under_way: None,
    }
}

/// A synced put with the round trip to each replica, and the time of its disk.
fn put(entry: u64, copies: impl IntoIterator<Item = (u64, u32, u32)>) -> PutSample {
    let copy = |(node, round_trip, store): (u64, u32, u32)| CopySample {
        node: NodeId(node),
        is_replica: true,
        round_trip,
        took: Some(round_trip + store),
    };
    PutSample {
        weight: 1,
        entry: NodeId(entry),
        hop: 0,
        reads_first: false,
        queued: 0,
        durability: Durability::Synced,
        copies: copies.into_iter().map(copy).collect(),
    }
}

/// A bucket with the default settings, on members that are numbered from 0.
fn bucket(n: u8, members: impl IntoIterator<Item = (String, Samples)>) -> Bucket {
    let replication = Replication::new(n).unwrap();
    let member =
        |(node, (zone, samples))| Member { node: NodeId(node), zone, listener: 0, samples };
    Bucket {
        replication,
        current: synced(replication.majority(), replication.majority()),
        serves_degraded: false,
        members: (0..).zip(members).map(member).collect(),
    }
}
