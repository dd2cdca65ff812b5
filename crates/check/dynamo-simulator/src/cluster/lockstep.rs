//! A cluster in lockstep: messages, disks, connections and restarts take no time. A script decides
//! the order of events instead, by holding or refusing single effects of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::history::HostIndex;
use dynamo_membership::Member;
use dynamo_messages::{Envelope, PeerMessage};
use dynamo_protocol::{
    Column, Effect, Event, Lane, LoadedRow, Node, StoreId, StoreResult, StoreWrite,
};
use dynamo_types::{Durability, NodeId, Now};

use super::Cluster;
use crate::disk::Crash;
use crate::options::Programs;
use crate::script::Traffic;

/// The longest datagram that fits a QUIC packet on every path.
const DATAGRAM_BYTES_MAX: usize = 1100;

/// The messages of one kind from a sender to a receiver.
type Flow = (HostIndex, HostIndex, Traffic);

/// The faults that a script has switched on. A link is a sender and a receiver.
#[derive(Debug, Default)]
pub struct Faults {
    /// Links that lose every message and datagram, although their connection stays open.
    pub silent_links: BTreeSet<(HostIndex, HostIndex)>,
    /// Links that lose the messages of one kind.
    pub lost_messages: BTreeSet<Flow>,
    /// Links on which the messages of one kind wait.
    pub held_messages: BTreeSet<Flow>,
    /// Links on which the messages of one lane wait.
    pub held_lanes: BTreeSet<(HostIndex, HostIndex, Lane)>,
    /// Links whose clock reports wait.
    pub held_reports: BTreeSet<(HostIndex, HostIndex)>,
    /// Nodes whose stores wait.
    pub held_disks: BTreeSet<HostIndex>,
    /// Nodes whose late syncs begin, but do not end.
    pub held_late_syncs: BTreeSet<HostIndex>,
    /// Nodes whose reads of single rows wait.
    pub held_loads: BTreeSet<HostIndex>,
    /// Nodes whose scans read their rows at once, but do not report them.
    pub held_pages: BTreeSet<HostIndex>,
    /// Nodes whose reads of single rows fail.
    pub failing_loads: BTreeSet<HostIndex>,
    /// Nodes whose write queue has no room.
    pub full_queues: BTreeSet<HostIndex>,
    /// Nodes whose disks refuse every store.
    pub full_disks: BTreeSet<HostIndex>,
    /// Nodes whose disks refuse each store that has a write of some sort.
    pub refused_writes: BTreeMap<HostIndex, fn(&StoreWrite) -> bool>,
    /// Nodes whose stores fail, so that the node cannot tell whether they are on disk.
    pub failing_disks: BTreeSet<HostIndex>,
    /// A node that is killed after this many more effects.
    pub dies_after: Option<(HostIndex, u32)>,
}

/// What the nodes have asked of their shells. A script may clear any part. The lists are bounded by
/// the steps of a run.
#[derive(Debug, Default)]
pub struct Seen {
    /// All messages with their senders and receivers, including lost and held ones.
    pub sent: Vec<(HostIndex, HostIndex, PeerMessage)>,
    /// What each node last told its shell about each member.
    pub told: BTreeMap<(HostIndex, NodeId), Member>,
    /// For each read of a single record, whether it served background work.
    pub loads_in_background: Vec<bool>,
    /// The number of rows that all scans have returned.
    pub rows_scanned: usize,
    /// The node and the durability of each store, including refused and held ones.
    pub stores: Vec<(HostIndex, Durability)>,
}

/// A script's faults, and what they have held back.
#[derive(Debug, Default)]
pub(crate) struct Lockstep {
    pub(crate) faults: Faults,
    pub(crate) seen: Seen,
    /// The nodes that start with `seeds`.
    pub(crate) seeded: BTreeSet<HostIndex>,
    /// Effects that wait, in order, each with its node and that node's process.
    held: Vec<(HostIndex, u64, Effect)>,
    /// Late syncs whose end waits, likewise.
    late_syncs: Vec<(HostIndex, u64, StoreId)>,
    /// Results of scans that wait, likewise.
    pages: Vec<(HostIndex, u64, Event)>,
}

/// Sends each part of a batch by itself, so that a script can hold or lose it.
pub(super) fn without_batch(effect: Effect) -> Vec<Effect> {
    let Effect::Send { to, lane, envelope: Envelope { hlc, message: PeerMessage::Batch(batch) } } =
        effect
    else {
        return vec![effect];
    };
    let send = |message| Effect::Send { to, lane, envelope: Envelope { hlc, message } };
    batch.into_parts().into_iter().map(send).collect()
}

impl Cluster {
    /// Runs until all remaining events lie in the future. Only limited lanes make time pass here: a
    /// few microseconds for a large message.
    pub(crate) fn run_until_idle(&mut self) {
        self.advance_to(self.now);
        while let Some(written) = self.network.writes_until(self.now) {
            self.advance_to(written);
        }
    }

    /// Carries out the held effects whose fault has ended.
    pub(crate) fn release_held(&mut self) {
        for (host, process, effect) in core::mem::take(&mut self.lockstep.held) {
            if self.is_current(host, process)
                && let Some(effect) = self.apply_faults(host, effect)
            {
                let mut loaded = Vec::new();
                self.do_effect(host, effect, &mut loaded);
                loaded.into_iter().for_each(|event| self.deliver(host, event));
            }
        }
        self.run_until_idle();
    }

    pub(crate) fn deliver_held_messages(&mut self, flow: Flow) {
        for (host, process, effect) in core::mem::take(&mut self.lockstep.held) {
            if self.flow_of(host, &effect) != Some(flow) {
                self.lockstep.held.push((host, process, effect));
            } else if self.is_current(host, process) {
                self.do_effect(host, effect, &mut Vec::new());
            }
        }
        self.run_until_idle();
    }

    fn flow_of(&self, host: HostIndex, effect: &Effect) -> Option<Flow> {
        let Effect::Send { to, envelope, .. } = effect else { return None };
        Some((host, self.index_of(*to)?, Traffic::of(&envelope.message)?))
    }

    /// Ends a late sync, unless the script holds it.
    pub(super) fn end_or_hold_late_sync(&mut self, host: HostIndex, store: StoreId) {
        if self.lockstep.faults.held_late_syncs.contains(&host) {
            self.lockstep.late_syncs.push((host, self.hosts[host].process, store));
        } else {
            self.end_late_sync(host, store);
        }
    }

    pub(crate) fn end_held_late_syncs(&mut self) {
        for (host, process, store) in core::mem::take(&mut self.lockstep.late_syncs) {
            if self.is_current(host, process) {
                self.end_late_sync(host, store);
            }
        }
        self.run_until_idle();
    }

    /// Hands a node the result of a scan, unless the script holds it.
    pub(super) fn deliver_or_hold_page(&mut self, host: HostIndex, page: Event) {
        if self.lockstep.faults.held_pages.contains(&host) {
            self.lockstep.pages.push((host, self.hosts[host].process, page));
        } else {
            self.deliver(host, page);
        }
    }

    pub(crate) fn deliver_held_pages(&mut self) {
        for (host, process, page) in core::mem::take(&mut self.lockstep.pages) {
            if self.is_current(host, process) {
                self.deliver(host, page);
            }
        }
        self.run_until_idle();
    }

    /// Shows an effect to the script. Returns it unless a fault has taken it.
    pub(super) fn intercept(&mut self, host: HostIndex, effect: Effect) -> Option<Effect> {
        if !self.options.lockstep {
            return Some(effect);
        }
        let dies_after = &mut self.lockstep.faults.dies_after;
        match dies_after.as_mut().filter(|(dying, _)| *dying == host) {
            Some((_, 0)) => {
                *dies_after = None;
                self.crash(host, Crash::Process);
                return None;
            }
            Some((_, left)) => *left -= 1,
            None => {}
        }
        self.see(host, &effect);
        self.apply_faults(host, effect)
    }

    fn see(&mut self, host: HostIndex, effect: &Effect) {
        let state = &self.hosts[host];
        match effect {
            Effect::Send { to, envelope, .. } => {
                let sent = self.index_of(*to).map(|to| (host, to, envelope.message.clone()));
                self.lockstep.seen.sent.extend(sent);
            }
            Effect::MemberChanged { node, member } => {
                self.lockstep.seen.told.insert((host, *node), member.clone());
            }
            // The scrub's samples of the index read no record.
            Effect::Load { column: Column::Meta, .. } => {}
            Effect::Load { load, .. } => {
                let machine = state.machine.as_ref().expect("only a running node has effects");
                self.lockstep.seen.loads_in_background.push(machine.loads_for_background(*load));
            }
            Effect::Store { durability, .. } => self.lockstep.seen.stores.push((host, *durability)),
            Effect::Datagram { bytes, .. } => assert!(bytes.len() <= DATAGRAM_BYTES_MAX),
            Effect::IncompletenessRecorded => assert!(state.disk_lost, "{host} has lost nothing"),
            Effect::FormatRaised { format } => {
                let is_upgrade = matches!(self.options.programs, Programs::Mixed(_));
                assert!(is_upgrade, "no node knows {format}");
            }
            Effect::LivenessChanged { .. }
            | Effect::Reply { .. }
            | Effect::Scan { .. }
            | Effect::EndProcess => {}
        }
    }

    fn apply_faults(&mut self, host: HostIndex, effect: Effect) -> Option<Effect> {
        let faults = &self.lockstep.faults;
        let has_link = |links: &BTreeSet<_>, to| {
            self.index_of(to).is_some_and(|to| links.contains(&(host, to)))
        };
        let flow = self.flow_of(host, &effect);
        let has_flow = |flows: &BTreeSet<Flow>| flow.is_some_and(|flow| flows.contains(&flow));
        let refuses = |writes: &[StoreWrite]| {
            faults.full_disks.contains(&host)
                || faults.refused_writes.get(&host).is_some_and(|sort| writes.iter().any(sort))
        };
        let is_held = match effect {
            Effect::Send { to, .. } | Effect::Datagram { to, .. }
                if has_link(&faults.silent_links, to) || has_flow(&faults.lost_messages) =>
            {
                return None;
            }
            Effect::Send { to, lane, ref envelope } => {
                let is_report = matches!(envelope.message, PeerMessage::ClockReports { .. });
                has_flow(&faults.held_messages)
                    || self
                        .index_of(to)
                        .is_some_and(|to| faults.held_lanes.contains(&(host, to, lane)))
                    || is_report && has_link(&faults.held_reports, to)
            }
            Effect::Load { load, .. } if faults.failing_loads.contains(&host) => {
                self.deliver(host, Event::Loaded { load, row: LoadedRow::Failed });
                return None;
            }
            Effect::Load { .. } => faults.held_loads.contains(&host),
            Effect::Store { store, .. } if faults.full_queues.contains(&host) => {
                self.call(host, |machine, now| machine.handle_full_queue(now, store));
                return None;
            }
            Effect::Store { store, ref writes, .. } if refuses(writes) => {
                self.deliver(host, Event::Stored { store, result: StoreResult::Refused });
                return None;
            }
            Effect::Store { store, .. } if faults.failing_disks.contains(&host) => {
                self.deliver(host, Event::Stored { store, result: StoreResult::Failed });
                return None;
            }
            Effect::Store { .. } => faults.held_disks.contains(&host),
            Effect::Datagram { .. }
            | Effect::MemberChanged { .. }
            | Effect::LivenessChanged { .. }
            | Effect::Reply { .. }
            | Effect::Scan { .. }
            | Effect::FormatRaised { .. }
            | Effect::IncompletenessRecorded
            | Effect::EndProcess => false,
        };
        if !is_held {
            return Some(effect);
        }
        self.lockstep.held.push((host, self.hosts[host].process, effect));
        None
    }

    /// Calls a method of a node's state machine. Its effects follow in the node's next turn.
    pub(crate) fn call<T>(
        &mut self,
        host: HostIndex,
        method: impl FnOnce(&mut Node, Now) -> T,
    ) -> T {
        self.schedule_turn(host);
        let state = &mut self.hosts[host];
        let now = state.now(self.now);
        method(state.machine.as_mut().expect("the node runs"), now)
    }
}
