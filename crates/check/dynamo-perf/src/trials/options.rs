//! The command line of `cargo xtask bench`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgGroup, CommandFactory as _, FromArgMatches as _, Parser, ValueEnum, value_parser};
use dynamo_bench::arguments::Distribution;
use dynamo_testbed::NodeProgram;

use super::cassandra;
use super::rows::{Interface, Keys, Pace, Row};
use crate::callers::{Extent, Operations, Traffic};
use crate::servers::Kind;

/// What a store keeps per record besides the value, roughly.
const RECORD_OVERHEAD_BYTES: u64 = 200;
/// A store may hold a record this often: the current version, a replaced one, and a compaction's copy.
const COPIES_ON_DISK: u64 = 3;
/// Logs and reserves of one server.
const SERVER_BYTES: u64 = 1 << 30;

/// The options that the plain rows obey. Any other option selects a trial instead.
const OF_PLAIN_ROWS: &str =
    "duration clients value_bytes quic_base http_base default_dir default_binaries";
/// The group of all other options.
const TRIAL: &str = "trial";
const ROUND_DURATION: Duration = Duration::from_secs(4);
/// Under valgrind, this many puts take about ten seconds.
const COUNTED_RECORDS: u64 = 1000;
const COUNTED_ROWS: &str = "put get http-put http-get redis-set redis-get";
const CASSANDRA_ROWS: &str = "put get ycsb-a ycsb-b ycsb-c fixed-rate paused";
/// Fewer than for other stores, because each round takes over two minutes.
const CASSANDRA_ROUNDS: u32 = 3;
const CACHE: &str = "storage.cache_bytes";

/// Measure local nodes, alone or beside another store or the last release: see docs/operate/performance.md.
#[derive(Debug, Clone, Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench")]
pub struct Options {
    /// How long each row is measured [default: 10s, in rounds 4s].
    #[arg(long, default_value = "10s", hide_default_value = true)]
    #[arg(value_parser = humantime::parse_duration)]
    pub(super) duration: Duration,
    /// Number of concurrent callers.
    #[arg(long, default_value_t = 64, value_parser = value_parser!(u32).range(1..=65_536))]
    pub(super) clients: u32,
    /// Bytes of a value.
    #[arg(long, default_value_t = 1024, value_parser = value_parser!(u32).range(0..=16_777_216))]
    pub(super) value_bytes: u32,
    /// Node I speaks QUIC on this port plus I. The default differs from that of `cluster up`, so
    /// that both can run.
    #[arg(long, default_value_t = 7300, conflicts_with = TRIAL)]
    pub(super) quic_base: u16,
    /// Node I serves HTTP on this port plus I.
    #[arg(long, default_value_t = 8300, conflicts_with = TRIAL)]
    pub(super) http_base: u16,

    /// Run the same load on this store too, and print the ratios.
    #[arg(long, value_enum)]
    pub(super) beside: Option<Other>,
    /// Rounds; each measures every row once on each store [default: 5, with Cassandra 3].
    #[arg(long, default_value_t = 5, hide_default_value = true, conflicts_with = "fill")]
    #[arg(value_parser = value_parser!(u32).range(1..=1000))]
    pub(super) rounds: u32,
    /// The rows of a round. A `half-` row is an open loop at half the throughput of the row `put` or
    /// `get`, which must come before it [default: the first four, beside etcd also the two `cas`
    /// rows of compare-and-set, beside the release all but those two and `redis-safe-set`, beside
    /// Valkey the `set` and `get` rows of Redis, with Cassandra `put`, `get`, the `ycsb-` rows,
    /// `fixed-rate` and `paused`; the last five run only on request in other comparisons].
    ///
    /// In `redis-safe-set`, Valkey gets `WAITAOF 1 1` after each `SET`; Dynamo's `SET` waits for two
    /// disks by itself. In a `pipelined-` row, each caller sends 16 commands in one write.
    /// `redis-mixed` has counters, locks, hashes, sets and sorted sets. YCSB A, B and C have 50, 95 and
    /// 100 % gets. `fixed-rate` is YCSB A in an open loop at --rate, for twice --duration; `paused` is
    /// the same while one node is paused with SIGSTOP. `--beside cassandra --rows load,uncached-get,scan`
    /// adds --bulk-records keys to stores with small caches, and then reads them. `commit` is like `cas`,
    /// but swaps two keys atomically; it runs only on request.
    #[arg(long, value_enum, value_delimiter = ',', conflicts_with = "fill")]
    pub(super) rows: Vec<Row>,
    /// Operations per second in the rows `fixed-rate` and `paused` [default: a quarter of the slower
    /// store's median throughput in the row `ycsb-a`].
    #[arg(long, value_parser = value_parser!(u32).range(1..=1_000_000))]
    pub(super) rate: Option<u32>,
    /// In the rows `fixed-rate` and `paused`, Cassandra and its driver try another node after this delay.
    #[arg(long, default_value = "20ms", value_parser = humantime::parse_duration)]
    pub(super) speculate_after: Duration,
    /// The time limit for each store's warm-up in a comparison with Cassandra.
    #[arg(long, default_value = "10m", value_parser = humantime::parse_duration)]
    pub(super) warm_up: Duration,
    /// After a successful comparison, update the put and get throughputs in this CSV file.
    /// `cargo xtask chart` draws docs/speed.csv.
    #[arg(long, value_name = "FILE", requires = "beside", conflicts_with_all = ["fill", "count"])]
    pub(super) save: Option<PathBuf>,
    /// The rows beside Redis.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "strings,collections")]
    pub(super) redis_rows: Vec<super::redis_rows::Group>,
    /// Count instructions, allocations, copied bytes, frames and system calls for each request of a
    /// row, under valgrind. A row sends one request for each record [default records: 1000].
    #[arg(long, conflicts_with_all = ["fill", "rounds", "duration", "distribution"])]
    pub(super) count: bool,
    /// Write every record at full speed, and report speed, disk and memory through --phases.
    #[arg(long)]
    pub(super) fill: bool,
    /// The phases of a fill, in order. `restart` sends SIGKILL, `get` lasts for --duration, and
    /// `rest` is idle for --rest.
    #[arg(long, value_enum, value_delimiter = ',', requires = "fill")]
    #[arg(default_value = "put,get,restart,overwrite,delete")]
    pub(super) phases: Vec<Phase>,
    /// The length of the phase `rest`.
    #[arg(long, default_value = "60s", requires = "fill", value_parser = humantime::parse_duration)]
    pub(super) rest: Duration,
    /// Number of keys.
    #[arg(long, default_value_t = 10_000)]
    #[arg(value_parser = value_parser!(u64).range(1..=1_000_000_000))]
    pub(super) records: u64,
    /// Number of new keys that the row `load` writes, in equal parts over the rounds.
    #[arg(long, default_value_t = 150_000, value_parser = value_parser!(u64).range(1000..=1_000_000_000))]
    pub(super) bulk_records: u64,
    /// How timed loads choose keys. Only uniform keys defeat the caches. YCSB rows always use zipfian keys.
    #[arg(long, value_enum, default_value_t = Distribution::Uniform)]
    pub(super) distribution: Distribution,
    /// Servers of each store; up to three hold each key [default: 3, with --fill or beside threads 1].
    #[arg(long, default_value_t = 3, hide_default_value = true)]
    #[arg(value_parser = value_parser!(u16).range(1..=9))]
    pub(super) nodes: u16,
    /// A setting of all Dynamo nodes, also those of the release. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub(super) settings: Vec<String>,
    /// The longest wait for a store's background work after a load.
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    pub(super) settle: Duration,
    /// Keep the data below this directory during the run [default: in the target directory].
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// The Cargo profile of the programs. With `dist`, the load generator has `release` [default: dist].
    #[arg(long)]
    profile: Option<String>,
    /// Measure the `dynamo-node` of this directory instead of building this tree's.
    #[arg(long, value_name = "DIRECTORY", value_parser = directory)]
    binaries: Option<PathBuf>,
    /// Take the other store's `dynamo-node`, its `etcd`, or the programs of Redis or Valkey from this directory.
    /// For Cassandra, it must contain `java`, `hotspot_compiler`, and the jars in `lib`.
    #[arg(long, value_name = "DIRECTORY", requires = "beside", value_parser = directory)]
    beside_binaries: Option<PathBuf>,

    // `cargo xtask` sets these two. It cannot use --dir and --binaries, which select a trial.
    #[arg(long, hide = true, default_value = "target")]
    default_dir: PathBuf,
    #[arg(long, hide = true, default_value = "target/release")]
    default_binaries: PathBuf,
    /// Whether the options ask for rounds or a fill, and not for the plain rows.
    #[arg(skip)]
    pub(super) is_trial: bool,
}

fn directory(path: &str) -> Result<PathBuf, &'static str> {
    Path::new(path).is_dir().then(|| path.into()).ok_or("there is no such directory")
}

/// What to compare this tree's nodes with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Other {
    /// etcd from the PATH, over gRPC.
    Etcd,
    /// Redis from the PATH. `redis-benchmark` then loads both stores, in rows of its own.
    Redis,
    /// Valkey from conda-forge: a primary and its replicas, which sync every write.
    Valkey,
    /// Three Cassandra nodes that sync every write, with quorum reads and writes.
    Cassandra,
    /// The last release of Dynamo.
    Release,
    /// The same nodes with HTTPS turned on. The rows are then those of HTTP.
    Https,
    /// The same nodes with two threads against one, by default with gets over HTTPS.
    Threads,
}

/// A step of a fill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Phase {
    Put,
    Get,
    Restart,
    Overwrite,
    Delete,
    Rest,
}

/// One store of a trial.
#[derive(Debug)]
pub(super) struct Side {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// Only Dynamo's has more than a path.
    pub(super) program: NodeProgram,
    pub(super) serves_https: bool,
}

impl Options {
    /// Parses a command line, and chooses the defaults that depend on other options.
    pub fn from_words(words: impl IntoIterator<Item = OsString>) -> Result<Self, clap::Error> {
        let mut command =
            Self::command().group(ArgGroup::new(TRIAL).multiple(true)).mut_args(|it| {
                if OF_PLAIN_ROWS.split(' ').any(|id| it.get_id() == id) {
                    return it;
                }
                it.group(TRIAL).help_heading("Puts and gets in rounds, or a fill")
            });
        let matches = command.try_get_matches_from_mut(words)?;
        let is_given = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        let mut options = Self::from_arg_matches(&matches)?;
        let conflict = match options.beside {
            Some(Other::Redis) if ["fill", "rows", "distribution"].into_iter().any(is_given) => {
                Some("--beside redis has a load of its own; omit --fill, --rows and --distribution")
            }
            other if other != Some(Other::Redis) && is_given("redis_rows") => {
                Some("--redis-rows needs --beside redis")
            }
            _ if is_given("bulk_records") && !options.is_bulk() => {
                Some("--bulk-records needs the row `load`")
            }
            Some(Other::Cassandra) => None,
            _ => (is_given("warm_up") || is_given("speculate_after"))
                .then_some("--warm-up and --speculate-after need --beside cassandra"),
        };
        if let Some(problem) = conflict {
            return Err(command.error(ErrorKind::ArgumentConflict, problem));
        }

        if options.is_beside(Other::Cassandra) && !is_given("rounds") {
            options.rounds = CASSANDRA_ROUNDS;
        }
        if options.is_bulk() && !options.settings.iter().any(|it| it.starts_with(CACHE)) {
            options.settings.push(format!("{CACHE}=16MiB"));
        }
        options.is_trial = is_given(TRIAL);
        if !is_given("nodes") && (options.fill || options.is_beside(Other::Threads)) {
            options.nodes = 1;
        }
        let has_rounds = options.is_trial && !options.fill;
        if has_rounds && !is_given("duration") {
            options.duration = ROUND_DURATION;
        }
        if options.count && !is_given("records") {
            options.records = COUNTED_RECORDS;
        }
        if has_rounds && !is_given("rows") {
            options.rows = Row::list(match options.beside {
                _ if options.count => COUNTED_ROWS,
                Some(Other::Release) => {
                    "put get http-put http-get buffered-put half-put half-get half-buffered-put \
                     redis-set redis-get pipelined-set pipelined-get redis-mixed"
                }
                Some(Other::Valkey) => "redis-set redis-safe-set redis-get",
                Some(Other::Cassandra) => CASSANDRA_ROWS,
                Some(Other::Https) => "http-put http-get",
                Some(Other::Threads) => "http-get",
                Some(Other::Etcd) => "put get http-put http-get cas hot-cas",
                Some(Other::Redis) | None => "put get http-put http-get",
            });
        }
        Ok(options)
    }

    /// Refuses combinations that cannot be measured, before anything starts.
    pub(super) fn check(&self) -> Result<()> {
        use Other::{Cassandra, Etcd, Https, Redis, Release, Threads, Valkey};
        let beside = |others: &[Other]| others.iter().any(|other| self.is_beside(*other));
        ensure!(!self.duration.is_zero(), "--duration must be longer than zero");
        ensure!(!self.is_trial || self.value_bytes > 0, "--value-bytes must be at least 1");
        ensure!(self.phases.first() == Some(&Phase::Put), "--phases must begin with put");
        ensure!(
            !beside(&[Etcd, Redis, Valkey]) || self.nodes <= 3,
            "this store copies a key to all servers, Dynamo to three; give at most --nodes 3"
        );
        let may_count = matches!(self.beside, None | Some(Release));
        ensure!(!self.count || may_count, "--count works alone or with --beside release");
        let may_fill = !beside(&[Cassandra, Valkey]);
        ensure!(!self.fill || may_fill, "a comparison with this store does not support --fill");
        ensure!(
            !beside(&[Https, Threads]) || self.beside_binaries.is_none(),
            "--beside https and --beside threads take no --beside-binaries"
        );
        let may_save = beside(&[Cassandra, Etcd, Valkey]);
        ensure!(self.save.is_none() || may_save, "--save needs --beside cassandra, etcd or valkey");
        ensure!(
            self.rate.is_none() || self.rows.iter().any(|row| row.has_fixed_rate()),
            "--rate needs the row `fixed-rate` or `paused`"
        );
        (0..self.rows.len()).try_for_each(|at| self.check_row(self.rows[at], &self.rows[..at]))?;
        if beside(&[Cassandra]) {
            ensure!(
                self.nodes == u16::from(cassandra::NODES),
                "--beside cassandra needs --nodes 3"
            );
            ensure!(
                cfg!(feature = "cassandra"),
                "this build has no CQL driver; run `cargo xtask bench --beside cassandra`"
            );
        }
        for Side { program, .. } in self.sides() {
            ensure!(program.path.is_file(), "there is no program {}", program.path.display());
        }
        Ok(())
    }

    fn check_row(&self, row: Row, earlier: &[Row]) -> Result<()> {
        let (id, is_etcd) = (row.id, self.is_beside(Other::Etcd));
        match row.pace {
            Pace::Full => {}
            Pace::HalfOf(full) => ensure!(
                earlier.contains(&Row::named(full)),
                "the row `{id}` takes its rate from the row `{full}`; name that one first"
            ),
            Pace::Fixed | Pace::Paused => ensure!(
                self.rate.is_some() || self.rows.contains(&Row::named("ycsb-a")),
                "the rows `fixed-rate` and `paused` need a rate; add --rate or the row `ycsb-a`"
            ),
        }
        if self.is_bulk() {
            // The small caches would distort the other rows.
            ensure!(
                row.is_bulk() && self.rows[0].keys == Keys::New && self.is_beside(Other::Cassandra),
                "`load`, `uncached-get` and `scan` need --beside cassandra, `load` first, and no other rows"
            );
            return Ok(());
        }
        if row.pace == Pace::Paused {
            ensure!(self.nodes >= 3, "the row `paused` needs at least --nodes 3 to keep a quorum");
            ensure!(!is_etcd, "the row `paused` does not support etcd");
        }
        ensure!(!is_etcd || row.interface != Interface::Buffered, "etcd has no buffered puts");
        match self.beside {
            Some(Other::Etcd | Other::Https | Other::Threads) => ensure!(
                !row.is_redis(),
                "the `redis-` rows run alone, beside valkey or beside the release"
            ),
            Some(Other::Valkey) => ensure!(row.is_redis(), "Valkey has only the `redis-` rows"),
            Some(Other::Cassandra) => ensure!(
                Row::list(CASSANDRA_ROWS).contains(&row),
                "Cassandra has only these rows: {CASSANDRA_ROWS} load uncached-get scan"
            ),
            Some(Other::Redis | Other::Release) | None => {}
        }
        ensure!(
            id != "redis-safe-set" || self.nodes > 1,
            "the row `redis-safe-set` needs two disks; give at least --nodes 2"
        );
        ensure!(
            !self.count || Row::list(COUNTED_ROWS).contains(&row),
            "--count has no row `{id}`; it counts synced puts and gets at full load"
        );
        Ok(())
    }

    /// A load with the sizes of the command line. As in YCSB, the keys of a mix are always zipfian.
    pub(super) fn traffic(&self, operations: Operations, extent: Extent, seed: u64) -> Traffic {
        let Self { distribution, records, value_bytes, clients, .. } = *self;
        let distribution = if operations.is_mix() { Distribution::Zipfian } else { distribution };
        Traffic { operations, extent, distribution, first: 0, records, value_bytes, clients, seed }
    }

    pub(super) fn is_beside(&self, other: Other) -> bool {
        self.beside == Some(other)
    }

    pub(super) fn is_bulk(&self) -> bool {
        self.rows.iter().any(|row| row.is_bulk())
    }

    /// The directory below which the data goes.
    pub(super) fn dir(&self) -> &Path {
        self.dir.as_ref().unwrap_or(&self.default_dir)
    }

    /// The directory of the `dynamo-node` to measure.
    pub(super) fn binaries(&self) -> &Path {
        self.binaries.as_ref().unwrap_or(&self.default_binaries)
    }

    /// The path of one of the other store's programs.
    pub(super) fn other_program(&self, name: &str) -> PathBuf {
        self.beside_binaries.clone().unwrap_or_default().join(name)
    }

    /// The stores, this tree's first.
    pub(super) fn sides(&self) -> Vec<Side> {
        let side = |name, kind, path| {
            let program = NodeProgram::new(path).with_settings(&self.settings);
            Side { name, kind, program, serves_https: false }
        };
        let own = |name| side(name, Kind::Dynamo, self.binaries().join("dynamo-node"));
        let https = |name, setting: Option<&str>| {
            let program = own(name).program.with_settings(setting);
            Side { program, serves_https: true, ..own(name) }
        };
        let (name, kind, program) = match self.beside {
            None => return vec![own("this tree")],
            Some(Other::Https) => return vec![https("HTTPS", None), own("HTTP")],
            Some(Other::Threads) => {
                let two = https("2 threads", Some("threads=2"));
                return vec![two, https("1 thread", Some("threads=1"))];
            }
            Some(Other::Etcd) => ("etcd", Kind::Etcd, "etcd"),
            Some(Other::Redis) => ("Redis", Kind::Redis, "redis-server"),
            Some(Other::Valkey) => ("Valkey", Kind::Redis, "valkey-server"),
            Some(Other::Cassandra) => ("Cassandra", Kind::Cassandra, "java"),
            Some(Other::Release) => ("release", Kind::Dynamo, "dynamo-node"),
        };
        vec![own("this tree"), side(name, kind, self.other_program(program))]
    }

    /// N, the number of copies of a key.
    pub(super) fn replication(&self) -> u16 {
        self.nodes.min(3)
    }

    /// An estimate. A fill holds one store at a time, a comparison all of them.
    pub(super) fn disk_bytes_needed(&self) -> u64 {
        if !self.is_trial {
            // The plain rows write as much as the machine manages, so only the guard can stop them.
            return 0;
        }
        let stores = if self.fill { 1 } else { self.sides().len() as u64 };
        let sets = Row::loading(&self.rows).len().max(1) as u64;
        let records = sets * self.records + if self.is_bulk() { self.bulk_records } else { 0 };
        let data = records * (u64::from(self.value_bytes) + RECORD_OVERHEAD_BYTES);
        let copies = u64::from(self.replication()) * COPIES_ON_DISK;
        stores * (data * copies + u64::from(self.nodes) * SERVER_BYTES)
    }

    /// The load in words, for the head of the output.
    pub(super) fn describe(&self) -> String {
        let Self { nodes, records, value_bytes, clients, .. } = self;
        let keys = format!("{:?}", self.distribution).to_lowercase();
        let settings: String = self.settings.iter().map(|set| format!(", {set}")).collect();
        let rounds = format!("; {} round(s) of about {:?}", self.rounds, self.duration);
        format!(
            "{nodes} node(s), N={}, {records} records of {value_bytes} bytes, {keys} keys, \
             {clients} callers, synced writes{settings}{}",
            self.replication(),
            if self.fill || self.count { "" } else { &rounds }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, ErrorKind> {
        let words = ["bench"].into_iter().chain(line.split_whitespace());
        Options::from_words(words.map(OsString::from)).map_err(|error| error.kind())
    }

    #[test]
    fn the_defaults_follow_from_the_kind_of_measurement() {
        // Whether it is a trial, its nodes, the seconds of a load, and the rows of a round.
        for (line, expected) in [
            ("", (false, 3, 10, 0)),
            ("--clients 8 --http-base 9000 --default-binaries x", (false, 3, 10, 0)),
            ("--profile dev", (true, 3, 4, 4)),
            ("--beside etcd", (true, 3, 4, 6)),
            ("--beside etcd --rows cas,hot-cas", (true, 3, 4, 2)),
            ("--beside release", (true, 3, 4, 13)),
            ("--beside cassandra", (true, 3, 4, 7)),
            ("--beside valkey", (true, 3, 4, 3)),
            ("--count --beside release", (true, 3, 4, 6)),
            ("--beside https --duration 3s", (true, 3, 3, 2)),
            ("--beside threads", (true, 1, 4, 1)),
            ("--nodes 2 --rows put", (true, 2, 4, 1)),
            ("--fill", (true, 1, 10, 0)),
            ("--fill --nodes 3 --phases put,rest", (true, 3, 10, 0)),
        ] {
            let Options { is_trial, nodes, duration, rows, .. } = parse(line).unwrap();
            assert_eq!((is_trial, nodes, duration.as_secs(), rows.len()), expected, "{line}");
        }
        assert_eq!(parse("--fill").unwrap().phases, Phase::value_variants()[..5]);
    }

    #[test]
    fn a_row_that_a_store_lacks_is_refused() {
        for (line, problem) in [
            ("--beside valkey --rows put", "Valkey has only"),
            ("--beside etcd --rows redis-get", "rows run alone"),
            ("--beside valkey --nodes 1", "needs two disks"),
            ("--beside cassandra --rows cas", "Cassandra has only"),
            ("--beside cassandra --rows put --nodes 2", "needs --nodes 3"),
            ("--beside cassandra --rows scan", "`load` first"),
            ("--beside cassandra --rows load,get", "no other rows"),
            ("--beside cassandra --fill", "does not support --fill"),
            ("--beside cassandra --rows paused", "need a rate"),
            ("--beside etcd --rows paused --rate 9", "does not support etcd"),
            ("--rows paused --rate 9 --nodes 2", "to keep a quorum"),
            ("--rate 9", "--rate needs"),
            ("--beside redis --save x", "--save needs"),
            ("--count --beside etcd", "--count works alone"),
            ("--count --rows cas", "--count has no row"),
        ] {
            let error = parse(line).unwrap().check().unwrap_err().to_string();
            assert!(error.contains(problem), "{line}: {error}");
        }
    }

    #[test]
    fn options_of_different_measurements_are_refused() {
        for line in [
            "--quic-base 9000 --rounds 1",
            "--fill --rows put",
            "--beside redis --distribution uniform",
            "--beside redis --fill",
            "--count --rounds 2",
            "--beside cassandra --bulk-records 5000",
            "--beside etcd --warm-up 1m",
        ] {
            assert_eq!(parse(line).unwrap_err(), ErrorKind::ArgumentConflict, "{line}");
        }
        assert_eq!(parse("--phases put").unwrap_err(), ErrorKind::MissingRequiredArgument);
        assert_eq!(parse("--binaries /nowhere").unwrap_err(), ErrorKind::ValueValidation);
    }
}
