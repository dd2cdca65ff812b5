//! The format that this node stores and sends, and how it rises.
//!
//! [`dynamo_membership::FormatUpgrade`] decides when the format rises. This module tells the shell
//! and the other nodes.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::PeerMessage;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Format, NodeId};

use super::Node;
use crate::effect::{Effect, Lane};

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

impl Node {
    /// The format that this node stores and sends.
    #[must_use]
    pub fn format(&self) -> Format {
        self.formats.in_use()
    }

    /// What the upgrade to the next format waits for; `None` if this program knows no newer one.
    #[must_use]
    pub fn format_wait(&self) -> Option<FormatWait> {
        Some(FormatWait {
            next: self.formats.next()?,
            awaited: self.formats.awaited(self.other_members()),
            remaining: self.formats.remaining_window(self.now.monotonic),
        })
    }

    /// Whether a node understands questions that a format introduced. They are never stored, so the
    /// cluster need not use that format yet.
    #[must_use]
    pub fn may_ask(&self, node: NodeId, since: Format) -> bool {
        self.formats.carries(node, since)
    }

    /// There is a link to a node, whose ends agreed on a format.
    pub(super) fn format_agreed(&mut self, node: NodeId, agreed: Format) {
        self.formats.connected(node, agreed);
        self.tell_format(node);
    }

    /// Tells a node which format this one uses. The message may get lost, so gossip repeats it.
    pub(super) fn tell_format(&mut self, node: NodeId) {
        let is_known = self.may_ask(node, TOLD_FROM);
        if is_known || planted(PlantedBug::FormatToldToOldPrograms) {
            let format = self.formats.in_use();
            self.send(node, Lane::Background, PeerMessage::FormatInUse { format });
        }
    }

    /// A message shows that its sender uses a format. This node uses it too, before it handles that
    /// message.
    pub(super) fn format_heard(&mut self, format: Format) {
        if format > self.formats.in_use() {
            self.raise_format(format);
        }
    }

    /// Begins to use the next format if all members know it.
    pub(super) fn review_format(&mut self) {
        if self.formats.next().is_none() {
            return;
        }
        let mut others: Vec<NodeId> = self.other_members().collect();
        if planted(PlantedBug::FormatRisesAlone) {
            others.clear();
        }
        let due = self.formats.review(self.now.monotonic, others.into_iter());
        if let Some(next) = due {
            self.raise_format(next);
        }
    }

    fn raise_format(&mut self, format: Format) {
        let old = self.formats.raise(self.now.monotonic, format);
        // The shell notes the format durably before it carries out any later effect.
        self.effects.push_back(Effect::FormatRaised { format: self.formats.in_use() });
        for node in old {
            self.peer_lost(node);
        }
        for node in self.formats.carriers(TOLD_FROM).collect::<Vec<_>>() {
            self.tell_format(node);
        }
    }
}
