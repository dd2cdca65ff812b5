//! A run with exactly one fault in a settled cluster, checked only by what its clients see.
//!
//! A [`Scenario`] warms the cluster up, injects its fault, removes it, and keeps the clients working
//! during recovery. It then reads the sequential clients' keys twice: after repair, and after garbage
//! collection. [`dynamo_checker::availability`] and [`dynamo_checker::sequential`] check the replies.
//!
//! The cluster has N = 3, 16 partitions, and the default timing and admission limits. The availability
//! target applies at healthy nodes, and at a node whose only fault is its disk. Some sequential clients
//! send their first request to the bad node. A degraded reply there counts as unknown, unless the fault
//! is in the disk.

mod injection;
mod load;
mod report;
mod requests;
mod scenario;

use core::time::Duration;
use std::collections::BTreeMap;

use dynamo_checker::availability::FaultWindow;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_checker::sequential::Operation;
use dynamo_messages::feed::FeedRequest;
use dynamo_messages::{Reply, Request};
use dynamo_protocol::{Column, rows};
use dynamo_types::{BucketSettings, Instant, Profile};
use dynamo_versioning::{Sibling, StoredRecord};

use super::Cluster;
use crate::queue::EventQueue;
use crate::requests::{DAY_MS, feed_for};
use injection::DiskWatch;
use load::{Pending, Session};
use requests::{Action, Target, fixed_keys};

pub use report::{Check, Finding, Report, Table};
pub use scenario::{Fault, Scenario};

const SECOND: Duration = Duration::from_secs(1);
/// When the clients start. By then, the nodes have connected and have read each other's clocks.
const LOAD_BEGINS: Instant = Instant(9_000_000_000);
/// How long the clients work after the fault: enough to reconnect and to trust the node again.
const RECOVERY_TIME: Duration = Duration::from_secs(8);
/// The idle time before the first comparison, which includes a round of anti-entropy.
const REPAIR_TIME: Duration = Duration::from_secs(12);
/// The longest wait for garbage collection. Replicas may delay it for a minute after a node returns.
const COLLECTION_TIME_MAX: Duration = Duration::from_secs(120);

impl Scenario {
    /// Runs the scenario. `readable` keeps the event log. A panic of a node becomes a finding.
    #[must_use]
    pub fn run(&self, readable: bool) -> Report {
        let began = LOAD_BEGINS + self.warm_up;
        let mut run = Run {
            scenario: self,
            cluster: Cluster::new(self.options(), readable),
            window: FaultWindow { began, ended: began + self.duration },
            random: Stream::new(self.seed, "one bad node: load"),
            tasks: EventQueue::default(),
            disk_watch: DiskWatch::default(),
            pending: BTreeMap::new(),
            sessions: Vec::new(),
            cursor: None,
            report: Report::default(),
        };
        if let Err(panic) = crate::run::catch_panic(|| run.execute()) {
            run.report.add(Check::Anomaly, panic);
        }
        for anomaly in run.cluster.anomalies() {
            run.report.add(Check::Anomaly, anomaly.clone());
        }
        let trace = &mut run.cluster.trace;
        Report { trace_hash: trace.hash(), lines: trace.take_lines(), ..run.report }
    }
}

/// The state of a running scenario. The fixed request rate and duration bound its collections.
struct Run<'a> {
    scenario: &'a Scenario,
    cluster: Cluster,
    window: FaultWindow,
    random: Stream,
    tasks: EventQueue<Task>,
    disk_watch: DiskWatch,
    /// Unanswered requests by attempt number.
    pending: BTreeMap<u64, Pending>,
    sessions: Vec<Session>,
    /// The latest cursor of the change feed.
    cursor: Option<String>,
    report: Report,
}

/// A scheduled step of a client or of the fault.
#[derive(Debug)]
enum Task {
    SendAtFixedRate(Action),
    ContinueSession(usize),
    TimeOut(u64),
    Inject,
    ExitIfIdle,
    CloseLinks,
    ReviewDisk,
    Heal,
}

impl Run<'_> {
    fn execute(&mut self) {
        self.set_up();
        self.tasks.push(self.window.began, Task::Inject);
        self.tasks.push(self.window.ended, Task::Heal);
        self.schedule_load();
        self.run_tasks();
        self.cluster.advance_to(self.cluster.now.max(self.load_ends() + REPAIR_TIME));
        let repaired_at = self.cluster.now;
        self.read_session_keys(self.scenario.peer);
        self.collect_garbage();
        self.read_session_keys(self.scenario.bad);
        self.cluster.audit_gates();
        self.check_sessions(repaired_at);
    }

    fn set_up(&mut self) {
        self.cluster.has_plain_admission = true;
        // Together with the offsets, this keeps the clock skew below the pauses in a session.
        self.cluster.hosts.iter_mut().for_each(|host| host.wall.drift_per_million /= 10);
        self.cluster.start_all();
        self.cluster.advance_to(Instant::ZERO + 3 * SECOND);
        let bucket = Target::Timestamp.bucket();
        let settings =
            BucketSettings::of_profile(Profile::Timestamp, self.cluster.options.replication);

        self.prepare(
            Request::PutBucket { bucket: bucket.clone(), settings }.with(feed_for(DAY_MS)),
        );
        for key in fixed_keys() {
            let put = Action::plain(Target::Listed, Operation::Set(0, None));
            let request = put.request(&key, None, &mut self.random);
            self.prepare(request);
        }
        self.cluster.advance_to(LOAD_BEGINS - SECOND);
        match self.prepare(Request::Changes(FeedRequest::new(bucket, None))) {
            Reply::Changes(page) => self.cursor = Some(page.cursor),
            other => panic!("the change feed returns no first cursor: {other:?}"),
        }
    }

    fn prepare(&mut self, request: Request) -> Reply {
        let reply = self.cluster.ask_one(HostIndex(0), request).expect("a healthy node replies");
        assert!(!matches!(reply.plain(), Reply::Failed(_)), "the setup failed: {reply:?}");
        reply
    }

    fn load_ends(&self) -> Instant {
        self.window.ended + RECOVERY_TIME
    }

    fn schedule(&mut self, after: Duration, task: Task) {
        self.tasks.push(self.cluster.now + after, task);
    }

    /// Interleaves tasks with the cluster's events until no task is left.
    fn run_tasks(&mut self) {
        while let Some(due) = self.tasks.next_at() {
            if self.cluster.queue.next_at().is_some_and(|at| at <= due) {
                self.cluster.step();
                self.watch_disk();
                while let Some((attempt, answer)) = self.cluster.answers.pop_first() {
                    self.conclude(attempt, Some(answer));
                }
                continue;
            }
            self.cluster.now = due;
            match self.tasks.pop().expect("a task is due").1 {
                Task::SendAtFixedRate(action) => self.send_at_fixed_rate(action),
                Task::ContinueSession(session) => self.continue_session(session),
                Task::TimeOut(attempt) => self.conclude(attempt, None),
                Task::Inject => self.inject(),
                Task::ExitIfIdle => self.exit_if_idle(),
                Task::CloseLinks => self.close_links(),
                Task::ReviewDisk => self.review_disk(),
                Task::Heal => self.heal(),
            }
        }
    }

    /// Shortens the settling period, which is safe after repair, and waits for deleted keys to go.
    fn collect_garbage(&mut self) {
        for host in self.cluster.host_indices() {
            self.cluster.call(host, |node, _| node.set_settling_period(SECOND));
        }
        let deadline = self.cluster.now + COLLECTION_TIME_MAX;
        while !self.report.has_collected && self.cluster.now < deadline {
            self.cluster.pass(10 * SECOND);
            self.report.has_collected = !self.has_tombstones();
        }
    }

    /// Whether any disk has a row of the timestamp bucket that consists of tombstones.
    fn has_tombstones(&self) -> bool {
        let bucket = Target::Timestamp.bucket();
        let all = self.cluster.hosts.iter().flat_map(|host| host.disk.rows(Column::Objects));
        all.filter(|(key, _)| rows::parse_object_key(key).is_some_and(|row| row.1.bucket == bucket))
            .filter_map(|(_, value)| value)
            .map(|value| StoredRecord::decode(value).expect("the fault damages no row"))
            .any(|stored| stored.record.siblings().iter().all(Sibling::is_tombstone))
    }
}
