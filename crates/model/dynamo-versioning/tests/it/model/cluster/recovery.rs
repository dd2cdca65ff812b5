//! Incomplete mode (protocol rule 4): how a member recovers from lost records, and from a disk that
//! was set back.

use dynamo_versioning::{Dot, DotClock, DotSet, drop_refused};

use super::node::Recovery;
use super::{Cluster, KEYS, LeftOut};

impl Cluster {
    /// A member forgets its dots, and records that durably. It keeps its horizon.
    pub(super) fn become_incomplete(&mut self, member: usize) {
        let keeps_clock = self.without(LeftOut::IncompleteKeepsClock);
        let forgets_horizon = self.without(LeftOut::IncompleteForgetsHorizon);
        let in_memory = self.without(LeftOut::IncompleteForgottenAtRestart);
        let node = &mut self.nodes[member];
        node.incomplete = true;
        node.disk.rolled_back = false;
        node.disk.unaware = [false; KEYS];
        node.obsolete.clear();
        if !keeps_clock {
            // The horizon stays, because shortened contexts rest on it.
            let horizon = core::mem::take(&mut node.clock.horizon);
            let horizon = if forgets_horizon { DotSet::new() } else { horizon };
            node.clock = DotClock { dots: DotSet::new(), horizon };
        }
        if !in_memory {
            node.disk.incomplete = true;
            if !keeps_clock {
                node.disk.checkpoint = node.clock.clone();
                node.disk.journal = DotClock::new();
            }
            node.dirty = true;
        }
        node.recovery = Recovery::begin(&node.clock);
        self.interrupt(member);
    }

    /// An incomplete member exchanges with another one. It offers its versions as delayed messages
    /// and drops those that the other refuses; the records of the other one come as state. The mode
    /// ends after such exchanges with every other member.
    pub(super) fn recover_with(&mut self, at: usize, other: usize) -> Result<(), String> {
        if at == other {
            return Ok(());
        }
        self.meet(at, other)?;
        let waits = self.without(LeftOut::IncompleteWaitsForComplete);
        if !self.nodes[at].incomplete || waits && self.nodes[other].incomplete {
            return Ok(());
        }
        let was_incomplete = self.nodes[other].incomplete;
        let clock = self.nodes[other].published_clock();
        for key in 0..KEYS {
            let theirs = self.record(other, key);
            if theirs.same_versions(&self.record(at, key)) {
                continue;
            }
            if !self.without(LeftOut::IncompleteOffersNothing) {
                for piece in self.record(at, key).pieces().filter(|piece| !piece.is_empty()) {
                    let refused = self.receive(other, key, &piece, None)?.obsolete;
                    let collected = refused.into_iter().filter(|dot| !theirs.covers(*dot));
                    self.drop_versions(at, key, &collected.collect::<Vec<_>>());
                }
            }
            for piece in theirs.pieces().filter(|piece| !piece.is_empty()) {
                self.receive(at, key, &piece, clock.as_ref())?;
            }
        }
        self.take_over_reports(at, other);
        if self.nodes[other].incomplete != was_incomplete {
            // The other member could not give what it had lost itself.
            return Ok(());
        }
        let horizonless = self.without(LeftOut::HorizonNotJoined);
        let recovery = &mut self.nodes[at].recovery;
        recovery.with |= 1 << other;
        let mut told = clock.unwrap_or_default();
        if horizonless {
            told.horizon = DotSet::new();
        }
        recovery.learned.join(&told);
        let everyone = self.others(at).fold(0, |all, other| all | 1 << other);
        let enough = self.without(LeftOut::IncompleteEndsAfterOneExchange);
        let asked_all = self.nodes[at].recovery.with == everyone;
        if asked_all || enough {
            self.become_complete(at, asked_all)?;
        }
        Ok(())
    }

    fn become_complete(&mut self, member: usize, asked_all: bool) -> Result<(), String> {
        let node = &mut self.nodes[member];
        let recovery = core::mem::take(&mut node.recovery);
        node.clock.join(&recovery.learned);
        if asked_all {
            node.clock.include_horizon();
        }
        node.disk.rows.values().for_each(|row| node.clock.incorporate(&row.stored.record));
        node.incomplete = false;
        node.disk.incomplete = false;
        node.take_checkpoint();
        self.sync(member)
    }

    /// Earlier reports no longer count. And what the other member has collected rests on reports
    /// that this member may have lost.
    fn take_over_reports(&mut self, at: usize, other: usize) {
        let forgets = self.without(LeftOut::ReportsNotTakenOver);
        let told = self.nodes[other].disk.reports.clone();
        let node = &mut self.nodes[at];
        for (member, report) in told.iter().enumerate() {
            if member == at {
                node.disk.checkpoints.union_with(&report.checkpoints);
            } else if !forgets {
                node.disk.reports[member].checkpoints.union_with(&report.checkpoints);
            }
        }
        node.dirty = true;
        let other = &mut self.nodes[other];
        other.disk.reports[at].dots = DotSet::new();
        other.dirty = true;
    }

    fn drop_versions(&mut self, at: usize, key: usize, refused: &[Dot]) {
        if refused.is_empty() || self.without(LeftOut::IncompleteKeepsRefused) {
            return;
        }
        let node = &mut self.nodes[at];
        let Some(row) = node.disk.rows.get_mut(&(at, key)) else { return };
        drop_refused(&mut row.stored, refused);
        if row.stored.record.is_empty() {
            node.disk.rows.remove(&(at, key));
        }
        node.dirty = true;
    }
}
