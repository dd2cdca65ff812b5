//! Injects and removes the fault, and models what `dynamo-runtime` tells a node about it.

use core::time::Duration;
use std::collections::VecDeque;

use dynamo_checker::history::HostIndex;
use dynamo_protocol::{Event, Node};
use dynamo_types::Instant;

use super::scenario::Direction;
use super::{Fault, Run, Task};
use crate::disk::Crash;

/// How often a stopping node checks whether it is idle, as in `dynamo-runtime`.
const STOP_CHECK: Duration = Duration::from_millis(5);
/// A stopping node exits after this time even if it is busy, so that it is down before its restart.
const STOP_TIME_MAX: Duration = Duration::from_secs(4);
/// How often a disk's delay is reported, and the shortest delay that counts, as in `dynamo-runtime`.
const DISK_REVIEW: Duration = Duration::from_millis(100);

/// Measures how long the oldest store has waited for the bad node's disk.
#[derive(Debug, Default)]
pub(super) struct DiskWatch {
    /// When each unfinished store was submitted.
    submitted: VecDeque<Instant>,
    reported: Duration,
    is_review_scheduled: bool,
}

impl Run<'_> {
    pub(super) fn inject(&mut self) {
        let (bad, cluster) = (self.scenario.bad, &mut self.cluster);
        cluster.trace.line(cluster.now, || format!("FAULT {}", self.scenario));
        match self.scenario.fault {
            Fault::None => {}
            Fault::Stop => {
                cluster.deliver(bad, Event::Stopping);
                self.schedule(STOP_CHECK, Task::ExitIfIdle);
            }
            Fault::Kill => _ = cluster.end_process(bad, Crash::Process),
            Fault::Pause | Fault::ShortPause => cluster.pause(bad),
            Fault::SlowDisk => cluster.hosts[bad].disk.sync_delay = self.scenario.delay,
            Fault::HungDisk => cluster.hosts[bad].disk.sync_delay = self.scenario.duration,
            Fault::SlowLink => self.delay_links(self.scenario.delay),
            Fault::OneWayOut | Fault::OneWayIn | Fault::Partial => self.cut_links(true),
        }
    }

    pub(super) fn heal(&mut self) {
        let (bad, cluster) = (self.scenario.bad, &mut self.cluster);
        cluster.trace.line(cluster.now, || "HEAL".to_owned());
        match self.scenario.fault {
            Fault::None => {}
            Fault::Stop | Fault::Kill => cluster.start(bad),
            Fault::Pause | Fault::ShortPause => {
                cluster.hosts[bad].inbox.push_front(Event::LoopLag(self.scenario.duration));
                cluster.resume(bad);
            }
            Fault::SlowDisk | Fault::HungDisk => {
                cluster.hosts[bad].disk.sync_delay = Duration::ZERO
            }
            Fault::SlowLink => self.delay_links(Duration::ZERO),
            Fault::OneWayOut | Fault::OneWayIn | Fault::Partial => self.cut_links(false),
        }
    }

    fn delay_links(&mut self, delay: Duration) {
        for link in self.affected_links() {
            self.cluster.network.set_extra_delay(link, delay);
        }
    }

    fn cut_links(&mut self, cut: bool) {
        for link in self.affected_links() {
            self.cluster.links().set_cut(link, cut);
        }
    }

    fn affected_links(&self) -> Vec<(HostIndex, HostIndex)> {
        let (bad, peer) = (self.scenario.bad, self.scenario.peer);
        let others = self.cluster.peers(bad);
        others
            .filter(|other| self.scenario.fault != Fault::Partial || *other == peer)
            .flat_map(|other| match self.scenario.direction {
                Direction::Outgoing => vec![(bad, other)],
                Direction::Incoming => vec![(other, bad)],
                Direction::Both => vec![(bad, other), (other, bad)],
            })
            .collect()
    }

    pub(super) fn exit_if_idle(&mut self) {
        let is_idle =
            self.cluster.hosts[self.scenario.bad].machine.as_ref().is_none_or(Node::is_idle);
        if is_idle || self.cluster.now >= self.window.began + STOP_TIME_MAX {
            self.cluster.end_process(self.scenario.bad, Crash::Process);
            // The peers receive the node's last messages before they see the links close.
            self.schedule(self.cluster.options.network.delay_max, Task::CloseLinks);
        } else {
            self.schedule(STOP_CHECK, Task::ExitIfIdle);
        }
    }

    pub(super) fn close_links(&mut self) {
        for (from, to) in self.affected_links() {
            self.cluster.hang_up(from, to);
        }
    }

    /// Follows the bad disk's queue. Call it after every event: no event both adds and ends stores.
    pub(super) fn watch_disk(&mut self) {
        let (now, fault) = (self.cluster.now, self.scenario.fault);
        if !matches!(fault, Fault::SlowDisk | Fault::HungDisk) || now >= self.load_ends() {
            return;
        }
        let disk = &mut self.cluster.hosts[self.scenario.bad].disk;
        if fault == Fault::HungDisk && now >= self.window.began {
            disk.sync_delay = self.window.ended.saturating_since(now);
        }
        let (backlog, watch) = (disk.backlog(), &mut self.disk_watch);
        watch.submitted.drain(..watch.submitted.len().saturating_sub(backlog));
        watch.submitted.resize(backlog, now);
        if backlog == 0 {
            self.report_disk_delay(Duration::ZERO);
        } else if !core::mem::replace(&mut watch.is_review_scheduled, true) {
            self.schedule(DISK_REVIEW, Task::ReviewDisk);
        }
    }

    pub(super) fn review_disk(&mut self) {
        self.disk_watch.is_review_scheduled = false;
        if self.cluster.now < self.load_ends() {
            let oldest = self.disk_watch.submitted.front();
            let waited = oldest.map(|submitted| self.cluster.now.saturating_since(*submitted));
            self.report_disk_delay(
                waited.filter(|waited| *waited >= DISK_REVIEW).unwrap_or_default(),
            );
            self.watch_disk();
        }
    }

    /// Tells all nodes of a delay, and once of its end.
    fn report_disk_delay(&mut self, delay: Duration) {
        if core::mem::replace(&mut self.disk_watch.reported, delay).is_zero() && delay.is_zero() {
            return;
        }
        let bad = self.scenario.bad;
        let id = self.cluster.hosts[bad].id;
        self.cluster.trace.line(self.cluster.now, || format!("{bad} reports disk delay {delay:?}"));
        for host in self.cluster.host_indices() {
            self.cluster.call(host, |node, now| node.note_disk_delay(now, id, delay));
        }
    }
}
