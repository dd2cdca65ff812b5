//! Spreads the encoding of large peer messages over the iterations of the event loop.
//!
//! Encoding copies a message's values. One event can produce dozens of messages with the same large value, for
//! example when a batch of updates ends, and copying them all would delay small requests by tens of milliseconds.

use std::collections::VecDeque;

use dynamo_messages::{Envelope, PeerMessage, ReadOutcome};
use dynamo_service::quota::SMALL_BYTES_MAX;
use dynamo_versioning::Record;

/// Copying this much into fresh memory takes a few milliseconds.
const ITERATION_BYTES_MAX: usize = 1 << 20;
/// Admission lets 16 MiB of writes run concurrently, each with about four messages. Waiting messages do not
/// count against the send budget, so the oldest are sent immediately beyond this bound.
const WAITING_BYTES_MAX: usize = 64 << 20;

/// A first-in, first-out queue of messages with their destinations.
#[derive(Debug)]
pub(crate) struct LargeSends<To> {
    waiting: VecDeque<(To, Envelope, usize)>,
    waiting_bytes: usize,
    iteration_bytes: usize,
}

impl<To> LargeSends<To> {
    pub(crate) fn new() -> Self {
        Self { waiting: VecDeque::new(), waiting_bytes: 0, iteration_bytes: 0 }
    }

    pub(crate) fn begin_iteration(&mut self) {
        self.iteration_bytes = 0;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// To keep the bound, the caller must then call [`pop`](Self::pop) until it returns `None`.
    pub(crate) fn push(&mut self, to: To, envelope: Envelope) {
        // The minimum also bounds the number of messages, to 1,024.
        let bytes = stored_value_bytes(&envelope.message).max(SMALL_BYTES_MAX);
        self.waiting_bytes += bytes;
        self.waiting.push_back((to, envelope, bytes));
    }

    /// Takes the oldest message, unless it should wait for the next iteration.
    pub(crate) fn pop(&mut self) -> Option<(To, Envelope)> {
        if self.iteration_bytes >= ITERATION_BYTES_MAX && self.waiting_bytes <= WAITING_BYTES_MAX {
            return None;
        }
        let (to, envelope, bytes) = self.waiting.pop_front()?;
        self.waiting_bytes -= bytes;
        Some((to, envelope))
    }

    /// Counts an encoded message against the current iteration.
    pub(crate) fn note_encoded(&mut self, bytes: usize) {
        self.iteration_bytes += bytes;
    }
}

/// The size of a message's records or results. Forwarded requests already count against the request budget.
fn stored_value_bytes(message: &PeerMessage) -> usize {
    match message {
        PeerMessage::Write(write) | PeerMessage::Patch { write, .. } => {
            write.pieces.iter().map(Record::value_bytes).sum()
        }
        PeerMessage::ReadReply(reply) if let ReadOutcome::Piece { record, .. } = &reply.outcome => {
            record.value_bytes()
        }
        PeerMessage::ForwardReply { reply, .. } => reply.value_bytes(),
        PeerMessage::Vote(vote) => vote.ledger.value_bytes(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use dynamo_versioning::Hlc;

    use super::*;

    /// Queues numbered messages, and returns those that the iteration sends. Two of them use up its budget.
    fn send(sends: &mut LargeSends<usize>, numbers: impl IntoIterator<Item = usize>) -> Vec<usize> {
        for number in numbers {
            sends.push(number, Envelope { hlc: Hlc(0), message: PeerMessage::AskLogEnds });
        }
        let next = || sends.pop().inspect(|_| sends.note_encoded(ITERATION_BYTES_MAX / 2));
        std::iter::from_fn(next).map(|(number, _)| number).collect()
    }

    #[test]
    fn a_burst_is_sent_in_order_over_several_iterations() {
        let mut sends = LargeSends::new();
        assert_eq!(send(&mut sends, 0..3), [0, 1]);
        sends.begin_iteration();
        assert_eq!(send(&mut sends, 3..5), [2, 3]);
        sends.begin_iteration();
        assert_eq!(send(&mut sends, []), [4]);
        assert!(sends.is_empty());
    }

    #[test]
    fn a_full_queue_sends_its_oldest_messages_immediately() {
        let capacity = WAITING_BYTES_MAX / SMALL_BYTES_MAX;
        assert_eq!(send(&mut LargeSends::new(), 0..capacity + 4), [0, 1, 2, 3]);
    }
}
