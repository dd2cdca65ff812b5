//! Observes every record in messages and stores, and records which dot each write got.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dynamo_checker::evidence::{HeldRecord, HeldVersion, Minted, RemovedValue};
use dynamo_checker::history::{HostIndex, KeyIndex, WriteId};
use dynamo_checker::value;
use dynamo_protocol::{Column, rows};
use dynamo_types::{ActorId, Instant, ObjectName, PartitionId, RequestId, WallTime};
use dynamo_versioning::{BodyDigest, Content, Dot, Hlc, Record, Sibling, StoredRecord};

use crate::disk::Disk;

/// Evidence for the checker: which dots each write got, and when nodes stored or collected it.
#[derive(Debug, Default)]
pub struct Observer {
    dots: BTreeMap<(PartitionId, Dot), (KeyIndex, Option<WriteId>, u128)>,
    /// The dots of each write, in the order seen.
    pub minted: BTreeMap<WriteId, Vec<Minted>>,
    /// For each replaced write: whether its record listed the version that was replaced first as a twin.
    /// Also false if a coordinator replaced one version while it held another, and had never seen a list.
    pub listed_when_replaced: BTreeMap<WriteId, bool>,
    /// The writes that each node has stored with a list of twins, or beside the replacement of a twin.
    twins_met: BTreeSet<(WriteId, HostIndex)>,
    /// When each node first reported a version of a write as stored.
    pub stored: BTreeMap<(WriteId, HostIndex), Instant>,
    /// Dots that were seen with two different versions.
    pub conflicts: Vec<String>,
    /// What each delete covered, according to the first record that contained it; one entry for
    /// each time that the delete was minted.
    pub first_contexts: BTreeMap<WriteId, Vec<Vec<Dot>>>,
    /// The times at which each node received each write from a client or a peer, in order.
    pub asked: BTreeMap<(WriteId, HostIndex), Vec<Instant>>,
    /// What collection may remove of each row of each node.
    rows: BTreeMap<(HostIndex, Bytes), Collectable>,
    /// Values with an expiry whose rows nodes have removed.
    pub removed_values: Vec<RemovedValue>,
    /// Deletes whose tombstones a node garbage-collected.
    pub collected: BTreeSet<WriteId>,
    /// The writes in each acknowledging hint that a node keeps.
    hints: BTreeMap<(HostIndex, Bytes), Vec<(WriteId, Dot)>>,
    /// The node that each actor belongs to.
    pub actors: BTreeMap<ActorId, HostIndex>,
    /// The write that a replica first stored under each dot of each row, in any bucket.
    first_writes: BTreeMap<(Bytes, Dot), (Hlc, RequestId)>,
    /// The rows in which replicas have stored two different writes under one dot.
    reused_dots: BTreeSet<Bytes>,
}

/// The versions of a row that do not stay for ever, with the writes that made them.
#[derive(Debug, Default)]
struct Collectable {
    tombstones: Vec<(WriteId, Dot)>,
    expiring: Vec<(WriteId, WallTime)>,
}

impl Observer {
    /// Observes a record of a key. `minter` is the node that may have just minted its newest
    /// version.
    pub fn see(
        &mut self,
        now: Instant,
        (partition, key): (PartitionId, KeyIndex),
        record: &Record,
        minter: HostIndex,
    ) {
        for sibling in record.siblings() {
            self.see_sibling(now, (partition, key), record, sibling, minter);
        }
    }

    fn see_sibling(
        &mut self,
        now: Instant,
        (partition, key): (PartitionId, KeyIndex),
        record: &Record,
        sibling: &Sibling,
        minter: HostIndex,
    ) {
        let write = WriteId::of_request(sibling.request);
        let seen = (key, write, sibling.digest.0);
        let first = self.dots.entry((partition, sibling.dot)).or_insert(seen);
        if *first != seen {
            self.conflicts.push(format!(
                "{:?} of partition {partition} is {first:?} and {seen:?}",
                sibling.dot
            ));
        }
        let Some(write) = write else { return };
        let minted = self.minted.entry(write).or_default();
        if minted.iter().any(|minted| minted.dot == sibling.dot) {
            return;
        }
        let by = *self.actors.entry(sibling.dot.actor).or_insert(minter);
        minted.push(Minted { dot: sibling.dot, hlc: sibling.hlc, at: now, by });
        let is_replaced = |dot: &Dot| record.covers(*dot) && record.sibling(*dot).is_none();
        let covered: Vec<_> =
            self.dots_of(partition, key).filter(|(dot, _)| is_replaced(dot)).collect();
        for &(dot, replaced) in &covered {
            let digest = BodyDigest(self.dots[&(partition, dot)].2);
            let is_listed = || record.twins_of(replaced.request(), digest).any(|twin| twin == dot);
            self.listed_when_replaced.entry(replaced).or_insert_with(is_listed);
        }
        // A delete without context names no parents, but the first record that contains it shows
        // what its coordinator covered.
        if matches!(sibling.content, Content::Tombstone) {
            let dots = covered.into_iter().map(|(dot, _)| dot);
            self.first_contexts.entry(write).or_default().push(dots.collect());
        }
    }

    /// Notes the versions that a replica has stored in a row.
    pub fn note_dots(&mut self, row: &Bytes, record: &Record) {
        for &Sibling { dot, hlc, request, .. } in record.siblings() {
            if *self.first_writes.entry((row.clone(), dot)).or_insert((hlc, request))
                != (hlc, request)
            {
                self.reused_dots.insert(row.clone());
            }
        }
    }

    /// Whether replicas have stored two different writes of this object under one dot.
    #[must_use]
    pub fn has_reused_dot(&self, name: &ObjectName) -> bool {
        self.reused_dots.contains(&rows::object_key(name))
    }

    /// Notes that a node has received a write from a client or a peer.
    pub fn asked(&mut self, now: Instant, write: WriteId, host: HostIndex) {
        self.asked.entry((write, host)).or_default().push(now);
    }

    /// Notes that a node reported a record as stored. Only the first report of each write counts.
    pub fn stored(&mut self, now: Instant, host: HostIndex, record: &Record) {
        for sibling in record.siblings() {
            if let Some(write) = WriteId::of_request(sibling.request) {
                self.stored.entry((write, host)).or_insert(now);
                self.note_twins(host, write, sibling, record);
            }
        }
    }

    /// Notes how a node first learns about another version of a write that it holds. If that is through
    /// the context of a put that it coordinates, it cannot connect the two, because a context has only dots.
    fn note_twins(&mut self, host: HostIndex, write: WriteId, held: &Sibling, record: &Record) {
        if record.twins_of(held.request, held.digest).next().is_some() {
            self.twins_met.insert((write, host));
            return;
        }
        let mut versions = self.minted.get(&write).into_iter().flatten().map(|it| it.dot);
        let is_replaced = |dot: &Dot| record.covers(*dot) && record.sibling(*dot).is_none();
        let Some(replaced) = versions.find(is_replaced) else { return };
        let is_own = |dot: Dot| self.actors.get(&dot.actor) == Some(&host);
        if self.twins_met.insert((write, host))
            && record.pieces().any(|piece| piece.covers(replaced) && piece.dots().all(is_own))
        {
            self.listed_when_replaced.insert(write, false);
        }
    }

    /// Notes a replica's new row. Earlier tombstones that it does not cover count as collected.
    pub fn holds(&mut self, host: HostIndex, row: Bytes, record: &Record) {
        let tombstones = record.siblings().iter().filter(|sibling| sibling.is_tombstone());
        let writes = tombstones.filter_map(|s| Some((WriteId::of_request(s.request)?, s.dot)));
        let values = record.siblings().iter().filter(|sibling| !sibling.is_tombstone());
        let expiring =
            values.filter_map(|s| WriteId::of_request(s.request).zip(record.expiry_of(s)));
        let held = Collectable { tombstones: writes.collect(), expiring: expiring.collect() };
        let before = self.rows.insert((host, row), held).unwrap_or_default();
        // If a turn collects a record and then stores a new put, only the put's row is written.
        let gone = before.tombstones.into_iter().filter(|(_, dot)| !record.covers(*dot));
        self.collected.extend(gone.map(|(write, _)| write));
    }

    /// Notes a fallback's new hint. Its writes are tracked only if the hint is acknowledging.
    pub fn keeps_hint(
        &mut self,
        host: HostIndex,
        row: Bytes,
        acknowledging: bool,
        record: &Record,
    ) {
        let siblings = record.siblings().iter();
        let writes = siblings.filter_map(|s| Some((WriteId::of_request(s.request)?, s.dot)));
        self.hints.insert((host, row), writes.filter(|_| acknowledging).collect());
    }

    fn reload_hints(&mut self, host: HostIndex, disk: &Disk) {
        self.hints.retain(|(of, _), _| *of != host);
        for (row, value) in disk.rows(Column::Hints) {
            if let Some((acknowledging, stored)) = value.and_then(rows::decode_hint) {
                self.keeps_hint(host, row.clone(), acknowledging, &stored.record);
            }
        }
    }

    /// Forgets a hint that a node has removed. Returns its writes if the hint was acknowledging.
    pub fn hint_removed(&mut self, host: HostIndex, row: &Bytes) -> Vec<(WriteId, Dot)> {
        self.hints.remove(&(host, row.clone())).unwrap_or_default()
    }

    /// Reads a node's disk again. Call it when the process ends or the disk is replaced, because
    /// the rows may then differ from those observed last.
    pub fn disk_may_differ(&mut self, host: HostIndex, disk: &Disk) {
        self.rows.retain(|(of, _), _| *of != host);
        self.reload_hints(host, disk);
        for (row, value) in disk.rows(Column::Objects) {
            if let Some(stored) = value.and_then(|value| StoredRecord::decode(value).ok()) {
                self.holds(host, row.clone(), &stored.record);
            }
        }
    }

    /// Forgets a row that a disk has silently lost. Its tombstones do not count as collected.
    pub fn vanished(&mut self, host: HostIndex, row: &Bytes) {
        self.rows.remove(&(host, row.clone()));
    }

    /// Counts the tombstones of a row as collected, because the node has removed the row.
    pub fn removed(&mut self, at: Instant, by: HostIndex, row: &Bytes) {
        let held = self.rows.remove(&(by, row.clone())).unwrap_or_default();
        self.collected.extend(held.tombstones.into_iter().map(|(write, _)| write));
        let removed = |(write, expired_at)| RemovedValue { write, by, at, expired_at };
        self.removed_values.extend(held.expiring.into_iter().map(removed));
    }

    /// Forgets the rows of a partition that a node no longer holds. None counts as collected.
    pub fn wiped(&mut self, host: HostIndex, from: &Bytes, to: &Bytes) {
        self.rows.retain(|(of, row), _| *of != host || row < from || row >= to);
    }

    /// The write that a dot of a key belongs to.
    #[must_use]
    pub fn write_of(&self, partition: PartitionId, key: KeyIndex, dot: Dot) -> Option<WriteId> {
        self.dots
            .get(&(partition, dot))
            .filter(|(owner, ..)| *owner == key)
            .and_then(|(_, write, _)| *write)
    }

    /// Describes a stored record by the writes that it holds and claims.
    #[must_use]
    pub fn held(&self, (partition, key): (PartitionId, KeyIndex), record: &Record) -> HeldRecord {
        let versions: Vec<HeldVersion> =
            record.writes().map(|sibling| held_version(key, sibling)).collect();
        let here: Vec<WriteId> = versions.iter().filter_map(|version| version.write).collect();
        let mut claims: Vec<WriteId> = self
            .dots_of(partition, key)
            .filter(|(dot, _)| record.covers(*dot))
            .map(|(_, write)| write)
            .filter(|write| !here.contains(write))
            .collect();
        claims.sort_unstable();
        claims.dedup();
        HeldRecord { versions, claims_replaced: claims, unreadable: None }
    }

    /// All known dots of a key with their writes.
    pub fn dots_of(
        &self,
        partition: PartitionId,
        key: KeyIndex,
    ) -> impl Iterator<Item = (Dot, WriteId)> {
        let first = Dot { actor: ActorId(0), counter: 0 };
        self.dots
            .range((partition, first)..)
            .take_while(move |((of, _), _)| *of == partition)
            .filter(move |(_, (owner, ..))| *owner == key)
            .filter_map(|((_, dot), (_, write, _))| write.map(|write| (*dot, write)))
    }
}

fn held_version(key: KeyIndex, sibling: &Sibling) -> HeldVersion {
    let write = WriteId::of_request(sibling.request);
    let intact = match &sibling.content {
        Content::Tombstone => true,
        Content::Value { bytes, .. } => value::decode(bytes)
            .is_ok_and(|provenance| Some(provenance.write) == write && provenance.key == key),
    };
    HeldVersion {
        write,
        dot: sibling.dot,
        hlc: sibling.hlc,
        tombstone: sibling.is_tombstone(),
        intact,
    }
}
