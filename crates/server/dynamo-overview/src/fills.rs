//! The progress of nodes that are receiving data, during a refill, a transfer or a catch-up.
//!
//! A node does not know how much data it lacks, but the other replicas of its partitions report the size
//! of their copies. The share done compares the node's current size with that total. It needs no history,
//! so it is correct after a restart. If only older releases report, their average copy gives the total.

mod sizes;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use dynamo_membership::MemberStatus;
use dynamo_messages::TransferView;
use dynamo_types::NodeId;
use serde::Serialize;
use utoipa::ToSchema;

use crate::facts::{Facts, Member};
use crate::figures::Figures;
use crate::summary::Transfer;
use crate::words::{byte_size, count, decimal, duration, list, percent};
pub use sizes::{CopySizes, Gain, GainMeter, STALLED_AFTER, Size};

/// The progress of one node that has incomplete partitions, is going to receive partitions, or has missed writes.
#[derive(Debug, Serialize, ToSchema)]
pub struct Fill {
    pub node: String,
    pub state: FillState,
    /// Whether the node has all its partitions, and is only receiving writes that it has missed.
    pub is_catching_up: bool,
    /// The partitions that the node has yet to complete, or to compare if it is catching up.
    pub partitions: u64,
    /// The share of its data that the node holds, counting both records and bytes.
    pub percent: Option<u64>,
    pub records_left: Option<u64>,
    pub bytes_left: Option<u64>,
    pub records_per_second: Option<f64>,
    pub bytes_per_second: Option<f64>,
    /// Known only in the state `copying`.
    pub seconds_left: Option<u64>,
    /// The unreachable members without which the node cannot finish.
    pub waits_for: Vec<String>,
    /// The figures in one sentence. The wording may change between releases.
    pub text: String,
}

/// Whether a remaining time is known, or else why not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FillState {
    /// Data is arriving.
    Copying,
    /// The size of the node's copies shows no progress: they are about as large as complete ones, or
    /// repair stores records without enlarging them.
    Comparing,
    /// The node cannot finish until a member returns or an operator intervenes.
    Waiting,
    /// No data has arrived yet, or none in the last 10 seconds.
    Stalled,
    /// The node does not report its sizes, no member reports a complete copy, or hints are arriving.
    Unknown,
}

/// The fills of all members that answered. `awaiting_force` lists those that need `cluster force`.
pub(crate) fn of(facts: &Facts, awaiting_force: &[String]) -> Vec<Fill> {
    let sizes = facts.reports().filter_map(|(_, figures)| figures.sizes);
    let complete = sizes.fold(Size::default(), |all, sizes| all.plus(sizes.complete));
    let mut incoming: BTreeMap<NodeId, Vec<&TransferView>> = BTreeMap::new();
    for transfer in &facts.transfers {
        for to in transfer.next.iter().filter(|id| !transfer.current.contains(id)) {
            incoming.entry(*to).or_default().push(transfer);
        }
    }
    let receivers = facts.reports().filter(|(member, _)| member.status != MemberStatus::Removed);
    let fills = receivers.filter_map(|(member, figures)| {
        let incoming = incoming.remove(&member.id).unwrap_or_default();
        let needs_force = awaiting_force.contains(&member.name);
        let receiver = Receiver { facts, member, figures, incoming, needs_force };
        receiver.fill(complete).or_else(|| receiver.catch_up())
    });
    fills.collect()
}

/// The time until the last receiver has its partitions. `None` if any of them cannot tell.
pub(crate) fn transfer_seconds_left(
    facts: &Facts,
    transfers: &[Transfer],
    fills: &[Fill],
) -> Option<u64> {
    // The rate at which partitions have settled is the only estimate where sizes are unknown.
    let by_partitions = facts.transfer_seconds_left;
    if transfers.is_empty() {
        return by_partitions;
    }
    let of_receiver = |Transfer { to, .. }: &Transfer| {
        match fills.iter().find(|fill| fill.node == *to && !fill.is_catching_up) {
            Some(fill) if fill.state == FillState::Unknown => by_partitions,
            Some(fill) => fill.seconds_left,
            // A receiver that answered and has no fill already holds all its data.
            None => facts.reports().any(|(member, _)| member.name == *to).then_some(0),
        }
    };
    let longest = transfers.iter().try_fold(0, |most, it| Some(of_receiver(it)?.max(most)));
    longest.filter(|seconds| *seconds > 0)
}

struct Receiver<'a> {
    facts: &'a Facts,
    member: &'a Member,
    figures: &'a Figures,
    /// The transfers that bring this member a new partition.
    incoming: Vec<&'a TransferView>,
    needs_force: bool,
}

/// The estimated work of a receiver.
#[derive(Clone, Copy)]
struct Work {
    done: Size,
    left: Size,
}

impl Receiver<'_> {
    /// `complete` sums the complete copies of all members. Returns `None` if this member lacks nothing.
    fn fill(&self, complete: Size) -> Option<Fill> {
        let Figures { sizes, gain, incomplete_partitions, .. } = *self.figures;
        let is_ahead = |transfer: &&&TransferView| {
            transfer.stage == "planned" && !self.is_incomplete(transfer.partition.0.into())
        };
        let incomplete = sizes.map_or(incomplete_partitions.count, |it| it.incomplete.copies);
        let partitions =
            incomplete.saturating_add(self.incoming.iter().filter(is_ahead).count() as u64);
        if partitions == 0 {
            return None;
        }
        let estimate = sizes.and_then(|sizes| {
            // Small partitions finish first, so the remaining ones are larger than the average.
            let total = self.total_size(sizes.complete.copies.saturating_add(partitions));
            let remaining = total.map(|total| total.minus(sizes.complete));
            Some((sizes, remaining.or_else(|| complete.scaled_to(partitions))?))
        });
        let work = estimate.and_then(|(sizes, expected)| Work::of(sizes, expected));
        let waits_for = self.waits_for();
        let state = match (estimate, work, gain) {
            _ if self.needs_force || !waits_for.is_empty() => FillState::Waiting,
            (None, ..) => FillState::Unknown,
            (_, None, _) => FillState::Comparing,
            (_, _, None) => FillState::Stalled,
            (_, _, Some(gain)) if gain.size.units() == 0 => FillState::Comparing,
            _ => FillState::Copying,
        };
        Some(Fill { partitions, waits_for, ..self.progress(state, work) }.described())
    }

    /// The progress of a member that is known to lack writes: others keep hints for it, or repair is enlarging
    /// copies that are smaller than those of the other replicas.
    fn catch_up(&self) -> Option<Fill> {
        let Figures { sizes, gain, uncompared_partitions: partitions, .. } = *self.figures;
        let has_hints =
            self.facts.reports().any(|(_, it)| it.hints.contains_key(&self.member.id.0));
        let gain = gain.filter(|_| partitions > 0);
        let is_growing = gain.is_some_and(|gain| gain.size.data_units() > 0);
        // A member that has missed deletes makes the other replicas look too small.
        let work = sizes.filter(|_| is_growing || has_hints).and_then(|sizes| {
            let held = CopySizes { incomplete: sizes.complete, ..CopySizes::default() };
            // The copies are complete, so only their data is work.
            Work::of(held, Size { copies: 0, ..self.total_size(sizes.complete.copies)? })
        });
        let work = work.filter(|work| work.left.data_units() > 0);
        let state = match work {
            // The gain excludes hints, so it would overstate the remaining time.
            _ if has_hints => FillState::Unknown,
            Some(_) => FillState::Copying,
            // Under steady writes, repair also stores a few records on healthy members.
            None => return None,
        };
        Some(Fill { is_catching_up: true, partitions, ..self.progress(state, work) }.described())
    }

    /// The final size of all this member's copies, from the other replicas of the same partitions.
    fn total_size(&self, copies: u64) -> Option<Size> {
        let reported_by = |is_source: fn(&Figures) -> bool| {
            let sources = self.facts.reports().filter(|(_, figures)| is_source(figures));
            let shared = sources.filter_map(|(_, it)| it.shared_sizes.get(&self.member.id.0));
            shared.copied().fold(Size::default(), Size::plus).scaled_to(copies)
        };
        // The complete copies of another receiver are its smallest ones.
        reported_by(|it| it.incomplete_partitions.count == 0).or_else(|| reported_by(|_| true))
    }

    fn progress(&self, state: FillState, work: Option<Work>) -> Fill {
        let gain = self.figures.gain;
        let seconds_left = gain.zip(work).and_then(|(gain, work)| gain.seconds_for(work.left));
        Fill {
            node: self.member.name.clone(),
            state,
            is_catching_up: false,
            partitions: 0,
            percent: work.map(Work::percent),
            records_left: work.map(|work| work.left.records),
            bytes_left: work.map(|work| work.left.bytes),
            records_per_second: gain.map(|gain| gain.per_second(gain.size.records)),
            bytes_per_second: gain.map(|gain| gain.per_second(gain.size.bytes)),
            seconds_left: seconds_left.filter(|_| state == FillState::Copying),
            waits_for: Vec::new(),
            text: String::new(),
        }
    }

    fn is_incomplete(&self, partition: usize) -> bool {
        let Figures { incomplete_copies, forgotten_promises, .. } = self.figures;
        forgotten_promises.contains(partition)
            || incomplete_copies.as_ref().is_some_and(|copies| copies.contains(partition))
    }

    /// The members that this one cannot reach, and needs. A refill exchanges data with every other
    /// replica, and a transfer ends only after a comparison with the leaving one.
    fn waits_for(&self) -> Vec<String> {
        if self.figures.unlinked.is_empty() {
            return Vec::new();
        }
        let sets = self.facts.replica_sets().enumerate();
        let refilled = sets
            .filter(|(partition, set)| {
                self.is_incomplete(*partition) && set.contains(&self.member.id)
            })
            .flat_map(|(_, set)| set);
        let mut needed: BTreeSet<NodeId> = refilled.copied().collect();
        let is_away = |id: &NodeId| self.figures.unlinked.contains_key(&id.0);
        for TransferView { current, next, .. } in &self.incoming {
            // A majority of the current replicas is enough to copy from.
            let lacks_majority =
                2 * current.iter().filter(|id| is_away(id)).count() >= current.len();
            needed.extend(current.iter().filter(|id| lacks_majority || !next.contains(id)));
        }
        let members = self.facts.members.iter().filter(|it| it.status != MemberStatus::Removed);
        let awaited = members.filter(|it| needed.contains(&it.id) && is_away(&it.id));
        awaited.map(|member| member.name.clone()).collect()
    }
}

impl Work {
    /// `expected` is the final size of the copies that are not complete yet. Returns `None` if they are
    /// within 1 % of that size, as on an old disk. Any number of their records may then be stale.
    fn of(sizes: CopySizes, expected: Size) -> Option<Self> {
        let begun = Size { copies: 0, ..sizes.incomplete };
        let (done, left) = (sizes.complete.plus(begun), expected.minus(begun));
        (left.data_units().saturating_mul(100) >= expected.data_units())
            .then_some(Self { done, left })
    }

    /// Partitions count only in a cluster without data. The result is below 100, because work remains.
    fn percent(self) -> u64 {
        let all = self.done.plus(self.left);
        match all.data_units() {
            0 => percent(self.done.copies, all.copies),
            units => percent(self.done.data_units(), units).min(99),
        }
    }
}

impl Fill {
    fn described(self) -> Self {
        let partitions = count(self.partitions, "partition");
        let mut text = match self.percent {
            Some(percent) if self.is_catching_up => {
                format!("{} is catching up: it has {percent} % of its data", self.node)
            }
            None if self.is_catching_up => format!("{} is catching up on missed writes", self.node),
            Some(percent) => format!("{} has {percent} % of its data", self.node),
            None => format!("{} has {partitions} to complete", self.node),
        };
        if let Some((bytes, records)) = self.bytes_per_second.zip(self.records_per_second)
            && records > 0.0
        {
            let (bytes, records) = (byte_size(bytes), decimal(records));
            text += &format!(", and receives {bytes} ({records} records) per second");
        }
        let outlook = match (self.state, self.seconds_left) {
            (_, Some(seconds)) => format!("about {} left", duration(seconds)),
            (FillState::Waiting, _) if self.waits_for.is_empty() => {
                "it waits for `dynamo cluster force`".into()
            }
            (FillState::Waiting, _) => format!("it waits for {}", list(&self.waits_for)),
            (FillState::Comparing, _) => "it is comparing its data with the other replicas".into(),
            (FillState::Stalled, _) => "no data is arriving".into(),
            (FillState::Unknown | FillState::Copying, _) => "the remaining time is unknown".into(),
        };
        Self { text: format!("{text}; {outlook}"), ..self }
    }
}
