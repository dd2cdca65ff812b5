//! The effects that the shell has yet to poll. A turn's short messages about keys leave as one batch for each
//! node and lane.

use alloc::collections::{BTreeMap, VecDeque};

use dynamo_messages::{BATCHES_FROM, Batch, Envelope, PeerMessage};
use dynamo_types::{Format, NodeId};
use dynamo_versioning::Hlc;

use crate::effect::{Effect, Lane};

/// The messages of a lane leave in the order of their sending, whether they are in a batch or not.
#[derive(Debug)]
pub(super) struct Outbox {
    effects: VecDeque<Effect>,
    /// The batches that take further messages. None is empty.
    open: BTreeMap<(NodeId, Lane), Batch>,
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
        if let Some(batch) = self.open.get_mut(&route) {
            let Err(refused) = batch.push(message) else { return };
            message = refused;
            self.open.remove(&route).into_iter().for_each(|batch| self.close(route, hlc, batch));
        }
        if self.format >= BATCHES_FROM {
            let mut batch = Batch::default();
            let Err(refused) = batch.push(message) else {
                return drop(self.open.insert(route, batch));
            };
            message = refused;
        }
        self.queue(route, Envelope { hlc, message });
    }

    pub(super) fn close_batches(&mut self, hlc: Hlc) {
        while let Some((route, batch)) = self.open.pop_first() {
            self.close(route, hlc, batch);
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

    fn close(&mut self, route: (NodeId, Lane), hlc: Hlc, batch: Batch) {
        self.queue(route, Envelope { hlc, message: PeerMessage::Batch(batch) });
    }

    fn queue(&mut self, (to, lane): (NodeId, Lane), envelope: Envelope) {
        self.effects.push_back(Effect::Send { to, lane, envelope });
    }
}
