//! Batches, and the messages that carry an undecoded record.

use core::num::NonZeroU64;

use dynamo_datatypes::Command;
use dynamo_messages::*;
use dynamo_types::{Durability, Instant, NodeId, ObjectName, RegisterTag, RequestId};
use dynamo_versioning::{EncodedRecord, Hlc, Record};
use proptest::prelude::*;

use crate::{any_message, samples};

fn read(operation: u64, name: ObjectName, known: Option<u128>) -> PeerMessage {
    PeerMessage::Read(ReplicaRead {
        operation: OperationId(operation),
        name,
        register: NonZeroU64::new(operation).map(RegisterTag),
        value_bytes_max: u32::MAX,
        known: known.map(RequestId),
        remaining_ms: 1500,
    })
}

fn cached_reply(record: EncodedRecord) -> PeerMessage {
    let mut reply = CachedReply::new(OperationId(0x0102), record);
    (reply.settings_version, reply.queue) = (3, 4);
    PeerMessage::CachedReply(reply)
}

fn write(name: ObjectName, record: &Record, hint: Option<HintFor>) -> PeerMessage {
    PeerMessage::Write(ReplicaWrite {
        operation: hint.map(|hint| OperationId(hint.intended.0)),
        name,
        register: Some(samples::register()),
        hint,
        pieces: record.pieces().collect(),
        durability: if hint.is_some() { Durability::Synced } else { Durability::Buffered },
        remaining_ms: 1500,
    })
}

fn write_reply(outcome: WriteOutcome, settings_version: u64) -> PeerMessage {
    PeerMessage::WriteReply(ReplicaWriteReply {
        operation: OperationId(5),
        outcome,
        settings_version,
    })
}

pub(crate) fn samples() -> Vec<(&'static str, PeerMessage)> {
    let is_value = |piece: &Record| !piece.siblings()[0].is_tombstone();
    let record = samples::record().pieces().find(is_value).unwrap();
    let whole = EncodedRecord::whole(record.encode());
    let lacking = whole.clone().without_value().unwrap();
    let mut batch = Batch::default();
    for part in [
        read(1, samples::name(), None),
        read(0, samples::name(), Some(2)),
        cached_reply(whole.clone()),
        cached_reply(lacking.clone()),
        write(samples::name(), &record, None),
        write(samples::name(), &record, Some(HintFor { intended: NodeId(6), acknowledging: true })),
        write_reply(WriteOutcome::Stored { synced: true }, 7),
    ] {
        batch.push(part).unwrap();
    }
    let mut name = samples::name();
    name.bucket = dynamo_types::Bucket::redis(0);
    let update = Request::Update(Update::new(name, vec![Command::Delete], RequestId(8)));
    let mut extras = RequestExtras::default();
    extras.attempt = Some(Attempt::Cancellable(samples::register()));
    let mut forwarded = Forwarded::new(OperationId(0x0102), 1500, update, extras);
    forwarded.answer = Some(EntryAnswer::new(samples::register(), lacking, Instant(9)));
    vec![
        ("batch", PeerMessage::Batch(batch)),
        ("cached_reply", cached_reply(whole)),
        ("forward_with_answer", forwarded.into_message()),
    ]
}

fn part() -> impl Strategy<Value = PeerMessage> {
    let name = || prop_oneof![Just(samples::name()), any_message::name()];
    let hint = any::<Option<(u64, bool)>>().prop_map(|hint| {
        hint.map(|(intended, acknowledging)| HintFor { intended: NodeId(intended), acknowledging })
    });
    prop_oneof![
        (any::<u64>(), name(), any::<Option<u128>>())
            .prop_map(|(id, name, known)| read(id, name, known)),
        (any_message::record(), any::<bool>()).prop_map(|(record, is_whole)| {
            let whole = EncodedRecord::whole(record.encode());
            cached_reply(whole.clone().without_value().filter(|_| !is_whole).unwrap_or(whole))
        }),
        (name(), any_message::record(), hint)
            .prop_map(|(name, record, hint)| write(name, &record, hint)),
        (any_message::write_outcome(), any::<u64>())
            .prop_map(|(outcome, version)| write_reply(outcome, version)),
    ]
}

proptest! {
    #[test]
    fn a_full_batch_stays_below_48_kib_and_decodes_equal(parts in prop::collection::vec(part(), 1..8)) {
        let mut batch = Batch::default();
        let taken = parts.iter().cycle().take_while(|part| batch.push((*part).clone()).is_ok()).count();
        let envelope = Envelope { hlc: Hlc(1), message: PeerMessage::Batch(batch) };
        prop_assert_eq!(envelope.message.parts().len(), taken);
        let frame = encode_peer(&envelope);
        prop_assert!(frame.len() <= (48 << 10) + 16, "{} bytes", frame.len());
        prop_assert_eq!(decode_peer(frame), Ok(envelope));
    }
}

#[test]
fn joined_messages_equal_a_batch_of_them() {
    let parts = [1, 2, 3].map(|operation| read(operation, samples::name(), None));
    let (mut batch, mut joined) = (Batch::default(), parts[0].clone());
    parts.iter().for_each(|part| batch.push(part.clone()).unwrap());
    parts[1..].iter().for_each(|part| joined.join(part.clone()).unwrap());
    assert_eq!(joined, PeerMessage::Batch(batch));
}

#[test]
fn a_batch_takes_no_batch_and_no_long_record() {
    let long = cached_reply(EncodedRecord::whole(vec![0; 12 << 10].into()));
    for message in [PeerMessage::Batch(Batch::default()), long] {
        assert!(!message.fits_batch());
        assert_eq!(read(1, samples::name(), None).join(message.clone()), Err(message.clone()));
        assert_eq!(Batch::default().push(message.clone()), Err(message));
    }
}
