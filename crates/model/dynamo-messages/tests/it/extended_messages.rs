//! Samples of the messages with extras, and of those that remove settings or carry measurements.

use std::time::Duration;

use dynamo_messages::*;
use dynamo_types::*;

use crate::samples::{mutation, name, settings};

fn policy() -> BucketPolicy {
    let sla = Sla::new(99.9, 300.0).unwrap();
    BucketPolicy::default().with_quorum(QuorumScope::Local).with_sla(Some(sla))
}

fn expiring(expiry: Expiry) -> RequestExtras {
    let mut extras = RequestExtras::default();
    (extras.expiry, extras.quorum) = (Some(expiry), Some(QuorumScope::Local));
    extras
}

fn stored() -> Reply {
    let extras = ReplyExtras::of_quorum(QuorumMet::Local);
    Reply::Stored { context: "abc".into(), receipt: Receipt::default() }.with(extras)
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let (operation, extras) = (OperationId(0x0102), expiring(Expiry::At(WallTime(0x0304))));
    let mutation = mutation();
    vec![
        (
            "forward_extended",
            PeerMessage::ForwardExtended { operation, remaining_ms: 1500, mutation, extras },
        ),
        ("forward_reply_extended", PeerMessage::ForwardReply { operation, reply: stored() }),
        ("removals_forgotten", PeerMessage::RemovalsForgotten { up_to: 0x0506 }),
        ("ask_measurements", PeerMessage::AskMeasurements { round: 17, bucket: name().bucket }),
    ]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let put = |expiry| Request::Mutate(mutation()).with(expiring(expiry));
    let mut extras = RequestExtras::default();
    extras.policy = Some(policy());
    let put_bucket = Request::PutBucket { bucket: name().bucket, settings: settings() };
    vec![
        ("request_expiring_put", put(Expiry::After(Duration::from_millis(0x0708)))),
        ("request_lasting_put", put(Expiry::Never)),
        ("request_put_bucket_policy", put_bucket.with(extras)),
        ("request_remove_bucket", Request::RemoveBucket { bucket: name().bucket }),
        ("request_measurements", Request::Measurements { bucket: name().bucket }),
    ]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let bucket = Reply::Bucket { bucket: name().bucket, settings: settings(), version: 9 };
    let policies = ReplyExtras::of_policies([policy().with_degraded(Degraded::Serve)]);
    let mut typed = ReplyExtras::default();
    let dot = dynamo_versioning::Dot::new(ActorId(0x0a), 0x0b);
    typed.typed.push(TypedVersion { dot, kind: datatypes::Kind::Hash, length: 0x0c });
    let (replicas, hints) = (Vec::new(), Vec::new());
    let explanation =
        Explanation { partition: PartitionId(7), replicas, hints, verified_ms_ago: None };
    vec![
        ("reply_stored_extended", stored()),
        ("reply_bucket_policy", bucket.with(policies)),
        ("reply_explanation_typed", Reply::Explanation(explanation).with(typed)),
        ("reply_measurements", Reply::Measurements(r#"{"nodes":[]}"#.into())),
    ]
}

#[test]
fn a_message_is_wrapped_once_and_only_for_extras_that_say_something() {
    let (plain, extras) = (Request::Mutate(mutation()), expiring(Expiry::Never));
    assert_eq!(plain.clone().with(extras).with(RequestExtras::default()), plain);
    assert_eq!(plain.clone().with(extras).with(extras), plain.clone().with(extras));
    assert_eq!(plain.clone().with(extras).into_parts(), (plain, extras));
    assert_eq!(ReplyExtras::of_policies([BucketPolicy::default(); 3]), ReplyExtras::default());
}

#[test]
fn a_frame_with_nested_wrappers_is_refused() {
    let request = Request::Ring.with(expiring(Expiry::Never));
    let frame = encode_client(&ClientFrame::Request { id: 1, request });
    // A ring request has no archive, so its kind is the last byte.
    let nested = [&frame[..frame.len() - 1], &frame[..1], &frame[9..]].concat();
    assert_eq!(decode_client(nested.into()), Err(DecodeError::UnknownKind { kind: frame[0] }));
}
