//! The episodes in which a disk is lost or set back.
//!
//! A member starts from an image of any age on which N is at least 3, but only after other members have
//! met its later disk. If a lone replica starts empty, its disk returns or the operator forces. In
//! seeds that change N, the operator first destroys all old disks.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_checker::invariants::healed_cluster_serves;
use dynamo_messages::{Reply, Request};
use dynamo_types::PartitionId;

use super::Life;
use crate::disk::Crash;
use crate::markers::Marker;
use crate::run::Failure;

impl Life<'_> {
    /// Copies some of the disks that have no image. An image stays until an episode uses it.
    pub(super) fn take_images(&mut self) {
        for host in self.members.clone() {
            // A disk from the time when N was smaller may hold a lone replica, which would need no witness.
            let has_witnesses = self.can_spare_a_copy()
                && self.machine(host).is_none_or(|node| node.replication().get() >= 3);
            if has_witnesses && !self.has_image(host) && self.random.chance(500) {
                self.take_image(host);
            }
        }
    }

    pub(super) fn has_image(&self, host: HostIndex) -> bool {
        self.cluster.hosts[host].disk.has_old()
    }

    fn take_image(&mut self, host: HostIndex) {
        self.tell(format!("the disk of {host} is copied"));
        self.cluster.hosts[host].disk.put_aside();
    }

    pub(super) fn restore_image(&mut self, host: HostIndex) {
        self.tell(format!("the disk of {host} is set back"));
        let state = &mut self.cluster.hosts[host];
        state.disk.roll_back();
        state.disk_lost = false;
    }

    pub(super) fn wipe(&mut self, host: HostIndex, keeps_marker: bool) {
        self.tell(format!("the disk of {host} is lost, run marker kept: {keeps_marker}"));
        // The shell of a single first node that has grown takes an empty database for lost.
        let has_grown = self.cluster.options.founders == 1 && host == HostIndex(0);
        let state = &mut self.cluster.hosts[host];
        state.disk.wipe();
        state.disk_lost = keeps_marker || has_grown;
    }

    pub(super) fn lose_disk(&mut self, host: HostIndex) -> Result<(), Failure> {
        // Images of other disks then know this one by a process that its refill never hears of.
        if self.random.chance(500) {
            self.stop(host);
            self.start(host);
            self.await_rest()?;
            self.show_disk(host)?;
        }
        let keeps_marker = self.random.chance(750) || self.show_disk(host)?.is_empty();
        if keeps_marker && self.random.chance(500) {
            self.crash_under_load(host)?;
        } else {
            self.stop(host);
        }
        self.wipe(host, keeps_marker);
        self.cluster.markers.hit(Marker::LifeDiskLost);
        self.start(host);
        Ok(())
    }

    pub(super) fn set_disk_back(&mut self, host: HostIndex) -> Result<(), Failure> {
        if !self.has_image(host) {
            self.take_image(host);
        }
        if self.show_disk(host)?.is_empty() {
            return self.lose_disk(host);
        }
        self.stop(host);
        self.restore_image(host);
        self.cluster.markers.hit(Marker::LifeDiskSetBack);
        self.start(host);
        Ok(())
    }

    /// A witness of the later disk misses some writes. It is then the old disk's only fellow replica,
    /// while the other node with these writes is down.
    pub(super) fn set_disk_back_during_outage(&mut self, host: HostIndex) -> Result<(), Failure> {
        if !self.has_image(host) || self.random.chance(500) {
            self.take_image(host);
        }
        let mut witnesses = self.show_disk(host)?;
        if witnesses.is_empty() {
            return self.lose_disk(host);
        }
        let witness = witnesses.swap_remove(self.random.index(witnesses.len()));
        let (holder, keys) = (witnesses[0], self.all_keys());
        self.stop(witness);
        self.use_keys(&keys, None)?;
        self.stop(holder);
        self.stop(host);
        self.restore_image(host);
        self.cluster.markers.hit(Marker::SetBackDuringOutage);
        self.start(host);
        self.start(witness);
        // The promise begins once the old disk has reached a witness.
        self.wait(|life| {
            let is_linked = life.cluster.network.is_connected(host, witness);
            (!is_linked).then(|| format!("{host} and {witness} do not find each other"))
        })?;
        self.pass_up_to(Duration::from_secs(3));
        self.use_keys(&keys, None)?;
        self.start(holder);
        Ok(())
    }

    /// Writes to one of a node's partitions, and waits for the node's report of that. Returns the other
    /// replicas, which have now met the present disk; none if the node holds no partition.
    fn show_disk(&mut self, host: HostIndex) -> Result<Vec<HostIndex>, Failure> {
        let Some(&key) = self.keys_of(host).first() else { return Ok(Vec::new()) };
        if self.use_keys(&[key], Some(host))? == 0 {
            let detail = format!("{host} takes no write in partition {key}, although all is well");
            return Err(Failure::new(healed_cluster_serves::NAME, detail));
        }
        self.cluster.pass(3 * self.cluster.options.timing.checkpoint_interval);
        let mut others = self.replicas_of(key, host);
        others.retain(|other| *other != host);
        Ok(others)
    }

    fn keys_of(&self, host: HostIndex) -> Vec<usize> {
        let mut keys = self.all_keys();
        keys.retain(|key| self.replicas_of(*key, host).contains(&host));
        keys
    }

    fn replicas_of(&self, key: usize, asked: HostIndex) -> Vec<HostIndex> {
        let partition = PartitionId(u16::try_from(key).expect("few partitions"));
        let node = self.machine(asked).expect("members run at rest");
        self.cluster.replicas_known_by(node, partition)
    }

    /// A forced copy has forgotten its deletes, so it takes any version that an old disk offers. Such disks
    /// exist if N was greater, and the manual tells the operator to destroy them.
    fn destroy_old_copies(&mut self) {
        if let Some(returned) = self.returned.take() {
            self.stop(returned);
        }
        for host in self.cluster.host_indices() {
            self.cluster.hosts[host].disk.discard_old();
        }
        for host in self.removed.clone() {
            self.wipe(host, true);
        }
        self.cluster.pass(self.cluster.options.timing.request_timeout);
    }

    /// With N = 1, a node starts without its disk. It must give no wrong answer until the disk returns,
    /// or until the operator gives its keys up by force.
    pub(super) fn lose_only_copy(&mut self, host: HostIndex) -> Result<(), Failure> {
        let (own, all) = (self.keys_of(host), self.all_keys());
        self.stop(host);
        // The image needs all that the node has acknowledged, and that is synced.
        self.cluster.hosts[host].disk.crash(Crash::Power);
        self.cluster.hosts[host].disk.put_aside();
        self.wipe(host, true);
        let is_alone = self.random.chance(500);
        self.isolate(host, is_alone);
        self.start(host);
        self.await_start(host)?;
        if is_alone {
            let mut foreign = all.clone();
            foreign.retain(|key| !own.contains(key));
            self.use_keys(&foreign, Some(host))?;
            self.use_keys(&own, Some(host))?;
            self.isolate(host, false);
        }
        self.pass_up_to(Duration::from_secs(5));
        self.use_keys(&all, None)?;
        if self.random.chance(600) {
            self.stop(host);
            self.restore_image(host);
            self.cluster.markers.hit(Marker::OnlyCopyReturned);
            self.start(host);
            return Ok(());
        }
        self.cluster.hosts[host].disk.discard_old();
        if own.is_empty() {
            return Ok(());
        }
        self.give_keys_up(&own)?;
        if self.cluster.greatest_replication() > 1 {
            self.destroy_old_copies();
        }
        self.cluster.markers.hit(Marker::OnlyCopyGivenUp);
        // An operator forces only once the node has heard from the others.
        self.wait(|life| life.disagreement())?;
        self.wait(|life| {
            let request = Request::ForceMoves { given_up: Vec::new(), commit: true };
            let reply = life.cluster.ask_one(host, request);
            (!matches!(reply, Some(Reply::Plan(_)))).then(|| format!("force gets {reply:?}"))
        })?;
        self.tell(format!("the operator has forced at {host}"));
        Ok(())
    }
}
