//! The list of all settings: key, form, default, reason, and how to parse the text.

use std::time::Duration;

use dynamo_types::limits::VALUE_BYTES_CEILING;

use super::{Given, Settings};

/// The form of a setting's value, which is also its unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A path, relative to the file that names it.
    Path,
    /// `address:port`, or `genesis`.
    Address,
    /// Text whose meaning depends on the setting.
    Text,
    /// `true` or `false`.
    Boolean,
    /// A whole number of things.
    Count,
    /// A number of bytes, plain or with KiB, MiB, GiB.
    Bytes,
    /// A duration with its unit: `500ms`, `2s`, `10min`.
    Duration,
    /// Several texts: an array in the file, separated by commas elsewhere.
    List,
}

impl Kind {
    /// The name for people.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Path => "path",
            Self::Address => "address",
            Self::Text => "text",
            Self::Boolean => "boolean",
            Self::Count => "count",
            Self::Bytes => "bytes",
            Self::Duration => "duration",
            Self::List => "list",
        }
    }
}

/// A setting: its name, its documentation, and how to parse it.
#[derive(Debug)]
pub struct Setting {
    /// Its name in the file: `table.key` or `key`.
    pub key: &'static str,
    /// Its form and unit.
    pub kind: Kind,
    /// Its default, as it would be written.
    pub default: &'static str,
    /// What it does and why the default is what it is.
    pub reason: &'static str,
    pub(crate) apply: fn(&mut Settings, Given<'_>) -> Result<(), String>,
}

impl Setting {
    /// The setting of that key.
    #[must_use]
    pub fn find(key: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.key == key)
    }

    /// Its environment variable.
    #[must_use]
    pub fn variable(&self) -> String {
        format!("DYNAMO_{}", self.key.replace('.', "_").to_ascii_uppercase())
    }
}

const MILLISECOND: Duration = Duration::from_millis(1);
const HOUR: Duration = Duration::from_secs(3600);
/// The largest weight of a node. Beside a heavier one, the others would hold next to nothing.
pub const WEIGHT_MAX: u32 = 1_000_000;

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// All settings, in the order of the documentation.
pub static SETTINGS: &[Setting] = &[
    Setting {
        key: "genesis",
        kind: Kind::Path,
        default: "genesis.toml",
        reason: "The file that describes the cluster's first members, the same on all nodes. A \
                 node does not start without it.",
        apply: |s, g| g.path().map(|v| s.genesis = v),
    },
    Setting {
        key: "identity",
        kind: Kind::Path,
        default: "identity",
        reason: "Directory of certificate.pem, key.pem, ca.pem and cluster-secret. It is apart \
                 from the database, so that a node whose disk was lost keeps its place in the \
                 ring. At its first start the node writes has-run here, and later knows by that \
                 file that a disk was lost.",
        apply: |s, g| g.path().map(|v| s.identity = v),
    },
    Setting {
        key: "run_marker",
        kind: Kind::Path,
        default: "",
        reason: "Directory in which the node writes has-run, if `identity` is read-only. It must \
                 outlast restarts, and is best on another disk than `data`: without has-run, \
                 only the other members can tell the node that its disk was lost.",
        apply: |s, g| {
            s.run_marker = g.path_or_none();
            Ok(())
        },
    },
    Setting {
        key: "data",
        kind: Kind::Path,
        default: "data",
        reason: "Directory of the database. The first start creates it and marks it with cluster \
                 and node, so that no other node can use it.",
        apply: |s, g| g.path().map(|v| s.data = v),
    },
    Setting {
        key: "ready_file",
        kind: Kind::Path,
        default: "",
        reason: "If set, the node writes the addresses that it listens on to this file once it \
                 listens: for programs that start nodes with port 0.",
        apply: |s, g| {
            s.ready_file = g.path_or_none();
            Ok(())
        },
    },
    Setting {
        key: "listen",
        kind: Kind::Address,
        default: "genesis",
        reason: "Where the node listens for QUIC, from other nodes and from native clients. \
                 `genesis` stands for the address where the others look for this node: the one \
                 that it advertises, or the one in the genesis file. Set another address behind an \
                 address translation.",
        apply: |s, g| g.address().map(|v| s.listen = v),
    },
    Setting {
        key: "seeds",
        kind: Kind::List,
        default: "",
        reason: "Up to 64 further QUIC addresses, `host:port`, at which the node looks for \
                 members. A node needs them if the first members have left or moved. The list may \
                 include the node itself. A cluster's only first member must make its first start \
                 without them, or it takes its empty disk for a lost one.",
        apply: |s, g| g.hosts_and_ports().map(|v| s.seeds = v),
    },
    Setting {
        key: "threads",
        kind: Kind::Count,
        default: "0",
        reason: "Threads that serve requests. One runs the state machine. The others run \
                 sockets, TLS and the parsing of all listeners; with 1, the same thread does \
                 that too, at the least CPU per request. 0 takes half of the cores that the \
                 process may use, from 1 to 4, and leaves the rest to the database.",
        apply: |s, g| g.count(0..=64).map(|v| s.threads = v),
    },
    Setting {
        key: "advertise.name",
        kind: Kind::Text,
        default: "",
        reason: "A new name for this node, which it announces to the others. If empty, the name in \
                 the genesis file holds.",
        apply: |s, g| g.name_or_none().map(|v| s.advertise.name = v),
    },
    Setting {
        key: "advertise.address",
        kind: Kind::Text,
        default: "",
        reason: "Where the other nodes reach this node, `host:port`, if it was moved; the node \
                 announces it to them. If empty, the address in the genesis file holds.",
        apply: |s, g| g.host_and_port_or_none().map(|v| s.advertise.address = v),
    },
    Setting {
        key: "advertise.http_address",
        kind: Kind::Text,
        default: "",
        reason: "Where HTTP clients reach this node, `host:port`, if it was moved. If empty, the \
                 address in the genesis file holds.",
        apply: |s, g| g.host_and_port_or_none().map(|v| s.advertise.http_address = v),
    },
    Setting {
        key: "join.zone",
        kind: Kind::Text,
        default: "",
        reason: "The failure zone that a node announces when it joins. A node that the genesis \
                 file does not name needs this and all of `advertise`. To change the zone later, \
                 use `dynamo cluster commit --zone`.",
        apply: |s, g| g.zone_or_none().map(|v| s.join.zone = v),
    },
    Setting {
        key: "join.weight",
        kind: Kind::Count,
        default: "1",
        reason: "The capacity that a node announces when it joins, relative to the others. To \
                 change it later, use `dynamo cluster commit --weight`.",
        apply: |s, g| {
            let weight = g.integer(1..=WEIGHT_MAX.into())?;
            u32::try_from(weight).map(|v| s.join.weight = v).map_err(|error| error.to_string())
        },
    },
    Setting {
        key: "http.address",
        kind: Kind::Address,
        default: "genesis",
        reason: "Where the node listens for HTTP; port 0 takes any free port. An address that is \
                 not loopback needs a token or `http.insecure`.",
        apply: |s, g| g.address().map(|v| s.http.address = v),
    },
    Setting {
        key: "http.token",
        kind: Kind::Text,
        default: "",
        reason: "One token with all permissions, for HTTP and Redis, beside those of `http.tokens`. \
                 It has at least 16 characters, and its principal is `default`.",
        apply: |s, g| g.token_or_none().map(|v| s.http.token = v),
    },
    Setting {
        key: "http.token_file",
        kind: Kind::Path,
        default: "",
        reason: "A file with such a token, in place of `http.token`. The node reads it again when \
                 it changes.",
        apply: |s, g| g.token_file_or_none().map(|v| s.http.token_file = v),
    },
    Setting {
        key: "http.insecure",
        kind: Kind::Boolean,
        default: "false",
        reason: "Serves HTTP without credentials on an address that is not loopback. Anyone who \
                 reaches the port can then read and write everything.",
        apply: |s, g| g.boolean().map(|v| s.http.insecure = v),
    },
    Setting {
        key: "http.tls.certificate",
        kind: Kind::Path,
        default: "",
        reason: "A PEM file with the certificate for HTTPS, followed by those of intermediate \
                 authorities. With this and `http.tls.key`, `http.address` serves only HTTPS.",
        apply: |s, g| {
            s.http.tls.certificate = g.path_or_none();
            Ok(())
        },
    },
    Setting {
        key: "http.tls.key",
        kind: Kind::Path,
        default: "",
        reason: "A PEM file with the private key of that certificate, without a passphrase. ECDSA \
                 P-256 costs the node least in a handshake.",
        apply: |s, g| {
            s.http.tls.key = g.path_or_none();
            Ok(())
        },
    },
    Setting {
        key: "http.hosts",
        kind: Kind::List,
        default: "",
        reason: "Further host names that a node without tokens answers to, separated by commas, \
                 such as that of a load balancer. IP addresses and advertised names need no entry.",
        apply: |s, g| g.hosts().map(|v| s.http.hosts = v),
    },
    Setting {
        key: "http.header_timeout",
        kind: Kind::Duration,
        default: "10s",
        reason: "How long the head of a request may take from its first byte, so that half-sent \
                 requests do not pile up. A TLS handshake may take as long.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.http.header_timeout = v),
    },
    Setting {
        key: "http.body_timeout",
        kind: Kind::Duration,
        default: "10s",
        reason: "How long the body of a request, or a response, may make no progress.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.http.body_timeout = v),
    },
    Setting {
        key: "http.body_rate_min",
        kind: Kind::Bytes,
        default: "4KiB",
        reason: "Bytes a second at which a client must send or read a body. The node gives up on a \
                 client that falls behind this rate by `http.body_timeout`.",
        apply: |s, g| g.bytes(1..=1 << 30).map(|v| s.http.body_rate_min = v),
    },
    Setting {
        key: "http.idle_timeout",
        kind: Kind::Duration,
        default: "120s",
        reason: "How long a connection may stay open without a request: longer than the 90 s for \
                 which common clients keep one, so that they close first.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.http.idle_timeout = v),
    },
    Setting {
        key: "http.connections_max",
        kind: Kind::Count,
        default: "1024",
        reason: "Connections served at once; 16 more serve only health checks. Each takes about \
                 20 KiB and an open file, and the database has up to 512 files open.",
        apply: |s, g| g.count(1..=100_000).map(|v| s.http.connections_max = v),
    },
    Setting {
        key: "http.requests_max",
        kind: Kind::Count,
        default: "512",
        reason: "Requests served at once; further ones get 503 before their body is read. Together \
                 with the largest value, this bounds the memory for bodies.",
        apply: |s, g| g.count(1..=100_000).map(|v| s.http.requests_max = v),
    },
    Setting {
        key: "redis.address",
        kind: Kind::Address,
        default: "",
        reason: "If set, the node serves Redis clients there; port 0 takes any free port. The \
                 listener shares `http.tokens`, `http.insecure`, `http.tls` and the timeouts for slow \
                 clients with HTTP.",
        apply: |s, g| g.address_or_none().map(|v| s.redis.address = v),
    },
    Setting {
        key: "redis.idle_timeout",
        kind: Kind::Duration,
        default: "0s",
        reason: "How long a connection may stay open without a command. 0 means for ever, as in \
                 Redis: some clients report a closed connection as an error.",
        apply: |s, g| g.duration(Duration::ZERO..=HOUR * 720).map(|v| s.redis.idle_timeout = v),
    },
    Setting {
        key: "redis.connections_max",
        kind: Kind::Count,
        default: "1024",
        reason: "Connections served at once. Each takes about 20 KiB and an open file.",
        apply: |s, g| g.count(1..=100_000).map(|v| s.redis.connections_max = v),
    },
    Setting {
        key: "redis.requests_max",
        kind: Kind::Count,
        default: "2048",
        reason: "Operations on keys that all pipelines together have in progress, beyond the first \
                 of each connection. Further ones wait. Half of `limits.requests_max` leaves room \
                 for other clients.",
        apply: |s, g| g.count(1..=100_000).map(|v| s.redis.requests_max = v),
    },
    Setting {
        key: "quic.idle_timeout",
        kind: Kind::Duration,
        default: "3s",
        reason: "A connection without any packet for this long counts as lost: three keep-alives.",
        apply: |s, g| g.duration(seconds(1)..=seconds(60)).map(|v| s.quic_idle_timeout = v),
    },
    Setting {
        key: "quic.keep_alive",
        kind: Kind::Duration,
        default: "1s",
        reason: "How often a quiet connection is probed.",
        apply: |s, g| {
            g.duration(Duration::from_millis(100)..=seconds(30)).map(|v| s.quic_keep_alive = v)
        },
    },
    Setting {
        key: "quic.window_bytes",
        kind: Kind::Bytes,
        default: "2MiB",
        reason: "Bytes under way on each of a connection's four lanes. A lane carries this much in \
                 one round trip, so raise it on all nodes if large values cross between distant \
                 sites. Each lane between nodes may take this much memory, and all native clients \
                 together 96 times as much.",
        apply: |s, g| {
            let bytes = g.bytes(64 << 10..=64 << 20)?;
            u32::try_from(bytes).map(|v| s.quic_window_bytes = v).map_err(|error| error.to_string())
        },
    },
    Setting {
        key: "native.requests_max",
        kind: Kind::Count,
        default: "1024",
        reason: "Requests that one native client may have under way at once; further ones are \
                 answered `overloaded`, so that one client cannot take the whole node.",
        apply: |s, g| g.count(1..=65_536).map(|v| s.native_requests_max = v),
    },
    Setting {
        key: "storage.cache_bytes",
        kind: Kind::Bytes,
        default: "128MiB",
        reason: "Memory for caches. A quarter, at most 1 GiB, holds recently used records of up to \
                 4,000 bytes. The rest holds blocks of the database; other blocks are read from \
                 disk, by other threads.",
        apply: |s, g| g.bytes_in_memory(1 << 20..=1 << 40).map(|v| s.cache_bytes = v),
    },
    Setting {
        key: "storage.collection_cache_bytes",
        kind: Kind::Bytes,
        default: "256MiB",
        reason: "Memory for the sets, hashes and sorted sets above 16 KiB that are in use: about 550 \
                 bytes for a short member. A command on any other one reads the whole collection.",
        apply: |s, g| g.bytes_in_memory(1 << 20..=1 << 40).map(|v| s.collection_cache_bytes = v),
    },
    Setting {
        key: "storage.write_buffer_bytes",
        kind: Kind::Bytes,
        default: "64MiB",
        reason: "Writes that the database keeps in memory and in its log before it writes a file. \
                 A larger buffer means fewer files and a longer recovery.",
        apply: |s, g| g.bytes_in_memory(1 << 20..=1 << 36).map(|v| s.write_buffer_bytes = v),
    },
    Setting {
        key: "storage.free_bytes_min",
        kind: Kind::Bytes,
        default: "256MiB",
        reason: "Puts are refused as `storage full` while the disk has less free space than this. \
                 The rest is for deletes, bucket settings and compaction. Unless this is 0, the node \
                 keeps more if its compactions need more.",
        apply: |s, g| g.bytes(0..=1 << 50).map(|v| s.free_bytes_min = v),
    },
    Setting {
        key: "storage.open_files_max",
        kind: Kind::Count,
        default: "512",
        reason: "Files that the database keeps open; it opens others as it reads them. If the \
                 process's hard limit on open files is too low, the node lowers this and \
                 `http.connections_max`.",
        apply: |s, g| {
            let files = g.integer(32..=1_000_000)?;
            u32::try_from(files).map(|v| s.open_tables_max = v).map_err(|error| error.to_string())
        },
    },
    Setting {
        key: "storage.read_threads",
        kind: Kind::Count,
        default: "4",
        reason: "Threads for reads that miss the cache: as many as a common disk answers at once \
                 without slowing each read.",
        apply: |s, g| g.count(1..=256).map(|v| s.read_threads = v),
    },
    Setting {
        key: "log.format",
        kind: Kind::Text,
        default: "text",
        reason: "`text` for people, `json` for programs. Both go to standard error.",
        apply: |s, g| g.log_format().map(|v| s.log_format = v),
    },
    Setting {
        key: "log.filter",
        kind: Kind::Text,
        default: "info",
        reason: "Which lines are logged: `off`, `error`, `warn`, `info`, `debug` or `trace`, and \
                 `target=level` pairs, separated by commas. Without a level for all targets, the \
                 others log at `warn`. A warning or error appears at most 30 times a minute, and \
                 one line counts the rest. The audit log stays on unless the filter is `off` or has \
                 `audit=off`.",
        apply: |s, g| g.log_filter().map(|v| s.log_filter = v),
    },
    Setting {
        key: "limits.value_bytes_max",
        kind: Kind::Bytes,
        default: "1MiB",
        reason: "Largest value of a put, the same on all nodes. At most 16MiB, because a frame \
                 must hold a value.",
        apply: |s, g| {
            let ceiling = u64::try_from(VALUE_BYTES_CEILING).expect("16 MiB");
            g.bytes_in_memory(1..=ceiling).map(|v| s.limits.value_bytes_max = v)
        },
    },
    Setting {
        key: "limits.collection_bytes_max",
        kind: Kind::Bytes,
        default: "4MiB",
        reason: "Largest set, hash or sorted set outside linearizable buckets, the same on all \
                 nodes; never below `limits.value_bytes_max`. At most 8MiB, because two versions \
                 that have diverged must merge within a frame.",
        apply: |s, g| g.bytes_in_memory(1..=8 << 20).map(|v| s.collection_bytes_max = v),
    },
    Setting {
        key: "limits.siblings_max",
        kind: Kind::Count,
        default: "100",
        reason: "A put is refused while its key holds this many siblings that the put does not \
                 replace. This stops a client that never sends contexts before its key becomes too \
                 large.",
        apply: |s, g| g.count(1..=10_000).map(|v| s.limits.siblings_max = v),
    },
    Setting {
        key: "limits.requests_max",
        kind: Kind::Count,
        default: "4096",
        reason: "Client requests that the node handles at once, over all protocols. At 100 \
                 us each, the last of so many already waits 0.4 s.",
        apply: |s, g| g.count(1..=1_000_000).map(|v| s.requests_max = v),
    },
    Setting {
        key: "limits.bytes_in_flight_max",
        kind: Kind::Bytes,
        default: "256MiB",
        reason: "Bytes of values in progress at once. Requests have this much, and all budgets \
                 together three times as much.",
        apply: |s, g| g.bytes_in_memory(1 << 20..=1 << 40).map(|v| s.bytes_in_flight_max = v),
    },
    Setting {
        key: "limits.retries_remembered_max",
        kind: Kind::Count,
        default: "250000",
        reason: "Recent puts that the node remembers, so that a retry creates no second version. \
                 Each takes about 100 bytes.",
        apply: |s, g| g.count(0..=100_000_000).map(|v| s.retries_remembered_max = v),
    },
    Setting {
        key: "limits.hint_bytes_max",
        kind: Kind::Bytes,
        default: "1GiB",
        reason: "Disk space for hints, which are kept for nodes that cannot be reached. When it is \
                 full, hints that count towards w are refused; when it is half full, best-effort \
                 hints are.",
        apply: |s, g| g.bytes(0..=1 << 50).map(|v| s.hint_bytes_max = v),
    },
    Setting {
        key: "writes.distinct_zones",
        kind: Kind::Boolean,
        default: "false",
        reason: "Whether `w` counts zones instead of copies: copies in one zone count once, and \
                 hints go to zones without a copy. An acknowledged write then survives the loss of \
                 fewer than `w` zones, such as machines that run several nodes each. Set it the \
                 same on all nodes. It is off because writes then fail while fewer than `w` zones \
                 can be reached.",
        apply: |s, g| g.boolean().map(|v| s.distinct_zones = v),
    },
    Setting {
        key: "timing.request_timeout",
        kind: Kind::Duration,
        default: "2s",
        reason: "How long a request may take if it names no timeout of its own.",
        apply: |s, g| g.duration(MILLISECOND..=seconds(60)).map(|v| s.timing.request_timeout = v),
    },
    Setting {
        key: "timing.hop_timeout",
        kind: Kind::Duration,
        default: "500ms",
        reason: "How long the node waits for a replica that it handed a put to, before it tries \
                 the next one.",
        apply: |s, g| g.duration(MILLISECOND..=seconds(60)).map(|v| s.timing.hop_timeout = v),
    },
    Setting {
        key: "timing.stand_in_delay",
        kind: Kind::Duration,
        default: "500ms",
        reason: "How long a replica may leave a request unanswered. Then a fallback keeps a hint \
                 of the put, or another node is asked for the get. The delay is far longer than a \
                 sync takes and far shorter than a client waits.",
        apply: |s, g| g.duration(MILLISECOND..=seconds(60)).map(|v| s.timing.stand_in_delay = v),
    },
    Setting {
        key: "timing.anti_entropy_interval",
        kind: Kind::Duration,
        default: "10s",
        reason: "How often the node compares the roots of its hash trees with those of each other \
                 node. A difference that nothing else repairs stays unnoticed for at most this \
                 long. Equal roots cost one message each way.",
        apply: |s, g| {
            let range = MILLISECOND * 100..=HOUR;
            g.duration(range).map(|v| s.timing.anti_entropy_interval = v)
        },
    },
    Setting {
        key: "timing.scrub_interval",
        kind: Kind::Duration,
        default: "1s",
        reason: "How often the node reads a page of 1,024 rows and compares it with its hash tree \
                 and another replica. A million rows take a quarter of an hour. The sweep for \
                 expired records pauses for at most ten times as long.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.timing.scrub_interval = v),
    },
    Setting {
        key: "timing.hedge_delay_min",
        kind: Kind::Duration,
        default: "1ms",
        reason: "The shortest delay before a get asks one more replica. The actual delay follows \
                 the recent 95th percentile.",
        apply: |s, g| {
            g.duration(Duration::ZERO..=seconds(60)).map(|v| s.timing.hedge_delay_min = v)
        },
    },
    Setting {
        key: "timing.retry_window",
        kind: Kind::Duration,
        default: "10min",
        reason: "How long a put is remembered for retries, unless `limits.retries_remembered_max` later \
                 puts arrive first. The time begins once all members have been reachable for as long.",
        apply: |s, g| g.duration(seconds(1)..=HOUR).map(|v| s.timing.retry_window = v),
    },
    Setting {
        key: "timing.settling_period",
        kind: Kind::Duration,
        default: "10min",
        reason: "For how long all nodes must stay reachable before expired data is collected, so \
                 that fallbacks hand over their hints first. Expired data stays on disk at least \
                 that long. If the period is too short, a renewal may come too late.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR * 24).map(|v| s.settling_period = v),
    },
    Setting {
        key: "timing.checkpoint_interval",
        kind: Kind::Duration,
        default: "10s",
        reason: "How often changed clocks of partitions are written to disk. A shorter interval \
                 costs writes, a longer one makes recovery longer.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.timing.checkpoint_interval = v),
    },
    Setting {
        key: "timing.read_repair_wait",
        kind: Kind::Duration,
        default: "100ms",
        reason: "How long a get that was already answered waits for late replicas, before it \
                 repairs the stale ones.",
        apply: |s, g| {
            g.duration(Duration::ZERO..=seconds(60)).map(|v| s.timing.read_repair_wait = v)
        },
    },
    Setting {
        key: "timing.gossip_period",
        kind: Kind::Duration,
        default: "1s",
        reason: "How often the node asks one random other node what it knows of members and \
                 buckets. Changes are passed on at once; this makes up for lost messages.",
        apply: |s, g| {
            g.duration(Duration::from_millis(10)..=HOUR).map(|v| s.timing.gossip_period = v)
        },
    },
    Setting {
        key: "timing.probe_period",
        kind: Kind::Duration,
        default: "300ms",
        reason: "How often the node probes one other node, so that all nodes learn of a failure \
                 within seconds. This and the next two settings must be the same on all nodes.",
        apply: |s, g| {
            g.duration(Duration::from_millis(10)..=seconds(60)).map(|v| s.timing.probe_period = v)
        },
    },
    Setting {
        key: "timing.probe_timeout",
        kind: Kind::Duration,
        default: "100ms",
        reason: "How long the answer to a probe may take before other nodes are asked to probe \
                 too; at most a third of the period is used. Keep it well above a round trip.",
        apply: |s, g| g.duration(MILLISECOND..=seconds(60)).map(|v| s.timing.probe_timeout = v),
    },
    Setting {
        key: "timing.suspicion_min",
        kind: Kind::Duration,
        default: "1500ms",
        reason: "The shortest time between suspecting a node and declaring it down. A longer time \
                 declares fewer stalled nodes down, and finds dead ones later.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.timing.suspicion_min = v),
    },
    Setting {
        key: "timing.return_window",
        kind: Kind::Duration,
        default: "72h",
        reason: "After an upgrade, how long a node must have seen no older release before the \
                 cluster begins to use newer formats. Until then every node can go back to the \
                 older release; afterwards none can.",
        apply: |s, g| g.duration(seconds(1)..=HOUR * 720).map(|v| s.timing.return_window = v),
    },
    Setting {
        key: "timing.shutdown_grace",
        kind: Kind::Duration,
        default: "5s",
        reason: "How long requests that are under way may take after SIGTERM.",
        apply: |s, g| g.duration(Duration::ZERO..=HOUR).map(|v| s.shutdown_grace = v),
    },
];
