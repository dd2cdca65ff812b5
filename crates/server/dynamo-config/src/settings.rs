//! The settings of a node, as checked values.
//!
//! [`SETTINGS`] is the only list of all settings. It defines how the configuration file, the
//! environment and the command line are read. `config --explain` prints it, and
//! `docs/operate/configuration.md` is generated from it. Code that uses [`Settings`] never parses text.

mod explain;
mod given;
mod log_filter;
mod nearest;
mod sizing;
mod table;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dynamo_protocol::{Announcement, MemberInfo, RepairRates, Timing};
use dynamo_ring::Zone;
use dynamo_types::Limits;

use crate::access::Credential;

pub use explain::{explain_markdown, explain_text};
pub use given::Given;
pub use given::is_host_and_port;
pub use log_filter::{AUDIT_TARGET, parse_filter};
pub(crate) use nearest::nearest;
pub use sizing::Sizing;
pub use table::{Kind, SETTINGS, Setting, WEIGHT_MAX};

/// Three listener threads keep the state machine's thread busy, so more would only wake each other.
const DEFAULT_THREADS_MAX: usize = 4;

/// Where a server listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListenAddress {
    /// The address that the node advertises, or else the one in the genesis file.
    FromGenesis,
    /// This address. It may differ from the advertised one, for example behind address translation.
    /// Port 0 takes any free port.
    Explicit(SocketAddr),
}

/// What the node announces of itself. `None` leaves it at what the genesis file says.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Advertise {
    /// The node's name for people.
    pub name: Option<String>,
    /// The address of its QUIC endpoint, `host:port`.
    pub address: Option<String>,
    /// The address of its HTTP server, `host:port`.
    pub http_address: Option<String>,
}

impl Advertise {
    /// The complete announcement, with the values of the genesis file where nothing is set.
    #[must_use]
    pub fn over(&self, genesis: &MemberInfo) -> Announcement {
        let or = |set: &Option<String>, genesis: &String| set.as_ref().unwrap_or(genesis).clone();
        Announcement {
            name: or(&self.name, &genesis.name),
            address: or(&self.address, &genesis.address),
            http_address: or(&self.http_address, &genesis.http_address),
        }
    }
}

/// What a node announces in addition when it joins. Only nodes that the genesis file does not name
/// use this.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Join {
    /// The node's capacity, relative to the others.
    pub weight: u32,
    /// The node's failure zone.
    pub zone: Option<Zone>,
}

/// How log lines look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// The files with which the node serves TLS. Without TLS, both paths are empty.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TlsSettings {
    /// The node's certificate, followed by those of intermediate authorities.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl TlsSettings {
    /// Whether the operator asks for TLS.
    #[must_use]
    pub fn is_on(&self) -> bool {
        *self != Self::default()
    }
}

/// The settings of the HTTP server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpSettings {
    /// Where the server listens.
    pub address: ListenAddress,
    /// Whether to serve without credentials on an address that is not loopback.
    pub insecure: bool,
    /// Whether health compares the tokens and TLS settings with those of other members.
    pub compare_access: bool,
    /// Tokens and their permissions. Without any, everybody may do everything, which only a
    /// loopback address or `insecure` allows.
    pub credentials: Vec<Credential>,
    /// The settings `http.token` and `http.token_file`, until they are added to the credentials.
    pub(crate) token: Option<Credential>,
    pub(crate) token_file: Option<(PathBuf, Credential)>,
    /// The certificate and key of HTTPS.
    pub tls: TlsSettings,
    /// Host names that a node without credentials answers to, besides the advertised ones.
    pub hosts: Vec<String>,
    /// Bytes a second that a client must send or read while a body is in transit.
    pub body_rate_min: u64,
    /// How long a request's head may take.
    pub header_timeout: Duration,
    /// How long the body of a request, or a response, may make no progress.
    pub body_timeout: Duration,
    /// How long a connection may stay open without a request.
    pub idle_timeout: Duration,
    /// Connections served at once.
    pub connections_max: usize,
    /// Requests served at once.
    pub requests_max: usize,
}

/// The settings of the listener for Redis clients. It shares the tokens, the certificate and the
/// timeouts for slow clients with [`HttpSettings`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RedisSettings {
    /// Where the listener listens; `None` turns it off.
    pub address: Option<SocketAddr>,
    /// How long a connection may stay open without a command; zero for ever.
    pub idle_timeout: Duration,
    /// Connections served at once.
    pub connections_max: usize,
    /// Operations on keys that pipelines have in progress, beyond the first of each connection.
    pub requests_max: usize,
}

/// All settings of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The cluster's genesis file.
    pub genesis: PathBuf,
    /// Directory of certificate, key and cluster secret.
    pub identity: PathBuf,
    /// Directory of the file `has-run`; empty for `identity`.
    pub run_marker: PathBuf,
    /// Directory of the database.
    pub data: PathBuf,
    /// A file that is written once the servers listen; empty for none.
    pub ready_file: PathBuf,
    /// What the node announces of itself.
    pub advertise: Advertise,
    /// What the node announces in addition when it joins.
    pub join: Join,
    /// Further addresses at which to look for members, `host:port`.
    pub seeds: Vec<String>,
    /// The configuration file and its token files, which other users should not read.
    pub private_files: Vec<PathBuf>,
    /// Those of them that hold one token each, by the index of its credential.
    pub token_files: BTreeMap<usize, PathBuf>,
    /// Where QUIC listens.
    pub listen: ListenAddress,
    /// Threads that serve requests; 0 to follow the cores. See [`Settings::thread_count`].
    pub threads: usize,
    /// How many nodes share the memory and cores of this host. At least 1. Only automatic sizing uses it.
    pub nodes_per_machine: usize,
    /// Which settings [`Settings::fitted_to`] derives from the host.
    pub sizing: Sizing,
    /// The HTTP server.
    pub http: HttpSettings,
    /// The listener for Redis clients.
    pub redis: RedisSettings,
    /// A QUIC connection without any packet for this long is dead.
    pub quic_idle_timeout: Duration,
    /// A quiet QUIC connection is probed this often.
    pub quic_keep_alive: Duration,
    /// Bytes that a peer may have under way on one lane.
    pub quic_window_bytes: u32,
    /// Requests of one native client in progress at once.
    pub native_requests_max: usize,
    /// Size of the cache of database blocks.
    pub cache_bytes: usize,
    /// Memory for the large collections in use.
    pub collection_cache_bytes: usize,
    /// Bytes of writes that the database holds in memory before it writes a file.
    pub write_buffer_bytes: usize,
    /// Disk space below which writes are refused.
    pub free_bytes_min: u64,
    /// Tables that the database keeps open.
    pub open_tables_max: u32,
    /// Threads for reads that miss the cache.
    pub read_threads: usize,
    /// Threads that compact the database.
    pub compaction_threads: u8,
    /// The limits on the rate of repair.
    pub repair_rates: RepairRates,
    /// Memory for the names of recently written keys; 0 to remember none.
    pub recent_writes_bytes: usize,
    /// How log lines look.
    pub log_format: LogFormat,
    /// Which log lines are written.
    pub log_filter: String,
    /// Reads and writes that take at least this long enter the request log.
    pub slow_threshold: Duration,
    /// Bounds on what clients may put.
    pub limits: Limits,
    /// The size of a set, hash or sorted set, unless the limit on values is higher.
    pub collection_bytes_max: usize,
    /// Requests of clients that the state machine handles at once.
    pub requests_max: usize,
    /// Bytes of values in progress at once.
    pub bytes_in_flight_max: usize,
    /// Recent puts remembered for retries.
    pub retries_remembered_max: usize,
    /// Bytes of hints kept for other nodes.
    pub hint_bytes_max: u64,
    /// Whether the copies of a write count by zone.
    pub distinct_zones: bool,
    /// How long things may take.
    pub timing: Timing,
    /// For how long all nodes must stay reachable before expired data is collected.
    pub settling_period: Duration,
    /// How long requests in progress may take after the signal to stop.
    pub shutdown_grace: Duration,
}

impl Settings {
    /// Every setting at its default. Relative paths start at `base`.
    #[must_use]
    pub fn defaults(base: &Path) -> Self {
        let mut settings = Self::blank();
        for setting in SETTINGS {
            let given = Given { text: setting.default, base };
            (setting.apply)(&mut settings, given).expect("a test applies every default");
        }
        settings
    }

    /// How many threads serve requests in a process that may use this many cores.
    #[must_use]
    pub fn thread_count(&self, cores: usize) -> usize {
        let cores = self.own_cores(cores);
        if self.threads == 0 { (cores / 2).clamp(1, DEFAULT_THREADS_MAX) } else { self.threads }
    }

    /// Placeholders, all of which the defaults of the table replace.
    fn blank() -> Self {
        let zero = Duration::ZERO;
        Self {
            genesis: PathBuf::new(),
            identity: PathBuf::new(),
            run_marker: PathBuf::new(),
            data: PathBuf::new(),
            ready_file: PathBuf::new(),
            advertise: Advertise::default(),
            join: Join { weight: 0, zone: None },
            seeds: Vec::new(),
            private_files: Vec::new(),
            token_files: BTreeMap::new(),
            listen: ListenAddress::FromGenesis,
            threads: 0,
            nodes_per_machine: 1,
            sizing: Sizing::default(),
            http: HttpSettings {
                address: ListenAddress::FromGenesis,
                insecure: false,
                compare_access: false,
                credentials: Vec::new(),
                token: None,
                token_file: None,
                tls: TlsSettings::default(),
                hosts: Vec::new(),
                body_rate_min: 0,
                header_timeout: zero,
                body_timeout: zero,
                idle_timeout: zero,
                connections_max: 0,
                requests_max: 0,
            },
            redis: RedisSettings::default(),
            quic_idle_timeout: zero,
            quic_keep_alive: zero,
            quic_window_bytes: 0,
            native_requests_max: 0,
            cache_bytes: 0,
            collection_cache_bytes: 0,
            write_buffer_bytes: 0,
            free_bytes_min: 0,
            open_tables_max: 0,
            read_threads: 0,
            compaction_threads: 0,
            repair_rates: RepairRates::default(),
            recent_writes_bytes: 0,
            log_format: LogFormat::Text,
            log_filter: String::new(),
            slow_threshold: Duration::ZERO,
            limits: Limits { value_bytes_max: 0, siblings_max: 0 },
            collection_bytes_max: 0,
            requests_max: 0,
            bytes_in_flight_max: 0,
            retries_remembered_max: 0,
            hint_bytes_max: 0,
            distinct_zones: false,
            settling_period: dynamo_protocol::SETTLING_PERIOD_DEFAULT,
            timing: Timing::default(),
            shutdown_grace: zero,
        }
    }
}

#[cfg(test)]
mod tests;
