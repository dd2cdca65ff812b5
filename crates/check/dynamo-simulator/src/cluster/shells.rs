//! Which nodes a real shell would dial and accept, for the theme of a long life. In other runs, all
//! running nodes connect.
//!
//! A shell dials each member at the address that its state machine has told it, and the nodes that
//! answer at its `seeds`. While it reaches no member, their addresses count as seeds too. It closes the
//! link to a node that it learns is removed, but accepts that node again. It refuses a revoked node.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::history::HostIndex;
use dynamo_membership::{Member, MemberStatus};
use dynamo_types::NodeId;

use super::{Cluster, ProcessEvent};

/// The pause before each question to the seeds, as in `dynamo-runtime`.
pub(super) const SEEDS_PAUSE: Duration = Duration::from_secs(2);

/// A node's settings for its links, and what the shell of its process knows.
#[derive(Debug, Default)]
pub(super) struct Shell {
    pub(super) address: String,
    pub(super) seeds: Vec<String>,
    dialled: BTreeMap<HostIndex, String>,
    removed: BTreeSet<HostIndex>,
    refused: BTreeSet<HostIndex>,
}

impl Shell {
    /// Whether a seed is another node's address.
    pub(super) fn has_seeds(&self) -> bool {
        self.seeds.iter().any(|seed| *seed != self.address)
    }
}

/// The digest of a node's key, which begins with the node's id.
pub(super) fn key_of(node: NodeId) -> [u8; 32] {
    let mut key = [7; 32];
    key[..8].copy_from_slice(&node.0.to_be_bytes());
    key
}

impl Cluster {
    /// A new process dials no node until its state machine names the members.
    pub(super) fn start_shell(&mut self, host: HostIndex) {
        let Some(shell) = self.shells.get_mut(host.index()) else { return };
        shell.dialled.clear();
        shell.removed.clear();
        shell.refused.clear();
        for peer in self.peers(host) {
            self.update_dialling(host, peer);
        }
        self.schedule_in_process(SEEDS_PAUSE, host, ProcessEvent::SeedsAsked);
    }

    pub(super) fn shell_learns_member(&mut self, host: HostIndex, node: NodeId, member: &Member) {
        let Some(peer) = self.index_of(node).filter(|peer| *peer != host) else { return };
        let Some(shell) = self.shells.get_mut(host.index()) else { return };
        if member.status == MemberStatus::Removed {
            shell.dialled.remove(&peer);
            shell.removed.insert(peer);
            self.hang_up(host, peer);
        } else {
            shell.dialled.insert(peer, member.details.address.clone());
        }
        self.update_dialling(host, peer);
    }

    pub(super) fn ask_seeds(&mut self, host: HostIndex) {
        let mut asked = self.shells[host].seeds.clone();
        let known = self.hosts[host].addresses.clone();
        let mut members: Vec<HostIndex> =
            known.keys().filter_map(|id| self.index_of(*id)).collect();
        members.retain(|peer| *peer != host && !self.shells[host].removed.contains(peer));
        if !members.iter().any(|member| self.network.is_connected(host, *member)) {
            asked.extend(members.iter().map(|member| known[&self.hosts[*member].id].clone()));
        }
        for peer in self.peers(host) {
            let address = self.shells[peer].address.clone();
            if asked.contains(&address)
                && !self.shells[host].removed.contains(&peer)
                && self.network.reachable(host, peer)
                && !self.network.is_connected(host, peer)
            {
                self.shells[host].dialled.insert(peer, address);
                self.update_dialling(host, peer);
            }
        }
        self.schedule_in_process(SEEDS_PAUSE, host, ProcessEvent::SeedsAsked);
    }

    /// Closes and refuses the links of the nodes that the state machine has newly revoked.
    pub(super) fn refuse_revoked(&mut self, host: HostIndex) {
        let Some(shell) = self.shells.get(host.index()) else { return };
        let Some(machine) = self.machine(host) else { return };
        if machine.revoked().iter().len() == shell.refused.len() {
            return;
        }
        let is_revoked =
            |peer: &HostIndex| machine.revoked().get(&key_of(self.hosts[*peer].id)).is_some();
        let revoked: Vec<HostIndex> = self.host_indices().filter(is_revoked).collect();
        for peer in revoked {
            if self.shells[host].refused.insert(peer) && peer != host {
                self.update_dialling(host, peer);
                self.hang_up(host, peer);
            }
        }
    }

    /// Closes a link, so that both ends notice at once.
    pub(super) fn hang_up(&mut self, host: HostIndex, peer: HostIndex) {
        let events = self.links().hang_up((host, peer));
        self.deliver_all(events);
    }

    fn update_dialling(&mut self, a: HostIndex, b: HostIndex) {
        let (one, other) = (&self.shells[a], &self.shells[b]);
        // A dial fails if another node has the address: its certificate has another name.
        let finds = one.dialled.get(&b) == Some(&other.address)
            || other.dialled.get(&a) == Some(&one.address);
        let refuses = one.refused.contains(&b) || other.refused.contains(&a);
        self.links().set_dialled((a, b), finds && !refuses);
    }
}
