//! How native clients limit the timestamps of their puts and deletes, and how wrong the nodes' clocks are.

use core::time::Duration;
use std::collections::BTreeMap;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{ClockReading, Reply, Request, TIME_LIMITS_FROM, TimeLimit};
use dynamo_types::{Instant, WallTime};

use super::attempts::Sender;
use super::{Answer, Cluster};

/// As in the real client.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// What the native clients know of the nodes' clocks. They share one connection to each node.
#[derive(Debug, Default)]
pub(super) struct NodeClocks {
    readings: BTreeMap<HostIndex, ClockReading>,
    /// The time of the last question to each node.
    questions: BTreeMap<HostIndex, Instant>,
    /// The least and the greatest error so far in microseconds, of the wall clocks and of the nodes' cluster times.
    errors: [Option<(i64, i64)>; 2],
}

impl Cluster {
    /// Asks a node for its time, unless that was done recently or the node would not understand.
    pub(super) fn refresh_clock(&mut self, host: HostIndex) {
        let asked = self.node_clocks.questions.get(&host);
        if self.hosts[host].newest >= TIME_LIMITS_FROM
            && asked.is_none_or(|at| self.now >= *at + READ_INTERVAL)
        {
            self.send_as(Sender::ClockReader(self.now), host, Request::Time);
            self.node_clocks.questions.insert(host, self.now);
        }
    }

    pub(super) fn time_answered(&mut self, host: HostIndex, asked: Instant, answer: &Answer) {
        let NodeClocks { readings, questions, .. } = &mut self.node_clocks;
        if let Answer::Reply(Reply::Time(time)) = answer
            && questions[&host] == asked
        {
            let new = ClockReading::new(asked, *time, self.now);
            readings.entry(host).and_modify(|old| *old = old.updated(new)).or_insert(new);
        }
    }

    /// The time limit of a native client's attempt, and how long the client waits before it sends the attempt.
    pub(super) fn limit_attempt(
        &mut self,
        client: usize,
        host: HostIndex,
        is_retry: bool,
    ) -> (Option<WallTime>, Duration) {
        self.refresh_clock(host);
        let readings = &self.node_clocks.readings;
        let clock = readings.get(&host).or(readings.values().next()).copied();
        let clock = clock.filter(|_| self.hosts[host].newest >= TIME_LIMITS_FROM);
        let Some(operation) = self.clients[client].current.as_mut() else {
            return (None, Duration::ZERO);
        };
        let (now, earlier) = (self.now, operation.time_limit.filter(|_| is_retry));
        let sent = earlier.map_or(now, |limit| limit.passed_at().max(now));
        if !is_retry {
            operation.time_limit = clock
                .map(|clock| TimeLimit::of_first_attempt(clock, now, operation.failover_after));
        } else if let Some((earlier, clock)) = earlier.zip(clock) {
            operation.time_limit = Some(earlier.of_next_attempt(clock, sent));
        }
        (clock.and(operation.time_limit).map(TimeLimit::time), sent.saturating_since(now))
    }

    /// Adds the errors of a node's clocks to the evidence. Call it right after the node has handled an event.
    pub(super) fn note_clock_errors(&mut self, host: HostIndex) {
        let state = &self.hosts[host];
        let Some(machine) = &state.machine else { return };
        let right = self.right_time().0.cast_signed();
        // Until a node has read a majority of the clocks, its own clock is all that it has. Counting that
        // time would let one wrong clock excuse every write of the run.
        let cluster_time = machine.clock_offset(state.id).map(|_| machine.cluster_time().latest);
        let times = [Some(state.wall.at(self.now)), cluster_time];
        for (time, seen) in times.into_iter().zip(&mut self.node_clocks.errors) {
            let Some(ahead) = time.map(|time| time.0.cast_signed() - right) else { continue };
            let (least, most) = seen.get_or_insert((ahead, ahead));
            (*least, *most) = (ahead.min(*least), ahead.max(*most));
        }
        let spreads =
            self.node_clocks.errors.iter().flatten().map(|(low, high)| high.abs_diff(*low));
        self.evidence.clock_error = Duration::from_micros(spreads.min().unwrap_or(0));
    }
}
