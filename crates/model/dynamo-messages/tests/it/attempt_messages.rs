//! Samples of the messages about the attempts at one write.

use dynamo_messages::{
    AskCollected, Attempt, Cancellation, Forwarded, KnownRequest, Mutation, OperationId,
    PeerMessage, ReplicaWrite, Request, RequestExtras,
};
use dynamo_types::{ActorId, Bucket, Durability, Key, NodeId, ObjectName, RegisterTag, RequestId};
use dynamo_versioning::{BodyDigest, Content, Dot, Hlc, Record, Sibling};

pub(crate) fn samples() -> Vec<(&'static str, PeerMessage)> {
    let (operation, request, digest) = (OperationId(0x0102), RequestId(0x0304), BodyDigest(0x0506));
    let name =
        ObjectName { bucket: Bucket::new("carts").unwrap(), key: Key::new("alice").unwrap() };
    let (dot, sent, register) =
        (Dot::new(ActorId(7), 8), Hlc(9), RegisterTag(10.try_into().unwrap()));
    let forward = |attempt| {
        let mut extras = RequestExtras::default();
        extras.attempt = Some(attempt);
        let delete = Request::Mutate(Mutation::new(name.clone(), Content::Tombstone, request));
        Forwarded::new(operation, 1500, delete, extras).into_message()
    };
    let takeover = |cancellable| forward(Attempt::TakesOver { age_ms: 500, sent, cancellable });
    let content = Content::Tombstone;
    let sibling = Sibling { dot, hlc: sent, content, expires_at: None, request, digest };
    let mut record = Record::from_parts([dot].into_iter().collect(), sent, vec![sibling]).unwrap();
    record.add_twin(dot, Dot::new(ActorId(11), 12));
    let write = ReplicaWrite {
        operation: Some(operation),
        name: name.clone(),
        register: Some(register),
        hint: None,
        pieces: vec![record],
        durability: Durability::Synced,
        remaining_ms: 1500,
    };
    let question =
        AskCollected { operation, name: name.clone(), dots: vec![dot], remaining_ms: 1500 };
    let twins = vec![KnownRequest { request, digest, dot }];
    let replaced =
        PeerMessage::ReplacedRequests { operation, name: name.clone(), versions: twins.clone() };
    let cancellation = Cancellation::new(operation, name.clone(), request, NodeId(13), 500);
    vec![
        ("forward_cancellable", forward(Attempt::Cancellable(register))),
        ("forward_in_doubt", forward(Attempt::InDoubt { age_ms: 500 })),
        ("forward_takeover", takeover(None)),
        ("forward_takeover_of_cancellable", takeover(Some((NodeId(13), register)))),
        ("forward_resent", forward(Attempt::Resent { salt: 14, takes_over: None })),
        ("forward_resent_takeover", forward(Attempt::Resent { salt: 14, takes_over: Some(sent) })),
        ("cancel_attempt", PeerMessage::CancelAttempt(cancellation)),
        ("attempt_cancelled", PeerMessage::AttemptCancelled { operation, is_cancelled: true }),
        ("ask_outlived", PeerMessage::AskOutlived { question, twins }),
        ("forward_waits", PeerMessage::ForwardWaits { operation }),
        ("replaced_requests", replaced),
        ("write_with_twins", PeerMessage::Write(write)),
    ]
}
