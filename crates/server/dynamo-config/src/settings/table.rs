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
        reason: "The file that lists the cluster's original members. It is required, and must be \
                 identical on all nodes.",
        apply: |s, g| g.path().map(|v| s.genesis = v),
    },
    Setting {
        key: "identity",
        kind: Kind::Path,
        default: "identity",
        reason: "Directory that holds certificate.pem, key.pem, ca.pem and cluster-secret. It is \
                 separate from the database, so that a node keeps its place in the ring after \
                 losing its disk. At its first start, the node creates the file has-run here, \
                 which later lets it detect a lost disk.",
        apply: |s, g| g.path().map(|v| s.identity = v),
    },
    Setting {
        key: "run_marker",
        kind: Kind::Path,
        default: "",
        reason: "Directory for the has-run file, if `identity` is read-only. It must persist \
                 across restarts, preferably on a different disk from `data`. Without has-run, \
                 the node can learn of a lost disk only from other members.",
        apply: |s, g| {
            s.run_marker = g.path_or_none();
            Ok(())
        },
    },
    Setting {
        key: "data",
        kind: Kind::Path,
        default: "data",
        reason: "Directory of the database. The node creates it at its first start and marks it \
                 with the cluster ID and node ID, so that no other node can use it.",
        apply: |s, g| g.path().map(|v| s.data = v),
    },
    Setting {
        key: "ready_file",
        kind: Kind::Path,
        default: "",
        reason: "If set, the node writes its addresses to this file once it is listening. This is \
                 useful for programs that start nodes on port 0.",
        apply: |s, g| {
            s.ready_file = g.path_or_none();
            Ok(())
        },
    },
    Setting {
        key: "listen",
        kind: Kind::Address,
        default: "genesis",
        reason: "Address on which the node accepts QUIC connections from other nodes and native \
                 clients. `genesis` means the node's advertised address, or else its address in \
                 the genesis file. Set a different address if the node is behind NAT.",
        apply: |s, g| g.address().map(|v| s.listen = v),
    },
    Setting {
        key: "seeds",
        kind: Kind::List,
        default: "",
        reason: "Up to 64 additional QUIC addresses (`host:port`) at which the node looks for \
                 members. They are needed if the original members have left or moved. The list \
                 may include the node itself. If a cluster begins with one node, leave this unset \
                 for that node's first start, or it treats its empty disk as data loss.",
        apply: |s, g| g.hosts_and_ports().map(|v| s.seeds = v),
    },
    Setting {
        key: "threads",
        kind: Kind::Count,
        default: "0",
        reason: "Number of threads that serve requests. One thread runs the replication logic, \
                 and the others handle sockets, TLS and parsing. A value of 1 runs everything on \
                 one thread, which uses the least CPU per request. A value of 0 uses half of the \
                 available cores (1 to 4 threads), and leaves the rest to the database.",
        apply: |s, g| g.count(0..=64).map(|v| s.threads = v),
    },
    Setting {
        key: "sizing",
        kind: Kind::Text,
        default: "fixed",
        reason: "`fixed` or `auto`. With `auto`, the node derives its cache size, storage \
                 threads, open files and repair settings from the host, unless you set them. \
                 `init` and `add-node` write `auto`. The default keeps the sizes of older \
                 configurations.",
        apply: |s, g| g.is_auto().map(|v| s.sizing.is_auto = v),
    },
    Setting {
        key: "nodes_per_machine",
        kind: Kind::Count,
        default: "1",
        reason: "How many nodes share this machine's memory and cores. With automatic sizing, \
                 the derived settings and `threads = 0` use only this node's share. Otherwise it \
                 has no effect. Keep it at 1 if each node has its own cgroup limits.",
        apply: |s, g| g.count(1..=65_535).map(|v| s.nodes_per_machine = v),
    },
    Setting {
        key: "advertise.name",
        kind: Kind::Text,
        default: "",
        reason: "A new name that this node announces to the other nodes. If empty, the node uses \
                 its name from the genesis file.",
        apply: |s, g| g.name_or_none().map(|v| s.advertise.name = v),
    },
    Setting {
        key: "advertise.address",
        kind: Kind::Text,
        default: "",
        reason: "The address (`host:port`) that this node announces to the other nodes. Set it \
                 after moving the node. If empty, the node uses its address from the genesis \
                 file.",
        apply: |s, g| g.host_and_port_or_none().map(|v| s.advertise.address = v),
    },
    Setting {
        key: "advertise.http_address",
        kind: Kind::Text,
        default: "",
        reason: "The address (`host:port`) at which HTTP clients reach this node. Set it after \
                 moving the node. If empty, the node uses its address from the genesis file.",
        apply: |s, g| g.host_and_port_or_none().map(|v| s.advertise.http_address = v),
    },
    Setting {
        key: "join.zone",
        kind: Kind::Text,
        default: "",
        reason: "The failure zone that a node announces when it joins. A node that is not in the \
                 genesis file needs this setting and all `advertise` settings. To change the zone \
                 later, use `dynamo cluster commit --zone`.",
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
        reason: "A token with all permissions for HTTP and Redis, in addition to any in \
                 `http.tokens`. It must have at least 16 characters. Its principal is `default`.",
        apply: |s, g| g.token_or_none().map(|v| s.http.token = v),
    },
    Setting {
        key: "http.token_file",
        kind: Kind::Path,
        default: "",
        reason: "A file that contains the token, as an alternative to `http.token`. The node \
                 reloads the file when it changes.",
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
        key: "http.compare_access",
        kind: Kind::Boolean,
        default: "true",
        reason: "Whether health compares this node's tokens and TLS settings with those of other \
                 members. Turn it off on a node that differs on purpose.",
        apply: |s, g| g.boolean().map(|v| s.http.compare_access = v),
    },
    Setting {
        key: "http.tls.certificate",
        kind: Kind::Path,
        default: "",
        reason: "A PEM file with the HTTPS certificate, followed by any intermediate CA \
                 certificates. If this and `http.tls.key` are set, `http.address` serves only \
                 HTTPS.",
        apply: |s, g| {
            s.http.tls.certificate = g.path_or_none();
            Ok(())
        },
    },
    Setting {
        key: "http.tls.key",
        kind: Kind::Path,
        default: "",
        reason: "A PEM file with the private key of the HTTPS certificate, without a passphrase. \
                 ECDSA P-256 keys need the least CPU per handshake.",
        apply: |s, g| {
            s.http.tls.key = g.path_or_none();
            Ok(())
        },
    },
    Setting {
        key: "http.hosts",
        kind: Kind::List,
        default: "",
        reason: "Additional hostnames that a node without tokens accepts, such as a load \
                 balancer's name, separated by commas. IP addresses and advertised names are \
                 always accepted.",
        apply: |s, g| g.hosts().map(|v| s.http.hosts = v),
    },
    Setting {
        key: "http.header_timeout",
        kind: Kind::Duration,
        default: "10s",
        reason: "Time limit for receiving a request's headers, from the first byte. It prevents \
                 incomplete requests from accumulating. The same limit applies to TLS handshakes.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.http.header_timeout = v),
    },
    Setting {
        key: "http.body_timeout",
        kind: Kind::Duration,
        default: "10s",
        reason: "How long the transfer of a request or response body may stall. While the node has \
                 memory to spare, a reader also gets the time to read the bytes already sent, up to \
                 1 MiB, at `http.body_rate_min`.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.http.body_timeout = v),
    },
    Setting {
        key: "http.body_rate_min",
        kind: Kind::Bytes,
        default: "4KiB",
        reason: "Minimum rate, in bytes per second, at which a client must send or read a body. \
                 The node aborts the request if the client falls behind this rate by \
                 `http.body_timeout`.",
        apply: |s, g| g.bytes(1..=1 << 30).map(|v| s.http.body_rate_min = v),
    },
    Setting {
        key: "http.idle_timeout",
        kind: Kind::Duration,
        default: "120s",
        reason: "How long a connection may stay open without a request. The default exceeds the \
                 90 s idle timeout of common clients, so that the client closes the connection \
                 first.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.http.idle_timeout = v),
    },
    Setting {
        key: "http.connections_max",
        kind: Kind::Count,
        default: "1024",
        reason: "Maximum number of concurrent connections. Another 32 are reserved for health \
                 checks and for other clients. Each uses about 20 KiB and a file descriptor, in \
                 addition to the database's open files.",
        apply: |s, g| g.count(1..=100_000).map(|v| s.http.connections_max = v),
    },
    Setting {
        key: "http.requests_max",
        kind: Kind::Count,
        default: "512",
        reason: "Maximum number of concurrent requests. Additional requests get 503 before their \
                 body is read. Together with the maximum value size, this limits the memory used \
                 for bodies.",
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
        reason: "How long a connection may stay open without a command. The default of 0 disables \
                 the timeout, as in Redis, because some clients report a closed connection as an \
                 error.",
        apply: |s, g| g.duration(Duration::ZERO..=HOUR * 720).map(|v| s.redis.idle_timeout = v),
    },
    Setting {
        key: "redis.connections_max",
        kind: Kind::Count,
        default: "1024",
        reason: "Maximum number of concurrent connections. Each uses about 20 KiB and a file \
                 descriptor.",
        apply: |s, g| g.count(1..=100_000).map(|v| s.redis.connections_max = v),
    },
    Setting {
        key: "redis.requests_max",
        kind: Kind::Count,
        default: "2048",
        reason: "Maximum number of concurrent key operations across all pipelines, not counting \
                 the first operation of each connection. Additional operations wait. The default \
                 is half of `limits.requests_max`, to leave room for other clients.",
        apply: |s, g| g.count(1..=100_000).map(|v| s.redis.requests_max = v),
    },
    Setting {
        key: "quic.idle_timeout",
        kind: Kind::Duration,
        default: "3s",
        reason: "A connection is considered lost if no packet arrives for this long. The default \
                 is three keep-alive intervals.",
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
        reason: "Maximum bytes in flight on each of a connection's four streams. A stream carries \
                 this much per round trip, so raise it on all nodes if large values travel \
                 between distant sites. Each stream between nodes may use this much memory. All \
                 native clients together may use 96 times as much.",
        apply: |s, g| {
            let bytes = g.bytes(64 << 10..=64 << 20)?;
            u32::try_from(bytes).map(|v| s.quic_window_bytes = v).map_err(|error| error.to_string())
        },
    },
    Setting {
        key: "native.requests_max",
        kind: Kind::Count,
        default: "1024",
        reason: "Maximum number of concurrent requests from one native client. Additional \
                 requests get `overloaded`, so that one client cannot monopolise the node.",
        apply: |s, g| g.count(1..=65_536).map(|v| s.native_requests_max = v),
    },
    Setting {
        key: "storage.cache_bytes",
        kind: Kind::Bytes,
        default: "128MiB",
        reason: "Memory for caches. A quarter of it (at most 1 GiB) holds recently used records \
                 of up to 4,000 bytes, and the rest holds database blocks. Separate threads read \
                 uncached blocks from disk. Automatic sizing takes about an eighth of the \
                 memory.",
        apply: |s, g| g.bytes_in_memory(1 << 20..=1 << 40).map(|v| s.cache_bytes = v),
    },
    Setting {
        key: "storage.collection_cache_bytes",
        kind: Kind::Bytes,
        default: "256MiB",
        reason: "Memory for caching sets, hashes and sorted sets larger than 16 KiB. A short \
                 member takes about 550 bytes. A command on an uncached collection reads the \
                 whole collection.",
        apply: |s, g| g.bytes_in_memory(1 << 20..=1 << 40).map(|v| s.collection_cache_bytes = v),
    },
    Setting {
        key: "storage.write_buffer_bytes",
        kind: Kind::Bytes,
        default: "64MiB",
        reason: "How much written data the database keeps in memory and in its write-ahead log \
                 before it flushes to a file. A larger buffer means fewer files, but a longer \
                 recovery.",
        apply: |s, g| g.bytes_in_memory(1 << 20..=1 << 36).map(|v| s.write_buffer_bytes = v),
    },
    Setting {
        key: "storage.free_bytes_min",
        kind: Kind::Bytes,
        default: "256MiB",
        reason: "Disk space reserved for deletes, bucket settings and compaction. Puts are \
                 rejected as `storage full` while less space is free. The node enlarges the \
                 reserve if its compactions need more, unless this setting is 0.",
        apply: |s, g| g.bytes(0..=1 << 50).map(|v| s.free_bytes_min = v),
    },
    Setting {
        key: "storage.open_files_max",
        kind: Kind::Count,
        default: "512",
        reason: "Maximum number of files that the database keeps open. It opens other files on \
                 demand. If the process's hard limit on open files is too low, the node lowers \
                 this setting and `http.connections_max`. Automatic sizing takes up to half of \
                 that limit.",
        apply: |s, g| {
            let files = g.integer(32..=1_000_000)?;
            u32::try_from(files).map(|v| s.open_tables_max = v).map_err(|error| error.to_string())
        },
    },
    Setting {
        key: "storage.read_threads",
        kind: Kind::Count,
        default: "4",
        reason: "Threads for reads that miss the cache. The default is the number of concurrent \
                 reads that a typical disk can serve without slowing down. Automatic sizing \
                 starts one per core, from 4 to 16.",
        apply: |s, g| g.count(1..=256).map(|v| s.read_threads = v),
    },
    Setting {
        key: "storage.compaction_threads",
        kind: Kind::Count,
        default: "2",
        reason: "Threads that compact the database, at a low priority. More threads keep up with \
                 more writes, but each enlarges the disk's free space reserve. Automatic sizing \
                 starts one per two cores, from 2 to 8.",
        apply: |s, g| {
            let threads = u8::try_from(g.integer(2..=32)?).map_err(|error| error.to_string());
            threads.map(|v| s.compaction_threads = v)
        },
    },
    Setting {
        key: "repair.bytes_per_second_min",
        kind: Kind::Bytes,
        default: "",
        reason: "The rate that transfers and refills keep even if client requests slow down. \
                 Each record counts as its size plus 4 KiB. Without this setting, the rate is \
                 about 20 MiB per second. Automatic sizing takes 10 MiB per core, from 20 to 100 \
                 MiB. A reload applies it.",
        apply: |s, g| {
            let rate = (!g.text.is_empty()).then(|| g.bytes(1..=1 << 40)).transpose();
            rate.map(|v| s.repair_rates.bytes_per_second_min = v)
        },
    },
    Setting {
        key: "repair.bytes_per_second_max",
        kind: Kind::Bytes,
        default: "unlimited",
        reason: "The most bytes of records per second that repairs, hint delivery, transfers and \
                 refills read from this node's disk or store on it. It must be at least 64KiB. It \
                 also applies on an idle node, and overrides the minimum. A reload applies it.",
        apply: |s, g| {
            g.bytes_or_unlimited(64 << 10..=1 << 40)
                .map(|v| s.repair_rates.bytes_per_second_max = v)
        },
    },
    Setting {
        key: "repair.recent_writes_bytes",
        kind: Kind::Bytes,
        default: "32MiB",
        reason: "Memory for the names of recently written keys, which let a replica that missed \
                 writes catch up without scanning its data. A write takes 27 bytes plus its \
                 bucket and key, until all replicas have it. A value of 0 turns this off. \
                 Automatic sizing takes a 64th of the memory.",
        apply: |s, g| g.bytes_in_memory(0..=1 << 40).map(|v| s.recent_writes_bytes = v),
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
        reason: "A comma-separated list of a default log level and `target=level` pairs. The \
                 levels are `off`, `error`, `warn`, `info`, `debug` and `trace`. Without a \
                 default level, unlisted targets log at `warn`. Each warning or error is logged \
                 at most 30 times a minute, and a summary line counts the rest. The audit log \
                 stays on unless the filter is `off` or contains `audit=off`.",
        apply: |s, g| g.log_filter().map(|v| s.log_filter = v),
    },
    Setting {
        key: "log.slow_threshold",
        kind: Kind::Duration,
        default: "100ms",
        reason: "Reads and writes that take at least this long appear in `dynamo slowlog`. The \
                 default is many times the duration of a disk sync. Raise it if quorums span \
                 distant sites.",
        apply: |s, g| g.duration(Duration::ZERO..=seconds(3600)).map(|v| s.slow_threshold = v),
    },
    Setting {
        key: "limits.value_bytes_max",
        kind: Kind::Bytes,
        default: "1MiB",
        reason: "Maximum size of a value. Use the same limit on all nodes. It cannot exceed \
                 16MiB, because a value must fit in one network frame.",
        apply: |s, g| {
            let ceiling = u64::try_from(VALUE_BYTES_CEILING).expect("16 MiB");
            g.bytes_in_memory(1..=ceiling).map(|v| s.limits.value_bytes_max = v)
        },
    },
    Setting {
        key: "limits.collection_bytes_max",
        kind: Kind::Bytes,
        default: "4MiB",
        reason: "Maximum size of a set, hash or sorted set outside linearizable buckets. Use the \
                 same limit on all nodes. It is never lower than `limits.value_bytes_max`. It \
                 cannot exceed 8MiB, because the result of merging two divergent versions must \
                 fit in one network frame.",
        apply: |s, g| g.bytes_in_memory(1..=8 << 20).map(|v| s.collection_bytes_max = v),
    },
    Setting {
        key: "limits.siblings_max",
        kind: Kind::Count,
        default: "100",
        reason: "A put is rejected if its key already has this many siblings that the put does \
                 not replace. This prevents a client that never sends contexts from making a key \
                 too large.",
        apply: |s, g| g.count(1..=10_000).map(|v| s.limits.siblings_max = v),
    },
    Setting {
        key: "limits.requests_max",
        kind: Kind::Count,
        default: "4096",
        reason: "Maximum number of concurrent client requests across all protocols. At the \
                 default limit and 100 us per request, the last request in the queue already \
                 waits 0.4 s.",
        apply: |s, g| g.count(1..=1_000_000).map(|v| s.requests_max = v),
    },
    Setting {
        key: "limits.bytes_in_flight_max",
        kind: Kind::Bytes,
        default: "256MiB",
        reason: "Memory budget for the values in requests that are in progress. All of the node's \
                 budgets for data in flight add up to three times this amount.",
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
        reason: "Disk space for hints, which are writes stored for unreachable nodes. When it is \
                 full, hints that count towards w are rejected. Best-effort hints, which are sent \
                 after w is met, are rejected once it is half full.",
        apply: |s, g| g.bytes(0..=1 << 50).map(|v| s.hint_bytes_max = v),
    },
    Setting {
        key: "writes.distinct_zones",
        kind: Kind::Boolean,
        default: "false",
        reason: "Makes `w` count zones instead of copies. Copies in the same zone count once, and \
                 hints go to zones that have no copy. An acknowledged write then survives the \
                 loss of fewer than `w` zones, for example machines that each run several nodes. \
                 Use the same value on all nodes. It is off by default, because it makes writes \
                 fail while fewer than `w` zones are reachable.",
        apply: |s, g| g.boolean().map(|v| s.distinct_zones = v),
    },
    Setting {
        key: "timing.request_timeout",
        kind: Kind::Duration,
        default: "2s",
        reason: "Timeout for requests that do not specify their own.",
        apply: |s, g| g.duration(MILLISECOND..=seconds(60)).map(|v| s.timing.request_timeout = v),
    },
    Setting {
        key: "timing.hop_timeout",
        kind: Kind::Duration,
        default: "500ms",
        reason: "How long the node waits after forwarding a put to a replica, before it tries the \
                 next replica. A value above the default also delays the detection of unresponsive nodes.",
        apply: |s, g| g.duration(MILLISECOND..=seconds(60)).map(|v| s.timing.hop_timeout = v),
    },
    Setting {
        key: "timing.stand_in_delay",
        kind: Kind::Duration,
        default: "500ms",
        reason: "How long to wait for a replica's response. After this delay, a put stores a hint \
                 on a fallback, and a get queries another node. The default is much longer than a \
                 disk sync and much shorter than a client's timeout.",
        apply: |s, g| g.duration(MILLISECOND..=seconds(60)).map(|v| s.timing.stand_in_delay = v),
    },
    Setting {
        key: "timing.anti_entropy_interval",
        kind: Kind::Duration,
        default: "10s",
        reason: "How often the node compares its Merkle tree roots with every other node. This is \
                 the longest time for which a difference between replicas goes unnoticed. If the \
                 roots match, the comparison costs one message in each direction.",
        apply: |s, g| {
            let range = MILLISECOND * 100..=HOUR;
            g.duration(range).map(|v| s.timing.anti_entropy_interval = v)
        },
    },
    Setting {
        key: "timing.scrub_interval",
        kind: Kind::Duration,
        default: "1s",
        reason: "How often the node reads the next 1,024 rows and checks them against its Merkle \
                 tree and another replica. By default, a million rows take about a quarter of an \
                 hour. The scan for expired records pauses for at most ten times this interval.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.timing.scrub_interval = v),
    },
    Setting {
        key: "timing.hedge_delay_min",
        kind: Kind::Duration,
        default: "1ms",
        reason: "Minimum delay before a slow get queries an additional replica. The actual delay \
                 follows the recent 95th percentile of latency.",
        apply: |s, g| {
            g.duration(Duration::ZERO..=seconds(60)).map(|v| s.timing.hedge_delay_min = v)
        },
    },
    Setting {
        key: "timing.retry_window",
        kind: Kind::Duration,
        default: "10min",
        reason: "How long the node remembers a put in order to recognise retries. The timer \
                 starts only after all members have been reachable for this same duration. A put \
                 is forgotten earlier if `limits.retries_remembered_max` newer puts arrive.",
        apply: |s, g| g.duration(seconds(1)..=HOUR).map(|v| s.timing.retry_window = v),
    },
    Setting {
        key: "timing.settling_period",
        kind: Kind::Duration,
        default: "10min",
        reason: "How long all nodes must stay reachable before expired data and last-write-wins \
                 tombstones are garbage-collected. This gives fallbacks time to deliver their \
                 hints. Expired data stays on disk for at least this long. If the period is too \
                 short, a value may be removed before its renewal arrives.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR * 24).map(|v| s.settling_period = v),
    },
    Setting {
        key: "timing.checkpoint_interval",
        kind: Kind::Duration,
        default: "10s",
        reason: "How often the node saves each changed partition's logical clock to disk. A \
                 shorter interval causes more writes, and a longer interval slows recovery.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.timing.checkpoint_interval = v),
    },
    Setting {
        key: "timing.read_repair_wait",
        kind: Kind::Duration,
        default: "100ms",
        reason: "How long the node waits for late replicas after it has answered a get, before it \
                 repairs the stale replicas.",
        apply: |s, g| {
            g.duration(Duration::ZERO..=seconds(60)).map(|v| s.timing.read_repair_wait = v)
        },
    },
    Setting {
        key: "timing.gossip_period",
        kind: Kind::Duration,
        default: "1s",
        reason: "How often the node asks a random peer for its view of members and bucket \
                 settings. Changes are also sent immediately, so this only compensates for lost \
                 messages.",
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
        reason: "How long the node waits for a response to a probe before it asks other nodes to \
                 probe too. The wait is capped at a third of `timing.probe_period`. Keep it well \
                 above the round-trip time.",
        apply: |s, g| g.duration(MILLISECOND..=seconds(60)).map(|v| s.timing.probe_timeout = v),
    },
    Setting {
        key: "timing.suspicion_min",
        kind: Kind::Duration,
        default: "1500ms",
        reason: "Minimum time between suspecting a node and marking it as down. A longer time \
                 causes fewer false alarms for stalled nodes, but detects dead nodes later.",
        apply: |s, g| g.duration(MILLISECOND..=HOUR).map(|v| s.timing.suspicion_min = v),
    },
    Setting {
        key: "timing.return_window",
        kind: Kind::Duration,
        default: "72h",
        reason: "How long you can still downgrade after an upgrade. The cluster switches to a \
                 newer format once a node has seen no older release for this long. After the \
                 switch, no node can be downgraded.",
        apply: |s, g| g.duration(seconds(1)..=HOUR * 720).map(|v| s.timing.return_window = v),
    },
    Setting {
        key: "timing.shutdown_grace",
        kind: Kind::Duration,
        default: "5s",
        reason: "How long requests in progress have to finish after SIGTERM. HTTP and Redis \
                 requests get this time first, and then native requests get it.",
        apply: |s, g| g.duration(Duration::ZERO..=HOUR).map(|v| s.shutdown_grace = v),
    },
];
