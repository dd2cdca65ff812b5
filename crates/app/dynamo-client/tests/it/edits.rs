//! Which failures make `Client::edit` apply its change again.

use std::collections::BTreeSet;

use dynamo_client::{Bucket, Bytes, Invalid, ModifyError, PutError};
use dynamo_messages::{Failure, Reply, Request};

use crate::fake_cluster::{Behaviour, connected, failed, healthy, object};

#[tokio::test]
async fn a_failed_condition_applies_the_change_again_but_an_unknown_outcome_does_not() {
    for (bucket, conflicts) in [("carts", 0), (":carts", 2)] {
        let mut conflicting = 0..conflicts;
        let (cluster, client) = connected(2, move |node, request| match request {
            Request::Get { .. } => healthy(node, request),
            Request::Extended { extras, .. }
                if extras.condition.is_some() && conflicting.next().is_some() =>
            {
                Behaviour::Answer(Reply::ConditionFailed { current: None })
            }
            _ => failed(Failure::OutcomeUnknown { reached: 1, needed: 2 }),
        })
        .await;
        let (bucket, mut calls) = (Bucket::parse(bucket).unwrap(), 0);
        let change = |_| {
            calls += 1;
            Some(Bytes::new())
        };
        let result = client.edit(&bucket, &object(1).1, change, Ord::max).send().await;
        assert!(matches!(result, Err(ModifyError::Write(PutError::OutcomeUnknown { .. }))));
        let ids = cluster.asked().into_iter().filter_map(|(_, request)| match request.plain() {
            Request::Mutate(put) => Some(put.request),
            _ => None,
        });
        assert_eq!([calls, BTreeSet::from_iter(ids).len()], [conflicts + 1; 2], "{bucket}");
    }
}

#[tokio::test]
async fn an_edit_reads_again_while_the_key_has_too_many_siblings() {
    let mut refusals = 0..4;
    let (cluster, client) = connected(2, move |node, request| match request.plain() {
        Request::Mutate(_) if refusals.next().is_some() => {
            failed(Failure::Invalid { reason: Invalid::TooManySiblings, detail: "full".into() })
        }
        _ => healthy(node, request),
    })
    .await;
    let (bucket, key) = object(1);
    let edit = || client.edit(&bucket, &key, |_| Some(Bytes::new()), Ord::max);
    assert_eq!(edit().attempts_max(2).await.unwrap_err().to_string(), "refused: full");
    assert_eq!(edit().await, Ok(Some(Bytes::new())));
    let reads = cluster.asked().into_iter().filter(|(_, it)| matches!(it, Request::Get { .. }));
    assert!(reads.count() >= 5);
}
