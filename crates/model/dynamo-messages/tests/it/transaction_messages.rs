//! Samples of commits and snapshots, their checks, and the format of messages with grouped names.

use bytes::Bytes;
use dynamo_messages::*;
use dynamo_types::limits::{COMMIT_BYTES_MAX, CONTEXTS_PER_PUT_MAX, TRANSACTION_KEYS_MAX};
use dynamo_types::{ActorId, Bucket, Expiry, Key, ObjectName, RequestId, WallTime};
use dynamo_versioning::{Content, Dot, Hlc};

use crate::samples;

const VERSION: Dot = Dot { actor: ActorId(0x0a0b), counter: 300 };
const OPERATION: OperationId = OperationId(0x0102);

fn object(bucket: &'static str, key: &str) -> ObjectName {
    ObjectName { bucket: Bucket::parse(bucket).unwrap(), key: Key::new(key.to_owned()).unwrap() }
}

fn value(bytes: impl Into<Bytes>) -> Option<Content> {
    Some(Content::Value { bytes: bytes.into(), content_type: "text/plain".into() })
}

fn operation(
    key: &str,
    content: Option<Content>,
    condition: Option<Precondition>,
) -> CommitOperation {
    let mut operation = CommitOperation::new(object(":+bank", key), content);
    operation.condition = condition;
    operation
}

fn commit_of(operations: impl Into<Vec<CommitOperation>>) -> Commit {
    Commit::new(operations.into(), RequestId(0x2222))
}

fn commit() -> Commit {
    let mut put = operation("acme/ada", value("90"), Some(Precondition::Version(VERSION)));
    (put.expiry, put.contexts) = (Some(Expiry::Never), vec!["abc".into()]);
    let delete = operation("acme/offer", Some(Content::Tombstone), Some(Precondition::Present));
    let mut commit = commit_of([put, delete, operation("acme", None, Some(Precondition::Absent))]);
    (commit.retry, commit.options.timeout_ms) = (true, Some(1500));
    commit
}

pub(crate) fn peer() -> Vec<(&'static str, PeerMessage)> {
    let request = Box::new(Request::Commit(commit()));
    let forward = PeerMessage::ForwardToHome {
        operation: OPERATION,
        remaining_ms: 5,
        request,
        settings: None,
    };
    vec![("forward_commit", forward)]
}

pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let mut snapshot = Snapshot::new(vec![object(":+bank", "acme/ada"), object(":+bank", "acme")]);
    snapshot.options.timeout_ms = Some(1200);
    vec![
        ("request_commit", Request::Commit(commit())),
        ("request_snapshot", Request::Snapshot(snapshot)),
    ]
}

pub(crate) fn replies() -> Vec<(&'static str, Reply)> {
    let receipt = Receipt { copies: 5, synced: 4, nodes: 3, zones: 2, hints: 1 };
    let sibling = SiblingReply {
        value: "90".into(),
        content_type: "text/plain".into(),
        dot: VERSION,
        written_at: WallTime(1_700_000_000_000_000),
        expires_at: Some(WallTime(99)),
    };
    let objects = [(vec![sibling], "present"), (vec![], "absent")]
        .map(|(siblings, context)| ObjectReply { siblings, context: context.into() });
    vec![
        ("reply_committed", Reply::Committed(Committed::new(vec![VERSION], Some(receipt)))),
        ("reply_commit_rejected", Reply::CommitRejected { failed: vec![0, 2] }),
        ("reply_snapshot", Reply::Snapshot(objects.into())),
    ]
}

/// Renames the bucket in the bytes of each sample, so that a new message with a name is covered too.
#[test]
fn every_message_with_a_grouped_name_needs_format_7() {
    let mut renamed = 0;
    for (sample, message) in samples::peer() {
        let frame = encode_peer(&Envelope { hlc: Hlc(1), message });
        for (old, new) in [("carts", "+arts"), (":locks", ":+ocks")] {
            let places = frame.windows(old.len()).enumerate();
            for (at, _) in places.filter(|(_, bytes)| *bytes == old.as_bytes()) {
                let changed = [&frame[..at], new.as_bytes(), &frame[at + old.len()..]].concat();
                let message = decode_peer(changed.into()).unwrap().message;
                if format!("{message:?}").contains(new) {
                    assert_eq!(message.needs().format(), GROUPS_FROM, "{sample}");
                    renamed += 1;
                }
            }
        }
    }
    assert!(renamed >= 20, "only {renamed} names were found");
}

#[test]
fn forwarded_replies_to_transactions_need_format_7() {
    for (sample, reply) in replies() {
        let message = PeerMessage::ForwardReply { operation: OPERATION, reply };
        assert_eq!(message.needs(), Needs::Cluster(GROUPS_FROM), "{sample}");
    }
}

#[track_caller]
fn assert_refused(result: Result<(), Failure>, expected: Invalid, words: &str) {
    let Err(Failure::Invalid { reason, detail }) = result else { panic!("{result:?}") };
    assert!(reason == expected && detail.contains(words), "{reason:?}: {detail}");
}

#[test]
fn a_transaction_has_a_bounded_number_of_different_keys_of_one_group() {
    let check = |names: Vec<ObjectName>| {
        let puts = names.iter().map(|name| CommitOperation::new(name.clone(), value("v")));
        [commit_of(puts.collect::<Vec<_>>()).check(), Snapshot::new(names).check()]
    };
    let many = |count| (0..count).map(|n: usize| object(":+b", &format!("a/{n}"))).collect();
    let after_first = |bucket, key| vec![object(":+b", "a/1"), object(bucket, key)];
    for names in [many(1), many(TRANSACTION_KEYS_MAX), after_first(":+b", "a")] {
        assert_eq!(check(names), [Ok(()), Ok(())]);
    }
    let refused = [
        (many(0), "not 0"),
        (many(TRANSACTION_KEYS_MAX + 1), "not 33"),
        (after_first(":+b", "a/1"), "[1] repeats"),
        (after_first(":+b", "ab/1"), "[1] is in another group"),
        (after_first(":+c", "a/2"), "[1] is in another bucket"),
    ];
    let other_kinds = [":b", "+b", "@:+b"].map(|bucket| (vec![object(bucket, "a")], "`:+`"));
    for (names, words) in refused.into_iter().chain(other_kinds) {
        check(names).into_iter().for_each(|it| assert_refused(it, Invalid::Option, words));
    }
}

#[test]
fn a_commit_refuses_meaningless_and_oversized_operations() {
    assert_eq!(commit().check(), Ok(()));
    let changed = |index: usize, change: fn(&mut CommitOperation)| {
        let mut commit = commit();
        change(&mut commit.operations[index]);
        commit.check()
    };
    assert_refused(changed(2, |it| it.condition = None), Invalid::Option, "[2]: a check");
    assert_refused(changed(1, |it| it.expiry = Some(Expiry::Never)), Invalid::Option, "expiry");
    let contexts = changed(0, |it| it.contexts = vec!["c".into(); CONTEXTS_PER_PUT_MAX + 1]);
    assert_refused(contexts, Invalid::Context, "[0]");
    let with_bytes = |last: usize| {
        let first = operation("a/1", value(vec![0; COMMIT_BYTES_MAX - 1]), None);
        commit_of([first, operation("a/2", value(vec![0; last]), None)]).check()
    };
    assert_eq!(with_bytes(1), Ok(()));
    assert_refused(with_bytes(2), Invalid::ValueTooLarge, "together");
}

#[test]
fn a_commit_that_writes_is_safe_to_resend_only_if_it_replaces_a_required_version() {
    let version = Some(Precondition::Version(VERSION));
    let guard = operation("a/guard", None, version);
    assert!(commit_of([guard.clone()]).is_safe_to_resend());
    for content in [value("v"), Some(Content::Tombstone)] {
        for condition in [None, Some(Precondition::Absent), Some(Precondition::Present), version] {
            let commit = commit_of([guard.clone(), operation("a/1", content.clone(), condition)]);
            assert_eq!(commit.is_safe_to_resend(), condition == version, "{commit:?}");
        }
    }
}
