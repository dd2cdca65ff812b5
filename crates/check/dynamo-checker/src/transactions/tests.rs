//! Hand-made histories of the keys `a` and `b`. A commit's id is also the value of its puts.

use dynamo_messages::{Commit, Committed, ObjectReply, SiblingReply, Snapshot};
use dynamo_types::{ActorId, Bucket, Key, WallTime};
use dynamo_versioning::Dot;

use super::*;

/// A request, its time, and its reply, which arrives one nanosecond later.
type Call = (u64, Request, Option<Reply>);

fn dot(number: u64) -> Dot {
    Dot::new(ActorId(1), number)
}

fn names() -> [ObjectName; 2] {
    let bucket = Bucket::parse(":+bank").unwrap();
    ["g/a", "g/b"].map(|key| ObjectName { bucket: bucket.clone(), key: Key::new(key).unwrap() })
}

/// Puts `a` on this condition, and puts or deletes `b`.
fn commit(id: u8, condition: Option<Precondition>, deletes: bool) -> Request {
    let value = Content::Value { bytes: vec![id].into(), content_type: "".into() };
    let [mut a, mut b] = names().map(|name| CommitOperation::new(name, Some(value.clone())));
    a.condition = condition;
    b.content = Some(if deletes { Content::Tombstone } else { value });
    Request::Commit(Commit::new(vec![a, b], RequestId(id.into())))
}

fn put(at: u64, id: u8, versions: [u64; 2]) -> Call {
    let committed = Committed::new(versions.map(dot).into(), None);
    (at, commit(id, None, false), Some(Reply::Committed(committed)))
}

/// A commit that has put `b` on the condition that it is absent.
fn create(at: u64, id: u8, version: u64) -> Call {
    let ([_, name], bytes) = (names(), vec![id].into());
    let mut b = CommitOperation::new(name, Some(Content::Value { bytes, content_type: "".into() }));
    b.condition = Some(Precondition::Absent);
    let reply = Reply::Committed(Committed::new(vec![dot(version)], None));
    (at, Request::Commit(Commit::new(vec![b], RequestId(id.into()))), Some(reply))
}

/// A snapshot that shows these values and versions.
fn see(at: u64, held: [Option<(u8, u64)>; 2]) -> Call {
    let sibling = |(id, number): (u8, u64)| SiblingReply {
        value: vec![id].into(),
        content_type: "".into(),
        dot: dot(number),
        written_at: WallTime(0),
        expires_at: None,
    };
    let object = |held: Option<_>| ObjectReply {
        siblings: Vec::from_iter(held.map(sibling)),
        context: String::new(),
    };
    let snapshot = Request::Snapshot(Snapshot::new(names().into()));
    (at, snapshot, Some(Reply::Snapshot(held.map(object).into())))
}

/// Judges these calls after a commit that has put both keys.
fn judge(calls: &[Call], work: u64) -> Result<u64, Finding> {
    let mut history = History::default();
    for (at, request, reply) in [put(0, 1, [1, 2])].iter().chain(calls) {
        history.record(Instant(*at), request, reply.as_ref().map(|it| (Instant(at + 1), it)))?;
    }
    history.check_within(work)
}

#[test]
fn good_histories_pass_and_each_bad_one_is_refuted() {
    let (old, new) = ([Some((1, 1)), Some((1, 2))], [Some((2, 3)), Some((2, 4))]);
    let unknown = |deletes| (10, commit(2, None, deletes), None);
    let refused = (10, commit(2, None, false), Some(Reply::Failed(Failure::StorageFull)));
    let swap = |at, id| commit(id, Some(Precondition::Version(dot(at))), false);
    let rejected = |at, failed| (20, swap(at, 3), Some(Reply::CommitRejected { failed }));
    let swapped = |id: u8, first| (10, swap(1, id), put(10, id, [first, first + 1]).2);
    let cases = [
        (true, "concurrent", vec![put(10, 2, [3, 4]), see(10, old), see(10, new)]),
        (true, "never applied", vec![unknown(false), see(20, old)]),
        (true, "applied late", vec![unknown(false), see(20, old), see(30, new)]),
        (true, "applied unseen", vec![unknown(false), rejected(1, vec![0])]),
        (true, "retried", vec![unknown(false), see(20, new), put(30, 2, [3, 4])]),
        (true, "deleted", vec![unknown(true), see(20, [new[0], None])]),
        (true, "created after a delete", vec![unknown(true), create(20, 3, 5)]),
        (false, "created without a delete", vec![unknown(false), create(20, 3, 5)]),
        (false, "stale", vec![put(10, 2, [3, 4]), see(20, old)]),
        (false, "torn", vec![put(10, 2, [3, 4]), see(10, [new[0], old[1]])]),
        (false, "delete left out", vec![unknown(true), see(20, [new[0], old[1]])]),
        (false, "only the delete", vec![unknown(true), see(20, [old[0], None])]),
        (false, "undone", vec![unknown(false), see(20, new), see(30, old)]),
        (false, "seen too early", vec![see(5, new), unknown(false)]),
        (false, "refused but applied", vec![refused, see(20, new)]),
        (false, "applied twice", vec![unknown(false), see(20, new), put(30, 2, [5, 6])]),
        (false, "numbers fall", vec![put(10, 2, [5, 6]), put(20, 3, [3, 4])]),
        (false, "lost update", vec![swapped(2, 3), swapped(3, 5)]),
        (false, "rejected without cause", vec![rejected(1, vec![0])]),
        (false, "wrong position", vec![put(10, 2, [3, 4]), rejected(1, vec![0, 1])]),
    ];
    for (is_good, name, calls) in cases {
        let verdict = judge(&calls, 10_000);
        assert_eq!(verdict.is_ok(), is_good, "{name}: {verdict:?}");
        assert!(!matches!(verdict, Err(Finding::Undecided(_))), "{name}: {verdict:?}");
    }
}

#[test]
fn a_search_that_uses_up_its_budget_does_not_pass() {
    assert_eq!(judge(&[put(10, 2, [3, 4])], 100), Ok(2));
    assert!(matches!(judge(&[put(10, 2, [3, 4])], 3), Err(Finding::Undecided(_))));
}
