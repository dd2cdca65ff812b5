//! The progress of nodes that are receiving partitions, during a refill or a transfer.
//!
//! A node does not know how much data it lacks. Keys are hashed, so all partitions have about the same
//! size, and the average complete copy in the cluster gives the total. The share done compares the
//! node's current size with that total. It needs no history, so it is correct after a restart.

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

/// The progress of one node that has incomplete partitions, or is going to receive partitions.
#[derive(Debug, Serialize, ToSchema)]
pub struct Fill {
    pub node: String,
    pub state: FillState,
    /// The partitions that the node has yet to complete.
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
    /// The node does not report its sizes, or no member reports a complete copy.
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
        Receiver { facts, member, figures, incoming, needs_force }.fill(complete)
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
        match fills.iter().find(|fill| fill.node == *to) {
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
        let estimate = sizes.zip(complete.scaled_to(partitions));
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
        let seconds_left = gain.zip(work).and_then(|(gain, work)| gain.seconds_for(work.left));
        let mut fill = Fill {
            node: self.member.name.clone(),
            state,
            partitions,
            percent: work.map(Work::percent),
            records_left: work.map(|work| work.left.records),
            bytes_left: work.map(|work| work.left.bytes),
            records_per_second: gain.map(|gain| gain.per_second(gain.size.records)),
            bytes_per_second: gain.map(|gain| gain.per_second(gain.size.bytes)),
            seconds_left: seconds_left.filter(|_| state == FillState::Copying),
            waits_for,
            text: String::new(),
        };
        fill.text = fill.describe();
        Some(fill)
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
        let left = Size {
            copies: expected.copies,
            records: expected.records.saturating_sub(sizes.incomplete.records),
            bytes: expected.bytes.saturating_sub(sizes.incomplete.bytes),
        };
        let done = sizes.complete.plus(Size { copies: 0, ..sizes.incomplete });
        (left.data_units().saturating_mul(100) >= expected.data_units())
            .then_some(Self { done, left })
    }

    fn percent(self) -> u64 {
        percent(self.done.units(), self.done.plus(self.left).units())
    }
}

impl Fill {
    fn describe(&self) -> String {
        let partitions = count(self.partitions, "partition");
        let mut text = match self.percent {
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
        format!("{text}; {outlook}")
    }
}
