//! Changes of addresses and bucket settings during a run, and what all nodes know of the cluster at
//! the end.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::evidence::KnownOfCluster;
use dynamo_checker::history::HostIndex;
use dynamo_membership::gossip::fingerprint;
use dynamo_membership::{Liveness, Member};
use dynamo_messages::Request;
use dynamo_protocol::Announcement;
use dynamo_types::{Bucket, BucketSettings, NodeId, Profile};

use super::{Cluster, Host};
use crate::markers::Marker;
use crate::options::narrow;
use crate::theme::Theme;

/// How many restarts in a thousand give the node another address.
const NEW_ADDRESS_PER_MILLE: u32 = 200;
/// How many buckets the operator changes. Clients do not use them, because new settings would
/// change what clients may expect.
const SPARE_BUCKETS: u64 = 3;
/// How often to check whether all nodes agree.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

impl Cluster {
    /// What a starting node announces about itself. During the storm, it may have moved to another
    /// address.
    pub(super) fn announcement(&mut self, host: HostIndex) -> Announcement {
        if self.storm && self.fault_random.chance(NEW_ADDRESS_PER_MILLE) {
            self.markers.hit(Marker::RestartedElsewhere);
            self.hosts[host].address_changes += 1;
        }
        self.last_announcement(host)
    }

    /// What a node last announced about itself.
    fn last_announcement(&self, host: HostIndex) -> Announcement {
        let Host { id, address_changes, .. } = &self.hosts[host];
        let mut all = self.config.members.iter().chain(&self.spares);
        let first = all.find(|member| member.node == *id);
        let first = Announcement::from(first.expect("every host is a member or a spare node"));
        if let Some(shell) = self.shells.get(host.index()) {
            return Announcement { address: shell.address.clone(), ..first };
        }
        if *address_changes == 0 {
            return first;
        }
        Announcement {
            address: format!("m{address_changes}.{}", first.address),
            http_address: format!("m{address_changes}.{}", first.http_address),
            ..first
        }
    }

    /// An operator sets or removes a bucket's settings at a node, and does not wait for the answer.
    pub(super) fn operator_sets_bucket(&mut self, host: HostIndex) {
        self.markers.hit(Marker::BucketSet);
        if self.options.theme == Some(Theme::RaisedQuorums) {
            return self.operator_raises_quorums(host);
        }
        let number = self.fault_random.below(SPARE_BUCKETS);
        let n = self.shown_replication();
        let profile = *self.fault_random.pick(&Profile::ALL);
        let mut settings = BucketSettings::of_profile(profile, n);
        let most = u64::from(n.get());
        settings.w = narrow(self.fault_random.between(1, most));
        let bucket = Bucket::new(format!("spare.{number}")).expect("a good name");
        // About one change in five is a removal.
        if profile == Profile::ReadEngine && settings.w > 1 {
            self.send_request(host, Request::RemoveBucket { bucket });
            return;
        }
        self.send_request(host, Request::PutBucket { bucket, settings });
    }

    /// Records the address of a member, as a node told its shell.
    pub(super) fn record_address(&mut self, host: HostIndex, node: NodeId, member: &Member) {
        self.hosts[host].addresses.insert(node, member.details.address.clone());
        self.shell_learns_member(host, node, member);
    }

    /// How long all nodes may take to agree, after healing and after each change of the members.
    /// Links come back within seconds, gossip spreads members and settings, and a node that was
    /// considered dead is greeted over its new link. The remaining suspicions have to be refuted,
    /// at the pace of probes.
    fn agreement_within(&self) -> Duration {
        Duration::from_secs(20) + 20 * self.options.timing.probe_period
    }

    /// Waits until all nodes agree on members, buckets and liveness, and records what they know.
    pub(super) fn await_agreement(&mut self) {
        let mut until = self.healed_at + self.agreement_within();
        let mut seen = BTreeSet::new();
        loop {
            let known = self.known_of_cluster();
            let before = seen.len();
            seen.extend(known.values().map(|known| known.members));
            // A member's status only ever advances, so the deadline cannot move forever.
            if seen.len() > before {
                until = self.now + self.agreement_within();
            }
            let mut all = known.values();
            let agree = all
                .next()
                .is_none_or(|first| first.mistakes.is_empty() && all.all(|other| other == first));
            if agree || self.now >= until {
                self.evidence.known_of_cluster = known;
                return;
            }
            self.pass(POLL_INTERVAL);
        }
    }

    fn known_of_cluster(&self) -> BTreeMap<HostIndex, KnownOfCluster> {
        let mut running: Vec<HostIndex> = self.serving_hosts();
        running.retain(|host| self.machine(*host).is_some());
        let known = running.iter().filter_map(|host| {
            let Host { machine, addresses, .. } = &self.hosts[*host];
            let machine = machine.as_ref()?;
            let mut mistakes = Vec::new();
            for other in &running {
                let node = self.hosts[*other].id;
                let liveness = machine.liveness(node);
                if liveness != Liveness::Up {
                    mistakes.push(format!("considers the running {other} {}", liveness.name()));
                }
                let (told, address) =
                    (addresses.get(&node), self.last_announcement(*other).address);
                if told != Some(&address) {
                    mistakes.push(format!("looks for {other} at {told:?}, not at {address}"));
                }
            }
            let members = u128::from_be_bytes(fingerprint(machine.members()));
            let buckets = machine.buckets().fingerprint();
            let format = machine.format().0;
            Some((*host, KnownOfCluster { members, buckets, format, mistakes }))
        });
        known.collect()
    }
}
