//! Bounds the memory of the large puts that other nodes forward, and of the copies that they send.
//!
//! A frame counts from its arrival until its value is dropped, wherever the value waits meanwhile.
//! Without room, the sender gets the same answer as from an overloaded state machine.

use bytes::Bytes;
use dynamo_messages::encoding::{DecodeError, decode_peer};
use dynamo_messages::{Envelope, PeerMessage, ReplicaWriteReply, Voted, WriteOutcome};
use dynamo_service::memory::Memory;
use dynamo_service::quota::Quota;

use crate::native;

/// The memory for the writes of other nodes.
#[derive(Debug)]
pub(crate) struct PeerWrites {
    forwarded: Quota,
    copies: Quota,
}

/// What becomes of a peer's message.
#[derive(Debug)]
pub(crate) enum Intake {
    Admitted(Envelope),
    /// The message is dropped. Its sender gets this reply, if it waits for one.
    Refused(Option<PeerMessage>),
}

impl PeerWrites {
    pub(crate) fn new(memory: &Memory) -> Self {
        Self { forwarded: memory.forwarded.clone(), copies: memory.copies.clone() }
    }

    /// Counts the large `frame` from which `envelope` was decoded, if it holds a write.
    pub(crate) fn admit(&self, envelope: Envelope, frame: Bytes) -> Result<Intake, DecodeError> {
        let (quota, refusal) = if let Some((operation, _)) = envelope.message.forwarded() {
            let reply = native::overloaded();
            (&self.forwarded, Some(PeerMessage::ForwardReply { operation, reply }))
        } else if let PeerMessage::Write(write) | PeerMessage::Patch { write, .. } =
            &envelope.message
        {
            let refusal = write.operation.map(|operation| {
                // A refusal counts towards no quorum, so the bucket's settings do not matter.
                let (outcome, settings_version) = (WriteOutcome::Overloaded, 0);
                PeerMessage::WriteReply(ReplicaWriteReply { operation, outcome, settings_version })
            });
            (&self.copies, refusal)
        } else if let PeerMessage::Vote(vote) = &envelope.message {
            let refusal = Voted::new(vote.operation, WriteOutcome::Overloaded);
            (&self.copies, Some(PeerMessage::Voted(refusal)))
        } else {
            return Ok(Intake::Admitted(envelope));
        };
        match quota.hold(frame) {
            // Decoded values are slices of their frame, so these keep its share.
            Some(counted) => decode_peer(counted).map(Intake::Admitted),
            None => Ok(Intake::Refused(refusal)),
        }
    }

    /// Bytes that the writes of other nodes hold now.
    pub(crate) fn bytes(&self) -> usize {
        self.forwarded.taken() + self.copies.taken()
    }
}

#[cfg(test)]
mod tests {
    use dynamo_messages::{Mutation, OperationId, encode_peer};
    use dynamo_types::{Bucket, Key, ObjectName, RequestId};
    use dynamo_versioning::{Content, Hlc};

    use super::*;

    #[test]
    fn a_forwarded_put_counts_until_it_is_dropped_and_the_next_is_refused_meanwhile() {
        let name = ObjectName { bucket: Bucket::new("b").unwrap(), key: Key::new("k").unwrap() };
        let content = Content::Value { bytes: vec![0; 9 << 20].into(), content_type: "".into() };
        let (operation, mutation) = (OperationId(7), Mutation::new(name, content, RequestId(1)));
        let message = PeerMessage::Forward { operation, remaining_ms: 1000, mutation };
        let envelope = Envelope { hlc: Hlc(0), message };
        let writes = PeerWrites::new(&Memory::new(0));
        let admit = || writes.admit(envelope.clone(), encode_peer(&envelope)).unwrap();
        let first = admit();
        assert!(matches!(first, Intake::Admitted(_)) && writes.bytes() > 9 << 20);
        let Intake::Refused(Some(reply)) = admit() else { panic!("there is room for one") };
        assert_eq!(reply, PeerMessage::ForwardReply { operation, reply: native::overloaded() });
        drop(first);
        assert_eq!(writes.bytes(), 0);
    }
}
