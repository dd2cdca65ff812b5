//! The engine's own threads, and the compactions that it asks of RocksDB.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rocksdb::{BottommostLevelCompaction, CompactOptions, FlushOptions};

use super::backlog::SAMPLE_PAUSE;
use super::columns::{Columns, Database, OpenColumn};
use super::compaction_threads;
use super::headroom::{self, CompactionSwitch};
use super::instance::{Common, Instance};
use super::reclaim::{Load, Round, Situation};
use super::shape::{Shape, WorkingSpace};
use super::usage::Usage;
use super::worker::Worker;
use super::{OpenError, blob_files, orphans, removal};

/// Pause between two looks at the columns.
const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// The disk is quiet if less than a sixteenth of the write buffer was written in this many looks.
const QUIET_LOOKS: usize = 15;

/// For this many looks after a lack of space, a round runs only if its whole input fits. A wrong
/// estimate of the garbage thus fills the disk at most once a minute.
const CAUTIOUS_LOOKS: u32 = 60;

/// The option that makes compactions relocate the values of old blob files.
const RELOCATES: &str = "enable_blob_garbage_collection";

/// The threads. Dropping this value ends them, and with them all of RocksDB's background work.
pub(super) struct Maintenance {
    db: Arc<Database>,
    _workers: [Worker; 5],
}

impl Maintenance {
    /// Takes over a database that was opened without compaction. `is_reopened` says that the last
    /// opening ran out of space.
    pub(super) fn start(
        instance: &Instance,
        common: &Arc<Common>,
        is_reopened: bool,
    ) -> Result<Self, OpenError> {
        let parts = Parts {
            db: Arc::clone(&instance.db),
            columns: Arc::clone(&instance.columns),
            common: Arc::clone(common),
        };
        let workers = Self::start_workers(parts, is_reopened).map_err(|error| OpenError::Io {
            path: common.options.directory.clone(),
            detail: error.to_string(),
        })?;
        Ok(Self { db: Arc::clone(&instance.db), _workers: workers })
    }

    fn start_workers(parts: Parts, is_reopened: bool) -> io::Result<[Worker; 5]> {
        // The disk may be full already, so the first write must find the real reserve.
        headroom::measure(&parts.db, &parts.columns, &parts.common)?;
        // The last opening's links would keep the input of the first compactions on disk.
        removal::release_if_needed(&parts.common);
        let mut switch = CompactionSwitch::default();
        let review_interval = switch.review(&parts.db, &parts.columns, &parts.common)?;
        let mut compactor = Compactor {
            parts: parts.clone(),
            shapes: BTreeMap::new(),
            compacted: BTreeSet::new(),
            written: VecDeque::new(),
            cautious_looks: if is_reopened { CAUTIOUS_LOOKS } else { 0 },
        };
        let (reviewed, sampled, watched) = (parts.clone(), parts.clone(), parts.clone());
        Ok([
            // A round can take minutes, so the compactor shares its thread with nothing.
            Worker::repeat("storage-compact", LOOK_PAUSE, move || compactor.look())?,
            Worker::repeat_at_own_pace("storage-switch", review_interval, move || {
                switch.review(&reviewed.db, &reviewed.columns, &reviewed.common)
            })?,
            Worker::repeat("storage-backlog", SAMPLE_PAUSE, move || {
                sampled.common.backlog.sample(&sampled.db, &sampled.columns)
            })?,
            Worker::repeat("storage-space", LOOK_PAUSE, move || {
                headroom::measure(&watched.db, &watched.columns, &watched.common)?;
                orphans::remove_while_open(&watched.db, &watched.columns)
            })?,
            removal::start(parts.common)?,
        ])
    }
}

impl Drop for Maintenance {
    fn drop(&mut self) {
        // Only this interrupts a round.
        self.db.cancel_all_background_work(false);
    }
}

/// What the threads share with the engine.
#[derive(Clone)]
struct Parts {
    db: Arc<Database>,
    columns: Arc<Columns>,
    common: Arc<Common>,
}

impl Parts {
    fn working_space(&self, columns: &[(&OpenColumn, Usage)]) -> WorkingSpace {
        let usages = columns.iter().map(|(_, usage)| *usage);
        WorkingSpace::of(usages, self.common.buffer(), compaction_threads::count())
    }

    /// Runs a round to its end. Returns whether it ran and succeeded.
    fn run(&self, column: &OpenColumn, situation: &Situation, round: Round) -> io::Result<bool> {
        let mut copied = 0;
        let cutoff = match round {
            Round::Merge => None,
            Round::Relocate => {
                let files = blob_files::list(&self.db, column.family())?;
                let count = situation.files_to_relocate(files.iter().map(|file| file.live_bytes));
                if count == 0 {
                    return Ok(false);
                }
                copied = files[..count].iter().map(|file| file.live_bytes).sum();
                // RocksDB multiplies the cutoff by the number of files, and rounds down.
                Some(((count as f64 + 0.5) / files.len() as f64).min(1.0).to_string())
            }
        };
        tracing::debug!(column = column.spec.name, ?situation, cutoff, "compacting a column");
        let (errors, version) = self.progress(column)?;
        if let Some(cutoff) = &cutoff {
            self.common.reserve.keep_for_relocation(copied);
            column.set(
                &self.db,
                &[(RELOCATES, "true"), ("blob_garbage_collection_age_cutoff", cutoff)],
            );
        }
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // Also rewrite those tables of the last level that no newer table overlaps. They may refer to
        // old blob files, or hold deletions that were moved there without a merge.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db.compact_range_cf_opt(column.family(), None::<&[u8]>, None::<&[u8]>, &options);
        if cutoff.is_some() {
            column.set(&self.db, &[(RELOCATES, "false")]);
            self.common.reserve.keep_for_relocation(0);
        }
        // The binding drops the result. A failure either counts as an error, or comes before any work.
        let (errors_after, version_after) = self.progress(column)?;
        Ok(errors_after == errors && version_after != version)
    }

    /// The number of failed flushes and compactions, and a number that changes with the column's files.
    fn progress(&self, column: &OpenColumn) -> io::Result<(Option<u64>, u64)> {
        let errors = self.db.property_int_value("rocksdb.background-errors");
        let version = column.figure(&self.db, "rocksdb.current-super-version-number");
        Ok((errors.map_err(io::Error::other)?, version.map_err(io::Error::other)?))
    }

    /// Flushes all columns together, as recovery requires.
    fn flush(&self) -> io::Result<()> {
        let mut options = FlushOptions::default();
        options.set_wait(false);
        let families: Vec<_> = self.columns.iter().map(OpenColumn::family).collect();
        self.db.flush_cfs_opt(&families, &options).map_err(io::Error::other)
    }
}

/// Keeps each column in its [`Shape`], and runs the rounds that are due.
struct Compactor {
    parts: Parts,
    shapes: BTreeMap<&'static str, Shape>,
    /// The columns that have had a round.
    compacted: BTreeSet<&'static str>,
    /// The total of written bytes at each of the last [`QUIET_LOOKS`] looks.
    written: VecDeque<u64>,
    /// What is left of [`CAUTIOUS_LOOKS`].
    cautious_looks: u32,
}

impl Compactor {
    fn look(&mut self) -> io::Result<()> {
        let load = self.load();
        self.cautious_looks = self.cautious_looks.saturating_sub(1);
        let parts = &self.parts;
        let (buffer, reserve) = (parts.common.buffer(), &parts.common.reserve);
        let mut columns = Usage::of_all(&parts.db, &parts.columns)?;
        for index in 0..columns.len() {
            let (column, usage) = columns[index];
            let (name, shape) = (column.spec.name, Shape::of(&usage, buffer));
            let initial = Shape::of(&Usage::default(), buffer);
            if self.shapes.insert(name, shape).unwrap_or(initial) != shape {
                column.set(
                    &parts.db,
                    &[
                        ("target_file_size_base", &shape.table.to_string()),
                        ("max_bytes_for_level_base", &shape.base_level.to_string()),
                        ("max_compaction_bytes", &shape.compaction().to_string()),
                    ],
                );
            }
            let situation = Situation {
                usage,
                replaced: column.replaced.get(),
                is_first: !self.compacted.contains(name),
                is_cautious: self.cautious_looks > 0,
                load,
                buffer,
                free: reserve.free().bytes,
                kept: match load {
                    Load::Full => parts.working_space(&columns).bytes(),
                    Load::Busy | Load::Quiet => reserve.bytes(),
                },
            };
            if let Some(round) = situation.round() {
                if parts.run(column, &situation, round)? {
                    column.replaced.freed(situation.replaced);
                    self.compacted.insert(name);
                }
                columns = Usage::of_all(&parts.db, &parts.columns)?;
            }
        }
        // The log may be full of rows that were deleted since, and only a flush removes it.
        let unflushed: u64 = columns.iter().map(|(_, usage)| usage.unflushed).sum();
        if load == Load::Quiet && unflushed > buffer / 4 {
            parts.flush()?;
        }
        Ok(())
    }

    fn load(&mut self) -> Load {
        let Common { backlog, reserve, .. } = &*self.parts.common;
        let buffer = self.parts.common.buffer();
        let written = backlog.written_bytes();
        self.written.push_back(written);
        let earlier =
            (self.written.len() > QUIET_LOOKS).then(|| self.written.pop_front()).flatten();
        if reserve.is_reached(reserve.free()) {
            Load::Full
        } else if earlier.is_some_and(|earlier| written - earlier < buffer / 16) {
            Load::Quiet
        } else {
            Load::Busy
        }
    }
}
