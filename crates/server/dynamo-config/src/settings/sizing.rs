//! Derives omitted settings from the host if `sizing` is `auto`, and fits all settings into its open files.

use std::collections::BTreeSet;
use std::path::Path;

use dynamo_protocol::RepairRates;

use super::Settings;
use crate::host::Host;

const MIB: u64 = 1 << 20;

/// The most memory that a node uses with the default settings, and the part of it that is the cache.
const DEFAULT_MEMORY_BOUND: u64 = 2048 * MIB;
const DEFAULT_CACHE_BYTES: u64 = 128 * MIB;

/// Storage threads need buffers, so a core counts only if this much memory comes with it. A container
/// with 2 GiB and no CPU limit thus keeps the default threads on any machine.
const MEMORY_PER_CORE: u64 = 512 * MIB;

/// The buffers of each read or compaction thread.
const MEMORY_PER_THREAD: u64 = 64 * MIB;

/// Files for everything else: the database's logs and compactions, health checks, name resolution.
const OTHER_FILES: u32 = 128;

const CACHE: &str = "storage.cache_bytes";
const COMPACTION_THREADS: &str = "storage.compaction_threads";
const READ_THREADS: &str = "storage.read_threads";
const OPEN_FILES: &str = "storage.open_files_max";
const REPAIR_RATE_MIN: &str = "repair.bytes_per_second_min";
const RECENT_WRITES: &str = "repair.recent_writes_bytes";
const DERIVABLE: [&str; 6] =
    [CACHE, COMPACTION_THREADS, READ_THREADS, OPEN_FILES, REPAIR_RATE_MIN, RECENT_WRITES];

/// Which settings follow the host. Their fields in [`Settings`] hold the fixed defaults until
/// [`Settings::fitted_to`] replaces them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Sizing {
    pub(super) is_auto: bool,
    /// The keys of [`DERIVABLE`] that the operator has set.
    given: BTreeSet<&'static str>,
}

impl Sizing {
    /// Notes that the operator has set this key, so that its value is kept.
    pub(crate) fn note_given(&mut self, key: &'static str) {
        if DERIVABLE.contains(&key) {
            self.given.insert(key);
        }
    }

    fn derives(&self, key: &str) -> bool {
        self.is_auto && !self.given.contains(key)
    }
}

impl Settings {
    /// The settings with which a node runs on `host`. Derives the automatic settings, lowers the
    /// limits on files and connections to what the host allows, and logs the results.
    #[must_use]
    pub fn fitted_to(&self, host: &Host) -> Self {
        let mut fitted = self.clone();
        let memory = host.memory_bytes / self.sharing_nodes() as u64;
        let cores = self.own_cores(host.cores).min(in_memory(memory / MEMORY_PER_CORE));
        if self.sizing.derives(CACHE) {
            // On a small host, an eighth would raise the node's memory bound above the limit.
            let spare = memory.saturating_sub(DEFAULT_MEMORY_BOUND);
            let bytes = (memory / 8).min(DEFAULT_CACHE_BYTES + spare / 2);
            fitted.cache_bytes = in_memory(bytes.clamp(32 * MIB, 1 << 40));
        }
        if self.sizing.derives(RECENT_WRITES) {
            fitted.recent_writes_bytes = in_memory(memory / 64);
        }
        if self.sizing.derives(COMPACTION_THREADS) {
            fitted.compaction_threads = u8::try_from((cores / 2).clamp(2, 8)).expect("at most 8");
        }
        if self.sizing.derives(READ_THREADS) {
            fitted.read_threads = cores.clamp(4, 16);
        }
        fitted.repair_rates = self.repair_rates_on(host);
        fitted.divide_open_files(host.open_files);
        if let Some(bound) = fitted.memory_bound_above(memory) {
            tracing::warn!(
                "these settings let the node use {} MiB of memory, but it has only {} MiB and may be \
                 killed; lower the caches and buffers in `[storage]`, `{RECENT_WRITES}` or \
                 `limits.bytes_in_flight_max`",
                bound / MIB,
                memory / MIB
            );
        }
        tracing::info!(
            memory_bytes = host.memory_bytes,
            cores = host.cores,
            is_auto = self.sizing.is_auto,
            nodes_per_machine = self.sharing_nodes(),
            cache_bytes = fitted.cache_bytes,
            compaction_threads = fitted.compaction_threads,
            read_threads = fitted.read_threads,
            open_files_max = fitted.open_tables_max,
            recent_writes_bytes = fitted.recent_writes_bytes,
            bytes_per_second_min = fitted.repair_rates.bytes_per_second_min,
            bytes_per_second_max = fitted.repair_rates.bytes_per_second_max,
            "resources"
        );
        fitted
    }

    /// The most memory that the node may use, if these settings raise it above `memory`. The default bound
    /// needs extreme load, so a small host alone is no reason to warn.
    fn memory_bound_above(&self, memory: u64) -> Option<u64> {
        let of_defaults = Self::defaults(Path::new("")).adjustable_memory();
        let bound = (DEFAULT_MEMORY_BOUND + self.adjustable_memory()).saturating_sub(of_defaults);
        (bound > memory.max(DEFAULT_MEMORY_BOUND)).then_some(bound)
    }

    /// The part of the memory bound that follows the settings, by the rules of `docs/use/limits.md`.
    fn adjustable_memory(&self) -> u64 {
        let caches = self.cache_bytes + self.collection_cache_bytes + self.recent_writes_bytes;
        let threads = self.read_threads as u64 + u64::from(self.compaction_threads);
        (caches + self.write_buffer_bytes + 4 * self.bytes_in_flight_max) as u64
            + threads * MEMORY_PER_THREAD
    }

    /// The repair rates on `host`, including an automatic minimum.
    #[must_use]
    pub fn repair_rates_on(&self, host: &Host) -> RepairRates {
        let mut rates = self.repair_rates;
        if self.sizing.derives(REPAIR_RATE_MIN) {
            // Two cores give about the rate that applies with fixed sizing, and fewer must not lower it.
            let cores = self.own_cores(host.cores).clamp(2, 10);
            rates.bytes_per_second_min = Some(cores as u64 * 10 * MIB);
        }
        rates
    }

    /// These settings without the repair rates, which a reload applies.
    #[must_use]
    pub fn without_repair_rates(mut self) -> Self {
        self.repair_rates = RepairRates::default();
        self.sizing.given.remove(REPAIR_RATE_MIN);
        self
    }

    /// This node's share of the cores, which may be zero.
    pub(super) fn own_cores(&self, cores: usize) -> usize {
        cores / self.sharing_nodes()
    }

    /// With fixed sizing, a node assumes that it has the whole machine, as in earlier releases.
    fn sharing_nodes(&self) -> usize {
        if self.sizing.is_auto { self.nodes_per_machine } else { 1 }
    }

    /// Divides the limit on open files, so that connections never take the files of the database.
    fn divide_open_files(&mut self, limit: u64) {
        let available = u32::try_from(limit).unwrap_or(u32::MAX).saturating_sub(OTHER_FILES).max(2);
        let redis = if self.redis.address.is_some() { self.redis.connections_max } else { 0 };
        let wanted = self.http.connections_max + redis;
        if self.sizing.derives(OPEN_FILES) {
            // Beyond its default, the database gets only files that no connection needs.
            let spare = available.saturating_sub(u32::try_from(wanted).unwrap_or(u32::MAX));
            self.open_tables_max = spare.clamp(512, 65_536);
        }
        self.open_tables_max = self.open_tables_max.min(available / 2);
        let connections_max = in_memory((available - self.open_tables_max).into());
        if connections_max < wanted {
            tracing::warn!(
                limit,
                connections_max,
                "the limit on open files allows fewer connections than `http.connections_max` and \
                 `redis.connections_max`; raise it with `ulimit -n` or LimitNOFILE="
            );
            self.redis.connections_max = connections_max * redis / wanted;
            self.http.connections_max = connections_max - self.redis.connections_max;
        }
    }
}

fn in_memory(amount: u64) -> usize {
    usize::try_from(amount).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_file::load_without_file;

    const AUTO: [&str; 1] = ["sizing=auto"];

    fn load(arguments: &[&str]) -> Settings {
        let arguments: Vec<_> = arguments.iter().map(|it| (*it).to_owned()).collect();
        load_without_file([], &arguments, Path::new("/")).unwrap()
    }

    fn host(mebibytes: u64, cores: usize) -> Host {
        Host { memory_bytes: mebibytes * MIB, cores, open_files: 1 << 20 }
    }

    /// Cache and recent writes in MiB, compaction threads, read threads, and the minimum rate in MiB/s.
    fn sizes(settings: &Settings, host: Host) -> (usize, usize, u8, usize, Option<u64>) {
        let it = settings.fitted_to(&host);
        let rate = it.repair_rates.bytes_per_second_min.map(|bytes| bytes / MIB);
        (
            it.cache_bytes >> 20,
            it.recent_writes_bytes >> 20,
            it.compaction_threads,
            it.read_threads,
            rate,
        )
    }

    #[test]
    fn fixed_sizing_keeps_the_defaults_on_any_host() {
        let defaults = load(&[]);
        for host in [host(256, 1), host(1 << 20, 128)] {
            assert_eq!(defaults.fitted_to(&host), defaults);
            assert_eq!(sizes(&defaults, host), (128, 32, 2, 4, None));
        }
    }

    #[test]
    fn auto_follows_the_host_within_its_bounds() {
        let auto = load(&AUTO);
        assert_eq!(sizes(&auto, host(128, 1)), (32, 2, 2, 4, Some(20)));
        assert_eq!(sizes(&auto, host(2048, 64)), (128, 32, 2, 4, Some(100)));
        assert_eq!(sizes(&auto, host(16_384, 8)), (2048, 256, 4, 8, Some(80)));
        assert_eq!(sizes(&auto, host(262_144, 64)), (32_768, 4096, 8, 16, Some(100)));
    }

    #[test]
    fn auto_keeps_the_memory_bound_within_any_limit_of_at_least_2_gib() {
        let (auto, defaults) = (load(&AUTO), load(&[]));
        let caches = |it: &Settings| (it.cache_bytes + it.recent_writes_bytes) as u64;
        assert_eq!(defaults.cache_bytes as u64, DEFAULT_CACHE_BYTES);
        for host in (2048..8192).step_by(16).map(|mebibytes| host(mebibytes, 64)) {
            let fitted = auto.fitted_to(&host);
            let threads = u64::from(fitted.compaction_threads - 2) + fitted.read_threads as u64 - 4;
            let bound =
                DEFAULT_MEMORY_BOUND + caches(&fitted) - caches(&defaults) + threads * 64 * MIB;
            assert!(bound <= host.memory_bytes, "{host:?}");
        }
    }

    #[test]
    fn only_settings_that_raise_the_memory_bound_above_the_host_cause_a_warning() {
        let bound = |arguments: &[&str], mebibytes| {
            let host = host(mebibytes, 64);
            let bound = load(arguments).fitted_to(&host).memory_bound_above(host.memory_bytes);
            bound.map(|bytes| bytes / MIB)
        };
        for mebibytes in (256..8192).step_by(64) {
            assert_eq!([bound(&[], mebibytes), bound(&AUTO, mebibytes)], [None; 2], "{mebibytes}");
        }
        assert_eq!(bound(&["storage.cache_bytes=8GiB"], 4096), Some(10_112));
        assert_eq!(bound(&["storage.cache_bytes=2GiB"], 4096), None);
        assert_eq!(bound(&["limits.bytes_in_flight_max=1GiB"], 4096), Some(5_120));
    }

    #[test]
    fn the_nodes_of_a_machine_divide_it() {
        let shared = load(&[&AUTO[..], &["nodes_per_machine=4"]].concat());
        assert_eq!(sizes(&shared, host(65_536, 32)), sizes(&load(&AUTO), host(16_384, 8)));
        assert_eq!([2, 16].map(|cores| shared.thread_count(cores)), [1, 2]);
        assert_eq!(load(&["nodes_per_machine=4"]).thread_count(16), 4, "with fixed sizing");
    }

    #[test]
    fn explicit_settings_win_in_any_order() {
        let numbers = [
            "storage.cache_bytes=5MiB",
            "storage.compaction_threads=3",
            "storage.read_threads=1",
            "storage.open_files_max=99",
            "repair.bytes_per_second_min=7MiB",
            "repair.recent_writes_bytes=0",
        ];
        let (explicit, host) = (load(&[&AUTO[..], &numbers].concat()), host(16_384, 8));
        assert_eq!(sizes(&explicit, host), (5, 0, 3, 1, Some(7)));
        assert_eq!(explicit.fitted_to(&host).open_tables_max, 99);
        assert_eq!(load(&[&numbers[..], &AUTO].concat()), explicit);
        let as_default = load(&["sizing=auto", "storage.cache_bytes=128MiB"]);
        assert_eq!(sizes(&as_default, host), (128, 256, 4, 8, Some(80)));
    }

    #[test]
    fn auto_leaves_connections_as_many_files_as_the_default_does() {
        let files = |open_files| {
            let fitted = load(&AUTO).fitted_to(&Host { open_files, ..host(2048, 2) });
            (fitted.open_tables_max, fitted.http.connections_max)
        };
        let expected = [(448, 448), (896, 1024), (65_472, 1024), (65_536, 1024)];
        assert_eq!([1024, 2048, 131_072, u64::MAX].map(files), expected);
    }
}
