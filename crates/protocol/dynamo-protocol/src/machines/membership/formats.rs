//! The format that this node stores and sends, and how it rises.
//!
//! [`dynamo_membership::FormatUpgrade`] decides when the format rises. This module tells the shell
//! and the other nodes.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::{Failure, Invalid, PeerMessage};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Format, Instant, NodeId};

use super::{Membership, MembershipState};
use crate::effect::{Effect, Lane};
use crate::machines::base::invalid;

/// The format that introduced [`PeerMessage::FormatInUse`].
const TOLD_FROM: Format = Format(2);

/// What the upgrade to the next format waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FormatWait {
    /// The format that the cluster will use next.
    pub next: Format,
    /// Members that cannot be reached, or whose program does not know the format.
    pub awaited: Vec<NodeId>,
    /// How long this node will still wait after the last of them.
    pub remaining: Duration,
}

impl MembershipState {
    pub(crate) fn format(&self) -> Format {
        self.formats.in_use()
    }

    /// Refuses a feature, named by `what`, until the cluster uses the format that introduced it.
    pub(crate) fn require(&self, since: Format, what: &str) -> Result<(), Failure> {
        let in_use = self.format();
        if in_use >= since {
            return Ok(());
        }
        let detail = alloc::format!(
            "{what} needs {since}, and the cluster uses {in_use}; upgrade all nodes, and wait \
             for `timing.return_window`, or set that to 1s on one node until the format has changed \
             (after the change, no node can return to its older release)"
        );
        Err(invalid(Invalid::Unsupported, detail))
    }

    pub(crate) fn return_to_format(&mut self, format: Format) {
        self.formats.return_to(format);
    }

    pub(crate) fn may_ask(&self, node: NodeId, since: Format) -> bool {
        self.formats.carries(node, since)
    }

    pub(crate) fn format_wait(&self, now: Instant) -> Option<FormatWait> {
        Some(FormatWait {
            next: self.formats.next()?,
            awaited: self.formats.awaited(self.other_members()),
            remaining: self.formats.remaining_window(now),
        })
    }

    /// The link to a node is gone, and with it the format that its ends had agreed on.
    pub(crate) fn forget_format(&mut self, node: NodeId) {
        self.formats.disconnected(node);
    }
}

impl Membership<'_> {
    /// There is a link to a node, whose ends agreed on a format.
    pub(crate) fn format_agreed(&mut self, node: NodeId, agreed: Format) {
        self.base.link_replaced(node, agreed);
        self.state.formats.connected(node, agreed);
        self.tell_format(node);
    }

    /// Tells a node which format this one uses. The message may get lost, so gossip repeats it.
    pub(crate) fn tell_format(&mut self, node: NodeId) {
        let mut is_understood = self.state.may_ask(node, TOLD_FROM);
        if planted(PlantedBug::FormatToldToOldPrograms) {
            is_understood = true;
        }
        if is_understood {
            let format = self.state.formats.in_use();
            self.base.send(node, Lane::Background, PeerMessage::FormatInUse { format });
        }
    }

    /// The next format, if all members know it and its time has come.
    pub(crate) fn format_due(&mut self) -> Option<Format> {
        self.state.formats.next()?;
        let mut others: Vec<NodeId> = self.state.other_members().collect();
        if planted(PlantedBug::FormatRisesAlone) {
            others.clear();
        }
        self.state.formats.review(self.base.now.monotonic, others.into_iter())
    }

    /// Begins to use a format. Returns the nodes whose links cannot carry it, which count as lost.
    pub(crate) fn raise_format(&mut self, format: Format) -> Vec<NodeId> {
        let old = self.state.formats.raise(self.base.now.monotonic, format);
        // The shell notes the format durably before it carries out any later effect.
        self.base.emit(Effect::FormatRaised { format: self.state.format() });
        self.base.replica.format_raised(self.state.format());
        old
    }

    pub(crate) fn tell_format_to_all(&mut self) {
        for node in self.state.formats.carriers(TOLD_FROM).collect::<Vec<_>>() {
            self.tell_format(node);
        }
    }
}
