//! What the client claims of a call that repeats an earlier one with an unknown outcome, and when it
//! marks an attempt as a retry (history 41).

use dynamo_client::{DeleteError, Invalid, PutError, RequestId};
use dynamo_messages::{Failure, Request};

use crate::fake_cluster::{Behaviour, FakeCluster, connected, failed, healthy, in_turn, object};

const EARLIER: RequestId = RequestId(7);

fn retry_marks(cluster: &FakeCluster) -> Vec<bool> {
    let mark = |(_, request): (_, Request)| match request.plain() {
        Request::Mutate(mutation) => Some(mutation.retry),
        _ => None,
    };
    cluster.asked().into_iter().filter_map(mark).collect()
}

#[tokio::test]
async fn history_41_a_repeated_put_that_is_refused_has_an_unknown_outcome() {
    let (cluster, client) = connected(3, |_, _| failed(Failure::StorageFailed)).await;
    let (bucket, key) = object(1);
    let error = client.put(&bucket, &key, "v").again_as(EARLIER).await.unwrap_err();
    let unknown = PutError::OutcomeUnknown { reached: 0, needed: 0, request: EARLIER };
    assert_eq!(error, unknown);
    assert!(retry_marks(&cluster).into_iter().all(|retry| retry));

    let first = client.put(&bucket, &key, "v").request_id(EARLIER).await.unwrap_err();
    assert_eq!(first, PutError::StorageFailed, "no earlier call can have been applied");
}

#[tokio::test]
async fn history_41_a_repeated_delete_that_reads_has_an_unknown_outcome() {
    let unknown = PutError::OutcomeUnknown { reached: 0, needed: 0, request: EARLIER };
    let (bucket, key) = object(1);

    let (_cluster, client) = connected(3, |_, _| failed(Failure::StorageFailed)).await;
    let error = client.delete(&bucket, &key).again_as(EARLIER).await.unwrap_err();
    assert_eq!(error, DeleteError::Write(unknown.clone()), "it cannot read");

    // The earlier call was applied with the context of its own read, so the nodes take this one for
    // another delete.
    let (_cluster, client) = connected(3, |node, request| match request {
        Request::Get { .. } => healthy(node, request),
        _ => {
            let detail = "used for another put".to_owned();
            failed(Failure::Invalid { reason: Invalid::RequestIdReused, detail })
        }
    })
    .await;
    let error = client.delete(&bucket, &key).again_as(EARLIER).await.unwrap_err();
    assert_eq!(error, DeleteError::Write(unknown));
}

#[tokio::test]
async fn an_attempt_after_a_certain_failure_is_no_retry() {
    let (cluster, client) = connected(3, in_turn(vec![failed(Failure::StorageFull)])).await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    assert_eq!(retry_marks(&cluster), [false, false]);
}

/// A node that knows nothing of an earlier attempt says so. The client asks another node, not the
/// same one again.
#[tokio::test]
async fn a_node_that_cannot_judge_a_retry_is_asked_once() {
    let unknown = failed(Failure::OutcomeUnknown { reached: 0, needed: 2 });
    let turns = vec![Behaviour::Silence, Behaviour::Silence, unknown];
    let (cluster, client) = connected(4, in_turn(turns)).await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    let asked: Vec<_> = cluster.asked().into_iter().map(|(node, _)| node).collect();
    assert_eq!(asked.len(), 4);
    assert_ne!(asked[2], asked[3]);
    assert_eq!(retry_marks(&cluster), [false, true, true, true]);
}
