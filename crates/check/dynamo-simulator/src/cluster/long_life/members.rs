//! The episodes in which nodes join, leave, move and return, and in which settings change.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::MemberStatus;
use dynamo_messages::{ClusterChange, Reply, Request};
use dynamo_types::{Bucket, BucketSettings, Profile, Replication};

use super::Life;
use super::keys::BUCKET;
use crate::cluster::shells::key_of;
use crate::markers::Marker;
use crate::run::Failure;

/// The buckets whose settings the operator and the removed nodes change.
pub(super) const BUCKETS: [&str; 2] = [BUCKET, "sessions"];

impl Life<'_> {
    pub(super) fn grow(&mut self) -> Result<(), Failure> {
        let new = self.add_node()?;
        self.commit(&[ClusterChange::Join { node: self.id_of(new) }])?;
        self.members.push(new);
        Ok(())
    }

    /// Gives every key another number of copies. Most episodes need three, so that number is the likeliest.
    pub(super) fn resize(&mut self) -> Result<(), Failure> {
        let mut sizes = Vec::from([1, 2, 3, 3, 3, 4]);
        sizes.retain(|n| usize::from(*n) <= self.members.len() && *n != self.replication.get());
        self.replication = Replication::new(*self.random.pick(&sizes)).expect("from 1 to 7");
        self.cluster.note_named_replication(Some(self.replication));
        self.cluster.markers.hit(Marker::LifeResized);
        self.commit_plan(&[], Some(self.replication))
    }

    pub(super) fn replace_running(&mut self, old: HostIndex) -> Result<(), Failure> {
        let new = self.add_node()?;
        let join = ClusterChange::Join { node: self.id_of(new) };
        self.commit(&[join, ClusterChange::Leave { node: self.id_of(old) }])?;
        self.members.push(new);
        self.disturb()?;
        self.use_busy_keys()?;
        self.note_removal(old)?;
        self.stop(old);
        self.cluster.markers.hit(Marker::RunningNodeReplaced);
        self.revoke_sometimes(old)
    }

    pub(super) fn replace_dead(&mut self, old: HostIndex) -> Result<(), Failure> {
        if self.random.chance(300) {
            self.crash_under_load(old)?;
        } else {
            self.stop(old);
        }
        let new = self.add_node()?;
        let join = ClusterChange::Join { node: self.id_of(new) };
        self.commit(&[join, ClusterChange::Remove { node: self.id_of(old) }])?;
        self.members.push(new);
        self.note_removal(old)?;
        self.cluster.markers.hit(Marker::DeadNodeReplaced);
        self.revoke_sometimes(old)
    }

    fn id_of(&self, host: HostIndex) -> String {
        self.nodes[host].node.to_string()
    }

    /// Makes and starts a node, and waits until the members list it.
    fn add_node(&mut self) -> Result<HostIndex, Failure> {
        let host = HostIndex(u8::try_from(self.nodes.len()).expect("few nodes"));
        let mut info = self.cluster.spare_info(host).expect("a spare node for each replacement");
        if !self.removed.is_empty() && self.random.chance(600) {
            let name = &self.nodes[self.random.pick(&self.removed).index()].name;
            if self.members.iter().all(|member| self.nodes[member.index()].name != *name) {
                info.name.clone_from(name);
                self.cluster.markers.hit(Marker::NameReused);
            }
        }
        self.nodes.push(info);
        self.give_address(host);
        // The manual asks for seeds only if no first member is still at its address.
        let mut founders = self.running_members().into_iter().filter_map(|member| {
            self.cluster.config.members.get(member.index()).zip(self.nodes.get(member.index()))
        });
        if !founders.any(|(first, now)| first.address == now.address) {
            self.cluster.markers.hit(Marker::JoinedBySeedsAlone);
            self.update_seeds(host);
        }
        self.start(host);
        self.await_status(host, MemberStatus::Joining)?;
        Ok(host)
    }

    /// Gives a node that does not run a new address, or that of another node that does not run.
    fn give_address(&mut self, host: HostIndex) {
        let mut free: Vec<String> = self.nodes.iter().map(|node| node.address.clone()).collect();
        free.extend(self.cluster.config.members.iter().map(|first| first.address.clone()));
        free.retain(|address| !self.is_in_use(address) && *address != self.nodes[host].address);
        self.nodes[host].address = if !free.is_empty() && self.random.chance(400) {
            self.cluster.markers.hit(Marker::AddressReused);
            self.random.pick(&free).clone()
        } else {
            format!("a{}:7100", self.story.len())
        };
        let info = self.nodes[host].clone();
        self.tell(format!("{host} is {:016x}, {} at {}", info.node.0, info.name, info.address));
        self.cluster.shells[host].address.clone_from(&info.address);
        if let Some(spare) = self.cluster.spares.iter_mut().find(|spare| spare.node == info.node) {
            (spare.name, spare.address) = (info.name, info.address);
        }
    }

    fn is_in_use(&self, address: &str) -> bool {
        let mut nodes = self.cluster.host_indices().zip(&self.nodes);
        nodes.any(|(host, node)| node.address == address && self.machine(host).is_some())
    }

    /// Waits until all running members list a node with this status.
    fn await_status(&mut self, host: HostIndex, status: MemberStatus) -> Result<(), Failure> {
        let id = self.nodes[host].node;
        self.wait(|life| {
            life.running_members().into_iter().find_map(|member| {
                let listed = life.machine(member)?.members().get(id).map(|known| known.status);
                (listed != Some(status))
                    .then(|| format!("{member} lists {host} as {listed:?}, not as {status:?}"))
            })
        })
    }

    fn note_removal(&mut self, host: HostIndex) -> Result<(), Failure> {
        self.await_status(host, MemberStatus::Removed)?;
        self.members.retain(|member| *member != host);
        self.removed.push(host);
        Ok(())
    }

    fn commit(&mut self, changes: &[ClusterChange]) -> Result<(), Failure> {
        self.commit_plan(changes, None)
    }

    /// Tries the members until one has planned and committed the changes.
    fn commit_plan(
        &mut self,
        changes: &[ClusterChange],
        n: Option<Replication>,
    ) -> Result<(), Failure> {
        self.wait(|life| {
            let host = life.any_member();
            let reply = life.commit_at(host, changes, n);
            let is_committed = matches!(&reply, Some(Reply::Plan(view)) if view.committed);
            if is_committed {
                life.tell(format!("{host} commits {changes:?}, {n:?}"));
            }
            (!is_committed).then(|| format!("{host} answers {changes:?} with {reply:?}"))
        })
    }

    fn commit_at(
        &mut self,
        host: HostIndex,
        changes: &[ClusterChange],
        n: Option<Replication>,
    ) -> Option<Reply> {
        let changes = changes.to_vec();
        let plan = Request::PlanChange { changes: changes.clone() };
        match self.cluster.ask_one(host, plan.for_replication(n))? {
            Reply::Plan(view) => {
                let commit = Request::CommitChange { changes, plan: view.plan };
                self.cluster.ask_one(host, commit.for_replication(n))
            }
            refusal => Some(refusal),
        }
    }

    fn revoke_sometimes(&mut self, host: HostIndex) -> Result<(), Failure> {
        if self.random.chance(500) {
            return Ok(());
        }
        self.tell(format!("{host} is revoked"));
        self.revoked.insert(host);
        let node = &self.nodes[host];
        let request = Request::Revoke { key: key_of(node.node), holder: node.name.clone() };
        self.wait(|life| {
            let member = life.any_member();
            match life.cluster.ask_one(member, request.clone()) {
                Some(Reply::Revoked { unconfirmed, .. }) if unconfirmed.is_empty() => None,
                other => Some(format!("{member} answers a revocation with {other:?}")),
            }
        })
    }

    /// A member moves to another address. Its weight may change while it is stopped.
    pub(super) fn move_member(&mut self, host: HostIndex) -> Result<(), Failure> {
        self.stop(host);
        if self.can_spare_a_copy() && self.random.chance(500) {
            let weight = self.nodes[host].weight % 3 + 1;
            self.commit(&[ClusterChange::Reweight { node: self.id_of(host), weight }])?;
            self.nodes[host].weight = weight;
        }
        self.give_address(host);
        self.cluster.markers.hit(Marker::MemberMoved);
        self.start(host);
        // The operator waits for the new address. Until then, only the node itself knows it.
        self.wait(|life| life.disagreement())
    }

    /// The operator sets an expiry that no run lives to see.
    pub(super) fn change_settings(&mut self, host: HostIndex) -> Result<(), Failure> {
        let days = self.random.between(10, 100);
        let bucket = Bucket::new(*self.random.pick(&BUCKETS)).expect("a good name");
        let settings = self.expiring_after(Duration::from_secs(days * 86_400));
        self.settings.insert(bucket.clone(), settings);
        self.wait(|life| {
            let request = Request::PutBucket { bucket: bucket.clone(), settings };
            let reply = life.cluster.ask_one(host, life.cluster.for_genesis(request));
            let is_set = matches!(reply.as_ref().map(Reply::plain), Some(Reply::Bucket { .. }));
            (!is_set).then(|| format!("{host} answers new settings with {reply:?}"))
        })
    }

    fn expiring_after(&self, time: Duration) -> BucketSettings {
        let n = self.cluster.options.replication;
        BucketSettings {
            expiry: Some(time),
            ..BucketSettings::of_profile(Profile::BusinessLogic, n)
        }
    }

    /// A removed node starts again, and runs on through some episodes. Before it can learn of its
    /// removal, its own operator changes settings and a weight there.
    pub(super) fn bring_removed_node_back(&mut self) -> Result<(), Failure> {
        if self.removed.is_empty() {
            return Ok(());
        }
        if let Some(earlier) = self.returned.take() {
            self.stop(earlier);
        }
        // Nodes without a database dial the first members, which were removed first.
        let among = if self.random.chance(500) { 2 } else { self.removed.len() };
        let host = *self.random.pick(&self.removed[..among.min(self.removed.len())]);
        if self.is_in_use(&self.nodes[host].address) {
            self.give_address(host);
        }
        if self.has_image(host) && self.random.chance(500) {
            self.restore_image(host);
        }
        self.isolate(host, true);
        self.start(host);
        self.await_start(host)?;
        self.returned = Some(host);
        let id = self.nodes[host].node;
        let status = self.machine(host).and_then(|node| Some(node.members().get(id)?.status));
        if status != Some(MemberStatus::Removed) {
            self.cluster.markers.hit(Marker::ReturnedUnaware);
        }
        let settings = self.expiring_after(Duration::from_secs(1));
        // Several changes give the settings a higher version than the members have.
        let buckets = BUCKETS.repeat(3).into_iter().map(Bucket::new);
        let puts = buckets
            .map(|bucket| Request::PutBucket { bucket: bucket.expect("a good name"), settings });
        let puts = puts.map(|request| (host, self.cluster.for_genesis(request))).collect();
        self.cluster.ask(puts);
        if self.random.chance(500) {
            let member = self.any_member();
            self.commit_at(
                host,
                &[ClusterChange::Reweight { node: self.id_of(member), weight: 9 }],
                None,
            );
        }
        self.isolate(host, false);
        Ok(())
    }
}
