//! Clients of linearizable buckets, who work beside the ordinary ones in two themes.
//!
//! They never send a request again. A client that loses patience goes on to its next request, and a
//! late answer still enters the history.
//!
//! `requests` draws what they ask, and `answers` reads the replies. `media` damages rows within the
//! limits of the promise. `audit` examines the healed cluster, and `verdicts` judges the run. `locks`
//! serves the theme of a long life. In the theme of `transactions`, most clients send those instead.
//!
//! Each key's history must be linearizable, with growing version numbers, except after a plan was
//! forced on its partition. No value may expire more than 1.1 s early unless a clock is wrong, and no
//! replica may get the value of a refused write. At the end, no record or ledger may hold a key, except
//! a tombstone whose numbers no clock has in full after a forced plan or a disk fault. A search that
//! uses up its budget fails its seed. A batch fails if it excuses more than 5 % of the histories, or
//! the tombstones of 10 % of the keys.

mod answers;
mod audit;
mod locks;
mod media;
mod requests;
mod transactions;
mod verdicts;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::history::HostIndex;
use dynamo_checker::linearizability::Call;
use dynamo_checker::random::Stream;
use dynamo_checker::transactions::Teller;
use dynamo_messages::LINEARIZABLE_FROM;
use dynamo_types::{Instant, ObjectName, PartitionId};
use dynamo_versioning::{Dot, Sibling};

use super::attempts::Sender;
use super::{Cluster, Happening};
use crate::markers::Marker;
use crate::options::any_host;
use crate::requests::object;
use crate::theme::Theme;
use requests::{Ask, Known, Sort};

pub(super) use locks::LockUse;
pub(super) use verdicts::HISTORIES;

/// Every key begins with this, so the audit can find keys in the bytes of a ledger.
const KEY_PREFIX: &str = "linearizable-";
const SORTS: [Sort; 6] =
    [Sort::Object, Sort::String, Sort::Object, Sort::Counter, Sort::Object, Sort::String];

/// The clients, and all that the run has seen of their keys. It is empty in other themes, and the
/// length of a run bounds it.
#[derive(Debug, Default)]
pub(super) struct Linearizable {
    keys: Vec<KeyHistory>,
    clients: Vec<Client>,
    /// The version that each dot named first, in a row or in a write to a replica.
    versions: BTreeMap<(PartitionId, Dot), (ObjectName, Sibling)>,
    /// The nodes whose disks a fault may have harmed.
    harmed: BTreeSet<HostIndex>,
    /// When an operator first tried to force a plan.
    forced_at: Option<Instant>,
    /// What the healed cluster has failed to forget.
    remnant: Option<String>,
    /// The requests of the tellers, by attempt.
    transactions: BTreeMap<u64, transactions::Sent>,
    wrong_total: Option<String>,
}

#[derive(Debug)]
struct KeyHistory {
    name: ObjectName,
    partition: PartitionId,
    sort: Sort,
    calls: Vec<Call>,
}

#[derive(Debug)]
struct Client {
    random: Stream,
    think_max: Duration,
    /// The node and the key of its last request.
    host: HostIndex,
    key: usize,
    /// Its last attempt.
    attempt: u64,
    /// What it has last learned of each key.
    known: [Known; SORTS.len()],
    teller: Option<Teller>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Pending {
    /// `None` for the audit.
    pub(super) client: Option<usize>,
    key: usize,
    call: usize,
    /// Whether any node used a format without these buckets when the attempt began.
    met_old_format: bool,
}

impl Linearizable {
    pub(super) fn names(&self) -> impl Iterator<Item = ObjectName> {
        self.keys.iter().map(|key| key.name.clone())
    }

    pub(super) fn take_histories(&mut self) -> Vec<(ObjectName, Vec<Call>)> {
        self.keys.drain(..).map(|key| (key.name, key.calls)).collect()
    }

    pub(super) fn note_force(&mut self, now: Instant) {
        self.forced_at.get_or_insert(now);
    }
}

impl Cluster {
    pub(super) fn has_linearizable_theme(&self) -> bool {
        matches!(self.options.theme, Some(Theme::Linearizable | Theme::Transactions))
    }

    pub(super) fn declare_linearizable_keys(&mut self) {
        if !self.has_linearizable_theme() {
            return;
        }
        let mut random = Stream::new(self.options.seed, "linearizable");
        let mut sorts = SORTS;
        sorts.rotate_left(random.index(SORTS.len()));
        for (number, sort) in sorts.into_iter().enumerate() {
            let bucket = if sort == Sort::Object { ":locks" } else { "@:locks" };
            let name = object(self.options.bucket(bucket), self.options.key(KEY_PREFIX, number));
            let partition = self.partition_of(&name);
            self.linearizable.keys.push(KeyHistory { name, partition, sort, calls: Vec::new() });
        }
    }

    pub(super) fn begin_linearizable_clients(&mut self) {
        if !self.has_linearizable_theme() {
            return;
        }
        let has_groups = self.options.has_groups();
        self.markers.hit(if has_groups {
            Marker::TransactionsSeed
        } else {
            Marker::LinearizableSeed
        });
        let seed = self.options.seed;
        let mut random = Stream::new(seed, "linearizable");
        // The keys have taken the first draw.
        random.index(SORTS.len());
        let think_max = Duration::from_millis(random.magnitude(150, 1_000));
        let hosts: Vec<HostIndex> = self.host_indices().collect();
        for client in 0..4 + random.index(3) + 2 * usize::from(has_groups) {
            let teller = (has_groups && client % 4 != 3).then(|| self.new_teller(client));
            self.linearizable.clients.push(Client {
                random: Stream::new(seed, &format!("linearizable client {client}")),
                think_max,
                host: hosts[client % hosts.len()],
                key: 0,
                attempt: 0,
                known: Default::default(),
                teller,
            });
            self.schedule(Duration::ZERO, Happening::LinearizableClientWakes { client, after: 0 });
        }
    }

    /// One client turns to a new process at once, as after a reconnect.
    pub(super) fn rush_linearizable_client_to(&mut self, host: HostIndex) {
        let clients = &mut self.linearizable.clients;
        let Some(client) = host.index().checked_rem(clients.len()) else { return };
        clients[client].host = host;
        let after = clients[client].attempt;
        self.schedule(Duration::ZERO, Happening::LinearizableClientWakes { client, after });
    }

    pub(super) fn linearizable_client_wakes(&mut self, client: usize, after: u64) {
        let state = &mut self.linearizable.clients[client];
        if !self.storm || state.attempt != after {
            return;
        }
        if state.random.chance(300) {
            state.host = any_host(&mut state.random, self.options.nodes);
        }
        if state.random.chance(500) {
            // The first keys are hot. The last ones lie idle for long enough to be collected.
            let among = *state.random.pick(&[1, 2, 3, SORTS.len()]);
            state.key = state.random.index(among);
        }
        let (host, key) = (state.host, state.key);
        let ask = Ask::draw(&mut state.random, self.linearizable.keys[key].sort, &state.known[key]);
        let after = self.begin_transaction(client, host);
        let after = after.unwrap_or_else(|| self.begin_call(Some(client), host, key, &ask));
        self.linearizable.clients[client].attempt = after;
        let patience = self.options.workload.patience;
        self.schedule(patience, Happening::LinearizableClientWakes { client, after });
    }

    /// Sends a request, enters it into its key's history, and returns the number of the attempt.
    fn begin_call(&mut self, client: Option<usize>, host: HostIndex, key: usize, ask: &Ask) -> u64 {
        let (met_old_format, clocks_are_right) = (self.has_old_format(), self.clocks_are_right());
        let call = self.linearizable.keys[key].calls.len();
        let pending = Pending { client, key, call, met_old_format };
        // This number also names the client in the history, and makes the value and the request id.
        let attempt = self.open_attempt(Sender::Linearizable(pending), host);
        let history = &mut self.linearizable.keys[key];
        let request = ask.request(history.name.clone(), attempt);
        history.calls.push(ask.call(attempt, self.now, clocks_are_right));
        self.trace
            .line(self.now, || format!("a client asks {host}, attempt {attempt}: {request:?}"));
        self.send_attempt(Duration::ZERO, attempt, request);
        attempt
    }

    fn has_old_format(&self) -> bool {
        self.hosts.iter().any(|host| host.disk.format < LINEARIZABLE_FROM)
    }
}
