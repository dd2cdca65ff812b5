//! Commits, snapshots and transactions: where they go, and which of them are repeated.

use dynamo_client::{
    ActorId, Bucket, Bytes, CommitEntry, CommitError, Condition, Dot, GetError, Invalid, Key,
    NodeId, Receipt, RequestId, SiblingReply, TransactError, WallTime,
};
use dynamo_messages::{Commit, Committed, Failure, ObjectReply, Precondition, Reply, Request};
use dynamo_types::Format;

use crate::fake_cluster::{Behaviour, FakeCluster, connected, failed};

const CURRENT: Dot = Dot { actor: ActorId(1), counter: 7 };

fn bank() -> Bucket {
    Bucket::parse(":+bank").unwrap()
}

fn key(text: &str) -> Key {
    Key::new(text.to_owned()).unwrap()
}

fn put(text: &str) -> CommitEntry {
    CommitEntry::put(key(text), "new")
}

fn unknown() -> Behaviour {
    failed(Failure::OutcomeUnknown { reached: 1, needed: 2 })
}

fn rejected(position: u32) -> Behaviour {
    Behaviour::Answer(Reply::CommitRejected { failed: vec![position] })
}

/// Answers commits with these turns, and then with success. Only the key `g/present` has a value.
fn bank_with(turns: Vec<Behaviour>) -> impl FnMut(NodeId, &Request) -> Behaviour + Send {
    let mut turns = turns.into_iter();
    move |_, request| match request {
        Request::Snapshot(snapshot) => {
            let objects = snapshot.names.iter().map(|name| {
                let value = (name.key == key("g/present")).then(|| SiblingReply {
                    value: "old".into(),
                    content_type: Bytes::new(),
                    dot: CURRENT,
                    written_at: WallTime(0),
                    expires_at: None,
                });
                ObjectReply { siblings: value.into_iter().collect(), context: "seen".into() }
            });
            Behaviour::Answer(Reply::Snapshot(objects.collect()))
        }
        Request::Commit(commit) => turns.next().unwrap_or_else(|| {
            let puts = commit.operations.iter().filter(|it| it.value_bytes() > 0).count();
            let receipt = commit.is_write().then(Receipt::default);
            Behaviour::Answer(Reply::Committed(Committed::new(vec![CURRENT; puts], receipt)))
        }),
        other => panic!("{other:?}"),
    }
}

fn commits(cluster: &FakeCluster) -> Vec<Commit> {
    let commit = |(_, request)| if let Request::Commit(it) = request { Some(it) } else { None };
    cluster.asked().into_iter().filter_map(commit).collect()
}

#[tokio::test]
async fn commits_and_snapshots_go_to_the_leader_of_their_group() {
    let (cluster, client) = connected(4, bank_with(Vec::new())).await;
    for group in 0..8 {
        let [a, b] = ["a", "b"].map(|name| format!("{group}/{name}"));
        assert_eq!(client.commit(&bank(), [put(&a), put(&b)]).await.unwrap().versions.len(), 2);
        assert_eq!(client.snapshot(&bank(), [key(&b), key(&a)]).await.unwrap().len(), 2);
        let leader = cluster.home(&bank(), &key(&a));
        assert!(cluster.asked()[2 * group..].iter().map(|(node, _)| *node).eq([leader; 2]));
    }
}

#[tokio::test]
async fn a_commit_is_resent_only_if_it_replaces_a_version_or_was_certainly_refused() {
    let version = Condition::Version(CURRENT.into());
    let refused = || failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 });
    let checked = vec![put("g/a"), CommitEntry::check(key("g/b")).only_if(version)];
    for (entries, first, retry_flags) in [
        (vec![put("g/a").only_if(Condition::Absent)], unknown(), &[false][..]),
        (checked.clone(), Behaviour::HangUp, &[false]),
        (checked, refused(), &[false, false]),
        (vec![put("g/a"), put("g/b").only_if(version)], unknown(), &[false, true]),
        (vec![CommitEntry::delete(key("g/a")).only_if(version)], Behaviour::HangUp, &[false, true]),
    ] {
        let (cluster, client) = connected(3, bank_with(vec![first])).await;
        let result = client.commit(&bank(), entries).request_id(RequestId(9)).await;
        let expected = if retry_flags.len() == 2 { Ok(()) } else { Err(false) };
        assert_eq!(result.map(drop).map_err(|error| error.is_not_applied()), expected);
        let sent = commits(&cluster);
        assert_eq!(Vec::from_iter(sent.iter().map(|commit| commit.retry)), retry_flags);
        assert!(sent.iter().all(|commit| commit.request == RequestId(9)));
    }
}

#[tokio::test]
async fn a_rejection_is_certain_unless_an_earlier_attempt_may_have_written() {
    let turns =
        vec![rejected(0), unknown(), rejected(0), rejected(0), Behaviour::HangUp, rejected(0)];
    let (_cluster, client) = connected(3, bank_with(turns)).await;
    let version = Condition::Version(CURRENT.into());
    let commit = client.commit(&bank(), [put("g/a").only_if(version)]).request_id(RequestId(9));
    let certain = Err(CommitError::ConditionFailed { failed: vec![0] });
    let in_doubt =
        Err(CommitError::OutcomeUnknown { reached: 0, needed: 0, request: RequestId(9) });
    assert_eq!(commit.clone().await, certain);
    assert_eq!(commit.clone().await, in_doubt);
    assert_eq!(commit.again_as(RequestId(9)).await, in_doubt);
    let check = CommitEntry::check(key("g/a")).only_if(version);
    assert_eq!(client.commit(&bank(), [check]).await, certain);
}

#[tokio::test]
async fn a_transaction_commits_only_if_no_key_that_it_read_has_changed() {
    let (cluster, client) = connected(2, bank_with(vec![rejected(2)])).await;
    let keys = || ["g/present", "g/absent", "g/created"].map(key);
    let write = |_: &[Option<Bytes>]| vec![put("g/unread"), put("g/created")];
    let done = client.transact(&bank(), keys(), write).await.unwrap();
    assert_eq!(done.read, [Some(Bytes::from("old")), None, None]);
    assert_eq!((done.is_written, done.versions.len()), (true, 2));
    let [first, second] = &commits(&cluster)[..] else { panic!("{:?}", cluster.asked()) };
    assert!(first.request != second.request && !second.retry);
    let sent = second.operations.iter();
    assert_eq!(
        Vec::from_iter(sent.map(|it| (it.name.key.clone(), it.content.is_some(), it.condition))),
        [
            (key("g/unread"), true, None),
            (key("g/created"), true, Some(Precondition::Absent)),
            (key("g/present"), false, Some(Precondition::Version(CURRENT))),
            (key("g/absent"), false, Some(Precondition::Absent)),
        ]
    );

    assert!(!client.transact(&bank(), keys(), |_| Vec::new()).await.unwrap().is_written);
    let own_condition = |_: &[Option<Bytes>]| vec![put("g/present").only_if(Condition::Absent)];
    let refused = client.transact(&bank(), keys(), own_condition).await;
    assert!(matches!(refused, Err(TransactError::Commit(CommitError::Invalid { .. }))));
    assert_eq!(commits(&cluster).len(), 2);
}

#[tokio::test]
async fn a_transaction_calls_its_function_again_only_after_a_certain_conflict() {
    for (written, turns, expected_calls, is_not_applied) in [
        ("g/present", vec![rejected(0), rejected(1)], 2, true),
        ("g/present", vec![unknown(), rejected(0)], 1, false),
        ("g/absent", vec![unknown()], 1, false),
        // The entry's own condition has failed, and nothing that was read has changed.
        ("g/unread", vec![rejected(0)], 1, true),
    ] {
        let (expected_commits, mut calls) = (turns.len(), 0);
        let (cluster, client) = connected(3, bank_with(turns)).await;
        let write = |_: &[Option<Bytes>]| {
            calls += 1;
            vec![put(written)]
        };
        let transaction = client.transact(&bank(), ["g/present", "g/absent"].map(key), write);
        let error = transaction.attempts_max(2).send().await.unwrap_err();
        assert_eq!((calls, error.is_not_applied()), (expected_calls, is_not_applied), "{error}");
        assert_eq!(commits(&cluster).len(), expected_commits, "{error}");
    }
}

#[tokio::test]
async fn a_request_beyond_the_bounds_is_never_sent() {
    let (cluster, client) = connected(2, bank_with(Vec::new())).await;
    let names = || (0..33).map(|number| format!("g/{number}"));
    for entries in [
        Vec::new(),
        names().map(|name| put(&name)).collect(),
        vec![put("g/a"), put("h/a")],
        vec![put("g/a"), CommitEntry::put(key("g/b"), vec![0; 1 << 20])],
        vec![put("g/a").content_type(vec![b'x'; 256])],
        vec![put("g/a").context("x".repeat(5000).into())],
    ] {
        assert!(matches!(client.commit(&bank(), entries).await, Err(CommitError::Invalid { .. })));
    }
    for keys in [Vec::new(), names().map(|name| key(&name)).collect()] {
        assert!(matches!(client.snapshot(&bank(), keys).await, Err(GetError::Invalid { .. })));
    }
    assert_eq!(cluster.asked(), []);
}

#[tokio::test]
async fn a_node_of_format_6_gets_no_grouped_name() {
    let cluster = FakeCluster::start_with_format(Format(6), 2, bank_with(Vec::new()));
    let client = cluster.client().await;
    let refused = client.commit(&bank(), [put("g/a")]).await;
    assert!(matches!(refused, Err(CommitError::Invalid { reason: Invalid::Unsupported, .. })));
    let mut errors = vec![client.snapshot(&bank(), [key("g/a")]).await.unwrap_err().to_string()];
    for name in ["+a", ":+a"] {
        let bucket = Bucket::parse(name).unwrap();
        errors.extend([
            client.put(&bucket, &key("k"), "a").await.unwrap_err().to_string(),
            client.list(&bucket).next_page().await.unwrap_err().to_string(),
            client.measurements(&bucket).await.unwrap_err().to_string(),
            client.bucket(&bucket).await.unwrap_err().to_string(),
        ]);
    }
    assert!(errors.iter().all(|error| error.contains("a grouped bucket needs")), "{errors:?}");
    assert_eq!((cluster.asked(), client.connected_nodes().len()), (Vec::new(), 2));
}
