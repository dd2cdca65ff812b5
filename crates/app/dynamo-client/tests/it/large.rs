//! Objects whose versions fit into no reply.

use dynamo_client::{GetError, Invalid};
use dynamo_messages::{Failure, Reply, Request};

use crate::fake_node::{Behaviour, FakeCluster, default_reply, object};

#[tokio::test]
async fn an_object_that_fits_into_no_reply_can_be_deleted() {
    let cluster = FakeCluster::start(1, |_, request| match request {
        Request::Get { .. } => {
            let (reason, detail) = (Invalid::ValueTooLarge, "40 MiB".to_owned());
            Behaviour::Answer(Reply::Failed(Failure::Invalid { reason, detail }))
        }
        other => default_reply(other),
    });
    let client = cluster.client().await;
    let (bucket, key) = object(1);
    let refused = client.get(&bucket, &key).await.unwrap_err();
    assert!(matches!(refused, GetError::Invalid { .. }), "{refused:?}");
    client.delete(&bucket, &key).await.unwrap();
    let Some((_, Request::Mutate(delete))) = cluster.asked().pop() else {
        panic!("{:?}", cluster.asked());
    };
    assert_eq!(delete.contexts, Vec::<String>::new(), "the node covers what it finds");
}
