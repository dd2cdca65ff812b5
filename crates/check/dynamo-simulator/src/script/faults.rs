//! The faults that a script can cause in links, processes, disks and clocks.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_protocol::{Column, rows};
use dynamo_types::{Format, ObjectName};

use super::{Script, name};
use crate::disk::Crash;

impl Script {
    /// Cuts a node off from all others (`true`), or connects it again.
    pub fn isolate(&mut self, host: HostIndex, cut: bool) {
        self.split(&[host], cut);
    }

    /// Cuts two nodes off from each other (`true`), or connects them again.
    pub fn cut(&mut self, one: HostIndex, other: HostIndex, cut: bool) {
        self.cut_between(&[one], &[other], cut);
    }

    /// Cuts a group of nodes off from all others (`true`), or connects it again.
    pub fn split(&mut self, group: &[HostIndex], cut: bool) {
        let mut others = self.hosts();
        others.retain(|other| !group.contains(other));
        self.cut_between(group, &others, cut);
    }

    fn cut_between(&mut self, group: &[HostIndex], others: &[HostIndex], cut: bool) {
        for other in others {
            for host in group {
                self.cluster.links().set_cut_both_ways((*host, *other), cut);
            }
        }
        self.finish_step();
    }

    /// Pauses a node: it handles nothing, and sends and receives nothing.
    pub fn pause(&mut self, host: HostIndex) {
        self.cluster.pause(host);
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, host: HostIndex) {
        self.cluster.resume(host);
    }

    /// Ends a process. It starts again within seconds.
    pub fn crash(&mut self, host: HostIndex, crash: Crash) {
        self.sent_before +=
            self.cluster.machine(host).map_or(0, |node| node.anti_entropy().records_sent);
        self.cluster.crash(host, crash);
    }

    /// Kills a process and starts it again at once.
    pub fn restart(&mut self, host: HostIndex) {
        self.crash(host, Crash::Process);
        self.start(host);
    }

    /// Restarts all nodes with the newest program, and waits until they use its format.
    ///
    /// # Panics
    /// If the nodes do not run an old release, or if the format does not rise.
    pub fn upgrade(&mut self) {
        self.cluster.install_new_program();
        let hosts = self.hosts();
        hosts.iter().for_each(|host| self.restart(*host));
        let second = Duration::from_secs(1);
        let has_risen =
            |script: &Self| hosts.iter().all(|host| script.disk(*host).format == Format::NEWEST);
        let within = self.cluster.options.timing.return_window + 60 * second;
        assert!(self.wait_for(within, second, has_risen));
    }

    /// Lets time pass until a node that lacks some peers has stopped waiting for them.
    ///
    /// # Panics
    /// If that takes longer than protocol rule 11 allows.
    pub fn await_start(&mut self, host: HostIndex) {
        let (within, step) = (Duration::from_secs(3), Duration::from_millis(100));
        assert!(self.wait_for(within, step, |script| !script.node(host).is_starting()));
    }

    /// Restarts a node under the address `m<site>.<its first address>`.
    pub fn restart_elsewhere(&mut self, host: HostIndex, site: u32) {
        self.cluster.hosts[host].address_changes = site;
        self.restart(host);
    }

    /// Restarts a node, whose shell reports at every start that the disk has lost writes, until the
    /// node records that.
    pub fn restart_after_loss(&mut self, host: HostIndex) {
        self.cluster.hosts[host].disk_lost = true;
        self.restart(host);
    }

    /// Copies the synced rows of a node's disk, for [`Script::restore`].
    pub fn back_up(&mut self, host: HostIndex) {
        self.cluster.hosts[host].disk.put_aside();
    }

    /// Restarts a node with the copy of its disk. Its shell does not know of the loss.
    pub fn restore(&mut self, host: HostIndex) {
        self.crash(host, Crash::Process);
        self.cluster.hosts[host].disk.roll_back();
        self.start(host);
    }

    fn start(&mut self, host: HostIndex) {
        self.cluster.start(host);
        self.finish_step();
    }

    /// Cuts the power of all nodes at once. They start again within seconds.
    pub fn power_cut(&mut self) {
        for host in self.cluster.host_indices() {
            self.cluster.crash(host, Crash::Power);
        }
    }

    /// Makes a node's row of a key unreadable; returns false if the node has no such row.
    pub fn damage(&mut self, host: HostIndex, key: &str) -> bool {
        self.damage_row(host, Column::Objects, rows::object_key(&name(key)))
    }

    /// Makes any row unreadable; returns false if the node has no such row.
    pub fn damage_row(&mut self, host: HostIndex, column: Column, row: Bytes) -> bool {
        self.cluster.hosts[host].disk.damage(column, row)
    }

    /// Removes an object's row without a trace, as a rebuild of the database may. False if there is none.
    pub fn vanish_row(&mut self, host: HostIndex, row: &Bytes) -> bool {
        self.cluster.vanish(host, row)
    }

    /// Puts bytes onto a node's disk as the row of an object.
    pub fn plant_row(&mut self, host: HostIndex, name: &ObjectName, value: Bytes) {
        self.cluster.hosts[host].disk.plant(Column::Objects, rows::object_key(name), value);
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
            self.cluster.hosts[host].disk.wipe();
        }
    }

    /// Makes a disk slower by this factor.
    pub fn slow_disk(&mut self, host: HostIndex, times: u32) {
        self.cluster.hosts[host].disk.slowness = times;
    }

    /// Moves a node's wall clock ahead, or back if the number is negative.
    pub fn shift_clock(&mut self, host: HostIndex, seconds: i64) {
        self.cluster.hosts[host].wall.offset_microseconds += seconds * 1_000_000;
    }

    /// Sets a node's wall clock this far ahead of the right time.
    ///
    /// # Panics
    /// If that is more than some hundred thousand years.
    pub fn set_clock_ahead(&mut self, host: HostIndex, ahead: Duration) {
        let ahead = i64::try_from(ahead.as_micros()).expect("63 bits of microseconds");
        self.cluster.hosts[host].wall.offset_microseconds = ahead;
    }

    /// Restarts a node, and takes a snapshot of its machine with the memory of the new process.
    pub fn take_snapshot(&mut self, host: HostIndex) {
        self.cluster.take_snapshot(host);
        self.finish_step();
    }

    /// Sets a node's disk and memory back to its snapshot.
    ///
    /// # Panics
    /// If no snapshot was taken.
    pub fn revert_to_snapshot(&mut self, host: HostIndex) {
        self.cluster.revert_to_snapshot(host);
        self.finish_step();
    }
}
