//! Requests for linearizable buckets: where they go, and which of them are repeated.

use std::time::Duration;

use dynamo_client::{
    ActorId, Bucket, BucketSettings, Bytes, Condition, Dot, Expiry, Invalid, Key, ModifyError,
    Profile, PutError, Replication, RequestId,
};
use dynamo_messages::{Failure, Precondition, Reply, Request};
use dynamo_types::Format;

use crate::fake_cluster::{Behaviour, FakeCluster, connected, failed, healthy, in_turn, object};

const CURRENT: Dot = Dot { actor: ActorId(1), counter: 7 };

fn lock(number: u32) -> (Bucket, Key) {
    (Bucket::parse(":locks").unwrap(), object(number).1)
}

fn condition_failed() -> Behaviour {
    Behaviour::Answer(Reply::ConditionFailed { current: Some(CURRENT) })
}

#[tokio::test]
async fn each_request_goes_to_the_home_and_a_delete_needs_no_read() {
    let (cluster, client) = connected(4, healthy).await;
    for (bucket, key) in (0..16).map(lock) {
        client.delete(&bucket, &key).await.unwrap();
        assert_eq!(cluster.asked().last().unwrap().0, cluster.home(&bucket, &key));
    }
    assert_eq!(cluster.asked().len(), 16);
}

#[tokio::test]
async fn a_write_is_repeated_only_after_a_certain_refusal() {
    let ((bucket, key), typed) = (lock(1), Bucket::parse("@:locks").unwrap());
    let unknown = || failed(Failure::OutcomeUnknown { reached: 1, needed: 2 });
    let refused = failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 });
    let turns = vec![unknown(), unknown(), unknown(), unknown(), Behaviour::HangUp, refused];
    let (cluster, client) = connected(3, in_turn(turns)).await;
    client.delete(&bucket, &key).await.unwrap_err();
    client.delete_bucket(&bucket).await.unwrap_err();
    client.renew(&bucket, &key, Expiry::Never).await.unwrap_err();
    assert!(!client.typed(&typed, &key).increment(1).await.unwrap_err().is_not_applied());
    assert!(!client.put(&bucket, &key, "a").await.unwrap_err().is_not_applied());
    assert_eq!(cluster.asked().len(), 5);
    client.put(&bucket, &key, "a").await.unwrap();
    assert_eq!(cluster.asked().len(), 7);
}

#[tokio::test]
async fn a_silent_home_costs_one_write_and_is_then_passed_over() {
    let (cluster, client) = connected(3, in_turn(vec![Behaviour::Silence])).await;
    let (bucket, key) = lock(1);
    let lost = client.put(&bucket, &key, "a").timeout(Duration::from_secs(1)).await;
    assert!(!lost.unwrap_err().is_not_applied());
    client.put(&bucket, &key, "b").await.unwrap();
    let [(first, _), (second, _)] = cluster.asked()[..] else { panic!("{:?}", cluster.asked()) };
    assert!(first != second && cluster.replicas(&bucket, &key).contains(&second));
}

#[tokio::test]
async fn a_failed_condition_is_certain_unless_the_call_repeats_another() {
    let (_cluster, client) = connected(2, |_, _| condition_failed()).await;
    let (bucket, key) = lock(1);
    let put = client.put(&bucket, &key, "a").only_if(Condition::Absent);
    assert_eq!(put.clone().await, Err(PutError::ConditionFailed { current: Some(CURRENT.into()) }));
    assert!(!put.again_as(RequestId(1)).await.unwrap_err().is_not_applied());
}

#[tokio::test]
async fn modify_repeats_within_its_bound_and_never_after_an_unknown_outcome() {
    let mut puts = in_turn(vec![condition_failed(), condition_failed(), Behaviour::HangUp]);
    let (cluster, client) = connected(2, move |node, request| match request {
        Request::Extended { extras, .. } if extras.condition == Some(Precondition::Absent) => {
            puts(node, request)
        }
        _ => healthy(node, request),
    })
    .await;
    let (bucket, key) = lock(1);
    let modify = || client.modify(&bucket, &key, |_| Some(Bytes::new())).attempts_max(2);
    assert_eq!(modify().await, Err(ModifyError::Contended { attempts: 2 }));
    assert!(matches!(modify().await, Err(ModifyError::Write(PutError::OutcomeUnknown { .. }))));
    assert!(!client.modify(&bucket, &key, |_| None).await.unwrap().is_written);
    assert_eq!(
        cluster.asked().iter().filter(|(_, it)| !matches!(it, Request::Get { .. })).count(),
        3
    );
}

#[tokio::test]
async fn an_older_node_gets_neither_the_name_nor_a_condition() {
    let cluster = FakeCluster::start_with_format(Format(3), 2, healthy);
    let (client, (locks, key), (carts, _)) = (cluster.client().await, lock(1), object(1));
    for put in
        [client.put(&locks, &key, "a"), client.put(&carts, &key, "a").only_if(Condition::Absent)]
    {
        let error = put.await.unwrap_err();
        assert!(matches!(error, PutError::Invalid { reason: Invalid::Unsupported, .. }), "{error}");
    }
    client.list(&locks).next_page().await.unwrap_err();
    client.explain(&locks, &key).await.unwrap_err();
    client.measurements(&locks).await.unwrap_err();
    client.bucket(&locks).await.unwrap_err();
    assert_eq!(cluster.asked(), []);
    client.put(&carts, &key, "a").expiry(Expiry::Never).await.unwrap();
    assert!(matches!(cluster.asked()[0].1, Request::Extended { .. }));
}

#[tokio::test]
async fn released_methods_list_no_linearizable_bucket() {
    let settings = BucketSettings::of_profile(Profile::default(), Replication::new(2).unwrap());
    let all = ["a", "@a", ":a", "@:a"].map(|name| (Bucket::parse(name).unwrap(), settings, 1));
    let (_cluster, client) = connected(2, move |_, request| {
        Behaviour::Answer(match request {
            Request::ListBuckets => Reply::Buckets(all.to_vec()),
            _ => Reply::BucketSizes { sizes: Vec::new(), next: None },
        })
    })
    .await;
    assert_eq!(client.buckets().await.unwrap().len(), 1);
    assert_eq!(client.all_bucket_details().await.unwrap().len(), 2);
    assert_eq!(client.all_buckets().await.unwrap().len(), 2);
    assert_eq!(client.all_buckets().with_linearizable().await.unwrap().len(), 4);
}
