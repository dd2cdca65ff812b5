//! The choice of the node that gets a request. No IO.

use std::time::Duration;

use dynamo_messages::RingView;
use dynamo_types::{Bucket, Key, NodeId, PartitionCount, Position};
use tokio::time::Instant;

/// The replica set of each partition.
#[derive(Debug, Clone)]
pub(crate) struct PartitionTable {
    count: PartitionCount,
    n: usize,
    replicas: Vec<NodeId>,
    pub(crate) version: u64,
}

impl PartitionTable {
    /// Checks the table that a node sent. `None` if its number of partitions is impossible.
    pub(crate) fn new(view: RingView) -> Option<Self> {
        let n = usize::from(view.replication.get());
        let count = u32::try_from(view.replicas.len() / n).ok()?;
        let count = PartitionCount::new(count).ok()?;
        Some(Self { count, n, replicas: view.replicas, version: view.version })
    }

    /// N minus a majority.
    pub(crate) fn spare_replicas(&self) -> usize {
        (self.n - 1) / 2
    }

    /// The replicas of a key.
    pub(crate) fn replicas(&self, bucket: &Bucket, key: &Key) -> &[NodeId] {
        let partition = self.count.partition_of(Position::of(bucket, key));
        let first = usize::from(partition.0) * self.n;
        self.replicas.get(first..first + self.n).unwrap_or(&[])
    }
}

/// The latency of a node: a moving average in which old samples lose their weight.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Latency {
    average: Option<(Duration, Instant)>,
}

/// A new sample has the weight 1 / `SMOOTHING`. With an eighth, the average follows a
/// change within about ten requests.
const SMOOTHING: u32 = 8;
/// The estimate halves in this time without a new sample, so that the client tries a node again
/// after it was slow.
const HALF_LIFE: Duration = Duration::from_secs(2);
/// The estimate for a node without a sample. It is low, so that the node soon gets one.
const UNTRIED: Duration = Duration::from_micros(100);

impl Latency {
    pub(crate) fn record(&mut self, now: Instant, sample: Duration) {
        let average = match self.average {
            Some((average, _)) => average - average / SMOOTHING + sample / SMOOTHING,
            None => sample,
        };
        self.average = Some((average, now));
    }

    /// The estimate at `now`.
    pub(crate) fn estimate(&self, now: Instant) -> Duration {
        let Some((average, at)) = self.average else { return UNTRIED };
        let half_lives = now.saturating_duration_since(at).as_millis() / HALF_LIFE.as_millis();
        let halved = average / 2u32.saturating_pow(u32::try_from(half_lives).unwrap_or(u32::MAX));
        if half_lives == 0 { average } else { halved.max(UNTRIED.min(average)) }
    }
}

/// A connected node, and what it costs to ask it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate {
    pub(crate) node: NodeId,
    /// The expected latency, multiplied by the number of waiting requests plus one.
    pub(crate) cost: Duration,
}

impl Candidate {
    pub(crate) fn new(node: NodeId, latency: Duration, waiting: usize) -> Self {
        let waiting = u32::try_from(waiting).unwrap_or(u32::MAX).saturating_add(1);
        Self { node, cost: latency.saturating_mul(waiting) }
    }
}

/// Chooses the node to ask: the preferred node if it is connected, then replicas by cost, then any
/// other node by cost; of both kinds, those in the client's zone go first. Nodes in `passed_over` come
/// last, because they were already asked.
pub(crate) fn choose(
    connected: &[Candidate],
    replicas: &[NodeId],
    preferred: Option<NodeId>,
    passed_over: &[NodeId],
    is_abroad: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let rank = |candidate: &&Candidate| {
        let node = candidate.node;
        (
            passed_over.contains(&node),
            preferred != Some(node),
            !replicas.contains(&node),
            is_abroad(node),
            candidate.cost,
            node,
        )
    };
    connected.iter().min_by_key(rank).map(|candidate| candidate.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_types::Replication;

    /// The choice of a client without a zone.
    fn choose(
        connected: &[Candidate],
        replicas: &[NodeId],
        preferred: Option<NodeId>,
        passed_over: &[NodeId],
    ) -> Option<NodeId> {
        super::choose(connected, replicas, preferred, passed_over, |_| false)
    }

    #[test]
    fn a_replica_in_the_own_zone_goes_before_a_cheaper_one_until_it_was_asked() {
        let connected = connected(&[(1, 1), (2, 9), (3, 1)]);
        let choose = |asked| {
            super::choose(&connected, &[NodeId(1), NodeId(2)], None, asked, |node| {
                node == NodeId(1)
            })
        };
        assert_eq!((choose(&[]), choose(&[NodeId(2)])), (Some(NodeId(2)), Some(NodeId(1))));
    }

    fn connected(costs: &[(u64, u64)]) -> Vec<Candidate> {
        let candidate = |&(node, ms)| Candidate::new(NodeId(node), Duration::from_millis(ms), 0);
        costs.iter().map(candidate).collect()
    }

    #[test]
    fn the_cheapest_connected_replica_goes_first() {
        let connected = connected(&[(1, 9), (2, 3), (3, 5), (4, 1)]);
        let replicas = [NodeId(1), NodeId(2), NodeId(3)];
        assert_eq!(choose(&connected, &replicas, None, &[]), Some(NodeId(2)));
        assert_eq!(choose(&connected, &replicas, None, &[NodeId(2)]), Some(NodeId(3)));
        assert_eq!(choose(&connected, &replicas, Some(NodeId(1)), &[]), Some(NodeId(1)));
        assert_eq!(choose(&connected, &replicas, Some(NodeId(9)), &[]), Some(NodeId(2)));
    }

    #[test]
    fn any_node_serves_when_no_replica_is_connected() {
        let connected = connected(&[(8, 2), (9, 1)]);
        assert_eq!(choose(&connected, &[NodeId(1)], None, &[]), Some(NodeId(9)));
        assert_eq!(choose(&connected, &[NodeId(1)], None, &[NodeId(9)]), Some(NodeId(8)));
        let alone = &connected[..1];
        assert_eq!(choose(alone, &[], None, &[NodeId(8)]), Some(NodeId(8)), "better than nobody");
        assert_eq!(choose(&[], &[NodeId(1)], None, &[]), None);
    }

    #[test]
    fn waiting_requests_raise_the_cost_of_a_node() {
        let latency = Duration::from_millis(2);
        let busy = Candidate::new(NodeId(1), latency, 3);
        let idle = Candidate::new(NodeId(2), latency * 3, 0);
        assert_eq!(choose(&[busy, idle], &[], None, &[]), Some(NodeId(2)));
    }

    #[test]
    fn a_slow_answer_is_forgotten_in_time() {
        let start = crate::clock::now();
        let mut latency = Latency::default();
        assert_eq!(latency.estimate(start), UNTRIED);
        latency.record(start, Duration::from_millis(800));
        assert_eq!(latency.estimate(start), Duration::from_millis(800));
        assert_eq!(latency.estimate(start + HALF_LIFE * 2), Duration::from_millis(200));
        assert_eq!(latency.estimate(start + HALF_LIFE * 100), UNTRIED);
    }

    #[test]
    fn a_key_finds_its_replicas() {
        let replication = Replication::new(2).unwrap();
        let replicas: Vec<NodeId> = (0..8).map(NodeId).collect();
        let table = PartitionTable::new(RingView { version: 1, replication, replicas }).unwrap();
        let (bucket, key) = (Bucket::new("b").unwrap(), Key::new("k").unwrap());
        let partition = PartitionCount::new(4).unwrap().partition_of(Position::of(&bucket, &key));
        let first = u64::from(partition.0) * 2;
        assert_eq!(table.replicas(&bucket, &key), [NodeId(first), NodeId(first + 1)]);
    }

    #[test]
    fn a_table_of_an_impossible_size_is_refused() {
        let replication = Replication::new(1).unwrap();
        let view = |count| RingView { version: 1, replication, replicas: vec![NodeId(1); count] };
        assert!(PartitionTable::new(view(3)).is_none());
        assert!(PartitionTable::new(view(0)).is_none());
        assert!(PartitionTable::new(view(4)).is_some());
    }
}
