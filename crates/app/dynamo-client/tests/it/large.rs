//! Objects whose versions fit into no reply.

use dynamo_client::{GetError, Invalid};
use dynamo_messages::{Failure, Request};

use crate::fake_cluster::{connected, failed, healthy, object};

#[tokio::test]
async fn an_object_that_fits_into_no_reply_can_be_deleted() {
    let (cluster, client) = connected(1, |node, request| match request {
        Request::Get { .. } => {
            let (reason, detail) = (Invalid::ValueTooLarge, "40 MiB".to_owned());
            failed(Failure::Invalid { reason, detail })
        }
        other => healthy(node, other),
    })
    .await;
    let (bucket, key) = object(1);
    let refused = client.get(&bucket, &key).await.unwrap_err();
    assert!(matches!(refused, GetError::Invalid { .. }), "{refused:?}");
    client.delete(&bucket, &key).await.unwrap();
    let Some((_, Request::Mutate(delete))) = cluster.asked_plain().pop() else {
        panic!("{:?}", cluster.asked());
    };
    assert_eq!(delete.contexts, Vec::<String>::new(), "the node covers what it finds");
}
