//! What must be true between two episodes.

use dynamo_checker::history::HostIndex;
use dynamo_checker::invariants::members_agree;
use dynamo_membership::{Liveness, MemberStatus};
use dynamo_messages::{Reply, Request};
use dynamo_protocol::Node;
use dynamo_types::Bucket;

use super::Life;
use super::members::BUCKETS;
use crate::cluster::shells::key_of;
use crate::run::Failure;

pub(super) const HEALS: &str = "heals_without_force";
const SETTINGS: &str = "only_members_change_settings";

impl Life<'_> {
    /// Waits as `dynamo cluster wait` does, but not for the verification of change feeds.
    pub(super) fn await_rest(&mut self) -> Result<(), Failure> {
        self.cluster.checked.add(HEALS, 1);
        self.wait(|life| {
            let unfinished = || life.members.iter().find_map(|host| life.unfinished_work(*host));
            life.disagreement().or_else(unfinished)
        })
    }

    /// Why the members do not share one view of the cluster yet.
    pub(super) fn disagreement(&self) -> Option<String> {
        let first = self.members[0];
        for host in &self.members {
            let (Some(node), Some(model)) = (self.machine(*host), self.machine(first)) else {
                return Some(format!("{host} or {first} does not run"));
            };
            let mut partitions = self.cluster.options.partitions.partitions();
            let difference = if node.members() != model.members() {
                "the members"
            } else if node.buckets().fingerprint() != model.buckets().fingerprint() {
                "the buckets"
            } else if partitions.any(|id| node.register_version(id) != model.register_version(id)) {
                "a partition configuration"
            } else if let Some(mistake) = self.mistake_of(node) {
                return Some(format!("{host} {mistake}"));
            } else {
                continue;
            };
            return Some(format!("{host} and {first} disagree on {difference}"));
        }
        None
    }

    fn mistake_of(&self, node: &Node) -> Option<String> {
        let unreachable = node.unreachable_members();
        for (host, info) in self.cluster.host_indices().zip(&self.nodes) {
            let status = node.members().get(info.node).map(|member| member.status);
            let is_member = self.members.contains(&host);
            let right = if is_member { MemberStatus::Active } else { MemberStatus::Removed };
            if status != Some(right) {
                return Some(format!("lists {host} as {status:?}: {}", node.moves_told()));
            }
            let is_up = node.liveness(info.node) == Liveness::Up;
            if is_member && (!is_up || unreachable.contains(&info.node)) {
                return Some(format!("does not reach {host}"));
            }
            if self.revoked.contains(&host) && node.revoked().get(&key_of(info.node)).is_none() {
                return Some(format!("does not know that {host} is revoked"));
            }
        }
        None
    }

    fn unfinished_work(&self, host: HostIndex) -> Option<String> {
        let node = self.machine(host)?;
        let (incomplete, forgetful) =
            (node.incomplete_partitions(), node.forgotten_promises().count());
        let what = if incomplete + forgetful > 0 {
            format!("has {incomplete} incomplete copies, and {forgetful} without their votes")
        } else if node.unsettled_partitions() > 0 {
            format!("knows of unfinished transfers: {}", node.moves_told())
        } else if node.read_sets().any(|set| set.replication() != self.replication) {
            format!("knows of a set that lacks the planned size: {}", node.moves_told())
        } else if !node.has_caught_up() {
            "has not caught up".to_owned()
        } else if node.leftover_partitions() > 0 || node.hint_bytes() > 0 {
            "still has orphaned data or hints".to_owned()
        } else {
            return None;
        };
        Some(format!("{host} {what}"))
    }

    /// The members agree by now. They must also list what the operator has configured and committed.
    pub(super) fn check_members(&mut self) -> Result<(), Failure> {
        self.cluster.checked.add(members_agree::NAME, 1);
        for host in &self.members {
            let info = &self.nodes[*host];
            let listed = self.machine(*host).and_then(|node| node.members().get(info.node));
            let listed =
                listed.map(|it| (&it.details.name, &it.details.address, it.details.weight));
            if listed != Some((&info.name, &info.address, info.weight)) {
                let detail = format!("the members list {host} as {listed:?}, not as {info:?}");
                return Err(Failure::new(members_agree::NAME, detail));
            }
        }
        Ok(())
    }

    /// Each bucket must have the expiry that the operator has last set at a member.
    pub(super) fn check_settings(&mut self) -> Result<(), Failure> {
        let host = self.any_member();
        for bucket in BUCKETS {
            let bucket = Bucket::new(bucket).expect("a good name");
            let expiry = self.settings.get(&bucket).and_then(|settings| settings.expiry);
            let reply = self.cluster.ask_one(host, Request::GetBucket { bucket });
            self.cluster.checked.add(SETTINGS, 1);
            match reply.as_ref().map(Reply::plain) {
                Some(Reply::Bucket { settings, .. }) if settings.expiry == expiry => {}
                other => {
                    let detail =
                        format!("the operator has set {expiry:?}, but {host} has {other:?}");
                    return Err(Failure::new(SETTINGS, detail));
                }
            }
        }
        Ok(())
    }
}
