//! A node's database: the rows that reads see, the rows that survive a power loss, and the writes
//! in between.
//!
//! Stores are applied in order and atomically, in groups that share one sync, as in the shell's
//! group commit. A group is synced if any of its stores asks for it, and a sync makes all earlier
//! stores durable. A late sync runs beside the groups, and covers the stores that had ended when it
//! began. After a killed process, the disk has everything applied, and perhaps some stores
//! of the current group. After a power loss, it has everything synced, and perhaps a prefix of the
//! rest.
//!
//! The `MemoryEngine` of dynamo-storage cannot serve here. It loses all unsynced writes at once,
//! hides the writes of a failed sync, and lets no check read the durable rows.

mod rows;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use dynamo_checker::random::Stream;
use dynamo_protocol::{Column, LoadedRow, ScannedRow, StoreId, StoreResult, StoreWrite};
use dynamo_types::{Durability, Format};

use rows::apply;

/// The column and key of a row.
pub type RowKey = (Column, Bytes);

/// How a seed's disks behave.
#[derive(Debug, Clone)]
pub struct DiskKnobs {
    /// How many reads in a thousand come from the cache, without delay.
    pub cached_per_mille: u32,
    /// The longest delay of other reads.
    pub load_max: Duration,
    /// The longest duration of a sync.
    pub sync_max: Duration,
    /// The most stores that share one sync.
    pub group_max: usize,
}

#[derive(Debug, Clone)]
struct PendingStore {
    id: StoreId,
    writes: Vec<StoreWrite>,
    durability: Durability,
}

/// The range and the limits of a scan.
#[derive(Debug)]
pub struct Scan {
    pub(crate) column: Column,
    pub(crate) from: Bytes,
    pub(crate) to: Option<Bytes>,
    pub(crate) rows_max: u32,
    pub(crate) bytes_max: u32,
    pub(crate) is_backward: bool,
}

/// The results of one group of stores.
#[derive(Debug, Default)]
pub struct Committed {
    /// Each store with its result, in order.
    pub results: Vec<(StoreId, StoreResult)>,
    /// All writes that were applied and reported as applied, in order.
    pub applied: Vec<StoreWrite>,
    /// Writes that reads see although their store was reported as failed.
    pub unreported: Vec<StoreWrite>,
    /// Whether a store has replaced or deleted a row, and left its tails.
    pub has_left_tails: bool,
}

/// What a crash does to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed.
    Process,
    /// The machine loses power. A prefix of the unsynced stores may survive.
    Power,
    /// The machine loses power, and no unsynced store survives.
    PowerAtWorst,
}

/// One node's database.
#[derive(Debug)]
pub struct Disk {
    knobs: DiskKnobs,
    random: Stream,
    visible: BTreeMap<RowKey, Bytes>,
    durable: BTreeMap<RowKey, Bytes>,
    /// Stores that are applied and not synced. Bounded by what the node writes between two syncs.
    unsynced: Vec<Vec<StoreWrite>>,
    /// How many of the first of these the running late sync covers.
    syncing: usize,
    /// Stores that wait for the current group. Bounded by the node's own limit on requests under
    /// way.
    queued: VecDeque<PendingStore>,
    under_way: Vec<PendingStore>,
    damaged: BTreeSet<RowKey>,
    /// Rows that vanished without being deleted.
    vanished: BTreeSet<RowKey>,
    /// An earlier state of the disk, kept for [`Disk::roll_back`].
    old: Option<(BTreeMap<RowKey, Bytes>, Format)>,
    stopped: bool,
    /// The factor by which every access is slower.
    pub slowness: u32,
    /// The additional time that each sync takes.
    pub sync_delay: Duration,
    /// Whether stores are refused for lack of space.
    pub full: bool,
    /// How many loads in a thousand fail.
    pub read_failures_per_mille: u32,
    /// The format that the stamp of the data directory names. It is synced before any row of that
    /// format.
    pub format: Format,
    /// Whether the next sync fails, and with it all later stores until a restart.
    pub fail_next_sync: bool,
}

impl Disk {
    /// An empty database.
    #[must_use]
    pub fn new(knobs: DiskKnobs, random: Stream) -> Self {
        Self {
            knobs,
            random,
            visible: BTreeMap::new(),
            durable: BTreeMap::new(),
            unsynced: Vec::new(),
            syncing: 0,
            queued: VecDeque::new(),
            under_way: Vec::new(),
            damaged: BTreeSet::new(),
            vanished: BTreeSet::new(),
            old: None,
            stopped: false,
            slowness: 1,
            sync_delay: Duration::ZERO,
            full: false,
            read_failures_per_mille: 0,
            format: Format::FIRST,
            fail_next_sync: false,
        }
    }

    /// Queues a store. If no group is under way, begins one and returns how long it will take.
    pub fn submit(
        &mut self,
        id: StoreId,
        writes: Vec<StoreWrite>,
        durability: Durability,
    ) -> Option<Duration> {
        self.queued.push_back(PendingStore { id, writes, durability });
        self.under_way.is_empty().then(|| self.begin()).flatten()
    }

    fn begin(&mut self) -> Option<Duration> {
        let count = self.queued.len().min(self.knobs.group_max);
        self.under_way = self.queued.drain(..count).collect();
        if self.under_way.is_empty() {
            return None;
        }
        let synced = self.under_way.iter().any(|s| s.durability == Durability::Synced);
        let most = if synced { self.knobs.sync_max } else { Duration::from_micros(200) };
        Some(self.delay_up_to(most) + if synced { self.sync_delay } else { Duration::ZERO })
    }

    /// The number of stores that were submitted and have not ended.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.under_way.len() + self.queued.len()
    }

    /// Ends the group under way. Returns its results, and how long the next group will take.
    pub fn commit(&mut self) -> (Committed, Option<Duration>) {
        let group = core::mem::take(&mut self.under_way);
        let synced = group.iter().any(|store| store.durability == Durability::Synced);
        let mut committed = Committed::default();
        if synced && self.fail_next_sync {
            self.fail_next_sync = false;
            self.stopped = true;
            // After a failed sync, reads may see writes from the page cache that the disk does not
            // have.
            committed.unreported = self.apply_random_prefix(&group);
        }
        for store in group {
            let result = if self.stopped {
                StoreResult::Failed
            } else if self.full {
                StoreResult::Refused
            } else {
                apply(&mut self.visible, &mut self.damaged, &store.writes);
                for write in &store.writes {
                    committed.has_left_tails |=
                        rows::leaves_tails(&self.visible, &self.vanished, write);
                    committed.applied.push(rows::observed(&self.visible, write));
                }
                self.unsynced.push(store.writes);
                StoreResult::Applied { synced }
            };
            committed.results.push((store.id, result));
        }
        if synced && !self.stopped && !self.full {
            self.make_durable(self.unsynced.len());
        }
        let next = self.begin();
        (committed, next)
    }

    /// Begins a late sync, and returns how long it will take.
    pub fn begin_late_sync(&mut self) -> Duration {
        self.syncing = self.unsynced.len();
        self.delay_up_to(self.knobs.sync_max) + self.sync_delay
    }

    /// Ends the late sync.
    pub fn end_late_sync(&mut self) -> StoreResult {
        self.stopped |= core::mem::take(&mut self.fail_next_sync);
        if self.stopped {
            return StoreResult::Failed;
        }
        self.make_durable(self.syncing);
        StoreResult::Applied { synced: true }
    }

    fn make_durable(&mut self, stores: usize) {
        self.syncing = 0;
        for writes in self.unsynced.drain(..stores) {
            apply(&mut self.durable, &mut self.damaged, &writes);
        }
    }

    fn delay_up_to(&mut self, most: Duration) -> Duration {
        let least = Duration::from_micros(20);
        self.random.duration(least, most.max(least)) * self.slowness
    }

    /// Applies the first stores of a group that was interrupted, and returns their writes.
    fn apply_random_prefix(&mut self, group: &[PendingStore]) -> Vec<StoreWrite> {
        let kept = &group[..self.random.index(group.len() + 1)];
        for store in kept {
            apply(&mut self.visible, &mut self.damaged, &store.writes);
            self.unsynced.push(store.writes.clone());
        }
        let writes = kept.iter().flat_map(|store| &store.writes);
        writes.map(|write| rows::observed(&self.visible, write)).collect()
    }

    /// How long a read takes; none if it comes from the cache.
    pub fn load_delay(&mut self) -> Option<Duration> {
        if self.random.chance(self.knobs.cached_per_mille) {
            return None;
        }
        let least = Duration::from_micros(10);
        Some(self.random.duration(least, self.knobs.load_max.max(least)) * self.slowness)
    }

    /// What a read returns at this moment.
    pub fn load(&mut self, column: Column, key: &Bytes) -> LoadedRow {
        if self.read_failures_per_mille > 0 && self.random.chance(self.read_failures_per_mille) {
            return LoadedRow::Failed;
        }
        let row = (column, key.clone());
        if self.damaged.contains(&row) {
            return LoadedRow::Damaged;
        }
        self.visible.get(&row).map_or(LoadedRow::Absent, |value| LoadedRow::Found(value.clone()))
    }

    /// The rows of a range, up to the limits on rows and (approximately) bytes. Also whether the
    /// end of the range was reached.
    #[must_use]
    pub fn scan(&self, scan: &Scan) -> (Vec<ScannedRow>, bool) {
        let is_in_range = |(column, key): &RowKey| {
            *column == scan.column && scan.to.as_ref().is_none_or(|to| key < to)
        };
        let rest = self.visible.range((scan.column, scan.from.clone())..);
        let ascending = rest.take_while(|(row, _)| is_in_range(row));
        if scan.is_backward {
            self.read_rows(Vec::from_iter(ascending).into_iter().rev(), scan)
        } else {
            self.read_rows(ascending, scan)
        }
    }

    fn read_rows<'a>(
        &self,
        range: impl Iterator<Item = (&'a RowKey, &'a Bytes)>,
        scan: &Scan,
    ) -> (Vec<ScannedRow>, bool) {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for (row, value) in range {
            if rows.len() >= scan.rows_max as usize || bytes >= scan.bytes_max as usize {
                return (rows, false);
            }
            bytes += row.1.len() + value.len();
            let value = (!self.damaged.contains(row)).then(|| value.clone());
            rows.push(ScannedRow { key: row.1.clone(), value });
        }
        (rows, true)
    }

    /// Ends the process. A prefix of the current group may have been applied; returns those writes.
    pub fn crash(&mut self, crash: Crash) -> Vec<StoreWrite> {
        let group = core::mem::take(&mut self.under_way);
        self.queued.clear();
        let unreported = self.apply_random_prefix(&group);
        if crash != Crash::Process {
            let kept = if crash == Crash::PowerAtWorst || self.random.chance(500) {
                0
            } else {
                self.random.index(self.unsynced.len() + 1)
            };
            self.make_durable(kept);
            self.unsynced.clear();
            self.visible = self.durable.clone();
        }
        self.stopped = false;
        self.fail_next_sync = false;
        unreported
    }

    /// Keeps a copy of the durable rows for [`Disk::roll_back`].
    pub fn put_aside(&mut self) {
        self.old = Some((self.durable.clone(), self.format));
    }

    /// Whether [`Disk::put_aside`] has kept a copy.
    #[must_use]
    pub fn has_old(&self) -> bool {
        self.old.is_some()
    }

    /// Discards the copy that was kept.
    pub fn discard_old(&mut self) {
        self.old = None;
    }

    /// Deletes all rows.
    pub fn wipe(&mut self) {
        self.replace_by(BTreeMap::new(), Format::FIRST);
    }

    /// Replaces all rows by those of the copy that was kept.
    pub fn roll_back(&mut self) {
        if let Some((rows, format)) = self.old.take() {
            self.replace_by(rows, format);
        }
    }

    fn replace_by(&mut self, rows: BTreeMap<RowKey, Bytes>, format: Format) {
        self.format = format;
        self.visible = rows.clone();
        self.durable = rows;
        self.unsynced.clear();
        self.syncing = 0;
        self.damaged.clear();
        self.vanished.clear();
    }

    /// Writes a row without the node's knowledge.
    pub fn plant(&mut self, column: Column, key: Bytes, value: Bytes) {
        self.durable.insert((column, key.clone()), value.clone());
        self.visible.insert((column, key), value);
    }

    /// Makes a row unreadable; false if there is no such row.
    pub fn damage(&mut self, column: Column, key: Bytes) -> bool {
        let row = (column, key);
        self.visible.contains_key(&row) && self.damaged.insert(row)
    }

    /// Removes a row without a trace, and leaves its tails; false if there is no such row or it is damaged.
    pub fn vanish(&mut self, column: Column, key: Bytes) -> bool {
        let row = (column, key);
        if self.damaged.contains(&row) || self.visible.remove(&row).is_none() {
            return false;
        }
        self.durable.remove(&row);
        self.vanished.insert(row);
        true
    }

    /// Rows of a column that vanished and were not written again.
    pub fn vanished(&self, column: Column) -> impl Iterator<Item = &Bytes> {
        let gone = self.vanished.iter().filter(|row| !self.visible.contains_key(*row));
        gone.filter(move |row| row.0 == column).map(|row| &row.1)
    }

    /// Whether a row exists and cannot be read.
    #[must_use]
    pub fn is_damaged(&self, column: Column, key: &Bytes) -> bool {
        self.damaged.contains(&(column, key.clone()))
    }

    /// Whether there is a readable row with this key.
    #[must_use]
    pub fn has(&self, column: Column, key: &Bytes) -> bool {
        self.peek(column, key).is_some()
    }

    /// A readable row. Unlike [`Disk::load`], this never fails at random.
    #[must_use]
    pub fn peek(&self, column: Column, key: &Bytes) -> Option<&Bytes> {
        let row = (column, key.clone());
        self.visible.get(&row).filter(|_| !self.damaged.contains(&row))
    }

    /// A row as it would be after a power loss.
    #[must_use]
    pub fn synced(&self, column: Column, key: &Bytes) -> Option<&Bytes> {
        self.durable.get(&(column, key.clone()))
    }

    /// Whether the disk fails all stores until a restart.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// The number of tails of large collections.
    #[must_use]
    pub fn tail_count(&self) -> usize {
        rows::tails(&self.visible).count()
    }

    /// All rows of a column except tails; a damaged one has no value.
    pub fn rows(&self, column: Column) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        let from_first = self.visible.range((column, Bytes::new())..);
        from_first
            .take_while(move |(row, _)| row.0 == column)
            .filter(|(row, _)| !rows::is_tail(row))
            .map(|(row, value)| {
                (&row.1, if self.damaged.contains(row) { None } else { Some(value) })
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(seed: u64) -> Disk {
        let knobs = DiskKnobs {
            cached_per_mille: 0,
            load_max: Duration::from_millis(1),
            sync_max: Duration::from_millis(1),
            group_max: 100,
        };
        Disk::new(knobs, Stream::new(seed, "disk"))
    }

    fn put(disk: &mut Disk, number: u64, durability: Durability) -> bool {
        let write = StoreWrite::Put {
            column: Column::Objects,
            key: Bytes::from(format!("k{number}")),
            value: Bytes::from_static(b"v"),
        };
        disk.submit(StoreId(number), vec![write], durability).is_some()
    }

    fn has(disk: &mut Disk, number: u64) -> bool {
        let key = Bytes::from(format!("k{number}"));
        matches!(disk.load(Column::Objects, &key), LoadedRow::Found(_))
    }

    #[test]
    fn what_was_synced_survives_a_power_cut_and_the_rest_is_a_prefix() {
        for seed in 0..50 {
            let mut disk = disk(seed);
            assert!(put(&mut disk, 0, Durability::Synced));
            let _ = disk.commit();
            for number in 1..6 {
                put(&mut disk, number, Durability::Buffered);
                if number < 4 {
                    let _ = disk.commit();
                }
            }
            let _ = disk.crash(Crash::Power);
            assert!(has(&mut disk, 0));
            let kept: Vec<bool> = (1..6).map(|number| has(&mut disk, number)).collect();
            let first_gap = kept.iter().position(|kept| !kept).unwrap_or(kept.len());
            assert!(!kept[first_gap..].contains(&true), "a hole in {kept:?}");
        }
    }

    #[test]
    fn a_killed_process_keeps_what_was_applied() {
        let mut disk = disk(1);
        put(&mut disk, 0, Durability::Buffered);
        let _ = disk.commit();
        let _ = disk.crash(Crash::Process);
        assert!(has(&mut disk, 0));
    }

    #[test]
    fn a_full_disk_refuses_and_recovers() {
        let mut disk = disk(1);
        disk.full = true;
        put(&mut disk, 0, Durability::Synced);
        assert_eq!(disk.commit().0.results, [(StoreId(0), StoreResult::Refused)]);
        assert!(!has(&mut disk, 0));
        disk.full = false;
        put(&mut disk, 1, Durability::Synced);
        assert_eq!(disk.commit().0.results, [(StoreId(1), StoreResult::Applied { synced: true })]);
    }

    #[test]
    fn a_failed_sync_stops_the_disk_until_a_restart() {
        let mut disk = disk(1);
        disk.fail_next_sync = true;
        for number in 0..2 {
            put(&mut disk, number, Durability::Synced);
            assert_eq!(disk.commit().0.results, [(StoreId(number), StoreResult::Failed)]);
        }
        let _ = disk.crash(Crash::Process);
        put(&mut disk, 2, Durability::Synced);
        assert_eq!(disk.commit().0.results, [(StoreId(2), StoreResult::Applied { synced: true })]);
    }

    #[test]
    fn a_row_that_vanished_is_gone_for_good_and_known_until_it_is_written_again() {
        let mut disk = disk(1);
        let key = Bytes::from_static(b"k0");
        assert!(!disk.vanish(Column::Objects, key.clone()));
        put(&mut disk, 0, Durability::Synced);
        let _ = disk.commit();
        assert!(disk.vanish(Column::Objects, key.clone()));
        let _ = disk.crash(Crash::Power);
        assert_eq!(disk.load(Column::Objects, &key), LoadedRow::Absent);
        assert_eq!(disk.vanished(Column::Objects).count(), 1);
        put(&mut disk, 0, Durability::Synced);
        let _ = disk.commit();
        assert_eq!(disk.vanished(Column::Objects).count(), 0);
    }

    #[test]
    fn damage_lasts_until_the_row_is_written_again() {
        let mut disk = disk(1);
        put(&mut disk, 0, Durability::Synced);
        let _ = disk.commit();
        assert!(disk.damage(Column::Objects, Bytes::from_static(b"k0")));
        assert_eq!(disk.load(Column::Objects, &Bytes::from_static(b"k0")), LoadedRow::Damaged);
        put(&mut disk, 0, Durability::Synced);
        let _ = disk.commit();
        assert!(has(&mut disk, 0));
    }
}
