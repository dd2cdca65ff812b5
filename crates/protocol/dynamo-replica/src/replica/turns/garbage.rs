//! The jobs of garbage collection (protocol rule 5). `copies::dead` decides what may go.

use alloc::vec::Vec;

use dynamo_messages::patches::lone_patchable;
use dynamo_messages::{KnownRequest, WriteOutcome};
use dynamo_types::{BucketKind, Durability};
use dynamo_versioning::{Dot, DotSet, Record, drop_refused, shrink};

use super::Turn;
use crate::replica::copies::is_wasteful;
use crate::replica::slots::{RowContent, SlotKey};
use crate::replica::{CheckOrigin, CheckVerdict, ReplicaEffect, ReplyTo};
use crate::rows::JournalEntry;
use crate::trace::TypeTrace;

impl Turn<'_> {
    /// Collects the record or shortens its context, if the causally stable set allows it.
    pub(super) fn collect(&mut self, held: &mut RowContent) {
        let (id, &SlotKey { ref name, position, .. }) = (self.partition, self.key);
        let record = &held.stored.record;
        // The record may have been written again since a scan has read it.
        if record.is_empty() || !self.copies.is_dead_or_wasteful(id, name, record) {
            return self.copies.forget_dead(id, name);
        }
        let may_collect = self.copies.may_collect(id, &name.bucket, record);
        if !self.copies.partition(id).is_complete() {
            return;
        }
        let before = record.context().clone();
        if !may_collect && (self.review_twins(held) || self.replace_void_versions(held)) {
            return;
        }
        if may_collect {
            self.counters.records_collected += 1;
            let merges = name.bucket.kind() == BucketKind::Typed;
            if let Some(traces) = self.traces.as_mut().filter(|_| merges) {
                let (name, base) = (name.clone(), held.stored.record.dots().collect());
                let settled = self.copies.partition(id).settled_dots().clone();
                traces.push(TypeTrace { name, base, settled, is_complete: true, run: None });
            }
            *held = RowContent::default();
        } else if let Some(dot) = self.copies.replace_lost(id, &name.bucket, &mut held.stored) {
            // The record is collected once all members have this version (history 42).
            let delete = held.stored.record.sibling(dot).expect("it was just minted");
            let (request, digest) = (delete.request, delete.digest);
            let entry = JournalEntry { hint: false, partition: id, dot, position, request, digest };
            self.result.changed = true;
            return self.result.entries.push(entry);
        } else if is_wasteful(&held.stored.record)
            && shrink(&mut held.stored.record, self.copies.partition(id).stable_dots())
        {
            self.counters.contexts_cut += 1;
            self.copies.forget_dead(id, name);
        } else {
            return;
        }
        self.result.changed = true;
        // Other members see the shorter record from now on. A crash must not undo the horizon,
        // which now holds what the record no longer says.
        self.result.durability = Durability::Synced;
        self.result.collected.get_or_insert_default().union_with(&before);
    }

    pub(super) fn check_collected(
        &mut self,
        held: &RowContent,
        asker: CheckOrigin,
        dots: Vec<Dot>,
        twins: Vec<KnownRequest>,
    ) {
        let verdict = match self.copies.check_collected(self.partition, &held.stored.record, dots) {
            CheckVerdict::Collected(mut dots) => {
                for twin in twins {
                    if !dots.contains(&twin.dot)
                        && self.has_replaced_twin_of(&held.stored.record, twin)
                    {
                        dots.push(twin.dot);
                    }
                }
                CheckVerdict::Collected(dots)
            }
            CheckVerdict::Newer(record)
                if lone_patchable(&self.key.name.bucket, &record).is_some() =>
            {
                CheckVerdict::NewerCollection(record)
            }
            verdict => verdict,
        };
        self.effects.push_back(ReplicaEffect::CollectionChecked { asker, verdict });
    }

    /// A fallback names versions that were replaced in its hint. Adds those that the stored record
    /// covers to the dot clock (history 47). No journal row has them, so the answer waits for a
    /// checkpoint.
    pub(super) fn take_replaced(&mut self, stored: &Record, dots: &DotSet, reply_to: ReplyTo) {
        if self.defers_fallback_reports() {
            return self.refuse_write(reply_to, WriteOutcome::Overloaded);
        }
        self.copies.incorporate_replaced(self.partition, &dots.intersection(stored.context()));
        self.result.barriers.push(reply_to);
    }

    /// Whether this copy would refuse a hint now. It then also refuses the reports that follow a hint.
    pub(super) fn defers_fallback_reports(&self) -> bool {
        let (id, place) = (self.partition, self.key.place);
        self.copies.is_stale(id, place, None) || self.copies.defers_delayed(id, place)
    }

    /// Drops versions that another member has collected, as if they had never arrived. If this copy
    /// has become complete in the meantime, it has joined that member's clock, and drops only the
    /// versions that are collected by its own clock.
    pub(super) fn drop_versions(
        &mut self,
        held: &mut RowContent,
        mut dots: Vec<Dot>,
        reply_to: ReplyTo,
    ) {
        let partition = self.copies.partition(self.partition);
        if partition.is_complete() {
            let clock = partition.clock();
            dots.retain(|dot| clock.includes(*dot) && clock.horizon.contains(*dot));
        }
        self.result.changed |= drop_refused(&mut held.stored, &dots);
        self.result.answer_when_stored(reply_to, Durability::Synced);
    }

    /// Whether an incoming version would be collected at once. If so, it is acknowledged but not
    /// stored, and does not count as a difference (history 15).
    pub(super) fn is_collectable_here(&mut self, held: &RowContent, piece: &Record) -> bool {
        let partition = self.copies.partition(self.partition);
        held.stored.record.is_empty()
            && partition.is_complete()
            && !piece.is_empty()
            // A version outside the horizon was lost here, not collected.
            && piece.dots().all(|dot| partition.clock().horizon.contains(dot))
            && self.copies.may_collect(self.partition, &self.key.name.bucket, piece)
    }
}
