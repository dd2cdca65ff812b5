//! A cluster in one thread: nodes, network, disks, clients and faults under one virtual clock.
//!
//! Every event is a [`Happening`] in one queue. A node's own events wait in its inbox until its
//! next turn, as in the shell's event loop. A turn hands them to the state machine, carries out its
//! effects and arms its timer again.

mod admission;
mod attempts;
mod audit;
mod changes;
mod changing;
mod clients;
mod faults;
mod followers;
mod formats;
mod genesis;
mod linearizable;
mod listings;
mod lockstep;
mod long_life;
mod long_work;
mod lookups;
mod media;
mod membership;
pub mod one_bad_node;
mod queries;
mod quorums;
mod races;
mod ranges;
mod renewals;
mod resizes;
mod shells;
mod sites;
mod snapshots;
mod starts;
mod time_limits;
mod turn;
mod typed;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use dynamo_checker::evidence::Evidence;
use dynamo_checker::history::{History, HostIndex, KeyIndex, WriteId};
use dynamo_checker::random::Stream;
use dynamo_checker::workload::WorkloadBucket;
use dynamo_messages::{ClusterChange, Reply, Request};
use dynamo_protocol::{
    Column, Effect, Event, LoadId, MemberInfo, Node, NodeConfig, ScanId, StoreId,
};
use dynamo_register::Epoch;
use dynamo_ring::ReplicaSet;
use dynamo_types::{Format, Instant, NodeId, Now, ObjectName, PartitionId, Replication};
use dynamo_versioning::{Content, ContextKey, Dot, DotSet, Hlc};

use crate::disk::{Disk, Scan};
use crate::markers::Markers;
use crate::network::{Links, Network, NetworkEvent};
use crate::observer::Observer;
use crate::options::SeedOptions;
use crate::queue::EventQueue;
use crate::run::Counts;
use crate::trace::Trace;
use crate::wall_clock::WallClock;
use crate::workload::Client;

pub use faults::FaultEnd;
pub use lockstep::{Faults, Seen};
pub(crate) use long_life::{GENERATIONS_MAX, MEMBERS_MAX};

/// A run with more steps than this is in an endless loop. Usual runs stay far below it.
const STEPS_MAX: u64 = 5_000_000;

/// What a client learns about one attempt.
#[derive(Debug, Clone)]
pub enum Answer {
    /// The node answered.
    Reply(Reply),
    /// No process listened there, so the request had no effect.
    Refused,
    /// The connection broke while the request was under way.
    Broken,
}

/// A scheduled event.
#[derive(Debug)]
pub enum Happening {
    /// An event of the network.
    Network(NetworkEvent),
    /// An event of a node's process. It is ignored if that process has ended.
    InProcess {
        /// The node.
        host: HostIndex,
        /// The process's number.
        process: u64,
        /// What happens.
        event: ProcessEvent,
    },
    /// A client begins its next operation.
    ClientWakes(usize),
    /// A client's request reaches a node.
    RequestArrives {
        /// The attempt's number.
        attempt: u64,
        /// The request itself.
        request: Box<Request>,
    },
    /// A client learns what became of an attempt.
    AnswerArrives {
        /// The attempt's number.
        attempt: u64,
        /// The result of the attempt.
        answer: Box<Answer>,
    },
    /// A client has waited long enough for an attempt.
    AttemptTimesOut {
        /// The attempt's number.
        attempt: u64,
    },
    /// A client sends its request to a second node, if the first has not answered yet.
    Double {
        /// The client's index.
        client: usize,
        /// The client's operation; the event is ignored if that has ended.
        serial: u64,
    },
    /// An operator commits a plan, if the node has answered with one.
    OperatorCommits {
        /// The attempt that asked for the plan.
        attempt: u64,
        /// The N that the plan names.
        n: Option<Replication>,
        /// The node that planned the change.
        host: HostIndex,
        /// The planned changes.
        changes: Vec<ClusterChange>,
    },
    /// The next put to the bucket whose settings change is due.
    ChangingBucketUsed,
    /// A client of linearizable buckets sends its next request.
    LinearizableClientWakes {
        /// The client's index.
        client: usize,
        /// Its last attempt; the event is ignored if it has made another one since.
        after: u64,
    },
    /// A follower of a feed sends its next request.
    FollowerWakes {
        /// The follower's index.
        follower: usize,
        /// The event is ignored if the follower has planned another step since.
        serial: u64,
    },
    /// The next fault strikes.
    Fault,
    /// A fault ends.
    FaultEnds(FaultEnd),
}

/// A scheduled event of a node's process.
#[derive(Debug)]
pub enum ProcessEvent {
    /// The node takes a turn: it handles the events in its inbox.
    Turn,
    /// Its timer is due.
    Timer,
    /// A group of stores has ended.
    Committed,
    /// Long work has ended with this result.
    Worked(dynamo_protocol::FinishedWork),
    /// The late sync that this store asked for has ended.
    Synced(StoreId),
    /// A read of the row with this column and key has ended.
    Loaded(LoadId, Column, Bytes),
    /// A scan of the disk has ended.
    Scanned(ScanId, Scan),
    /// The node's shell asks which nodes listen at its `seeds`.
    SeedsAsked,
}

/// One machine of the cluster.
#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) id: NodeId,
    pub(crate) machine: Option<Node>,
    /// `None` in seeds without admission.
    gate: Option<admission::Gate>,
    process: u64,
    inbox: VecDeque<Event>,
    finished_work: Option<dynamo_protocol::FinishedWork>,
    turn_pending: bool,
    pub(crate) paused: bool,
    /// When the armed timer fires.
    armed: Option<Instant>,
    pub(crate) disk: Disk,
    pub(crate) wall: WallClock,
    /// The seed of the process.
    seed: u64,
    /// The seed of the process in the snapshot, if one was taken.
    snapshot: Option<u64>,
    /// What the process's monotonic clock showed when the run began.
    monotonic_base: u64,
    dies_mid_turn: bool,
    /// Whether the shell knows that the disk was lost and the node has not recorded it yet.
    pub(crate) disk_lost: bool,
    /// Whether the disk was lost, and the shell does not know it.
    has_lost_marker: bool,
    /// Until this time, a node that lost its disk may still lack the buckets' settings.
    settings_unknown_until: Instant,
    /// How often the node came up with another address.
    pub(crate) address_changes: u32,
    /// The members' addresses, as the state machine told the shell.
    addresses: BTreeMap<NodeId, String>,
    /// The newest format that the node's program knows.
    newest: Format,
    /// When the process started.
    started_at: Instant,
    /// When the process before it started.
    started_before: Instant,
    /// The process that last deleted journal rows, and the first row that it kept.
    journal_trimmed: Option<(u64, u64)>,
}

impl Host {
    fn now(&self, now: Instant) -> Now {
        Now { monotonic: Instant(self.monotonic_base + now.0), wall: self.wall.at(now) }
    }
}

/// A key of the ordinary clients.
#[derive(Debug, Clone)]
struct PlacedKey {
    name: ObjectName,
    /// The index of its bucket.
    bucket: usize,
    partition: PartitionId,
}

/// The clients' operations, counted by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OperationCounts {
    /// Operations that succeeded.
    pub ok: u64,
    /// Operations that certainly had no effect, and all failed reads.
    pub failed: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
}

/// A cluster with its models of everything around it.
#[derive(Debug)]
pub struct Cluster {
    pub(crate) options: SeedOptions,
    pub(crate) now: Instant,
    pub(crate) queue: EventQueue<Happening>,
    pub(crate) hosts: Vec<Host>,
    pub(crate) config: NodeConfig,
    pub(crate) network: Network,
    /// One for each host in the theme of a long life, and none otherwise.
    shells: Vec<shells::Shell>,
    pub(crate) lockstep: lockstep::Lockstep,
    /// Empty between turns, and kept only for their capacity.
    turn_buffers: (Vec<Event>, Vec<Effect>),
    clients: Vec<Client>,
    buckets: Vec<WorkloadBucket>,
    keys: Vec<PlacedKey>,
    key_of_row: BTreeMap<Bytes, KeyIndex>,
    /// All attempts of the run, numbered from 1.
    attempts: BTreeMap<u64, attempts::Attempt>,
    process_counter: u64,
    /// The answers that nobody has taken yet, except those of ordinary clients.
    answers: BTreeMap<u64, Answer>,
    random: Stream,
    fault_random: Stream,
    format_random: Stream,
    context_key: ContextKey,
    storm: bool,
    /// Whether every request passes through admission, and none poses as bulk work. The run then
    /// reports disk delays itself.
    has_plain_admission: bool,
    /// Whether clients begin further operations.
    clients_work: bool,
    /// The buckets whose quorums an operator has raised, by index.
    raised: BTreeMap<usize, quorums::Raised>,
    /// The bucket whose settings all change, if the seed has one.
    changing: Option<changing::Changing>,
    linearizable: linearizable::Linearizable,
    followers: followers::Followers,
    range_random: Stream,
    queries: queries::Queries,
    node_clocks: time_limits::NodeClocks,
    healed_at: Instant,
    /// The node whose `meta` rows were damaged.
    meta_damaged_at: Option<HostIndex>,
    /// The nodes where rows of each partition were damaged, and the one where rows vanished.
    rows_damaged_in: BTreeMap<PartitionId, BTreeSet<HostIndex>>,
    rows_vanished_in: BTreeMap<PartitionId, HostIndex>,
    pub(crate) object_rows_written: u64,
    /// The content of each version of a typed value that a disk has had.
    typed_contents: BTreeMap<(ObjectName, Dot, Hlc), Content>,
    /// The versions of typed values that each host had replaced, and got back with an old disk.
    restored_versions: BTreeSet<(HostIndex, ObjectName, Dot)>,
    /// The dots in the contexts that each write carried.
    contexts: BTreeMap<WriteId, DotSet>,
    observer: Observer,
    /// The nodes that are not members at genesis.
    pub(crate) spares: Vec<MemberInfo>,
    /// How many leaves and removals operators have tried to commit. Operators on two sides of a
    /// network split do not know of each other's changes, but together they must leave N members.
    departures: u8,
    resizes: resizes::Resizes,
    /// The replica set of each epoch of each partition, as the nodes stored it.
    epochs: BTreeMap<(PartitionId, Epoch), ReplicaSet>,
    history: History,
    pub(crate) evidence: Evidence,
    /// How many facts the checks during the run have looked at.
    pub(crate) checked: Counts,
    /// How often each marker was hit.
    pub markers: Markers,
    /// How the clients' operations ended.
    pub operations: OperationCounts,
    /// The sums of the state machines' counters, over all processes.
    pub machine_counters: Counts,
    /// The steps of the run.
    pub trace: Trace,
}

impl Cluster {
    /// Runs the whole seed: a calm start, a storm of faults, healing, and the audit.
    pub fn run(&mut self) {
        self.start_all();
        self.advance_to(Instant(2_000_000_000));
        self.declare_buckets();
        self.declare_typed_keys();
        self.declare_linearizable_keys();
        self.begin_followers(self.followed_keys());
        let ends = self.now + self.options.duration;
        self.begin_storm();
        self.advance_to(ends);
        self.followers.are_working = false;
        self.heal();
        self.audit();
    }

    pub(crate) fn links(&mut self) -> Links<'_> {
        let (state, queue, markers) = (&mut self.network, &mut self.queue, &mut self.markers);
        Links { state, now: self.now, queue, markers }
    }

    fn schedule(&mut self, after: Duration, happening: Happening) {
        let after = if self.options.lockstep { Duration::ZERO } else { after };
        self.queue.push(self.now + after, happening);
    }

    /// Schedules an event for the process that runs on a node now.
    fn schedule_in_process(&mut self, after: Duration, host: HostIndex, event: ProcessEvent) {
        self.schedule(after, self.in_process(host, event));
    }

    fn in_process(&self, host: HostIndex, event: ProcessEvent) -> Happening {
        Happening::InProcess { host, process: self.hosts[host].process, event }
    }

    /// Runs all events that are due by then.
    pub(crate) fn advance_to(&mut self, until: Instant) {
        while self.queue.next_at().is_some_and(|at| at <= until) {
            self.step();
        }
        self.now = until;
    }

    pub(crate) fn pass(&mut self, time: Duration) {
        self.advance_to(self.now + time);
    }

    /// Lets time pass in steps while `obstacle` finds one. Returns the obstacle if it outlasts `within`.
    fn wait_while<T>(
        &mut self,
        within: Duration,
        step: Duration,
        obstacle: impl Fn(&Self) -> Option<T>,
    ) -> Option<T> {
        let until = self.now + within;
        loop {
            let found = obstacle(self)?;
            if self.now >= until {
                return Some(found);
            }
            self.pass(step);
        }
    }

    /// Runs the next event.
    fn step(&mut self) {
        let Some((at, happening)) = self.queue.pop() else { return };
        debug_assert!(at >= self.now, "time does not run backwards");
        self.now = at;
        assert!(self.trace.events() < STEPS_MAX, "the run is in an endless loop");
        self.dispatch(happening);
    }

    fn dispatch(&mut self, happening: Happening) {
        match happening {
            Happening::Network(event) => {
                let events = self.links().handle(event);
                self.deliver_all(events);
            }
            Happening::InProcess { host, process, event } => {
                if self.is_current(host, process) {
                    self.dispatch_in_process(host, event);
                }
            }
            Happening::ClientWakes(client) => self.client_wakes(client),
            Happening::RequestArrives { attempt, request } => {
                self.request_arrives(attempt, *request);
            }
            Happening::AnswerArrives { attempt, answer } => self.answer_arrives(attempt, *answer),
            Happening::AttemptTimesOut { attempt } => self.attempt_times_out(attempt),
            Happening::Double { client, serial } => self.double(client, serial),
            Happening::OperatorCommits { attempt, host, changes, n } => {
                self.operator_commits(attempt, host, (changes, n));
            }
            Happening::ChangingBucketUsed => self.use_changing_bucket(),
            Happening::LinearizableClientWakes { client, after } => {
                self.linearizable_client_wakes(client, after);
            }
            Happening::FollowerWakes { follower, serial } => self.follower_wakes(follower, serial),
            Happening::Fault => self.fault(),
            Happening::FaultEnds(end) => self.fault_ends(end),
        }
    }

    fn dispatch_in_process(&mut self, host: HostIndex, event: ProcessEvent) {
        match event {
            ProcessEvent::Turn => self.turn(host),
            ProcessEvent::Timer => {
                // The timer may have been armed again for a later time, with an event of its own.
                if self.hosts[host].armed.take_if(|at| *at <= self.now).is_some() {
                    self.turn(host);
                }
            }
            ProcessEvent::Committed => self.commit(host),
            ProcessEvent::Worked(work) => {
                self.hosts[host].finished_work = Some(work);
                self.schedule_turn(host);
            }
            ProcessEvent::Synced(store) => self.end_or_hold_late_sync(host, store),
            ProcessEvent::Loaded(load, column, key) => {
                let row = self.load(host, column, &key);
                self.deliver(host, Event::Loaded { load, row });
            }
            ProcessEvent::Scanned(scan, range) => {
                let (rows, end) = self.hosts[host].disk.scan(&range);
                self.lockstep.seen.rows_scanned += rows.len();
                self.deliver_or_hold_page(host, Event::Scanned { scan, rows, end, failed: None });
            }
            ProcessEvent::SeedsAsked => self.ask_seeds(host),
        }
    }

    fn is_current(&self, host: HostIndex, process: u64) -> bool {
        let host = &self.hosts[host];
        host.machine.is_some() && host.process == process
    }
}
