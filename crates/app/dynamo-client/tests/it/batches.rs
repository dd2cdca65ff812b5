//! `put_many`, `delete_many` and the errors of `get_many`.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamo_client::{
    Bucket, Bytes, Client, Condition, Context, DeleteEntry, Expiry, GetError, Invalid, Key, NodeId,
    PutEntry, PutError, RequestId,
};
use dynamo_messages::{Failure, Mutation, Precondition, Reply, Request, RequestExtras};
use dynamo_versioning::Content;

use crate::fake_cluster::{Behaviour, FakeCluster, connected, failed, healthy, object, until};

fn key(number: u32) -> Key {
    object(number).1
}

fn is_for(request: &Request, number: u32) -> bool {
    request.object().is_some_and(|name| name.key == key(number))
}

/// All attempts at writing this key.
fn writes_of(cluster: &FakeCluster, number: u32) -> Vec<(Mutation, RequestExtras)> {
    let asked = cluster.asked().into_iter().filter(|(_, request)| is_for(request, number));
    let writes = asked.filter_map(|(_, request)| match request.into_parts() {
        (Request::Mutate(mutation), extras) => Some((mutation, extras)),
        _ => None,
    });
    writes.collect()
}

#[tokio::test]
async fn each_entry_has_its_own_result_in_order_and_a_retry_keeps_its_id() {
    let mut is_first = true;
    let (cluster, client) = connected(3, move |node, request| {
        if is_for(request, 0) && std::mem::take(&mut is_first) {
            return Behaviour::Silence;
        }
        if is_for(request, 70) { failed(Failure::StorageFull) } else { healthy(node, request) }
    })
    .await;
    let entries = (0..200).map(|number| (key(number), "v"));
    let results = client.put_many(&object(0).0, entries).await.unwrap();
    let failures = results.iter().enumerate().filter_map(|(at, it)| Some((at, it.clone().err()?)));
    assert_eq!((results.len(), Vec::from_iter(failures)), (200, vec![(70, PutError::StorageFull)]));

    let attempts = writes_of(&cluster, 0);
    assert!(attempts.len() > 1 && attempts[1].0.retry, "{attempts:?}");
    let ids = (0..200).flat_map(|number| writes_of(&cluster, number)).map(|(it, _)| it.request);
    assert_eq!(BTreeSet::from_iter(ids).len(), 200);
}

#[tokio::test]
async fn entries_carry_their_own_options_and_those_of_the_batch() {
    let (cluster, client) = connected(2, healthy).await;
    let (bucket, seen) = (object(0).0, || Context::from("earlier".to_owned()));
    let full = PutEntry::new(key(0), "a").context(seen()).content_type("text/plain");
    let entries = [
        full.expiry(Expiry::Never).request_id(RequestId(7)),
        PutEntry::new(key(1), "b").again_as(RequestId(8)),
    ];
    let results = client.put_many(&bucket, entries).w(2).strict().await.unwrap();
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    let [(full, extras), (retry, no_extras)] = [0, 1].map(|it| writes_of(&cluster, it).remove(0));
    let content = Content::Value { bytes: "a".into(), content_type: "text/plain".into() };
    assert_eq!((full.content, full.contexts), (content, vec!["earlier".to_owned()]));
    assert_eq!((full.request, full.retry), (RequestId(7), false));
    assert_eq!((extras.expiry, no_extras.expiry), (Some(Expiry::Never), None));
    assert_eq!((retry.request, retry.retry, retry.contexts), (RequestId(8), true, vec![]));
    assert!([full.options, retry.options].iter().all(|it| it.w == Some(2) && it.strict));

    let entries = [DeleteEntry::new(key(2)).context(seen()), key(3).into()];
    assert!(client.delete_many(&bucket, entries).await.unwrap().iter().all(Result::is_ok));
    for (number, context) in [(2, "earlier"), (3, "seen")] {
        let (delete, _) = writes_of(&cluster, number).remove(0);
        assert_eq!((delete.content, delete.contexts), (Content::Tombstone, vec![context.into()]));
    }
}

#[tokio::test]
async fn a_failed_condition_affects_only_its_entry() {
    let (_cluster, client) = connected(2, |node, request| match request {
        Request::Extended { extras, .. } if extras.condition == Some(Precondition::Absent) => {
            Behaviour::Answer(Reply::ConditionFailed { current: None })
        }
        _ => healthy(node, request),
    })
    .await;
    let entries = [PutEntry::new(key(0), "a").only_if(Condition::Absent), (key(1), "b").into()];
    let results = client.put_many(&Bucket::parse(":names").unwrap(), entries).await.unwrap();
    assert!(matches!(results[..], [Err(PutError::ConditionFailed { .. }), Ok(_)]), "{results:?}");
}

#[tokio::test]
async fn a_repeated_key_is_refused_before_anything_is_sent() {
    let (cluster, client) = connected(2, healthy).await;
    let (bucket, keys) = (object(0).0, (0..100).chain([3]).map(key));
    let refusal = client.delete_many(&bucket, keys.clone()).await.unwrap_err();
    assert_eq!((&refusal.key, refusal.first, refusal.second), (&key(3), 3, 100));
    assert_eq!(client.put_many(&bucket, keys.map(|key| (key, "v"))).await, Err(refusal));
    assert_eq!(client.delete_many(&bucket, Vec::<Key>::new()).await, Ok(Vec::new()));
    assert_eq!(cluster.asked(), []);
}

#[tokio::test]
async fn a_batch_sends_only_a_few_entries_and_bytes_before_the_first_reply() {
    for (bytes, concurrent) in [(1, 4), (256 << 10, 2), (1 << 20, 1)] {
        let cluster = FakeCluster::start(1, |_, _| Behaviour::Silence);
        let mut config = cluster.config();
        (config.timeout, config.attempt_timeout) = (Duration::MAX, Duration::MAX);
        let (client, bucket) = (Client::connect(config).await.unwrap(), object(0).0);
        let value = Bytes::from(vec![0; bytes]);
        let entries = (0..100).map(|number| (key(number), value.clone()));
        tokio::spawn(client.put_many(&bucket, entries).send());
        until("the first entries have arrived", || cluster.asked().len() >= concurrent).await;
        // This put shares a lane with the entries, so it arrives behind all that were sent.
        tokio::spawn(client.put(&bucket, &key(100), value).send());
        until("the last put has arrived", || !writes_of(&cluster, 100).is_empty()).await;
        assert_eq!(cluster.asked().len(), concurrent + 1);
    }
}

#[tokio::test]
async fn a_batch_waits_for_an_unreachable_cluster_only_once() {
    let (mut cluster, client) = connected(1, healthy).await;
    cluster.stop(NodeId(1)).await;
    until("the client notices the stop", || client.connected_nodes().is_empty()).await;
    let entries = (0..10_000).map(|number| PutEntry::new(key(number), "v"));
    let entries = entries.chain([PutEntry::new(key(10_000), "v").again_as(RequestId(1))]);
    let batch = client.put_many(&object(0).0, entries).timeout(Duration::from_millis(200));
    let batch = tokio::spawn(batch.send());
    until("the batch has ended", || batch.is_finished()).await;
    let mut results = batch.await.unwrap().unwrap();
    assert!(!results.pop().unwrap().unwrap_err().is_not_applied(), "an earlier call may have run");
    assert_eq!(results, vec![Err(PutError::Unreachable); 10_000]);
}

#[tokio::test]
async fn an_unreadable_key_is_named_and_does_not_hide_the_others() {
    let (_cluster, client) = connected(2, |node, request| match is_for(request, 1) {
        true => failed(Failure::Invalid { reason: Invalid::ValueTooLarge, detail: "big".into() }),
        false => healthy(node, request),
    })
    .await;
    let gets = client.get_many(&object(0).0, (0..3).map(key));
    assert_eq!(gets.clone().await.unwrap_err().to_string(), "refused: key `customer/1`: big");
    assert!(matches!(gets.results().await[..], [Ok(_), Err(GetError::Invalid { .. }), Ok(_)]));
}
