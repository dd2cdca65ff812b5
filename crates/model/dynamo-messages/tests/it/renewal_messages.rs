//! Samples of the messages about renewals and the settled point.

use core::time::Duration;

use dynamo_messages::repair::{SessionId, StateMessage, StateRecord};
use dynamo_messages::*;
use dynamo_types::{ActorId, Durability, Expiry, PartitionId, RegisterTag, RequestId, WallTime};
use dynamo_versioning::{
    BodyDigest, Content, Dot, DotClock, DotMint, DotSet, Hlc, HybridClock, Put, Record,
    StoredRecord, apply_renewal,
};

use crate::samples::name;

const VERSION: Dot = Dot { actor: ActorId(0x0a0b), counter: 300 };
const OPERATION: OperationId = OperationId(0x0102);

fn renewal() -> Record {
    let put = Put {
        context: DotSet::new(),
        context_hlc: Hlc(0x1111),
        content: Content::Tombstone,
        expires_at: Some(WallTime(99)),
        request: RequestId(0x2222),
        digest: BodyDigest(0x3333),
        covers_all_held: false,
        may_extend: true,
    };
    let (stored, mint) = (&mut StoredRecord::default(), &mut DotMint::new(ActorId(7)));
    let clock = &mut HybridClock::new();
    apply_renewal(stored, mint, clock, WallTime(0), put, VERSION, &DotClock::new()).write
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let write = ReplicaWrite {
        operation: Some(OPERATION),
        name: name(),
        register: None,
        hint: None,
        pieces: vec![renewal()],
        durability: Durability::Synced,
        remaining_ms: 5,
    };
    let (partition, dots) = (PartitionId(3), DotSet::from_iter([VERSION]));
    let register = RegisterTag::of_digest(0x0304);
    let point = PeerMessage::SettledPoint { partition, register, time: WallTime(99), dots };
    let (asked_at, ages_ms) =
        (dynamo_types::Instant(0x0506), vec![(dynamo_types::NodeId(7), 0x0809)]);
    vec![
        ("write_renewal", PeerMessage::Write(write)),
        ("settled_point", point),
        ("ask_backlogs", PeerMessage::AskBacklogs { asked_at }),
        ("backlogs", PeerMessage::Backlogs { asked_at, ages_ms }),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let expiry = Expiry::After(Duration::from_millis(0x0708));
    vec![("request_renew", Request::Renew { name: name(), expiry, options: Options::default() })]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let receipt = Receipt { copies: 5, synced: 4, nodes: 3, zones: 2, hints: 1 };
    let renewed = Reply::Renewed { version: VERSION, expires_at: Some(WallTime(99)), receipt };
    vec![("reply_renewed", renewed), ("reply_not_renewed", Reply::NotRenewed { values: 2 })]
}

#[test]
fn every_message_with_a_renewal_needs_the_whole_cluster_to_know_its_format() {
    let repair = |state| {
        PeerMessage::Repair(RepairMessage::State {
            session: SessionId(1),
            by_initiator: true,
            state,
        })
    };
    let (operation, keys) = (OPERATION, vec![ScannedKey { key: name().key, record: renewal() }]);
    let outcome =
        ReadOutcome::Piece { record: renewal(), without_values: false, at: PiecePlace::ONLY };
    let read = ReplicaReadReply { operation, outcome, known: None, settings_version: 0, queue: 0 };
    let records = vec![StateRecord { name: name(), pieces: vec![renewal()], last: true }];
    for message in [
        PeerMessage::ReadReply(read),
        PeerMessage::ScanReply(ReplicaScanReply { operation, keys, reached: None, complete: true }),
        PeerMessage::ForwardReply { operation, reply: Reply::NotRenewed { values: 0 } },
        repair(StateMessage::Held { records: vec![(name(), renewal())] }),
        repair(StateMessage::State { number: 0, records }),
    ] {
        assert_eq!(message.needs(), Needs::Cluster(RENEWALS_FROM), "{message:?}");
    }
}
