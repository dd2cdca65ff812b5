//! Replays sampled gets under a choice, each against sampled puts in the place of its key's last one.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use dynamo_messages::samples::{GetSample, Micros, NearbyPut, ReadSample};
use dynamo_types::NodeId;

use crate::cluster::Cluster;
use crate::puts::{Put, Puts};
use crate::{Choice, Latencies};

/// The puts against which a get is replayed.
const PAIRS: usize = 8;
/// The puts among which those with the get's own replicas are sought.
const CANDIDATES: usize = 64;

/// The results of the replayed gets.
#[derive(Debug, Default)]
pub(crate) struct Gets {
    pub(crate) stale: Share,
    pub(crate) stale_after_put: Share,
    /// The times of each coordinator's gets that began a write.
    before_writes: BTreeMap<NodeId, Vec<Option<Micros>>>,
}

#[derive(Debug, Default)]
pub(crate) struct Share {
    part: f64,
    whole: f64,
}

impl Share {
    fn add(&mut self, is_part: bool, weight: f64) {
        self.part += if is_part { weight } else { 0.0 };
        self.whole += weight;
    }

    pub(crate) fn value(&self) -> Option<f64> {
        (self.whole > 0.0).then(|| self.part / self.whole)
    }
}

impl Gets {
    /// Replays all gets, and adds the times of those that clients wait for.
    pub(crate) fn replay(
        cluster: &Cluster<'_>,
        choice: Choice,
        puts: &Puts<'_>,
        latencies: &mut Latencies,
    ) -> Self {
        let mut gets = Self::default();
        for member in &cluster.bucket.members {
            for (index, sample) in member.samples.gets.iter().enumerate() {
                let answers = quorum(cluster, choice, member.node, sample);
                let get = answers.map(|answers| Get { cluster, puts, index, sample, answers });
                if sample.is_for_write {
                    let took = get.map(|get| get.outcome(index).took);
                    gets.before_writes.entry(member.node).or_default().push(took);
                } else if let Some(get) = get {
                    gets.add(&get, member.listener, latencies);
                } else {
                    latencies.0.push((None, sample.weight.into()));
                }
            }
        }
        gets
    }

    fn add(&mut self, get: &Get<'_>, listener: Micros, latencies: &mut Latencies) {
        let GetSample { weight, acknowledged, under_way, reads, .. } = get.sample;
        let pairs = if acknowledged.or(*under_way).is_some() { PAIRS } else { 1 };
        for pair in 0..pairs {
            let (outcome, weight) = (get.outcome(pair), f64::from(*weight) / pairs as f64);
            latencies.0.push((Some(outcome.took.saturating_add(listener)), weight));
            self.stale.add(outcome.is_stale, weight);
        }
        for (pair, read) in reads.iter().enumerate() {
            let put = NearbyPut { coordinator: read.node, age: 0 };
            if let Some(lacking) = get.lacking_acknowledged(put, pair) {
                self.stale_after_put.add(lacking.len() == get.answers.len(), f64::from(*weight));
            }
        }
    }

    /// The time of the get with which a coordinator's put of this index begins.
    pub(crate) fn before_write(&self, coordinator: NodeId, index: usize) -> Option<Micros> {
        self.before_writes.get(&coordinator).map_or(Some(0), |times| times[index % times.len()])
    }
}

/// A replica's answer. Its times count from the start of the get.
#[derive(Debug, Clone, Copy)]
struct Answer {
    /// The replica's place in the sample.
    place: usize,
    round_trip: Micros,
    arrived: Micros,
}

/// The answers that complete a get, in the order of their arrival; `None` if the get fails.
fn quorum(
    cluster: &Cluster<'_>,
    choice: Choice,
    entry: NodeId,
    get: &GetSample,
) -> Option<Vec<Answer>> {
    let first_answers = |replicas: Vec<(usize, &ReadSample)>, needed: usize| {
        let at_once = if get.asks_all { replicas.len() } else { needed };
        // One more replica is asked as a hedge.
        let asked = replicas.into_iter().take(at_once + 1).enumerate();
        let answers = asked.filter_map(|(rank, (place, read))| {
            let (round_trip, asked_at) =
                (read.took?, if rank < at_once { 0 } else { get.hedge_delay });
            Some(Answer { place, round_trip, arrived: round_trip.saturating_add(asked_at) })
        });
        let mut answers: Vec<Answer> = answers.collect();
        answers.sort_by_key(|answer| answer.arrived);
        answers.truncate(needed);
        (answers.len() == needed).then_some(answers)
    };
    let replicas = || get.reads.iter().enumerate();
    let local = choice.local_zone(cluster, entry).and_then(|zone| {
        let in_zone: Vec<_> =
            replicas().filter(|(_, read)| cluster.zone(read.node) == zone).collect();
        let majority = in_zone.len() / 2 + 1;
        first_answers(in_zone, majority)
    });
    local.or_else(|| first_answers(replicas().collect(), choice.r.into()))
}

/// A get that has reached its quorum.
struct Get<'a> {
    cluster: &'a Cluster<'a>,
    puts: &'a Puts<'a>,
    /// Its place among its coordinator's samples. Different gets meet different puts by it.
    index: usize,
    sample: &'a GetSample,
    answers: Vec<Answer>,
}

struct Outcome {
    took: Micros,
    is_stale: bool,
}

impl Get<'_> {
    /// How the get ends if its key's nearby puts go like the sampled ones of this number.
    fn outcome(&self, pair: usize) -> Outcome {
        let GetSample { acknowledged, under_way, reads, .. } = self.sample;
        let lagging =
            self.answers.iter().copied().filter(|answer| reads[answer.place].lags).collect();
        let missing = acknowledged.and_then(|put| self.lacking_acknowledged(put, pair));
        let early = under_way.and_then(|put| self.lacking_under_way(put, pair));
        let lacking: [Vec<Answer>; 3] =
            [lagging, missing.unwrap_or_default(), early.unwrap_or_default()];
        let all = self.answers.len();
        // If the answers differ, the get asks the replicas that lack a version whether they have
        // collected it. That takes another round trip.
        let checked = lacking.iter().filter(|lacking| lacking.len() < all).flatten();
        let check = checked.map(|answer| answer.round_trip).max().unwrap_or(0);
        Outcome {
            took: self.answers[all - 1].arrived.saturating_add(check),
            is_stale: lacking[..2].iter().any(|lacking| lacking.len() == all),
        }
    }

    /// The answers that lack a put which was acknowledged `age` before the get began. A client that
    /// reads what it has written waits for the acknowledgement, so the age holds under every choice.
    fn lacking_acknowledged(&self, nearby: NearbyPut, pair: usize) -> Option<Vec<Answer>> {
        let put = self.put_like(nearby, pair)?;
        Some(self.lacking(put, i64::from(put.acknowledged?) + i64::from(nearby.age)))
    }

    /// The answers that lack a put which was sent `age` before the get began. If the choice has
    /// acknowledged it by then, other samples stand for such gets.
    fn lacking_under_way(&self, nearby: NearbyPut, pair: usize) -> Option<Vec<Answer>> {
        let (put, began) = (self.put_like(nearby, pair)?, i64::from(nearby.age));
        (began < i64::from(put.acknowledged?)).then(|| self.lacking(put, began))
    }

    /// A sampled put of the same coordinator, and of the same replicas if one is at hand.
    fn put_like(&self, nearby: NearbyPut, pair: usize) -> Option<&Put<'_>> {
        let puts = self.puts.of(nearby.coordinator);
        let first = (self.index + pair * puts.len() / PAIRS).checked_rem(puts.len())?;
        let has_same_replicas = |put: &&Put<'_>| {
            self.sample
                .reads
                .iter()
                .all(|read| put.visible.iter().any(|(node, _)| *node == read.node))
        };
        let mut candidates = puts[first..].iter().chain(&puts[..first]).take(CANDIDATES);
        candidates.find(has_same_replicas).or(puts.get(first))
    }

    /// The answers that lack a put, if the get begins `began` after the put was sent.
    fn lacking(&self, put: &Put<'_>, began: i64) -> Vec<Answer> {
        let visible = self.visible_at_replicas(put);
        let lacks = |answer: &Answer| {
            let read_at = began + i64::from(answer.arrived - answer.round_trip / 2);
            visible[answer.place].is_none_or(|visible| i64::from(visible) > read_at)
        };
        self.answers.iter().copied().filter(lacks).collect()
    }

    /// When each of the get's replicas shows a put. If the put had other replicas, each of those
    /// stands for one of the get's, from the same zone if possible.
    fn visible_at_replicas(&self, put: &Put<'_>) -> Vec<Option<Micros>> {
        let (reads, mut spare) = (&self.sample.reads, put.visible.clone());
        let mut matched = alloc::vec![None; reads.len()];
        let likenesses: [&dyn Fn(NodeId, NodeId) -> bool; 3] =
            [&|a, b| a == b, &|a, b| self.cluster.zone(a) == self.cluster.zone(b), &|_, _| true];
        for are_alike in likenesses {
            for (read, visible) in reads.iter().zip(&mut matched).filter(|(_, v)| v.is_none()) {
                let place = spare.iter().position(|(node, _)| are_alike(*node, read.node));
                *visible = place.map(|place| spare.remove(place).1);
            }
        }
        matched.into_iter().map(Option::flatten).collect()
    }
}
