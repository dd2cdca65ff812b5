//! Asks the members for their figures, and answers their questions.
//!
//! A round of questions begins when a client wants an overview and the last one is too old, so the number of
//! open pages does not matter. A periodic health check also begins rounds, for the log, the metrics and the charts.
//!
//! One figure cannot wait for a question: a member whose disk falls behind tells its delay unasked.

mod access;
mod delay_notices;
mod disk_state;
mod finding_log;
mod process;
mod reports;
mod slas;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dynamo_activity::KeyTracker;
use dynamo_config::settings::Settings;
use dynamo_membership::{Liveness, MemberStatus};
use dynamo_messages::{Failure, Invalid, PeerMessage, Reply};
use dynamo_overview::Overview;
use dynamo_overview::advice::Tools;
use dynamo_overview::facts::{Facts, Member, Needs, Resizing, Time};
use dynamo_overview::figures::{DIVERGENT_KEYS_MAX, Figures, Traffic, UNBOUNDED};
use dynamo_overview::timeline::Timeline;
use dynamo_overview::words::{natural_order, readable};
use dynamo_protocol::Node;
use dynamo_service::SharedExpiries;
use dynamo_service::input::AskError;
use dynamo_service::metrics::Outcome;
use dynamo_storage::{Backlog, StorageEngine};
use dynamo_types::{Format, Instant, NodeId, Now, WallTime};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::copies;
use crate::disk_watch::DiskWatch;
use crate::history::History;
use crate::links::Links;
use crate::native::{self, Call, NativeServer};
use crate::peers::Peers;
use crate::waiters::Waiter;
pub use access::SharedAccess;
use delay_notices::DelayNotices;
use disk_state::{DiskState, DiskStateReader};
use finding_log::FindingLog;
use process::ProcessMeter;
use reports::ReportRounds;
use slas::MeasuredBuckets;
pub(crate) use topics::Topic;

/// The format that introduced [`PeerMessage::AskFigures`].
const FIGURES_FORMAT: Format = Format(2);
/// The format that introduced figures which nobody asked for, and the round that marks them.
const UNASKED_FORMAT: Format = Format(3);
const UNASKED_ROUND: u64 = u64::MAX;
/// How long a round waits for answers: less than a native client waits for one attempt.
const ROUND_TIMEOUT: Duration = Duration::from_millis(800);
/// Bound on the clients that wait for one round: far more than the people who watch a cluster.
const VIEWERS_MAX: usize = 256;
/// A client that is the busiest of the cluster is almost always among this many at each member that it uses.
const BUSIEST_CLIENTS_MAX: usize = 5;
/// The time between health checks. It equals the time that a member's traffic figures cover.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Every member asks all others, so larger clusters check less often: a node answers at most twice a second.
const CHECK_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(500);

/// A client that waits for an overview.
pub(crate) enum Viewer {
    Task(oneshot::Sender<Option<Arc<Overview>>>),
    Native(Call),
}

/// The parts of the event loop that a survey works with.
pub(crate) struct Shell<'a> {
    pub(crate) now: Now,
    pub(crate) node: &'a Node,
    pub(crate) links: &'a mut Links,
    pub(crate) native: &'a NativeServer,
    pub(crate) disk: &'a DiskWatch,
    pub(crate) peers: &'a Peers,
    pub(crate) keys: &'a mut KeyTracker,
}

/// The figures that a member sends unasked.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Unasked {
    disk_delay_ms: u32,
}

/// The delay of the sender's disk, if this message tells it.
pub(crate) fn told_disk_delay(from: NodeId, message: &PeerMessage) -> Option<Duration> {
    let PeerMessage::Figures { round: UNASKED_ROUND, json } = message else { return None };
    let unasked = serde_json::from_str::<Unasked>(json)
        .inspect_err(|error| tracing::warn!(%from, %error, "a member's figures cannot be read"));
    Some(Duration::from_millis(unasked.ok()?.disk_delay_ms.into()))
}

pub(crate) struct Survey {
    own: NodeId,
    engine: Arc<dyn StorageEngine>,
    disk: DiskStateReader,
    delay_notices: DelayNotices,
    tools: Tools,
    hint_bytes_max: u64,
    pub(crate) expiries: SharedExpiries,
    pub(crate) access: SharedAccess,
    pub(crate) findings: FindingLog,
    /// Set by the first call of [`advance`](Self::advance).
    pub(crate) started_at: Option<WallTime>,
    check_at: Instant,
    /// When a possible backup last got an incomplete list of buckets.
    hid_buckets_at: Option<Instant>,
    timeline: Timeline,
    history: History,
    process: ProcessMeter,
    round: Option<Round>,
    latest: Option<Arc<Overview>>,
    measured: MeasuredBuckets,
    report_rounds: ReportRounds,
}

struct Round {
    /// Also identifies the round in messages.
    began: Instant,
    awaited: BTreeSet<NodeId>,
    answers: BTreeMap<NodeId, Figures>,
    viewers: Vec<Viewer>,
    is_health_check: bool,
}

impl Survey {
    pub(crate) fn new(own: NodeId, engine: Arc<dyn StorageEngine>, settings: &Settings) -> Self {
        Self {
            own,
            disk: DiskStateReader::new(engine.as_ref()),
            delay_notices: DelayNotices::default(),
            engine,
            tools: Tools::of(&settings.genesis),
            hint_bytes_max: settings.hint_bytes_max,
            expiries: SharedExpiries::default(),
            access: SharedAccess::default(),
            findings: FindingLog::default(),
            started_at: None,
            check_at: Instant::ZERO,
            hid_buckets_at: None,
            timeline: Timeline::default(),
            history: History::default(),
            process: ProcessMeter::default(),
            round: None,
            latest: None,
            measured: MeasuredBuckets::default(),
            report_rounds: ReportRounds::new(own),
        }
    }

    /// When [`advance`](Self::advance) is due at the latest.
    pub(crate) fn wake_at(&self) -> Instant {
        let due = self.history.due().min(self.check_at);
        let due = self.report_rounds.wake_at().map_or(due, |at| at.min(due));
        self.round.as_ref().map_or(due, |round| due.min(round.began + ROUND_TIMEOUT))
    }

    /// Answers a client from the latest overview, or lets it wait for a round.
    pub(crate) fn request(&mut self, shell: &mut Shell<'_>, viewer: Viewer) {
        let now = shell.now.monotonic;
        let is_current = |latest: &&Arc<Overview>| match viewer {
            Viewer::Task(_) => latest.is_current(now),
            Viewer::Native(_) => latest.is_current_for_command(now),
        };
        if let Some(latest) = self.latest.as_ref().filter(is_current) {
            return shell.answer(viewer, Some(latest));
        }
        let round = self.round.get_or_insert_with(|| shell.begin_round());
        if round.viewers.len() == VIEWERS_MAX {
            return shell.answer(viewer, None);
        }
        shell.links.counters.overview_rounds += u64::from(round.viewers.is_empty());
        round.viewers.push(viewer);
    }

    /// Answers a client with the reports of all members on a topic.
    pub(crate) fn reports(&mut self, shell: &mut Shell<'_>, topic: Topic, client: Waiter) {
        self.report_rounds.request(shell, topic, client);
    }

    /// Passes a new measurement of the disk's delay on to the members, if they need it.
    pub(crate) fn disk_delay_measured(&mut self, shell: &mut Shell<'_>, delay: Duration) {
        if self.delay_notices.take_due(shell.now.monotonic, delay) {
            shell.tell_disk_delay(delay);
        }
    }

    /// Handles a message if it belongs to a survey, and returns whether it does.
    pub(crate) fn receive(
        &mut self,
        shell: &mut Shell<'_>,
        from: NodeId,
        message: &PeerMessage,
    ) -> bool {
        if let PeerMessage::AskFigures { round } = *message
            && shell.is_member(from)
        {
            let json = serde_json::to_string(&self.figures(shell)).expect("figures are plain data");
            shell.links.tell(from, PeerMessage::Figures { round, json });
            return true;
        }
        if let Some((topic, round)) = Topic::of_question(message)
            && shell.is_member(from)
        {
            let json = topic.report(shell, &self.measured);
            shell.links.tell(from, PeerMessage::Figures { round, json });
            return true;
        }
        let PeerMessage::Figures { round: number, json } = message else { return false };
        self.report_rounds.receive(from, *number, json);
        if let Some(round) = self.round.as_mut().filter(|round| round.began.0 == *number)
            && round.awaited.remove(&from)
        {
            match serde_json::from_str(json) {
                Ok(figures) => drop(round.answers.insert(from, figures)),
                Err(error) => tracing::warn!(%from, %error, "a member's figures cannot be read"),
            }
        }
        true
    }

    /// Updates the history, and ends a round that is complete or out of time.
    pub(crate) fn advance(&mut self, shell: &mut Shell<'_>) {
        let now = shell.now.monotonic;
        self.measured.follow_settings(shell);
        self.measured.advance(now);
        self.report_rounds.advance(shell, &self.measured);
        if now >= self.history.due() {
            self.observe(shell);
        }
        if now >= self.check_at {
            self.begin_health_check(shell);
        }
        let is_over =
            |round: &mut Round| round.awaited.is_empty() || now >= round.began + ROUND_TIMEOUT;
        let Some(mut round) = self.round.take_if(is_over) else { return };
        round.answers.insert(self.own, self.figures(shell));
        let facts = self.facts(shell, round.began, round.answers);
        if round.is_health_check {
            self.timeline.add(&facts);
        }
        if round.viewers.is_empty() {
            // Judging a large ring takes milliseconds, which requests should not wait for.
            let findings = self.findings.clone();
            tokio::task::spawn_blocking(move || findings.update(&Overview::of(facts)));
            return;
        }
        let overview = Arc::new(Overview::of(facts));
        if round.is_health_check {
            self.findings.update(&overview);
        }
        for viewer in round.viewers {
            shell.answer(viewer, Some(&overview));
        }
        self.latest = Some(overview);
    }

    /// The first call only schedules a check, because a node that has just started has no links yet.
    fn begin_health_check(&mut self, shell: &mut Shell<'_>) {
        let members = u32::try_from(shell.members().count()).unwrap_or(u32::MAX);
        self.check_at =
            shell.now.monotonic + CHECK_INTERVAL.max(CHECK_INTERVAL_PER_MEMBER * members);
        if self.started_at.is_some() {
            self.round.get_or_insert_with(|| shell.begin_round()).is_health_check = true;
        }
        self.started_at.get_or_insert(shell.now.wall);
    }

    fn observe(&mut self, shell: &Shell<'_>) {
        self.disk.refresh(&self.engine);
        self.process.observe(shell.now.monotonic);
        if shell.native.has_hidden_buckets.swap(false, Ordering::Relaxed) {
            self.hid_buckets_at = Some(shell.now.monotonic);
        }
        shell.native.door.metrics().load().advance(shell.now.monotonic);
        self.history.observe(shell.now, self.own, shell.node, shell.totals());
    }

    fn figures(&mut self, shell: &Shell<'_>) -> Figures {
        self.observe(shell);
        let DiskState { free_bytes, stopped } = self.disk.latest();
        let report = shell.disk.report(shell.now.monotonic);
        let free_bytes_min = self.engine.reserved_bytes();
        let Backlog { refuses_deletes, has_damaged_files, .. } = self.engine.backlog();
        let overdue = shell.node.settled_age().saturating_sub(shell.node.settling_period());
        let endpoint = shell.peers.endpoint();
        let expiring = self.expiries.get().into_iter().flat_map(|all| all.near(shell.now.wall));
        let divergent = shell.node.divergent_keys().take(DIVERGENT_KEYS_MAX);
        let recent = self.history.figures(shell.now.monotonic);
        Figures {
            busiest_clients: shell.busiest_clients(&recent.traffic),
            process: Some(self.process.figures(shell.now.monotonic)),
            divergent_keys: divergent.map(|(name, _)| readable(&name)).collect(),
            expiring_certificates: expiring
                .map(|(name, left)| (name.into(), left.as_secs()))
                .collect(),
            copies: endpoint.as_deref().map(copies::refused).unwrap_or_default(),
            copy_refusal: endpoint.as_deref().and_then(copies::refusal),
            disk_full: refuses_deletes || report.is_full(free_bytes, free_bytes_min),
            refuses_deletes,
            has_damaged_files,
            disk_behind: report.is_behind,
            hits_sibling_limit: shell.keys.has_hit_sibling_limit(shell.now.monotonic),
            refuses_puts: report.refuses_puts,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            puts_stored: shell.node.counters().puts_stored,
            linearizable_requests: shell.node.counters().linearizable_requests,
            incomplete_copies: Some(shell.node.incomplete_copies().collect()),
            sizes: Some(crate::copy_sizes::of(shell.node)),
            large_copies: crate::copy_sizes::large(shell.node),
            index_builds: dynamo_overview::index_builds::IndexBuild::among(
                shell.node.index_builds(),
            ),
            shared_sizes: crate::copy_sizes::shared(self.own, shell.node),
            access: self.access.figures(),
            hid_buckets_seconds: (self.hid_buckets_at)
                .map(|at| shell.now.monotonic.saturating_since(at).as_secs()),
            forgotten_promises: shell.node.forgotten_promises().collect(),
            restarting_transfers: shell.node.restarting_transfers() as u64,
            uncompared_partitions: shell.node.uncompared_partitions() as u64,
            has_unverified_feeds: shell.node.has_unverified_feeds(),
            settling_overdue_seconds: overdue.as_secs(),
            zones: crate::zones::views(self.own, shell.node, shell.links),
            hint_bytes: shell.node.hint_bytes(),
            hint_bytes_max: self.hint_bytes_max,
            free_bytes,
            free_bytes_min,
            storage_stopped: stopped || shell.node.is_stopped(),
            buckets: self.measured.figures(shell),
            ..recent
        }
    }

    fn facts(
        &self,
        shell: &Shell<'_>,
        asked_at: Instant,
        mut answers: BTreeMap<NodeId, Figures>,
    ) -> Facts {
        let (node, time) = (shell.node, Time(shell.now.wall));
        let members = node.members().iter().map(|(id, member)| Member {
            id,
            name: member.details.name.clone(),
            zone: member.details.zone.to_string(),
            http_address: member.details.http_address.clone(),
            status: member.status,
            is_judged_down: node.liveness(id) == Liveness::Down,
            is_too_old: shell.links.reaches(id) && !node.may_ask(id, FIGURES_FORMAT),
            since: self.history.since(id).unwrap_or(time),
            figures: answers.remove(&id),
        });
        let mut members: Vec<Member> = members.collect();
        members.sort_by(|a, b| natural_order(&a.name).cmp(&natural_order(&b.name)));
        let mut buckets: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for (bucket, row) in node.buckets().rows().filter(|(_, row)| !row.is_removal) {
            let needs =
                Needs::of(&node.buckets().settings_for(row, node.replication()), row.policy);
            buckets.entry(needs).or_default().push(bucket.to_string());
        }
        let resizing = node.is_resizing().then(|| Resizing {
            sets: node.read_sets().map(|set| set.iter().collect()).collect(),
            planned: node.planned_replication(),
        });
        Facts {
            time,
            asked_at,
            own: self.own,
            members,
            ring: node.ring_view(),
            resizing,
            buckets,
            slas: node.buckets().slas().map(|(bucket, sla)| (bucket.to_string(), sla)).collect(),
            counts_copies_by_zone: node.counts_copies_by_zone(),
            transfers: node.transfers_view().transfers,
            transfer_seconds_left: self.history.transfer_seconds_left(shell.now.monotonic),
            events: self.history.events.iter().cloned().collect(),
            timeline: self.timeline.clone(),
            tools: self.tools,
            saw_return: self.history.saw_return,
        }
    }
}

impl Shell<'_> {
    fn begin_round(&mut self) -> Round {
        let began = self.now.monotonic;
        let awaited = self.ask_members(&PeerMessage::AskFigures { round: began.0 });
        Round {
            began,
            awaited,
            answers: BTreeMap::new(),
            viewers: Vec::new(),
            is_health_check: false,
        }
    }

    /// Sends a question to the connected members that can read it, and returns them.
    fn ask_members(&mut self, question: &PeerMessage) -> BTreeSet<NodeId> {
        let format = question.needs().format();
        let is_asked = |id: &NodeId| self.is_member(*id) && self.node.may_ask(*id, format);
        let asked: BTreeSet<NodeId> = self.links.nodes().filter(is_asked).collect();
        asked.iter().for_each(|member| self.links.tell(*member, question.clone()));
        asked
    }

    fn members(&self) -> impl Iterator<Item = (NodeId, &dynamo_membership::Member)> {
        self.node.members().iter().filter(|(_, member)| member.status != MemberStatus::Removed)
    }

    /// All requests since the start. A client's own mistake does not count as a failure.
    fn totals(&self) -> Traffic {
        let mut all = Traffic::default();
        for (series, histogram) in self.native.door.metrics().each() {
            if let Some(problem) = series.problem.filter(|_| series.outcome != Outcome::Invalid) {
                *all.problems.entry(problem.slug().to_owned()).or_default() += histogram.count();
            }
            if !series.is_read_or_write() {
                all.others += histogram.count();
                continue;
            }
            let buckets = histogram.buckets().map(|(bound, n)| (bound.as_micros() as u64, n));
            let mut faster = 0;
            for (bound, within) in buckets.chain([(UNBOUNDED, histogram.count())]) {
                *all.latencies.entry(bound).or_default() += within - faster;
                faster = within;
            }
        }
        all
    }

    /// Only the finding for failing requests needs them.
    fn busiest_clients(&self, recent: &Traffic) -> BTreeMap<String, f64> {
        if recent.failed() == 0 {
            return BTreeMap::new();
        }
        let clients = self.native.door.metrics().load().report(self.now.monotonic).clients;
        let busiest = clients.into_iter().take(BUSIEST_CLIENTS_MAX);
        busiest.filter_map(|row| Some((row.client?, row.requests_per_second))).collect()
    }

    fn is_member(&self, id: NodeId) -> bool {
        self.node.members().get(id).is_some_and(|member| member.status != MemberStatus::Removed)
    }

    /// Tells the members how long a write waits for this node's disk.
    fn tell_disk_delay(&mut self, delay: Duration) {
        let disk_delay_ms = u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
        let json =
            serde_json::to_string(&Unasked { disk_delay_ms }).expect("figures are plain data");
        let is_told = |id: &NodeId| self.is_member(*id) && self.node.may_ask(*id, UNASKED_FORMAT);
        let members: Vec<NodeId> = self.links.nodes().filter(is_told).collect();
        for member in members {
            self.links
                .tell(member, PeerMessage::Figures { round: UNASKED_ROUND, json: json.clone() });
        }
    }

    /// `None` refuses the client because too many are waiting.
    fn answer(&mut self, viewer: Viewer, overview: Option<&Arc<Overview>>) {
        match viewer {
            Viewer::Task(answer) => {
                let is_lost = answer.send(overview.cloned()).is_err();
                self.links.counters.replies_lost += u64::from(is_lost);
            }
            // The members ignore a removed node's questions. A refusal makes the client ask one of them.
            Viewer::Native(call) if overview.is_some_and(|it| it.is_of_removed_node()) => {
                let detail = AskError::Removed.to_string();
                let refusal = Failure::Invalid { reason: Invalid::Change, detail };
                self.native.reply(self.links, call, Reply::Failed(refusal));
            }
            Viewer::Native(call) => {
                let reply = overview.map_or_else(native::overloaded, |overview| {
                    let json = serde_json::to_string(&overview.aged(self.now.monotonic));
                    Reply::Overview(json.expect("an overview is plain data"))
                });
                self.native.reply(self.links, call, reply);
            }
        }
    }
}
