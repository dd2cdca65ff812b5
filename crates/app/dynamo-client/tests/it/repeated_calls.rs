//! What the client claims of a call that repeats an earlier one with an unknown outcome, and when it
//! marks an attempt as a retry (history 41).

use dynamo_client::{DeleteError, Invalid, PutError, RequestId};
use dynamo_messages::{Failure, Reply, Request};

use crate::fake_node::{Behaviour, FakeCluster, default_reply, object};

const EARLIER: RequestId = RequestId(7);

fn failed(failure: Failure) -> Behaviour {
    Behaviour::Answer(Reply::Failed(failure))
}

fn retry_marks(cluster: &FakeCluster) -> Vec<bool> {
    let mark = |(_, request)| match request {
        Request::Mutate(mutation) => Some(mutation.retry),
        _ => None,
    };
    cluster.asked().into_iter().filter_map(mark).collect()
}

#[tokio::test]
async fn history_41_a_repeated_put_that_is_refused_has_an_unknown_outcome() {
    let cluster = FakeCluster::start(3, |_, _| failed(Failure::StorageFailed));
    let client = cluster.client().await;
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

    let cluster = FakeCluster::start(3, |_, _| failed(Failure::StorageFailed));
    let client = cluster.client().await;
    let error = client.delete(&bucket, &key).again_as(EARLIER).await.unwrap_err();
    assert_eq!(error, DeleteError::Write(unknown.clone()), "it cannot read");

    // The earlier call was applied with the context of its own read, so the nodes take this one for
    // another delete.
    let cluster = FakeCluster::start(3, |_, request| match request {
        Request::Get { .. } => default_reply(request),
        _ => {
            let detail = "used for another put".to_owned();
            failed(Failure::Invalid { reason: Invalid::RequestIdReused, detail })
        }
    });
    let client = cluster.client().await;
    let error = client.delete(&bucket, &key).again_as(EARLIER).await.unwrap_err();
    assert_eq!(error, DeleteError::Write(unknown));
}

#[tokio::test]
async fn an_attempt_after_a_certain_failure_is_no_retry() {
    let mut first = true;
    let cluster = FakeCluster::start(3, move |_, request| {
        if std::mem::take(&mut first) {
            failed(Failure::StorageFull)
        } else {
            default_reply(request)
        }
    });
    let client = cluster.client().await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    assert_eq!(retry_marks(&cluster), [false, false]);
}

/// A node that knows nothing of an earlier attempt says so. The client asks another node, not the
/// same one again.
#[tokio::test]
async fn a_node_that_cannot_judge_a_retry_is_asked_once() {
    let mut attempts = 0;
    let cluster = FakeCluster::start(4, move |_, request| {
        attempts += 1;
        match attempts {
            1 | 2 => Behaviour::Silence,
            3 => failed(Failure::OutcomeUnknown { reached: 0, needed: 2 }),
            _ => default_reply(request),
        }
    });
    let client = cluster.client().await;
    let (bucket, key) = object(1);
    client.put(&bucket, &key, "v").await.unwrap();
    let asked: Vec<_> = cluster.asked().into_iter().map(|(node, _)| node).collect();
    assert_eq!(asked.len(), 4);
    assert_ne!(asked[2], asked[3]);
    assert_eq!(retry_marks(&cluster), [false, true, true, true]);
}
