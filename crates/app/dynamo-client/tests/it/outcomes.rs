//! Which failures the client retries, and what its errors claim.

use std::time::Duration;

use dynamo_client::{DeleteError, GetError, Invalid, PutError};
use dynamo_messages::{Attempt, Failure, Mutation, Request};
use dynamo_types::{Format, NodeId};
use tokio::task::JoinSet;

use crate::fake_cluster::{Behaviour, FakeCluster, connected, failed, healthy, in_turn, object};

fn mutations(cluster: &FakeCluster) -> Vec<(NodeId, Mutation)> {
    let mutation = |(node, request): (NodeId, Request)| match request.into_parts().0 {
        Request::Mutate(mutation) => (node, mutation),
        other => panic!("not a mutation: {other:?}"),
    };
    cluster.asked().into_iter().map(mutation).collect()
}

#[tokio::test]
async fn a_retry_repeats_the_request_id_at_the_same_coordinator_and_says_that_it_is_one() {
    let (cluster, client) = connected(3, in_turn(vec![Behaviour::Silence])).await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    let attempts = mutations(&cluster);
    let [(first_node, first), (second_node, second)] = &attempts[..] else {
        panic!("{attempts:?}");
    };
    assert_eq!(first_node, second_node);
    assert_eq!(first.request, second.request);
    assert!(!first.retry);
    assert!(second.retry);
    assert_eq!(first.content, second.content);
}

#[tokio::test]
async fn a_retry_tells_a_node_of_format_5_that_the_first_attempt_is_in_doubt() {
    for (format, is_told) in [(Format(4), false), (Format(5), true)] {
        let cluster = FakeCluster::start_with_format(format, 3, in_turn(vec![Behaviour::HangUp]));
        let (bucket, key) = object(1);
        cluster.client().await.put(&bucket, &key, "v").await.unwrap();
        let attempts = cluster.asked().into_iter().map(|(_, it)| it.into_parts().1.attempt);
        let in_doubt = attempts.map(|it| matches!(it, Some(Attempt::InDoubt { .. })));
        assert_eq!(Vec::from_iter(in_doubt), [false, is_told]);
    }
}

#[tokio::test]
async fn a_coordinator_that_stays_silent_is_passed_over() {
    let (cluster, client) =
        connected(3, in_turn(vec![Behaviour::Silence, Behaviour::Silence])).await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    let nodes: Vec<NodeId> = mutations(&cluster).into_iter().map(|(node, _)| node).collect();
    assert_eq!(nodes.len(), 3);
    assert_eq!(nodes[0], nodes[1]);
    assert_ne!(nodes[1], nodes[2]);
}

#[tokio::test]
async fn two_puts_have_different_request_ids() {
    let (cluster, client) = connected(2, healthy).await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    client.put(&bucket, &key, "v").await.unwrap();
    let attempts = mutations(&cluster);
    assert_ne!(attempts[0].1.request, attempts[1].1.request);
}

#[tokio::test]
async fn a_put_is_reported_as_not_applied_if_every_attempt_certainly_failed() {
    let (cluster, client) =
        connected(3, |_, _| failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 })).await;
    let (bucket, key) = object(1);
    let error = client.put(&bucket, &key, "v").await.unwrap_err();
    assert_eq!(error, PutError::NotEnoughReplicas { reached: 1, needed: 2 });
    assert!(error.is_not_applied());
    assert!(cluster.asked().len() > 1, "another coordinator was asked too");
}

#[tokio::test]
async fn one_attempt_without_answer_makes_the_outcome_unknown_whatever_follows() {
    let refused = || failed(Failure::NotEnoughReplicas { reached: 0, needed: 2 });
    let turns = vec![Behaviour::Silence, refused(), refused(), refused(), refused()];
    let (cluster, client) = connected(3, in_turn(turns)).await;
    let (bucket, key) = object(1);
    let error = client.put(&bucket, &key, "v").await.unwrap_err();
    assert!(!error.is_not_applied(), "{error}");
    let request = mutations(&cluster)[0].1.request;
    assert!(matches!(error, PutError::OutcomeUnknown { request: id, .. } if id == request));
}

#[tokio::test]
async fn a_put_is_retried_when_its_connection_breaks() {
    let (cluster, client) = connected(3, in_turn(vec![Behaviour::HangUp])).await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    let attempts = mutations(&cluster);
    assert_eq!(attempts.len(), 2);
    assert_eq!(attempts[0].1.request, attempts[1].1.request);
    assert!(attempts[1].1.retry);
}

#[tokio::test]
async fn an_invalid_request_is_not_retried() {
    let (cluster, client) = connected(3, |_, _| {
        failed(Failure::Invalid { reason: Invalid::Context, detail: "foreign".into() })
    })
    .await;
    let (bucket, key) = object(1);
    let error = client.put(&bucket, &key, "v").await.unwrap_err();
    assert!(matches!(error, PutError::Invalid { reason: Invalid::Context, .. }), "{error:?}");
    assert_eq!(cluster.asked().len(), 1);
}

#[tokio::test]
async fn a_request_that_no_node_could_decode_is_not_sent() {
    let (cluster, client) = connected(2, healthy).await;
    let (bucket, key) = object(1);
    let long = "x".repeat(300);
    let error = client.put(&bucket, &key, "v").content_type(long).await.unwrap_err();
    assert!(matches!(error, PutError::Invalid { reason: Invalid::Option, .. }), "{error:?}");
    assert!(cluster.asked().is_empty());
}

#[tokio::test]
async fn an_overloaded_node_is_passed_over() {
    let overloaded = failed(Failure::Overloaded { retry_after_ms: 1 });
    let (cluster, client) = connected(3, in_turn(vec![overloaded])).await;
    let (bucket, key) = object(1);
    client.get(&bucket, &key).await.unwrap();
    let asked = cluster.asked();
    assert_eq!(asked.len(), 2);
    assert_ne!(asked[0].0, asked[1].0);
}

#[tokio::test]
async fn a_delete_whose_read_fails_has_applied_nothing() {
    let (cluster, client) =
        connected(2, |_, _| failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 })).await;
    let (bucket, key) = object(1);
    let error = client.delete(&bucket, &key).await.unwrap_err();
    let expected = GetError::NotEnoughReplicas { reached: 1, needed: 2 };
    assert_eq!(error, DeleteError::Read(expected));
    assert!(cluster.asked().iter().all(|(_, request)| matches!(request, Request::Get { .. })));
}

#[tokio::test]
async fn retries_stop_when_their_budget_is_spent() {
    let (cluster, client) = connected(2, |_, _| failed(Failure::StorageFailed)).await;
    let (bucket, key) = object(1);
    let requests = 60;
    for _ in 0..requests {
        client.get(&bucket, &key).timeout(Duration::from_secs(5)).await.unwrap_err();
    }
    let retries = cluster.asked().len() - requests;
    assert!((128..=134).contains(&retries), "{retries} retries: a burst of 128 and a tenth of 60");
}

#[tokio::test]
async fn requests_that_fail_everywhere_leave_other_keys_their_retries() {
    let no_quorum = Failure::NotEnoughReplicas { reached: 1, needed: 2 };
    let overloaded = || failed(Failure::Overloaded { retry_after_ms: 1 });
    for (failure, mishaps) in [
        (no_quorum, vec![overloaded(), overloaded()]),
        (Failure::StorageFailed, vec![Behaviour::Silence, Behaviour::HangUp]),
    ] {
        let ((bucket, doomed), (_, sound)) = (object(1), object(2));
        let (key, mut others) = (doomed.clone(), in_turn(mishaps));
        let (_cluster, client) = connected(3, move |node, request| match request {
            Request::Get { name, .. } if name.key == key => failed(failure.clone()),
            _ => others(node, request),
        })
        .await;
        let gets = (0..200).map(|_| client.get(&bucket, &doomed).send());
        assert!(gets.collect::<JoinSet<_>>().join_all().await.iter().all(Result::is_err));
        client.get(&bucket, &sound).await.unwrap();
    }
}

#[tokio::test]
async fn a_get_fails_in_time_when_no_node_runs() {
    let (mut cluster, client) = connected(1, healthy).await;
    cluster.stop(NodeId(1)).await;
    let (bucket, key) = object(1);
    let error = client.get(&bucket, &key).timeout(Duration::from_millis(300)).await.unwrap_err();
    assert!(matches!(error, GetError::Unreachable | GetError::TimedOut), "{error:?}");
}
