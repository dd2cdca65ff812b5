//! The two ways in which a version enters a record: the coordinator mints it (protocol rule 1), and
//! every other holder merges it (protocol rules 2 and 4).

use alloc::vec::Vec;

use dynamo_datatypes::State;
use dynamo_ledger::Report;
use dynamo_messages::{ATTEMPTS_FROM, KnownRequest, WriteOutcome};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{BucketKind, RequestId, WallTime};
use dynamo_versioning::{
    BodyDigest, Content, Dot, DotClock, DotSet, Put, Record, Sibling, apply_late_put, apply_put,
    apply_renewal, check_object_size, receive_delayed, receive_state,
};

use super::Turn;
use super::updates::Ran;
use crate::replica::copies::collected_of;
use crate::replica::retries::NO_REQUEST;
use crate::replica::salts::is_salted;
use crate::replica::slots::{Place, RowContent, SlotKey};
use crate::replica::{
    IncomingWrite, Job, LocalPut, PutKind, PutRefusal, ReplicaEffect, ReplyTo, recap_in,
};
use crate::rows::{Hint, JournalEntry};

impl Turn<'_> {
    /// Gives a put its dot and applies it to the record, unless the put is refused or an earlier
    /// attempt has made its version.
    pub(super) fn mint(&mut self, held: &mut RowContent, mut job: LocalPut) {
        let (now, partition, &SlotKey { position, place, .. }) =
            (self.now, self.partition, self.key);
        let operation = job.operation;
        let refused = |refusal| ReplicaEffect::Refused { operation, refusal };
        if self.copies.is_stale(partition, place, Some(job.register)) {
            return self.effects.push_back(refused(PutRefusal::Stale));
        }
        // A put whose deadline has passed gets no dot. Once a put has a dot, it is stored
        // regardless of its deadline, because other replicas may already have the version.
        if now.monotonic >= job.deadline || !self.copies.remembers_promises(partition, place) {
            return self.effects.push_back(refused(PutRefusal::Overloaded));
        }
        // If this machine was reverted, the client's context may name versions that this process
        // has forgotten.
        self.check_own_dots(&job.put.context);
        self.check_reserved_dots(&job.put.context);
        let (request, digest) = (job.put.request, job.put.digest);
        let listed = held.stored.record.twins_of(request, digest).next();
        let listed = listed.map(|dot| KnownRequest { request, digest, dot });
        let mut earlier_attempt = self.retries.find(position, request).or(listed);
        if planted(PlantedBug::RetryMintsAgain) {
            earlier_attempt = None;
        }
        if let Some(known) = earlier_attempt {
            let record = held.stored.record.clone();
            let is_same = recap_in(&self.key.name.bucket, known.digest, digest).is_some();
            return self.effects.push_back(if is_same {
                ReplicaEffect::Known { operation, known, record }
            } else {
                refused(PutRefusal::RequestIdReused)
            });
        }
        self.result.changed |= self.forget_twins(&mut held.stored.record);
        let late_at = match self.order_attempt(&held.stored.record, &mut job) {
            Ok(late_at) => late_at,
            Err(refusal) => return self.effects.push_back(refused(refusal)),
        };
        let renews = match core::mem::replace(&mut job.kind, PutKind::Given) {
            PutKind::Given => None,
            PutKind::Renewal(version) => Some(version),
            PutKind::Update(mut update) => {
                self.check_reserved_dots(update.read.context());
                // Outcomes without a version rest on the record alone, and every disk may yet refuse
                // it (history 75).
                update.awaits_store = self.result.changed;
                let again = update.awaits_store.then(|| PutKind::Update(update.clone()));
                let kind = match self.run_commands(held, &mut update, &mut job) {
                    Ok(Ran::WithVersion) => None,
                    Ok(Ran::WithoutVersion) => return,
                    Ok(Ran::NotBeforeStore) => again,
                    Ok(Ran::NotYet) => {
                        self.result.is_scheduled = true;
                        Some(PutKind::Update(update))
                    }
                    Err(refusal) => return self.effects.push_back(refused(refusal)),
                };
                if let Some(kind) = kind {
                    return self.postponed.push(Job::Put(LocalPut { kind, ..job }));
                }
                None
            }
        };
        // The state of a deleted key takes the place of a tombstone, which always passes.
        let is_deleted_state =
            self.key.name.bucket.is_typed() && job.put.expires_at == Some(State::DELETED_AT);
        if let Err(too_large) = check_object_size(&held.stored.record, &job.put)
            && !is_deleted_state
        {
            return self.effects.push_back(refused(PutRefusal::ObjectTooLarge(too_large)));
        }
        let settled =
            self.copies.settled_history(partition, place, &held.stored.record, &job.put.context);
        // An update has added its outcomes to the digest.
        let ((mut own_clock, wall), digest) = (self.clock_for(&job), job.put.digest);
        let (mint, known) = self.copies.mint_for(partition, position);
        let (stored, clock) = (&mut held.stored, &mut own_clock);
        let applied = match (renews, late_at) {
            (None, None) => apply_put(stored, mint, clock, wall, job.put, job.siblings_max),
            (None, Some(time)) => apply_late_put(stored, mint, time, job.put, job.siblings_max),
            (Some(version), _) => {
                // The clock of this node's own copy says nothing about a hint.
                let known = if place == Place::Own { known } else { &DotClock::new() };
                Ok(apply_renewal(stored, mint, clock, wall, job.put, version, known))
            }
        };
        match applied {
            Ok(mut applied) => {
                self.clock.observe(applied.reply_hlc);
                self.counters.puts_in_doubt += u64::from(job.expects_twin);
                // Another write may replace this version before any replica has seen it (histories 136
                // and 163).
                let may_end_in_hint = place != Place::Own
                    && self.format >= ATTEMPTS_FROM
                    && renews.is_none()
                    && self.key.name.bucket.kind() == BucketKind::Plain;
                // The list connects only equal digests. A report also connects a retry with its original.
                let is_listed =
                    may_end_in_hint && !is_salted(digest) && self.retries.may_list(position)
                        || job.expects_twin;
                if is_listed {
                    held.stored.record.expect_twin(applied.dot);
                    applied.write.expect_twin(applied.dot);
                }
                applied.reply_context.subtract(&settled);
                self.chains.learn((position, &self.key.name), &mut applied.write);
                let dot = applied.dot;
                let context = held.stored.record.context();
                self.copies.minted(partition, position, context, now.monotonic);
                let known = KnownRequest { request, digest, dot };
                self.retries.remember(now.monotonic, position, known);
                if may_end_in_hint && (!is_listed || is_salted(digest)) {
                    self.retries.note_in_hint(position, request);
                }
                self.result.changed = true;
                let hint = place != Place::Own;
                held.acknowledging |= hint;
                if hint && self.format >= Hint::MINTED_FROM {
                    held.minted.insert(dot);
                }
                let entry = JournalEntry { hint, partition, dot, position, request, digest };
                self.result.entries.push(entry);
                self.result.answer_when_stored(ReplyTo::Local(operation), job.durability);
                self.effects.push_back(ReplicaEffect::Minted { operation, applied });
            }
            Err(too_many) => {
                self.effects.push_back(refused(PutRefusal::TooManySiblings(too_many)));
            }
        }
    }

    /// A put that the replica makes of its own accord. Its request id is the dot that it will get.
    pub(super) fn own_put(
        &mut self,
        held: &RowContent,
        context: DotSet,
        (content, expires_at): (Content, Option<WallTime>),
    ) -> Put {
        let dot = self.copies.partition(self.partition).next_dot(self.key.position);
        Put {
            context,
            context_hlc: held.stored.record.hlc_max(),
            content,
            expires_at,
            request: RequestId(u128::from(dot.actor.0) << 64 | u128::from(dot.counter)),
            digest: BodyDigest(0),
            covers_all_held: false,
            may_extend: true,
        }
    }

    /// Enters the version of an [own put](Self::own_put) in the dot clock and the journal.
    pub(super) fn note_own_version(&mut self, held: &RowContent, version: KnownRequest) {
        let (partition, position) = (self.partition, self.key.position);
        let KnownRequest { request, digest, dot } = version;
        self.copies.minted(partition, position, held.stored.record.context(), self.now.monotonic);
        let entry = JournalEntry { hint: false, partition, dot, position, request, digest };
        self.result.entries.push(entry);
        self.result.changed = true;
    }

    /// Merges incoming versions into the record, except those that were replaced or collected. The
    /// answer waits for the end of the turn's store.
    pub(super) fn merge(&mut self, held: &mut RowContent, mut job: IncomingWrite) {
        let (now, partition, &SlotKey { position, place, .. }) =
            (self.now, self.partition, self.key);
        // A write that counts under a configuration needs a node that remembers its promises.
        let unsure = match (job.register, &job.state_of) {
            (Some(_), _) => !self.copies.remembers_promises(partition, place),
            (None, None) => self.copies.defers_delayed(partition, place),
            (None, Some(_)) => false,
        };
        let is_state = job.state_of.is_some() && self.copies.is_own(partition);
        if !is_state && self.copies.is_stale(partition, place, job.register) {
            return self.refuse_write(job.reply_to, WriteOutcome::Stale);
        }
        if unsure || job.deadline.is_some_and(|deadline| now.monotonic >= deadline) {
            return self.refuse_write(job.reply_to, WriteOutcome::Overloaded);
        }
        let hint = place != Place::Own;
        if hint {
            self.counters.hints_kept += 1;
            // If a best-effort hint is merged with one that counts towards w, the whole row counts.
            self.result.changed |= job.acknowledging && !held.acknowledging;
            held.acknowledging |= job.acknowledging;
        } else {
            self.counters.replica_writes += 1;
        }
        // A fallback collects nothing, so no version of a hint is refused as collected.
        let nothing = DotClock::new();
        let mut refused = Vec::new();
        if let ReplyTo::State { needed_by, .. } = &mut job.reply_to {
            needed_by.take_if(|_| {
                let row = &held.stored.record;
                // A version that replaces the whole row is concurrent with no settled one.
                job.pieces.iter().all(|piece| replaces(piece, row))
                    // A plain value matters only to a delete that must go on hiding it.
                    || !self.key.name.bucket.is_typed()
                        && !job.pieces.iter().any(Record::has_renewals)
                        && !job.pieces.iter().any(|piece| has_value_hidden_by(piece, row))
            });
        }
        for piece in &job.pieces {
            self.clock.observe(piece.hlc_max());
            self.check_own_dots(piece.context());
            self.sightings.note(now.monotonic, piece);
            if !hint && self.is_collectable_here(held, piece) {
                self.counters.versions_obsolete += piece.siblings().len() as u64;
                refused.extend(piece.dots());
                let has_waited = !piece.siblings().iter().all(Sibling::is_tombstone)
                    || self.copies.delays_deletes(&self.key.name.bucket);
                if job.state_of.is_some() && has_waited {
                    self.copies.note_lagging(partition);
                }
                continue;
            }
            let own = self.copies.partition(partition);
            let live = own.clock();
            let clock = if hint { &nothing } else { own.judges_by() };
            let collected = collected_of(&held.stored.record, clock, piece.dots());
            let received = match &job.state_of {
                Some(sender) => receive_state(&mut held.stored, piece, clock, sender),
                None => receive_delayed(&mut held.stored, piece, clock),
            };
            self.result.changed |= received.changed;
            // A version that arrives after its replacement changes no record. The clock needs its
            // dot all the same, or the key could never be collected (history 47).
            let is_late = |dot: &Dot| !live.includes(*dot) && held.stored.record.covers(*dot);
            self.result.changed |= !hint && received.obsolete.iter().any(is_late);
            self.result.lost |= !received.lost.is_empty();
            let is_here = |dot: &Dot| held.stored.record.sibling(*dot).is_some();
            refused.extend(collected.into_iter().filter(|dot| !is_here(dot)));
            self.counters.versions_obsolete += received.obsolete.len() as u64;
            self.counters.versions_lost += received.lost.len() as u64;
            let is_refill = is_state && !own.is_complete();
            for sibling in piece.siblings() {
                let is_remembered =
                    !is_refill || self.retries.admits_refilled(now.wall, sibling.hlc.wall());
                let (request, digest) =
                    if is_remembered { (sibling.request, sibling.digest) } else { NO_REQUEST };
                let dot = sibling.dot;
                if hint || !live.dots.contains(dot) {
                    let entry = JournalEntry { hint, partition, dot, position, request, digest };
                    self.result.entries.push(entry);
                }
                if is_remembered {
                    let known = KnownRequest { request, digest, dot };
                    self.retries.remember(now.monotonic, position, known);
                }
            }
            if received.changed {
                self.connect_twins(&mut held.stored.record, piece);
            }
        }
        self.review_twins(held);
        match &mut job.reply_to {
            ReplyTo::State { collected, .. } => *collected = refused,
            // A vote is a write to the ledger. Its answer reports what the ledger holds after the merge.
            ReplyTo::Vote(vote) => {
                let proposal = job.pieces.pop().unwrap_or_default();
                let Ok(report) = Report::of(&held.stored.record, &proposal) else {
                    self.counters.rows_damaged += 1;
                    return self.refuse_write(job.reply_to, WriteOutcome::Failed);
                };
                vote.answer.report = report.encode();
                // An unchecked disk may be an old one, and lack earlier votes.
                vote.answer.is_complete = self.copies.is_complete(partition)
                    && !self.result.lost
                    && self.copies.is_checked_by_majority(partition);
            }
            ReplyTo::Local(_) | ReplyTo::Peer { .. } | ReplyTo::Build { .. } | ReplyTo::Nobody => {}
        }
        self.result.answer_when_stored(job.reply_to, job.durability);
    }
}

fn replaces(piece: &Record, row: &Record) -> bool {
    row.dots().all(|dot| piece.covers(dot) && piece.sibling(dot).is_none())
}

/// Whether the piece has a value that a delete in the row hides by its timestamp.
fn has_value_hidden_by(piece: &Record, row: &Record) -> bool {
    let deleted_at = row.writes().filter(|it| it.is_tombstone()).map(|it| it.hlc).max();
    piece.writes().any(|it| !it.is_tombstone() && Some(it.hlc) <= deleted_at)
}
