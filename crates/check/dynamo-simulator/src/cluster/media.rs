//! Faults that destroy data on disks: damaged or vanished rows, lost disks, disks set back to an
//! earlier state.
//!
//! No fault goes beyond what promise 1 covers. Each function says which damage it avoids.
//!
//! Outside a long life, at most one disk is lost or rolled back per run (two in one theme), and each
//! key loses at most one row or hint. In the theme of linearizable buckets, no row vanishes and no disk
//! is rolled back.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamo_checker::history::{HostIndex, KeyIndex, WriteId};
use dynamo_datatypes::Command;
use dynamo_protocol::{Column, rows};
use dynamo_types::{Durability, PartitionId};
use dynamo_versioning::{Record, Sibling};

use super::{Cluster, PlacedKey};
use crate::disk::Crash;
use crate::markers::Marker;
use crate::theme::Theme;

impl Cluster {
    /// Whether this run has lost a disk or damaged a row. If so, no disk may be lost: both failures
    /// together could destroy the two copies of a write with w = 2.
    pub(super) fn media_have_failed(&self) -> bool {
        !self.evidence.lost_disks.is_empty()
            || self.meta_damaged_at.is_some()
            || self.history.keys.iter().any(|key| key.damaged_rows > 0)
    }

    /// A node loses power and comes back with an empty disk.
    pub(crate) fn lose_disk(&mut self, host: HostIndex) {
        let lost = self.evidence.lost_disks.len();
        if !self.media_have_failed() {
            self.destroy_disk(host);
            self.lose_marker_too(host);
        } else if self.options.theme == Some(Theme::TwoLostDisks) && lost == 1 {
            self.markers.hit(Marker::SecondDiskLost);
            self.destroy_disk(host);
        }
    }

    /// In every third run, the run marker was on the lost disk. To the other nodes, such a disk was set
    /// back to its beginning.
    fn lose_marker_too(&mut self, host: HostIndex) {
        let is_random_fault =
            self.storm && !matches!(self.options.theme, Some(Theme::TwoLostDisks | Theme::Growth));
        if is_random_fault && self.options.seed.is_multiple_of(3) && self.hosts[host].disk_lost {
            self.markers.hit(Marker::MarkerLost);
            self.evidence.rollbacks.push((self.now, host));
            let state = &mut self.hosts[host];
            (state.disk_lost, state.has_lost_marker) = (false, true);
        }
    }

    /// Like [`Cluster::lose_disk`], whatever else was lost in this run.
    pub(crate) fn destroy_disk(&mut self, host: HostIndex) {
        if !self.crash(host, Crash::Power) {
            return;
        }
        self.markers.hit(Marker::DiskLost);
        let now = self.now;
        self.evidence.lost_disks.push((now, host));
        let state = &mut self.hosts[host];
        state.disk.wipe();
        state.disk_lost = true;
        self.observer.disk_may_differ(host, &self.hosts[host].disk);
    }

    /// No copy on a disk that is known to be lost may count (protocol rule 4). Clients seldom see a
    /// breach of this rule, because the node also waits for its forgotten votes.
    pub(super) fn check_empty_disk_is_incomplete(&mut self, host: HostIndex) {
        let state = &self.hosts[host];
        let copies = self.config.layout.iter().filter(|(_, set)| set.contains(state.id)).count();
        let incomplete = state.machine.as_ref().map(|node| node.counters().partitions_incomplete);
        if incomplete.is_some_and(|incomplete| incomplete < copies as u64) {
            self.report_anomaly(format!("{host} has lost its disk, but treats a copy as complete"));
        }
    }

    /// The first call keeps a copy of a disk. A later one restarts that node with the copy.
    pub(super) fn roll_disk_back(&mut self, host: HostIndex) {
        if self.media_have_failed() {
            return;
        }
        let old = self.host_indices().find(|host| self.hosts[*host].disk.has_old());
        let Some(host) = old else {
            self.hosts[host].disk.put_aside();
            self.update_dormant_key(host, Command::Delete);
            return;
        };
        if !self.crash(host, Crash::Power) {
            return;
        }
        self.markers.hit(Marker::DiskRolledBack);
        let now = self.now;
        self.evidence.lost_disks.push((now, host));
        self.evidence.rollbacks.push((now, host));
        let newer = self.typed_versions_on(host);
        self.hosts[host].disk.roll_back();
        self.observe_revived_versions(host, &newer);
        self.observer.disk_may_differ(host, &self.hosts[host].disk);
    }

    /// Whether promise 1 allows losing one copy of a key: all writes to the key ask for two synced
    /// copies, and no other copy of it was lost in this run.
    fn may_lose_a_copy(&self, key: KeyIndex) -> bool {
        let facts = self.history.key(key);

        self.evidence.lost_disks.is_empty()
            && facts.damaged_rows == 0
            && facts.durability == Durability::Synced
            && self.at_least(self.buckets[self.key(key).bucket].settings).w >= 2
            && !Self::uses_any_quorum(key)
    }

    /// Draws a row that a replica may lose. Another replica must have the key, since otherwise the
    /// row could not be repaired.
    fn draw_repairable_row(&mut self, host: HostIndex) -> Option<(KeyIndex, Bytes)> {
        let candidates: Vec<KeyIndex> = self
            .history
            .key_indices()
            .filter(|key| self.history.key(*key).replicas.contains(&host))
            .filter(|key| self.may_lose_a_copy(*key))
            .collect();
        if candidates.is_empty() {
            return None;
        }
        let key = *self.fault_random.pick(&candidates);
        let name = &self.key(key).name;
        let row = rows::object_key(name);
        let mut others = self.history.key(key).replicas.iter().filter(|other| **other != host);
        let elsewhere = others.any(|other| self.hosts[*other].disk.has(Column::Objects, &row));
        (elsewhere && !self.may_hold_an_only_copy(host, key)).then_some((key, row))
    }

    /// Whether a replica's row has a version that no other replica has, in a cluster of several sites.
    /// There a local or degraded quorum may have acknowledged it with this copy alone.
    fn may_hold_an_only_copy(&self, host: HostIndex, key: KeyIndex) -> bool {
        let name = &self.key(key).name;
        let others = self.history.key(key).replicas.iter().filter(|other| **other != host);
        let others: Vec<Record> =
            others.filter_map(|other| self.own_record(*other, name)).collect();
        let is_elsewhere = |sibling: &Sibling| others.iter().any(|other| other.covers(sibling.dot));
        self.options.network.sites.is_some()
            && self
                .own_record(host, name)
                .is_some_and(|own| !own.siblings().iter().all(is_elsewhere))
    }

    fn count_lost_copy(&mut self, key: KeyIndex) {
        self.history.keys[usize::from(key.0)].damaged_rows += 1;
    }

    /// Makes a row unreadable.
    pub(super) fn damage(&mut self, host: HostIndex) {
        let Some((key, row)) = self.draw_repairable_row(host) else { return };
        let partition = self.key(key).partition;
        if self.rows_vanished_in.get(&partition).is_some_and(|of| *of != host) {
            return;
        }
        if self.hosts[host].disk.damage(Column::Objects, row) {
            self.markers.hit(Marker::RowDamaged);
            self.count_lost_copy(key);
            self.rows_damaged_in.entry(partition).or_default().insert(host);
            self.trace.line(self.now, || format!("{host} has a damaged row of {key:?}"));
        }
    }

    /// Removes a row without a trace. Within a partition, only one node may lose rows by damage or
    /// without a trace: an incomplete copy trusts a complete one, and a copy with a vanished row
    /// seems complete (docs/internals/anti-entropy.md, "Limits").
    pub(super) fn vanish_row(&mut self, host: HostIndex) {
        let Some((key, row)) = self.draw_repairable_row(host) else { return };
        let partition = self.key(key).partition;
        let damaged = self.rows_damaged_in.get(&partition).into_iter().flatten();
        let losers = damaged.chain(self.rows_vanished_in.get(&partition));
        if losers.chain(&self.meta_damaged_at).any(|of| *of != host) {
            return;
        }
        if self.vanish(host, &row) {
            self.markers.hit(Marker::RowVanished);
            self.count_lost_copy(key);
            self.history.keys[usize::from(key.0)].has_vanished = true;
            self.rows_vanished_in.insert(partition, host);
            self.trace.line(self.now, || format!("{host} silently loses its row of {key:?}"));
        }
    }

    /// Returns false if the disk has no such row.
    pub(crate) fn vanish(&mut self, host: HostIndex, row: &Bytes) -> bool {
        let has_vanished = self.hosts[host].disk.vanish(Column::Objects, row.clone());
        if has_vanished {
            self.observer.vanished(host, row);
        }
        has_vanished
    }

    /// A node's hints in which every write has another acknowledged copy.
    fn dispensable_hints(&self, host: HostIndex) -> Vec<(KeyIndex, Bytes)> {
        let key_of = |row: &Bytes| {
            let (_, _, name) = rows::parse_hint_key(row)?;
            self.key_of_name(&name)
        };
        let hints = self.hosts[host].disk.rows(Column::Hints);
        hints
            .filter_map(|(row, _)| Some((key_of(row)?, row.clone())))
            .filter(|(key, _)| self.may_lose_a_copy(*key))
            .collect()
    }

    /// Makes a hint unreadable. Few nodes hold hints at a time, so the fault strikes another node if
    /// the drawn one has none.
    pub(super) fn damage_hint(&mut self, drawn: HostIndex) {
        if self.options.network.sites.is_some() {
            // A degraded put may have been acknowledged with this hint alone.
            return;
        }
        let holder = core::iter::once(drawn)
            .chain(self.host_indices())
            .map(|host| (host, self.dispensable_hints(host)))
            .find(|(_, hints)| !hints.is_empty());
        let Some((host, candidates)) = holder else { return };
        let (key, row) = self.fault_random.pick(&candidates).clone();
        if self.hosts[host].disk.damage(Column::Hints, row.clone()) {
            self.markers.hit(Marker::HintDamaged);
            self.count_lost_copy(key);
            self.observer.hint_removed(host, &row);
            self.trace.line(self.now, || format!("{host} has a damaged hint of {key:?}"));
        }
    }

    /// The readable journal rows of a node, by key.
    pub(super) fn journal_rows(&self, host: HostIndex) -> BTreeMap<Bytes, Bytes> {
        let meta = self.hosts[host].disk.rows(Column::Meta);
        let journal = meta.filter(|(key, _)| key.first() == Some(&rows::JOURNAL));
        journal.filter_map(|(key, value)| Some((key.clone(), value?.clone()))).collect()
    }

    /// Records the writes in those journal rows that a fault has just destroyed.
    pub(super) fn note_forgotten_writes(
        &mut self,
        host: HostIndex,
        before: BTreeMap<Bytes, Bytes>,
    ) {
        let left = self.journal_rows(host);
        for (_, value) in before.into_iter().filter(|(key, _)| !left.contains_key(key)) {
            let entries =
                rows::JournalRow::decode(&value).into_iter().flat_map(|(_, row)| row.entries);
            for write in entries.filter_map(|entry| WriteId::of_request(entry.request)) {
                self.evidence.forgotten_writes.entry((write, host)).or_insert(self.now);
            }
        }
    }

    /// Makes a `meta` row with a node's clocks unreadable. The node notices at its next start, and
    /// has to ask the others for what it no longer knows. So only one node per run gets this fault,
    /// and only if no disk was lost.
    pub(super) fn damage_meta(&mut self, host: HostIndex) {
        let mut others = self.meta_damaged_at.iter().chain(self.rows_vanished_in.values());
        if others.any(|of| *of != host) || !self.evidence.lost_disks.is_empty() {
            return;
        }
        let kinds = [rows::CHECKPOINT, rows::JOURNAL, rows::REPORT];
        let kind = *self.fault_random.pick(&kinds);
        let meta = self.hosts[host].disk.rows(Column::Meta);
        let candidates: Vec<Bytes> = meta
            .filter(|(row, value)| row.first() == Some(&kind) && value.is_some())
            .map(|(row, _)| row.clone())
            .collect();
        if candidates.is_empty() {
            return;
        }
        let row = self.fault_random.pick(&candidates).clone();
        self.trace.line(self.now, || format!("{host} has a damaged row of meta: {row:?}"));
        let journal = self.journal_rows(host);
        if self.hosts[host].disk.damage(Column::Meta, row) {
            self.note_forgotten_writes(host, journal);
            self.markers.hit(Marker::MetaDamaged);
            self.meta_damaged_at = Some(host);
        }
    }

    /// A node that starts with a damaged `meta` row forgets its dot clocks (decision 10). With N=1,
    /// no other replica restores them. Notes the writes that the node's records do not cover.
    pub(super) fn note_lost_clocks(&mut self, host: HostIndex) {
        let state = &self.hosts[host];
        let Some(node) = &state.machine else { return };
        if self.options.replication.get() > 1 || node.incomplete_partitions() == 0 {
            return;
        }
        let is_damaged = |partition: PartitionId| {
            let meta = state
                .disk
                .rows(Column::Meta)
                .filter(|(row, _)| ![rows::SORTED_INDEX, rows::TERM].contains(&row[0]));
            meta.filter(|(_, value)| value.is_none()).any(|(row, _)| {
                let of_report = || Some(rows::parse_report_key(row)?.0);
                // A journal row may be about any partition.
                rows::parse_checkpoint_key(row).or_else(of_report).is_none_or(|of| of == partition)
            })
        };
        for key in self.history.key_indices() {
            let PlacedKey { name, partition, .. } = self.key(key);
            let is_replica = node.register_version(*partition).settled_set().contains(state.id);
            if !is_replica || !is_damaged(*partition) {
                continue;
            }
            let record = self.own_record(host, name).unwrap_or_default();
            let dots = self.observer.dots_of(*partition, key);
            for (_, write) in dots.filter(|(dot, _)| !record.covers(*dot)) {
                self.evidence.uncovered_at_damage.insert((write, host, self.now));
            }
        }
    }
}
