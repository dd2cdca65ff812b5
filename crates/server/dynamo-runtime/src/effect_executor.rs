//! Carries out the effects of the state machine: reads, writes, messages and replies.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dynamo_activity::KeyTracker;
use dynamo_admission::{Admission, Limits};
use dynamo_config::settings::Settings;
use dynamo_membership::Liveness;
use dynamo_messages::Reply;
use dynamo_messages::encoding::is_forward_reply;
use dynamo_protocol::{
    ClientId, Column, Effect, Event, LoadId, LoadedRow, ScanId, ScannedRow, StoreId, StoreResult,
    StoreWrite,
};
use dynamo_service::clock::Clock;
use dynamo_service::memory::Memory;
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_storage::priority::at_low_priority;
use dynamo_storage::{
    Batch, CachedRead, Done, GroupCommit, GroupCommitLimits, ReadPool, ReadPoolLimits, ScanItem,
    StorageEngine, WriteError,
};
use dynamo_types::{Durability, Instant, NodeId};
use tokio::sync::mpsc;

use crate::collections;
use crate::database::column_of_row;
use crate::disk_watch::DiskWatch;
use crate::formats::DataFormat;
use crate::links::Links;
use crate::memory_searches::MemorySearches;
use crate::native::NativeServer;
use crate::peer_writes::PeerWrites;
use crate::peers::Peers;
use crate::read_memory::ReadMemory;
use crate::row_loader::{Purpose, RowLoad, RowLoader, admitted};
use crate::runtime::Disk;
use crate::storage_results::{Results, report};
use crate::waiters::{Waiter, Waiters};
use crate::worker::Worker;

/// Bound of each queue of results from the storage threads, 32 times what the event loop takes in an
/// iteration. The threads wait while the queue is full. The event loop never waits for them, so
/// this cannot deadlock.
const RESULTS_MAX: usize = 8192;

/// Bytes of cached rows that the event loop copies in one iteration; the read pool loads the rest.
/// Otherwise many reads of a large key stall the loop until its links time out.
const ITERATION_LOAD_BYTES_MAX: usize = 2 << 20;

/// With rows of 16 MiB, this many threads hold up to 256 MiB outside the budget for reads.
const LARGE_READ_THREADS_MAX: usize = 8;

/// A reply of this size may list 30,000 members, which take a millisecond to decode.
const QUICK_REPLY_BYTES_MAX: usize = 128 << 10;

/// Tells the database that the state machine has recorded the loss of data.
pub(crate) type AcknowledgeRecovery = Box<dyn FnOnce() -> std::io::Result<()> + Send>;

/// Everything that effects act on: the database, the links, the members and the waiting clients.
pub(crate) struct EffectExecutor {
    engine: Arc<dyn StorageEngine>,
    /// `None` after the first [`Effect::IncompletenessRecorded`].
    acknowledge_recovery: Option<AcknowledgeRecovery>,
    commit: GroupCommit,
    pub(crate) disk: DiskWatch,
    reads: ReadPool,
    /// For the reads of rows that are known to be large.
    large_reads: Arc<ReadPool>,
    loader: Arc<RowLoader>,
    /// The loads that wait for [`submit_loads`](Self::submit_loads). The state machine bounds its loads.
    new_loads: Vec<RowLoad>,
    searches: MemorySearches,
    /// For the scans that yield the processors to requests.
    yielding_scans: ReadPool,
    /// The thread for late syncs, so that the commit thread goes on meanwhile.
    syncs: ReadPool,
    /// The late sync that was begun last.
    late_sync: Option<StoreId>,
    /// When the current iteration began.
    now: Instant,
    /// Bytes of the cached rows that the current iteration has loaded.
    iteration_load_bytes: usize,
    results: mpsc::Sender<Vec<Event>>,
    scan_results: mpsc::Sender<Vec<Event>>,
    pub(crate) read_memory: ReadMemory,
    /// For the rows that writes load, so that slow readers cannot block them.
    write_load_memory: ReadMemory,
    pub(crate) admission: Admission,
    /// The long replies that other threads could not decode, until `links` counts them.
    undecodable_replies: Arc<AtomicU64>,
    pub(crate) peer_writes: PeerWrites,
    pub(crate) native: NativeServer,
    pub(crate) links: Links,
    pub(crate) peers: Peers,
    pub(crate) waiters: Waiters,
    pub(crate) keys: Box<KeyTracker>,
    pub(crate) worker: Worker,
    /// The most steps that commands have taken in one iteration.
    pub(crate) turn_steps_max: u64,
    format: DataFormat,
}

impl EffectExecutor {
    /// Starts the storage threads.
    pub(crate) fn start(
        Disk { engine, acknowledge_recovery, format }: Disk,
        settings: &Settings,
        memory: &Memory,
        clock: Clock,
        (native, peers, worker): (NativeServer, Peers, Worker),
    ) -> std::io::Result<(Self, Results)> {
        let (results, others) = mpsc::channel(RESULTS_MAX);
        let (scan_results, of_scans) = mpsc::channel(RESULTS_MAX);
        let (large_results, large) = mpsc::channel(RESULTS_MAX);
        let commit_results = results.clone();
        let commit_limits = GroupCommitLimits::default();
        let commit = GroupCommit::start(Arc::clone(&engine), commit_limits, move |done| {
            report(&commit_results, done.into_iter().map(stored).collect())
        })?;
        let limits = ReadPoolLimits { threads: settings.read_threads, ..ReadPoolLimits::default() };
        let reads = ReadPool::start(&engine, limits)?;
        let yielding_scans =
            at_low_priority(|| ReadPool::start_named("storage-scan", &engine, limits))?;
        // This pool is smaller, because each thread holds a row twice before it is charged.
        let threads = (settings.read_threads / 2).clamp(2, LARGE_READ_THREADS_MAX);
        let limits = ReadPoolLimits { threads, ..ReadPoolLimits::default() };
        let large_reads = ReadPool::start_named("storage-large", &engine, limits)?;
        // The state machine asks for one late sync at a time.
        let limits = ReadPoolLimits { threads: 1, queue_jobs: 1 };
        let syncs = ReadPool::start_named("storage-sync", &engine, limits)?;
        let admission_limits = Limits::new(settings.timing.request_timeout, SMALL_BYTES_MAX);
        let executor = Self {
            engine,
            acknowledge_recovery: Some(acknowledge_recovery),
            commit,
            disk: DiskWatch::new(commit_limits.queue_bytes, settings.timing.request_timeout),
            reads,
            large_reads: Arc::new(large_reads),
            loader: Arc::new(RowLoader::new(clock, results.clone(), large_results)),
            new_loads: Vec::new(),
            searches: MemorySearches::default(),
            yielding_scans,
            syncs,
            late_sync: None,
            now: Instant::ZERO,
            iteration_load_bytes: 0,
            results,
            scan_results,
            read_memory: ReadMemory::new(memory.read_records.clone(), memory),
            write_load_memory: ReadMemory::new(memory.loaded_rows.clone(), memory),
            admission: Admission::new(admission_limits),
            undecodable_replies: Arc::default(),
            peer_writes: PeerWrites::new(memory),
            native,
            links: Links::new(memory, settings.native_requests_max),
            peers,
            waiters: Waiters::default(),
            keys: Box::default(),
            worker,
            turn_steps_max: 0,
            format,
        };
        Ok((executor, Results { of_scans, large, others }))
    }

    /// Carries out one effect. If the result is known at once, returns it as an event for the same
    /// iteration. A store ends at once only if the commit queue is full.
    pub(crate) fn execute(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Send { to, lane, envelope } => {
                self.links.send_message(to, transport_lane(lane), envelope);
                None
            }
            Effect::Datagram { to, bytes } => {
                self.links.send_datagram(to, bytes);
                None
            }
            Effect::MemberChanged { node, member } => {
                self.peers.changed(node, &member);
                None
            }
            Effect::LivenessChanged { node, liveness } => {
                let name = self.peers.name(node);
                if liveness == Liveness::Down {
                    tracing::warn!(%node, name, liveness = liveness.name(), "a member's liveness changed");
                } else {
                    tracing::info!(%node, name, liveness = liveness.name(), "a member's liveness changed");
                }
                None
            }
            Effect::Reply { client, reply } => {
                let refused_reads = self.read_memory.refusals();
                if let Some(reply) = self.admission.finish(self.now, client, reply, refused_reads) {
                    self.reply(client, reply);
                }
                None
            }
            Effect::Load { load, column, key } => self.load(load, column, key, Purpose::Write),
            Effect::Store { store, writes, durability } => self.store(store, writes, durability),
            Effect::FormatRaised { format } => {
                self.links.drop_older(format);
                self.format.raise(format, self.engine.as_ref());
                None
            }
            Effect::IncompletenessRecorded => {
                self.acknowledge_recovery();
                None
            }
            Effect::EndProcess => {
                tracing::error!(
                    "this machine was reverted to a snapshot with its memory: the process ends, \
                     start the node again if no service manager does"
                );
                // A regular end would still answer requests and store what is queued.
                dynamo_service::log_queue::flush_and_abort();
            }
            Effect::Scan { scan, column, from, to, rows_max, bytes_max } => self.scan(
                ScanRequest { scan, column, from, to, rows_max, bytes_max },
                ScanMode::Forward,
            ),
        }
    }

    /// Gives a client its one answer.
    pub(crate) fn reply(&mut self, client: ClientId, reply: Reply) {
        let Some((waiter, tracked)) = self.waiters.take(client) else {
            return tracing::error!(?client, "no client waits for this reply");
        };
        if let Some(request) = tracked {
            self.keys.end(self.now, &request, &reply);
        }
        match waiter {
            Waiter::Task(answer) => {
                self.links.counters.replies_lost += u64::from(answer.send(reply).is_err());
            }
            Waiter::Native(call) => {
                let link = call.link;
                self.native.reply(&mut self.links, call, reply);
                if self.admission.has_waiting_pipelines()
                    && let Some(client) = self.links.client(link)
                {
                    self.admission.note_reply_size(link.number(), client.reply_size.bytes());
                }
            }
        }
    }

    /// Renews the allowances for loading and encoding, and sends messages that have waited for this.
    pub(crate) fn begin_iteration(&mut self, now: Instant) {
        self.now = now;
        self.iteration_load_bytes = 0;
        self.native.begin_iteration();
        self.links.begin_iteration();
        if self.undecodable_replies.load(Ordering::Relaxed) > 0 {
            self.links.counters.undecodable_peer_frames +=
                self.undecodable_replies.swap(0, Ordering::Relaxed);
        }
    }

    /// Notes the results of a storage thread. The commit thread reports one group at a time.
    pub(crate) fn note_results(&mut self, events: &[Event]) {
        let Some(Event::Stored { store, .. }) = events.first() else { return };
        if self.late_sync == Some(*store) {
            return;
        }
        self.disk.group_ended(self.now, events.len());
        if events.iter().any(|e| matches!(e, Event::Stored { result: StoreResult::Refused, .. })) {
            self.disk.found_disk_full(self.now);
        }
    }

    /// The delay of the disk, if it is time to tell it.
    pub(crate) fn review_disk(&mut self) -> Option<Duration> {
        self.disk.review(self.now, || self.engine.backlog().is_stalled)
    }

    pub(crate) fn is_disk_nearly_full(&self) -> bool {
        self.engine.is_nearly_full()
    }

    /// Carries out an [`Effect::Load`], within the memory for its purpose.
    ///
    /// Answers immediately if it finds the value in memory. Otherwise the load waits for
    /// [`submit_loads`](Self::submit_loads).
    pub(crate) fn load(
        &mut self,
        load: LoadId,
        column: Column,
        key: Bytes,
        purpose: Purpose,
    ) -> Option<Event> {
        let memory = match purpose {
            Purpose::Read { .. } => Some(self.read_memory.clone()),
            Purpose::Write => Some(self.write_load_memory.clone()),
            Purpose::Background => None,
        };
        let column = column_of_row(column, &key);
        let is_large = self.loader.large_rows.contains(&key);
        // A write always searches, so that it can join this iteration's store. Reads search while the
        // threads are busy, so that a row in memory does not wait for the disk.
        let skips_search = is_large
            || self.iteration_load_bytes >= ITERATION_LOAD_BYTES_MAX
            || purpose.is_read() && self.searches.skips_next() && self.loader.is_quick();
        let cached = if skips_search {
            Ok(CachedRead::NotCached)
        } else {
            self.engine.get_cached(column, &key)
        };
        if !skips_search && purpose.is_read() {
            self.searches.note(matches!(cached, Ok(CachedRead::NotCached)));
        }
        if let Ok(CachedRead::Found(value)) = &cached {
            self.iteration_load_bytes += value.len();
            self.loader.large_rows.note(&key, value.len());
        }
        let row = match cached {
            Ok(CachedRead::Found(value)) if !collections::may_have_tails(column, &key, &value) => {
                admitted(value, memory)
            }
            Ok(CachedRead::Absent) => LoadedRow::Absent,
            Err(error) => collections::loaded(Err(error)),
            Ok(CachedRead::NotCached | CachedRead::Found(_)) => {
                self.new_loads.push(RowLoad { id: load, column, key, purpose, memory });
                return None;
            }
        };
        Some(Event::Loaded { load, row })
    }

    /// Passes the loads since the last call to the read threads. Returns the failures of those that have found
    /// no room. Call this whenever the state machine has no more effects.
    pub(crate) fn submit_loads(&mut self) -> Vec<Event> {
        if self.new_loads.is_empty() {
            return Vec::new();
        }
        self.loader.submit(&mut self.new_loads, &self.reads, &self.large_reads)
    }

    /// Has another thread decode a long reply to a forwarded update, which then returns as a result. Later messages
    /// overtake it, as if it had been slower. Returns false if the caller must decode the frame.
    pub(crate) fn decode_long_reply(&self, from: NodeId, frame: &Bytes) -> bool {
        if frame.len() <= QUICK_REPLY_BYTES_MAX || !is_forward_reply(frame) {
            return false;
        }
        let Some(share) = self.read_memory.reserve(frame.len()) else { return false };
        let (memory, results, frame) =
            (self.read_memory.clone(), self.loader.large_results.clone(), frame.clone());
        let undecodable = Arc::clone(&self.undecodable_replies);
        let queued = self.reads.submit(Box::new(move |_| {
            match memory.decode(frame) {
                Ok(envelope) => report(&results, vec![Event::Received { from, envelope }]),
                Err(error) => {
                    tracing::warn!(%from, %error, "a message cannot be decoded");
                    undecodable.fetch_add(1, Ordering::Relaxed);
                }
            }
            drop(share);
        }));
        queued.is_ok()
    }

    fn store(
        &mut self,
        store: StoreId,
        writes: Vec<StoreWrite>,
        durability: Durability,
    ) -> Option<Event> {
        let batch = Batch(writes.into_iter().map(storage_write).collect());
        let durability = match durability {
            Durability::Buffered => dynamo_storage::Durability::Buffered,
            Durability::Synced => dynamo_storage::Durability::Synced,
        };
        let bytes = batch.encoded_bytes();
        if self.commit.submit(store.0, batch, durability).is_err() {
            self.disk.found_queue_full();
            return Some(Event::Stored { store, result: StoreResult::Refused });
        }
        self.disk.submitted(self.now, bytes);
        None
    }

    /// Carries out an [`Effect::Store`] that is a late sync.
    pub(crate) fn sync_late(&mut self, store: StoreId) -> Option<Event> {
        self.late_sync = Some(store);
        let results = self.results.clone();
        let queued = self.syncs.submit(Box::new(move |engine| {
            let done = Done { ticket: store.0, result: engine.sync(), synced: true };
            report(&results, vec![stored(done)]);
        }));
        queued.err().map(|_| Event::Stored { store, result: StoreResult::Refused })
    }

    /// Carries out an [`Effect::Scan`].
    pub(crate) fn scan(&mut self, request: ScanRequest, mode: ScanMode) -> Option<Event> {
        let scan = request.scan;
        let results = self.scan_results.clone();
        let pool = if mode == ScanMode::Yielding { &self.yielding_scans } else { &self.reads };
        let queued = pool.submit(Box::new(move |engine| {
            let event = request.run(engine, mode);
            report(&results, vec![event]);
        }));
        queued.err().map(|_| Event::Scanned {
            scan,
            rows: Vec::new(),
            end: false,
            failed: Some("the queue for reads is full".to_owned()),
        })
    }

    /// Tells the database that its loss of data is now recorded in its rows, so that the next start
    /// does not report it again. If this fails, the next start begins incomplete once more, which
    /// costs an exchange with the other replicas.
    fn acknowledge_recovery(&mut self) {
        let Some(acknowledge) = self.acknowledge_recovery.take() else { return };
        // This syncs a directory, so a thread of the pool does it and not the event loop.
        let queued = self.reads.submit(Box::new(move |_| match acknowledge() {
            Ok(()) => tracing::info!("recorded which partitions are incomplete"),
            Err(error) => tracing::warn!(
                %error,
                "cannot confirm to the database that its loss was noted: the next start begins \
                 incomplete again"
            ),
        }));
        if let Err(error) = queued {
            tracing::warn!(%error, "the loss of data was not confirmed: the next start begins incomplete again");
        }
    }

    /// Finishes what was queued and syncs everything.
    pub(crate) fn finish(mut self) {
        while self.links.has_unsent_messages() {
            self.links.begin_iteration();
        }
        // The data directory stays claimed until the last write.
        let Self {
            engine, commit, reads, large_reads, yielding_scans, syncs, format: _format, ..
        } = self;
        drop((reads, large_reads, yielding_scans, syncs));
        drop(commit);
        match engine.write(&[], dynamo_storage::Durability::Synced) {
            Ok(()) => tracing::info!("the database is synced"),
            Err(error) => tracing::error!(%error, "the last sync failed"),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScanMode {
    Forward,
    /// A forward scan for background work, which yields the processors to requests.
    Yielding,
    Backward,
}

/// The fields of an [`Effect::Scan`].
pub(crate) struct ScanRequest {
    pub(crate) scan: ScanId,
    pub(crate) column: Column,
    pub(crate) from: Bytes,
    pub(crate) to: Option<Bytes>,
    pub(crate) rows_max: u32,
    pub(crate) bytes_max: u32,
}

impl ScanRequest {
    fn run(self, engine: &dyn StorageEngine, mode: ScanMode) -> Event {
        let column = column_of_row(self.column, &self.from);
        let until = self.to.map_or(Bound::Unbounded, Bound::Excluded);
        let range = (Bound::Included(self.from), until);
        let mut rows: Vec<ScannedRow> = Vec::new();
        let (mut bytes, mut end) = (0, true);
        let rows_max = usize::try_from(self.rows_max).unwrap_or(usize::MAX);
        let bytes_max = usize::try_from(self.bytes_max).unwrap_or(usize::MAX);
        let mut failed = None;
        let snapshot = engine.snapshot();
        let visit = &mut |item: ScanItem<'_>| {
            if rows.len() >= rows_max || bytes >= bytes_max {
                end = false;
                return ControlFlow::Break(());
            }
            match item {
                ScanItem::Row { key, value } => {
                    let (key, row) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                    let value = match collections::joined(snapshot.as_ref(), column, &key, row) {
                        LoadedRow::Found(value) => Some(value),
                        LoadedRow::Absent | LoadedRow::Damaged => None,
                        LoadedRow::Failed => {
                            failed = Some("the tails of a row cannot be read".to_owned());
                            return ControlFlow::Break(());
                        }
                    };
                    bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
                    rows.push(ScannedRow { key, value });
                }
                ScanItem::DamagedRow { key } => {
                    bytes += key.len();
                    rows.push(ScannedRow { key: Bytes::copy_from_slice(key), value: None });
                }
                ScanItem::DamagedRange { .. } => {
                    failed = Some("part of the range is damaged".to_owned())
                }
            }
            ControlFlow::Continue(())
        };
        let scanned = match mode {
            ScanMode::Forward | ScanMode::Yielding => snapshot.scan(column, &range, visit),
            ScanMode::Backward => snapshot.scan_backward(column, &range, visit),
        };
        let failed = scanned.err().map(|error| error.to_string()).or(failed);
        Event::Scanned { scan: self.scan, rows, end: end && failed.is_none(), failed }
    }
}

fn stored(done: Done) -> Event {
    let result = match done.result {
        Ok(()) => StoreResult::Applied { synced: done.synced },
        Err(WriteError::DiskFull { detail }) => {
            tracing::warn!(%detail, "refused a write: the disk is full; free some space");
            StoreResult::Refused
        }
        Err(error) => {
            tracing::error!(%error, "a write failed, so all writes stop; check the disk, then restart");
            StoreResult::Failed
        }
    };
    Event::Stored { store: StoreId(done.ticket), result }
}

fn storage_write(write: StoreWrite) -> dynamo_storage::Write {
    match write {
        StoreWrite::Put { column, key, value } => {
            dynamo_storage::Write::Put { column: column_of_row(column, &key), key, value }
        }
        StoreWrite::Delete { column, key } => {
            dynamo_storage::Write::Delete { column: column_of_row(column, &key), key }
        }
        StoreWrite::DeleteRange { column, from, to } => {
            dynamo_storage::Write::DeleteRange { column: column_of_row(column, &from), from, to }
        }
    }
}

fn transport_lane(lane: dynamo_protocol::Lane) -> dynamo_transport::Lane {
    match lane {
        dynamo_protocol::Lane::Foreground(number) => dynamo_transport::Lane::Foreground(number),
        dynamo_protocol::Lane::Background => dynamo_transport::Lane::Background,
        dynamo_protocol::Lane::Bulk => dynamo_transport::Lane::Bulk,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Weak;

    use dynamo_service::MemberNames;
    use dynamo_service::input::NodeHandle;
    use dynamo_storage::DirectoryStamp;
    use dynamo_types::{Format, NodeId};

    use super::*;
    use crate::database;

    fn settings(place: &Path) -> Settings {
        Settings { data: place.join("data"), free_bytes_min: 0, ..Settings::defaults(place) }
    }

    fn begins_incomplete(settings: &Settings) -> bool {
        let engine = database::open(settings, true, Format::FIRST).unwrap();
        database::recover(&engine).unwrap().incomplete
    }

    #[test]
    fn a_loss_is_reported_at_every_start_until_the_state_machine_has_recorded_it() {
        let place = tempfile::tempdir().unwrap();
        let settings = settings(place.path());
        assert!(begins_incomplete(&settings), "this node ran before and there is no database");
        assert!(begins_incomplete(&settings), "it was killed before the machine noted it");

        let engine = Arc::new(database::open(&settings, true, Format::FIRST).unwrap());
        let database = Arc::clone(&engine);
        let acknowledge_recovery = Box::new(move || database.acknowledge_recovery());
        let peers = Peers::new(NodeId(1), Weak::new(), MemberNames::default());
        let owner = DirectoryStamp { cluster: "c".into(), node: "n".into() };
        let claimed = owner.claim(&place.path().join("claimed")).unwrap();
        let format = DataFormat::begin(claimed, Format::FIRST).unwrap();
        let native = NativeServer::new(&NodeHandle::channel(1).0, &settings, Clock::start());
        let disk = Disk { engine, acknowledge_recovery, format };
        let (mut executor, _results) = EffectExecutor::start(
            disk,
            &settings,
            &Memory::new(0),
            Clock::start(),
            (native, peers, Worker::start(crate::OnPanic::Abort).unwrap().0),
        )
        .unwrap();
        assert_eq!(executor.execute(Effect::IncompletenessRecorded), None);
        assert_eq!(executor.execute(Effect::IncompletenessRecorded), None, "twice does no harm");
        executor.finish();
        assert!(!begins_incomplete(&settings));
    }

    #[test]
    fn a_node_that_never_ran_begins_complete() {
        let place = tempfile::tempdir().unwrap();
        let settings = settings(place.path());
        let engine = database::open(&settings, false, Format::FIRST).unwrap();
        assert!(!database::recover(&engine).unwrap().incomplete);
        drop(engine);
        assert!(!begins_incomplete(&settings), "an empty database is not a lost one");
    }
}
