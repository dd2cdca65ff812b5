//! What this node remembers of the recent past. It looks at its own state once a second, and sends
//! nothing for that.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dynamo_membership::{Liveness, MemberStatus};
use dynamo_overview::facts::{Event, Time};
use dynamo_overview::figures::{Backlog, Figures, Traffic};
use dynamo_overview::fills::{GainMeter, STALLED_AFTER};
use dynamo_protocol::Node;
use dynamo_types::{Instant, NodeId, Now};

/// Enough events to retell an incident. The log has the older ones.
const EVENTS_MAX: usize = 50;
/// With one sample a second, rates are averages of ten seconds.
const SAMPLES_MAX: usize = 11;
const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// Failures that are further apart than this are separate incidents.
const FAILURES_APART: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct History {
    requests: RecentRequests,
    members: BTreeMap<NodeId, Seen>,
    incomplete: Progress,
    unsettled: Progress,
    gains: GainMeter,
    /// Records that anti-entropy had sent or stored at the last observation.
    records_exchanged: u64,
    /// The newest first.
    pub(crate) events: VecDeque<Event>,
    /// Whether any member has come back after it was away.
    pub(crate) saw_return: bool,
}

impl History {
    /// When [`observe`](Self::observe) is due.
    pub(crate) fn due(&self) -> Instant {
        self.requests.due()
    }

    /// Notes what has changed. `totals` counts all requests since the start.
    pub(crate) fn observe(&mut self, now: Now, own: NodeId, node: &Node, totals: Traffic) {
        let is_sample_due = now.monotonic >= self.due();
        self.requests.observe(now.monotonic, totals);
        self.observe_members(now, own, node);

        // One large partition can take minutes, so records in transit count as progress too.
        // So does the pause that a maximum repair rate imposes after them.
        let counters = node.anti_entropy();
        let records = counters.records_sent + counters.pieces_stored;
        let is_busy = std::mem::replace(&mut self.records_exchanged, records) != records
            || node.is_anti_entropy_rate_limited();
        let unsettled = node.unsettled_partitions() as u64;
        match (self.unsettled.count, unsettled) {
            (0, 1..) => self.note(now, "Transfers began".into()),
            (1.., 0) => self.note(now, "Transfers ended".into()),
            _ => {}
        }
        self.unsettled.observe(now.monotonic, unsettled, is_busy);
        self.incomplete.observe(now.monotonic, node.incomplete_partitions() as u64, is_busy);
        if self.incomplete.count == 0 && unsettled == 0 && node.uncompared_partitions() == 0 {
            self.gains = GainMeter::default();
        } else if is_sample_due {
            self.gains.observe(now.monotonic, crate::copy_sizes::of(node), counters.pieces_stored);
        }
    }

    /// The figures as of the last observation, without those of the disk and the settings.
    pub(crate) fn figures(&self, now: Instant) -> Figures {
        let mut figures = Figures {
            incomplete_partitions: self.incomplete.backlog(now),
            unsettled_partitions: self.unsettled.backlog(now),
            gain: self.gains.gain(),
            ..self.requests.figures()
        };
        for (id, seen) in &self.members {
            if seen.hints.count > 0 {
                figures.hints.insert(id.0, seen.hints.backlog(now));
            }
            if seen.has_stopped_answering {
                figures.unanswering.insert(id.0);
            }
            if seen.missing_link.count > 0 {
                figures.unlinked.insert(id.0, seen.missing_link.backlog(now).stalled_seconds);
            }
        }
        figures
    }

    pub(crate) fn transfer_seconds_left(&self, now: Instant) -> Option<u64> {
        self.unsettled.seconds_left(now)
    }

    /// When a member last went away or came back, or else when this node first saw it.
    pub(crate) fn since(&self, member: NodeId) -> Option<Time> {
        self.members.get(&member).map(|seen| seen.since)
    }

    fn observe_members(&mut self, now: Now, own: NodeId, node: &Node) {
        let is_start = self.members.is_empty();
        let unreachable = node.unreachable_members();
        let hints: BTreeMap<_, _> = node.hints().collect();
        for (id, member) in node.members().iter() {
            let is_linked = !unreachable.contains(&id);
            let is_down = node.liveness(id) == Liveness::Down;
            let seen = self.members.entry(id).or_insert_with(|| Seen::new(now));
            let rows = hints.get(&id).map_or(0, |hints| hints.rows);
            seen.hints.observe(now.monotonic, rows, !is_linked || node.is_handoff_rate_limited(id));
            seen.missing_link.observe(now.monotonic, u64::from(!is_linked), is_down);
            seen.has_stopped_answering = node.has_stopped_answering(id);

            let status = seen.change_status(member.status).filter(|_| !is_start);
            let presence = match (is_down, is_linked) {
                _ if member.status == MemberStatus::Removed => None,
                (true, _) => seen.change_presence(now, Presence::Down),
                (false, true) => seen.change_presence(now, Presence::Linked),
                (false, false) => seen.change_presence(now, Presence::Unlinked),
            };
            self.saw_return |= seen.arrivals > 1;
            let start = (is_start && id == own).then_some("started");
            for change in [start, status, presence].into_iter().flatten() {
                self.note(now, format!("{} {change}", member.details.name));
            }
        }
    }

    fn note(&mut self, now: Now, text: String) {
        self.events.truncate(EVENTS_MAX - 1);
        self.events.push_front(Event { time: Time(now.wall), text });
    }
}

/// One member at the last observation.
#[derive(Debug)]
struct Seen {
    status: Option<MemberStatus>,
    /// `None` until the member is first linked or judged down.
    presence: Option<Presence>,
    /// How often the member became linked.
    arrivals: u64,
    since: Time,
    hints: Progress,
    missing_link: Progress,
    has_stopped_answering: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Linked,
    Unlinked,
    Down,
}

impl Seen {
    fn new(now: Now) -> Self {
        let (hints, missing_link) = Default::default();
        Self {
            status: None,
            presence: None,
            arrivals: 0,
            has_stopped_answering: false,
            since: Time(now.wall),
            hints,
            missing_link,
        }
    }

    /// Returns the event's text, if the status is new.
    fn change_status(&mut self, status: MemberStatus) -> Option<&'static str> {
        (self.status.replace(status) != Some(status)).then_some(match status {
            MemberStatus::Joining => "asked to join",
            MemberStatus::Active => "became a member",
            MemberStatus::Leaving => "began to leave",
            MemberStatus::Removed => "was removed",
        })
    }

    /// Returns the event's text, if the change is worth reporting.
    fn change_presence(&mut self, now: Now, presence: Presence) -> Option<&'static str> {
        let event = match (self.presence, presence) {
            _ if self.presence == Some(presence) => return None,
            // The first link after a start takes a moment.
            (None | Some(Presence::Down), Presence::Unlinked) => return None,
            (None, Presence::Linked) => None,
            (_, Presence::Linked) if self.arrivals == 0 => Some("came up"),
            (_, Presence::Linked) => Some("was back"),
            (_, Presence::Unlinked) => Some("did not answer"),
            (_, Presence::Down) => Some("was judged down"),
        };
        self.arrivals += u64::from(presence == Presence::Linked);
        if [self.presence.replace(presence), Some(presence)].contains(&Some(Presence::Linked)) {
            self.since = Time(now.wall);
        }
        event
    }
}

/// A count that should fall to 0, and when it last made progress.
#[derive(Debug)]
struct Progress {
    count: u64,
    at: Instant,
    /// When the count last rose, and to what.
    peak: (Instant, u64),
}

impl Default for Progress {
    fn default() -> Self {
        Self { count: 0, at: Instant::ZERO, peak: (Instant::ZERO, 0) }
    }
}

impl Progress {
    /// With `is_excused`, the time until now does not count as a stall.
    fn observe(&mut self, now: Instant, count: u64, is_excused: bool) {
        if is_excused || self.count == 0 || count < self.count {
            self.at = now;
        }
        if count > self.count {
            self.peak = (now, count);
        }
        self.count = count;
    }

    /// An estimate from the pace since the peak. `None` before any progress, during a stall, and at
    /// the end.
    fn seconds_left(&self, now: Instant) -> Option<u64> {
        if now.saturating_since(self.at) >= STALLED_AFTER {
            return None;
        }
        let (since, peak) = self.peak;
        let seconds = now.saturating_since(since).as_secs();
        (seconds * self.count).checked_div(peak - self.count).filter(|left| *left > 0)
    }

    fn backlog(&self, now: Instant) -> Backlog {
        Backlog { count: self.count, stalled_seconds: now.saturating_since(self.at).as_secs() }
    }
}

#[derive(Debug, Default)]
struct RecentRequests {
    /// Totals since the start, the oldest first.
    samples: VecDeque<(Instant, Traffic)>,
    /// The first and the latest failure of the current incident.
    failing: Option<(Instant, Instant)>,
}

impl RecentRequests {
    fn due(&self) -> Instant {
        self.samples.back().map_or(Instant::ZERO, |(at, _)| *at + SAMPLE_EVERY)
    }

    fn observe(&mut self, now: Instant, totals: Traffic) {
        if now < self.due() {
            return;
        }
        self.failing.take_if(|(_, latest)| now > *latest + FAILURES_APART);
        if self.samples.back().is_some_and(|(_, before)| before.failed() < totals.failed()) {
            self.failing.get_or_insert((now, now)).1 = now;
        }
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_front();
        }
        self.samples.push_back((now, totals));
    }

    fn figures(&self) -> Figures {
        let Some(((from, before), (to, after))) = self.samples.front().zip(self.samples.back())
        else {
            return Figures::default();
        };
        let failing = self.failing.map(|(first, latest)| latest.saturating_since(first));
        Figures {
            traffic: after.clone().minus(before),
            traffic_seconds: to.saturating_since(*from).as_secs_f64(),
            failing_seconds: failing.unwrap_or_default().as_secs(),
            ..Figures::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(number)
    }

    #[test]
    fn a_backlog_is_stalled_since_it_last_shrank_or_had_an_excuse() {
        let mut progress = Progress::default();
        for (at, count, is_excused, stalled) in
            [(5, 9, false, 0), (8, 12, false, 3), (9, 11, false, 0), (20, 11, true, 0)]
        {
            progress.observe(second(at), count, is_excused);
            assert_eq!(progress.backlog(second(at)).stalled_seconds, stalled, "at {at}");
        }
    }

    #[test]
    fn the_time_left_follows_the_pace_since_the_work_last_grew() {
        let mut progress = Progress::default();
        for (at, count, left) in [(5, 100, None), (15, 80, Some(40)), (16, 90, None), (30, 0, None)]
        {
            progress.observe(second(at), count, false);
            assert_eq!(progress.seconds_left(second(at)), left, "at {at}");
        }
    }

    #[test]
    fn stalled_work_has_no_time_left() {
        let mut progress = Progress::default();
        progress.observe(second(0), 100, false);
        progress.observe(second(1), 50, false);
        assert_eq!([10, 11].map(|at| progress.seconds_left(second(at))), [Some(10), None]);
    }

    #[test]
    fn rates_cover_ten_seconds_and_an_incident_ends_after_a_pause() {
        let mut requests = RecentRequests::default();
        let mut look = |at: u64| {
            let problems = [("overloaded".to_owned(), at.min(15))].into();
            let latencies = [(500, at * 7)].into();
            requests.observe(second(at), Traffic { latencies, problems, others: 0 });
            let figures = requests.figures();
            let rate = figures.per_second(figures.traffic.requests());
            (rate, figures.traffic.failed(), figures.failing_seconds)
        };
        let seen: Vec<_> = (0..=25).map(&mut look).collect();
        assert_eq!([seen[15], seen[20], seen[25]], [(7.0, 10, 14), (7.0, 5, 14), (7.0, 0, 0)]);
    }
}
