//! The effects that the shell has yet to poll. A turn's short messages about keys leave as one batch for each
//! node and lane.

use alloc::collections::{BTreeMap, VecDeque};

use dynamo_messages::{BATCHES_FROM, Envelope, Needs, PeerMessage};
use dynamo_types::{Format, NodeId};
use dynamo_versioning::Hlc;

use crate::effect::{Effect, Lane};

/// The messages of a lane leave in the order of their sending, whether they are in a batch or not.
#[derive(Debug)]
pub(super) struct Outbox {
    effects: VecDeque<Effect>,
    /// What further messages may join: a batch, or a message that is alone so far.
    open: BTreeMap<(NodeId, Lane), PeerMessage>,
    format: Format,
}

impl Outbox {
    pub(super) fn new(format: Format) -> Self {
        Self { effects: VecDeque::new(), open: BTreeMap::new(), format }
    }

    pub(super) fn emit(&mut self, effect: Effect) {
        if let Effect::FormatRaised { format } = effect {
            self.format = format;
        }
        self.effects.push_back(effect);
    }

    pub(super) fn send(&mut self, route: (NodeId, Lane), hlc: Hlc, mut message: PeerMessage) {
        if let Some(open) = self.open.get_mut(&route) {
            let Err(refused) = open.join(message) else { return };
            message = refused;
            let closed = self.open.remove(&route);
            closed.into_iter().for_each(|message| self.queue(route, Envelope { hlc, message }));
        }
        if self.format >= BATCHES_FROM && message.fits_batch() {
            self.open.insert(route, message);
        } else {
            self.queue(route, Envelope { hlc, message });
        }
    }

    /// Drops the messages that an earlier link to this node could carry, and the new one cannot.
    pub(super) fn link_replaced(&mut self, node: NodeId, agreed: Format) {
        self.effects.retain(|effect| match effect {
            Effect::Send { to, envelope, .. } if *to == node => {
                !matches!(envelope.message.needs(), Needs::Link(format) if format > agreed)
            }
            _ => true,
        });
    }

    pub(super) fn close_batches(&mut self, hlc: Hlc) {
        while let Some((route, message)) = self.open.pop_first() {
            self.queue(route, Envelope { hlc, message });
        }
    }

    /// Whether [`poll`](Self::poll) has an effect. Open batches do not count.
    pub(super) fn has_effects(&self) -> bool {
        !self.effects.is_empty()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.effects.is_empty() && self.open.is_empty()
    }

    pub(super) fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    fn queue(&mut self, (to, lane): (NodeId, Lane), envelope: Envelope) {
        self.effects.push_back(Effect::Send { to, lane, envelope });
    }
}
