//! A cart, a counter and a ranking that the cluster merges, so that the program needs no contexts.
//!
//! Run a local cluster, then:
//! `cargo run -p dynamo-client --example typed_values -- target/cluster 127.0.0.1:7101`

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::time::Duration;

use dynamo_client::{Bucket, Client, ClientConfig, Expiry, Identity, Key, Trust};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let cluster = arguments.next().ok_or("name the cluster's directory and a node")?;
    let read = |file| std::fs::read(format!("{cluster}/client/identity/{file}"));
    let identity = Identity::from_pem(&read("certificate.pem")?, &read("key.pem")?)?;
    let trust = Trust::from_pem(&read("ca.pem")?)?;
    let client = Client::connect(ClientConfig::new(arguments.collect(), identity, trust)).await?;
    let shop = Bucket::plain_or_typed("@shop")?;

    // Two devices change one cart at the same time, and both changes count.
    let cart = client.typed(&shop, &Key::new("cart/alice")?);
    cart.add_members(["milk", "bread"]).expiry(Expiry::After(Duration::from_secs(3600))).await?;
    tokio::try_join!(cart.add_members(["eggs"]).send(), cart.remove_members(["milk"]).send())?;
    println!("cart: {:?}", cart.members().await?);

    let visits = client.typed(&shop, &Key::new("visits")?);
    visits.delete().await?;
    tokio::try_join!(visits.increment(7).send(), visits.increment(3).send())?;
    println!("visits: {}", visits.increment(1).await?);

    let sales = client.typed(&shop, &Key::new("sales")?);
    sales.set_scores([("milk", 120), ("bread", 340), ("eggs", 75)]).await?;
    for (product, sold) in sales.highest(1).await? {
        println!("best seller: {}, {}", String::from_utf8_lossy(&product), sold.get());
    }
    client.close().await;
    Ok(())
}
