//! What one node has sampled inside the protocol for a bucket with an SLA.
//!
//! There are thousands of samples, so each is a row of numbers, and names a node by its place in a
//! list. [`dynamo_messages::samples`] explains the numbers.

use dynamo_messages::samples::{
    self, CopySample, GetSample, Micros, NearbyPut, PutSample, ReadSample,
};
use dynamo_types::{Durability, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The samples of one node, for `dynamo bucket advise`. All times are in microseconds, and a flag is
/// 0 or 1.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Samples {
    /// The ids of the nodes that the rows name by their index.
    nodes: Vec<String>,
    /// `[weight, for a write, asked all, hedge delay, [[node, time, lags]], last acknowledged put,
    /// first put under way]`. A put is `[coordinator, age]` or null.
    #[schema(value_type = Vec<Vec<Value>>)]
    gets: Vec<GetRow>,
    /// `[weight, entry node, hop, read first, queued, synced, [[node, is replica, round trip, time]]]`
    #[schema(value_type = Vec<Vec<Value>>)]
    puts: Vec<PutRow>,
    /// The times of the disk's synced writes.
    synced_stores: Vec<u32>,
    /// The times of its buffered writes.
    buffered_stores: Vec<u32>,
    /// Whether w counts zones.
    counts_by_zone: bool,
    /// The time that a request usually spends at a listener, beyond that of these samples.
    pub listener: u32,
}

type Flag = u8;
type Index = usize;
type Nearby = Option<(Index, i32)>;
type GetRow = (u32, Flag, Flag, Micros, Vec<(Index, Option<Micros>, Flag)>, Nearby, Nearby);
type PutRow = (u32, Index, Micros, Flag, Micros, Flag, Vec<(Index, Flag, Micros, Option<Micros>)>);

impl From<samples::Samples> for Samples {
    fn from(samples: samples::Samples) -> Self {
        let samples::Samples { gets, puts, synced_stores, buffered_stores, counts_by_zone } =
            samples;
        let mut nodes = Nodes::default();
        let gets = gets.iter().map(|get| nodes.get_row(get)).collect();
        let puts = puts.iter().map(|put| nodes.put_row(put)).collect();
        let nodes = nodes.0.iter().map(NodeId::to_string).collect();
        Self { nodes, gets, puts, synced_stores, buffered_stores, counts_by_zone, listener: 0 }
    }
}

impl Samples {
    /// The samples as the model takes them; `None` if a row names no node.
    pub fn parse(self) -> Option<samples::Samples> {
        let Self { nodes, gets, puts, synced_stores, buffered_stores, counts_by_zone, listener: _ } =
            self;
        let nodes = Nodes(nodes.iter().map(|id| id.parse().ok()).collect::<Option<_>>()?);
        let gets = gets.into_iter().map(|row| nodes.get(row)).collect::<Option<_>>()?;
        let puts = puts.into_iter().map(|row| nodes.put(row)).collect::<Option<_>>()?;
        Some(samples::Samples { gets, puts, synced_stores, buffered_stores, counts_by_zone })
    }
}

#[derive(Default)]
struct Nodes(Vec<NodeId>);

impl Nodes {
    fn index(&mut self, node: NodeId) -> Index {
        self.0.iter().position(|known| *known == node).unwrap_or_else(|| {
            self.0.push(node);
            self.0.len() - 1
        })
    }

    fn node(&self, index: Index) -> Option<NodeId> {
        self.0.get(index).copied()
    }

    fn get_row(&mut self, get: &GetSample) -> GetRow {
        let read = |read: &ReadSample| (self.index(read.node), read.took, read.lags.into());
        let reads = get.reads.iter().map(read).collect();
        let [acknowledged, under_way] = [get.acknowledged, get.under_way]
            .map(|put| put.map(|put| (self.index(put.coordinator), put.age)));
        let (is_for_write, asks_all) = (get.is_for_write.into(), get.asks_all.into());
        (get.weight, is_for_write, asks_all, get.hedge_delay, reads, acknowledged, under_way)
    }

    fn get(&self, row: GetRow) -> Option<GetSample> {
        let (weight, is_for_write, asks_all, hedge_delay, reads, acknowledged, under_way) = row;
        let read = |(node, took, lags): (_, _, Flag)| {
            Some(ReadSample { node: self.node(node)?, took, lags: lags != 0 })
        };
        let nearby = |put: Nearby| match put {
            Some((node, age)) => Some(Some(NearbyPut { coordinator: self.node(node)?, age })),
            None => Some(None),
        };
        Some(GetSample {
            weight,
            is_for_write: is_for_write != 0,
            asks_all: asks_all != 0,
            hedge_delay,
            reads: reads.into_iter().map(read).collect::<Option<_>>()?,
            acknowledged: nearby(acknowledged)?,
            under_way: nearby(under_way)?,
        })
    }

    fn put_row(&mut self, put: &PutSample) -> PutRow {
        let copy = |copy: &CopySample| {
            (self.index(copy.node), copy.is_replica.into(), copy.round_trip, copy.took)
        };
        let copies = put.copies.iter().map(copy).collect();
        let synced = (put.durability == Durability::Synced).into();
        (
            put.weight,
            self.index(put.entry),
            put.hop,
            put.reads_first.into(),
            put.queued,
            synced,
            copies,
        )
    }

    fn put(&self, row: PutRow) -> Option<PutSample> {
        let (weight, entry, hop, reads_first, queued, synced, copies) = row;
        let copy = |(node, is_replica, round_trip, took): (_, Flag, _, _)| {
            Some(CopySample {
                node: self.node(node)?,
                is_replica: is_replica != 0,
                round_trip,
                took,
            })
        };
        Some(PutSample {
            weight,
            entry: self.node(entry)?,
            hop,
            reads_first: reads_first != 0,
            queued,
            durability: if synced != 0 { Durability::Synced } else { Durability::Buffered },
            copies: copies.into_iter().map(copy).collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn rows_keep_their_form_and_must_name_listed_nodes() {
        let mut written = json!({
            "nodes": [NodeId(7).to_string(), NodeId(8).to_string()],
            "gets": [[1, 0, 1, 2, [[0, 3, 0], [1, null, 1]], [1, 4], [0, -5]]],
            "puts": [[6, 1, 7, 1, 8, 0, [[0, 1, 9, 10], [1, 0, 0, null]]]],
            "synced_stores": [11],
            "buffered_stores": [12],
            "counts_by_zone": true,
            "listener": 0,
        });
        let read = |value: &Value| Samples::deserialize(value).unwrap().parse();
        assert_eq!(json!(Samples::from(read(&written).unwrap())), written);
        written["puts"][0][1] = json!(2);
        assert_eq!(read(&written), None);
    }
}
