//! Lets all versions of one write end together (protocol rule 15).

use alloc::vec::Vec;

use dynamo_messages::{ATTEMPTS_FROM, KnownRequest, WriteOutcome};
use dynamo_types::{BucketKind, Durability, RequestId, WallTime};
use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Record, Sibling, apply_renewal};

use super::Turn;
use crate::replica::ReplyTo;
use crate::replica::salts::ends_with;
use crate::replica::slots::{Place, RowContent};
use crate::rows::JournalEntry;

impl Turn<'_> {
    /// Adds the twins that this replica remembers, replaces outlived versions, and drops the lists that
    /// have served. Returns whether the record has changed.
    pub(super) fn review_twins(&mut self, held: &mut RowContent) -> bool {
        let record = &mut held.stored.record;
        if !record.has_twins() {
            return false;
        }
        // The first attempt's version may have been replaced before any record listed it.
        let remembered = |it: &Sibling| Some((it.dot, self.remembered(it.request, it.digest)?));
        let pairs: Vec<(Dot, Dot)> = record.siblings_with_twins().filter_map(remembered).collect();
        let mut has_changed = false;
        for (sibling, twin) in pairs {
            has_changed |= record.add_twin(sibling, twin);
        }
        if self.is_complete_copy() {
            let outlived = self.copies.outlived(self.partition, record);
            has_changed |= self.replace_outlived(held, outlived);
            has_changed |= self.forget_twins(&mut held.stored.record);
        }
        self.result.changed |= has_changed;
        has_changed
    }

    /// Lists the arrived versions whose write this replica remembers with another dot. A first attempt
    /// is not marked, and may arrive after the record has dropped the list of the second (history 141).
    pub(super) fn connect_twins(&mut self, record: &mut Record, arrived: &Record) {
        if self.format < ATTEMPTS_FROM || self.key.name.bucket.kind() != BucketKind::Plain {
            return;
        }
        for write in arrived.writes() {
            let twin = self.remembered(write.request, write.digest);
            if let Some(twin) = twin.filter(|twin| *twin != write.dot) {
                self.result.changed |= record.add_twin(write.dot, twin);
            }
        }
    }

    /// Remembers the requests of versions that a fallback minted and that were replaced in its hint, as if
    /// those versions had arrived here. A duplicate of such a version is then outlived, whether the record
    /// holds it already or receives it later (history 160).
    pub(super) fn take_replaced_requests(
        &mut self,
        held: &mut RowContent,
        versions: &[KnownRequest],
        reply_to: ReplyTo,
    ) {
        let (partition, position) = (self.partition, self.key.position);
        if self.defers_fallback_reports() {
            return self.refuse_write(reply_to, WriteOutcome::Overloaded);
        }
        let record = &mut held.stored.record;
        for &version in versions {
            let KnownRequest { request, digest, dot } = version;
            let is_duplicate = |write: &&Sibling| {
                write.request == request && write.dot != dot && ends_with(write.digest, digest)
            };
            let duplicates: Vec<Dot> =
                record.writes().filter(is_duplicate).map(|write| write.dot).collect();
            for duplicate in duplicates {
                self.result.changed |= record.add_twin(duplicate, dot);
            }
            // Journal entries are stored together with a row. Without a row, the request is kept only
            // in memory. `hint` keeps the dot out of the dot clock, which `take_replaced` updates.
            if self.retries.remember_reported(self.now.monotonic, position, version)
                && !record.is_empty()
            {
                let entry = JournalEntry { hint: true, partition, dot, position, request, digest };
                self.result.entries.push(entry);
                self.result.changed = true;
            }
        }
        self.review_twins(held);
        self.result.answer_when_stored(reply_to, Durability::Synced);
    }

    /// Drops the lists of twins that have served. Returns whether there were any.
    pub(super) fn forget_twins(&mut self, record: &mut Record) -> bool {
        record.has_twins()
            && self.is_complete_copy()
            && record.forget_twins(self.copies.partition(self.partition).settled_dots())
    }

    /// Whether this copy has replaced another version of the same write. It lacks the version itself.
    pub(super) fn has_replaced_twin_of(&mut self, record: &Record, version: KnownRequest) -> bool {
        self.remembered(version.request, version.digest).is_some_and(|twin| {
            let clock = self.copies.partition(self.partition).clock();
            let is_collected = clock.includes(twin) && clock.horizon.contains(twin);
            twin != version.dot
                && record.sibling(twin).is_none()
                && (record.covers(twin) || is_collected)
        })
    }

    fn remembered(&self, request: RequestId, digest: BodyDigest) -> Option<Dot> {
        let known = self.retries.find(self.key.position, request)?;
        ends_with(digest, known.digest).then_some(known.dot)
    }

    pub(super) fn is_complete_copy(&self) -> bool {
        self.key.place == Place::Own
            && !self.result.lost
            && self.copies.is_complete(self.partition)
            && self.copies.remembers_promises(self.partition, Place::Own)
    }

    /// Mints a version over these. Without a new dot, hash trees would not show the other replicas that
    /// they must drop them too. A renewal suits: it has no value, and wins against no write.
    fn replace_outlived(&mut self, held: &mut RowContent, outlived: DotSet) -> bool {
        let Some(version) = held.stored.record.dots().find(|dot| outlived.contains(*dot)) else {
            return false;
        };
        let put = self.own_put(held, outlived, (Content::Tombstone, Some(WallTime(0))));
        let (request, digest) = (put.request, put.digest);
        let (mint, known) = self.copies.mint_for(self.partition, self.key.position);
        let applied =
            apply_renewal(&mut held.stored, mint, self.clock, self.now.wall, put, version, known);
        self.note_own_version(held, KnownRequest { request, digest, dot: applied.dot });
        self.counters.twins_replaced += 1;
        true
    }
}
