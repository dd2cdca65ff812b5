//! The two ways in which a version enters a record: the coordinator mints it (protocol rule 1), and
//! every other holder merges it (protocol rules 2 and 4).

use alloc::vec::Vec;

use dynamo_messages::{KnownRequest, WriteOutcome};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_versioning::{
    Dot, DotClock, Record, Sibling, apply_put, apply_renewal, check_object_size, receive_delayed,
    receive_state,
};

use super::collection::collected_of;
use super::partition::Partition;
use super::slot::{Place, RowContent};
use super::turns::{At, SlotTurn};
use super::{IncomingWrite, Job, LocalPut, PutRefusal, Replica, ReplicaEffect, ReplyTo, Role};
use crate::counters::Counters;
use crate::rows::{Hint, JournalEntry};

impl Replica {
    /// Gives a put its dot and applies it to the record, unless the put is refused or an earlier
    /// attempt has made its version.
    pub(super) fn mint(
        &mut self,
        at @ At { now, partition, position, place }: At,
        held: &mut RowContent,
        mut job: LocalPut,
        turn: &mut SlotTurn,
    ) {
        let operation = job.operation;
        let refused = |refusal| ReplicaEffect::Refused { operation, refusal };
        if self.is_stale(partition, place, Some(job.register)) {
            return self.effects.push_back(refused(PutRefusal::Stale));
        }
        if now.monotonic >= job.deadline || !self.remembers_promises(partition, place) {
            return self.effects.push_back(refused(PutRefusal::Overloaded));
        }
        // If this machine was reverted, the client's context may name versions that this process
        // has forgotten.
        self.check_own_dots(partition, &job.put.context);
        self.check_reserved_dots(partition, position, &job.put.context);
        let (request, digest) = (job.put.request, job.put.digest);
        let mut earlier_attempt = self.retries.find(position, request);
        if planted(PlantedBug::RetryMintsAgain) {
            earlier_attempt = None;
        }
        if let Some(known) = earlier_attempt {
            let record = held.stored.record.clone();
            return self.effects.push_back(if known.digest == digest {
                ReplicaEffect::Known { operation, known, record }
            } else {
                refused(PutRefusal::RequestIdReused)
            });
        }
        if let Some(mut update) = job.update.take() {
            self.check_reserved_dots(partition, position, update.read.context());
            // Outcomes without a version rest on the record alone, and every disk may yet refuse it
            // (history 75).
            update.awaits_store = turn.changed;
            if planted(PlantedBug::AnswersFromUnstoredRecord) {
                update.awaits_store = false;
            }
            let again = update.awaits_store.then(|| update.clone());
            match self.run_commands(at, held, *update, &mut job) {
                Ok(true) => {}
                Ok(false) if again.is_some() => {
                    return turn.postponed.push(Job::Put(LocalPut { update: again, ..job }));
                }
                Ok(false) => return,
                Err(refusal) => return self.effects.push_back(refused(refusal)),
            }
        }
        if let Err(too_large) = check_object_size(&held.stored.record, &job.put) {
            return self.effects.push_back(refused(PutRefusal::ObjectTooLarge(too_large)));
        }
        let settled = self.settled_history(partition, place, &held.stored.record, &job.put.context);
        let Partition { mint: shared, blocks, clock: known, standing, .. } =
            self.partitions.get_mut(partition);
        let mint = blocks.mint_for(shared, position);
        let (stored, clock) = (&mut held.stored, &mut self.clock);
        let applied = match job.renews {
            None => apply_put(stored, mint, clock, now.wall, job.put, job.siblings_max),
            Some(version) => {
                // The clock of this node's own copy says nothing about a hint.
                let known = if place == Place::Own { &*known } else { &DotClock::new() };
                Ok(apply_renewal(stored, mint, clock, now.wall, job.put, version, known))
            }
        };
        match applied {
            Ok(mut applied) => {
                applied.reply_context.subtract(&settled);
                let dot = applied.dot;
                // A replica's intervals must not span reserved counters: some are never used.
                if standing.role == Role::Outside {
                    blocks.minted(shared, position, held.stored.record.context(), now.monotonic);
                }
                let until = now.monotonic + self.retry_window;
                let known = KnownRequest { request, digest, dot };
                self.retries.remember(now.monotonic, until, position, known);
                turn.changed = true;
                let hint = place != Place::Own;
                held.acknowledging |= hint;
                if hint && job.format >= Hint::MINTED_FROM {
                    held.minted.insert(dot);
                }
                let entry = JournalEntry { hint, partition, dot, position, request, digest };
                turn.entries.push(entry);
                turn.durability = turn.durability.max(job.durability);
                turn.awaiting.push(ReplyTo::Local(operation));
                self.effects.push_back(ReplicaEffect::Minted { operation, applied });
            }
            Err(too_many) => {
                self.effects.push_back(refused(PutRefusal::TooManySiblings(too_many)));
            }
        }
    }

    /// Merges incoming versions into the record, except those that were replaced or collected. The
    /// answer waits for the end of the turn's store.
    pub(super) fn merge(
        &mut self,
        at: At,
        held: &mut RowContent,
        mut job: IncomingWrite,
        turn: &mut SlotTurn,
        counters: &mut Counters,
    ) {
        let At { now, partition, position, place } = at;
        // A write that counts under a configuration needs a node that remembers its promises.
        let unsure = match (job.register, &job.state_of) {
            (Some(_), _) => !self.remembers_promises(partition, place),
            (None, None) => self.defers_delayed(partition, place),
            (None, Some(_)) => false,
        };
        let is_state = job.state_of.is_some() && self.is_own(partition);
        if !is_state && self.is_stale(partition, place, job.register) {
            return self.answer([job.reply_to], WriteOutcome::Stale);
        }
        if unsure || job.deadline.is_some_and(|deadline| now.monotonic >= deadline) {
            return self.answer([job.reply_to], WriteOutcome::Overloaded);
        }
        let hint = place != Place::Own;
        if hint {
            counters.hints_kept += 1;
            // If a best-effort hint is merged with one that counts towards w, the whole row counts.
            turn.changed |= job.acknowledging && !held.acknowledging;
            held.acknowledging |= job.acknowledging;
        } else {
            counters.replica_writes += 1;
        }
        // A fallback collects nothing, so no version of a hint is refused as collected.
        let nothing = DotClock::new();
        let until = now.monotonic + self.retry_window;
        let mut refused = Vec::new();
        if let ReplyTo::State { needed_by, .. } = &mut job.reply_to {
            // A version that replaces the whole row is concurrent with no settled one.
            needed_by
                .take_if(|_| job.pieces.iter().all(|piece| replaces(piece, &held.stored.record)));
        }
        for piece in &job.pieces {
            self.clock.observe(piece.hlc_max());
            self.check_own_dots(partition, piece.context());
            if !hint && self.is_collectable_here(at, held, piece) {
                counters.versions_obsolete += piece.siblings().len() as u64;
                refused.extend(piece.dots());
                if job.state_of.is_some() && !piece.siblings().iter().all(Sibling::is_tombstone) {
                    self.lagging.insert(partition);
                }
                continue;
            }
            let own = &*self.partitions.get_mut(partition);
            let live = &own.clock;
            let clock = if hint { &nothing } else { own.judges_by() };
            let collected = collected_of(&held.stored.record, clock, piece.dots());
            let received = match &job.state_of {
                Some(sender) => receive_state(&mut held.stored, piece, clock, sender),
                None => receive_delayed(&mut held.stored, piece, clock),
            };
            turn.changed |= received.changed;
            // A version that arrives after its replacement changes no record. The clock needs its
            // dot all the same, or the key could never be collected (history 47).
            let is_late = |dot: &Dot| !live.includes(*dot) && held.stored.record.covers(*dot);
            let mut has_late_version = !hint && received.obsolete.iter().any(is_late);
            if planted(PlantedBug::LateVersionsStayOpen) {
                has_late_version = false;
            }
            turn.changed |= has_late_version;
            turn.lost |= !received.lost.is_empty();
            let is_here = |dot: &Dot| held.stored.record.sibling(*dot).is_some();
            refused.extend(collected.into_iter().filter(|dot| !is_here(dot)));
            counters.versions_obsolete += received.obsolete.len() as u64;
            counters.versions_lost += received.lost.len() as u64;
            for sibling in piece.siblings() {
                let (request, digest, dot) = (sibling.request, sibling.digest, sibling.dot);
                if hint || !live.dots.contains(dot) {
                    let entry = JournalEntry { hint, partition, dot, position, request, digest };
                    turn.entries.push(entry);
                }
                let known = KnownRequest { request, digest, dot };
                self.retries.remember(now.monotonic, until, position, known);
            }
        }
        if let ReplyTo::State { collected, .. } = &mut job.reply_to {
            *collected = refused;
        }
        turn.durability = turn.durability.max(job.durability);
        turn.awaiting.push(job.reply_to);
    }
}

fn replaces(piece: &Record, row: &Record) -> bool {
    row.dots().all(|dot| piece.covers(dot) && piece.sibling(dot).is_none())
}
