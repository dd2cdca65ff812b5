//! A test of an application that stores shopping carts.

use dynamo_test_node::TestNode;
use dynamo_test_node::client::{Bucket, Key};

#[tokio::test]
async fn a_cart_keeps_concurrent_writes() -> Result<(), Box<dyn std::error::Error>> {
    let node = TestNode::start().await?;
    let client = node.client();

    let (carts, alice) = (Bucket::new("carts")?, Key::new("alice")?);
    client.put(&carts, &alice, "milk").await?;
    client.put(&carts, &alice, "bread").await?;
    assert_eq!(client.get(&carts, &alice).await?.siblings.len(), 2);
    Ok(())
}
