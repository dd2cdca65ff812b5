//! The faults that a script can cause in links, processes, disks and clocks.

use dynamo_checker::history::HostIndex;
use dynamo_protocol::{Column, rows};

use super::{Script, name};
use crate::disk::Crash;

impl Script {
    /// Cuts a node off from all others (`true`), or connects it again.
    pub fn isolate(&mut self, host: HostIndex, cut: bool) {
        for other in self.hosts().into_iter().filter(|other| *other != host) {
            self.cut(host, other, cut);
        }
    }

    /// Cuts two nodes off from each other (`true`), or connects them again.
    pub fn cut(&mut self, one: HostIndex, other: HostIndex, cut: bool) {
        let cluster = &mut self.cluster;
        for link in [(one, other), (other, one)] {
            cluster.network.set_cut(cluster.now, link, cut, &mut cluster.queue);
        }
    }

    /// Cuts a group of nodes off from all others (`true`), or connects it again.
    pub fn split(&mut self, group: &[HostIndex], cut: bool) {
        for other in self.hosts().into_iter().filter(|other| !group.contains(other)) {
            for host in group {
                self.cut(*host, other, cut);
            }
        }
    }

    /// Pauses a node: it handles nothing, and sends and receives nothing.
    pub fn pause(&mut self, host: HostIndex) {
        let cluster = &mut self.cluster;
        cluster.host(host).paused = true;
        cluster.network.set_paused(cluster.now, host, true, &mut cluster.queue);
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, host: HostIndex) {
        self.cluster.resume(host);
    }

    /// Ends a process. It starts again within seconds.
    pub fn crash(&mut self, host: HostIndex, crash: Crash) {
        self.sent_before += self.machine(host).map_or(0, |node| node.anti_entropy().records_sent);
        self.cluster.crash(host, crash);
    }

    /// Cuts the power of all nodes at once. They start again within seconds.
    pub fn power_cut(&mut self) {
        for host in self.cluster.host_indices() {
            self.cluster.crash(host, Crash::Power);
        }
    }

    /// Makes a node's row of a key unreadable; returns false if the node has no such row.
    pub fn damage(&mut self, host: HostIndex, key: &str) -> bool {
        let row = rows::object_key(&name(key));
        self.cluster.host(host).disk.damage(Column::Objects, row)
    }

    /// Ends a process and empties its disk. It starts again within seconds, and its shell knows of
    /// the loss. Does nothing if this method or [`Script::lose_disks`] has already destroyed a
    /// disk.
    pub fn lose_disk(&mut self, host: HostIndex) {
        self.cluster.lose_disk(host);
    }

    /// Destroys the disks of several nodes at once, as if they shared a machine. The nodes start
    /// again within seconds, and their shells know of the loss.
    pub fn lose_disks(&mut self, hosts: &[HostIndex]) {
        for host in hosts {
            self.cluster.destroy_disk(*host);
        }
    }

    /// Ends a process and empties its disk, and its shell does not know of the loss. This happens
    /// if the identity directory is lost too, and is restored from a copy.
    pub fn lose_disk_unnoticed(&mut self, host: HostIndex) {
        if self.cluster.crash(host, Crash::Power) {
            self.cluster.host(host).disk.wipe();
        }
    }

    /// Makes a disk slower by this factor.
    pub fn slow_disk(&mut self, host: HostIndex, times: u32) {
        self.cluster.host(host).disk.slowness = times;
    }

    /// Moves a node's wall clock ahead, or back if the number is negative.
    pub fn shift_clock(&mut self, host: HostIndex, seconds: i64) {
        self.cluster.host(host).wall.offset_microseconds += seconds * 1_000_000;
    }

    /// Restarts a node, and takes a snapshot of its machine with the memory of the new process.
    pub fn take_snapshot(&mut self, host: HostIndex) {
        self.cluster.take_snapshot(host);
    }

    /// Sets a node's disk and memory back to its snapshot.
    ///
    /// # Panics
    /// If no snapshot was taken.
    pub fn revert_to_snapshot(&mut self, host: HostIndex) {
        self.cluster.revert_to_snapshot(host);
    }
}
