//! The program of the README: connects, writes two versions and merges them.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use dynamo_client::{Bucket, Client, ClientConfig, Identity, Key, Trust};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // The arguments are the cluster's directory and some nodes: `target/cluster 127.0.0.1:7101`.
    let mut arguments = std::env::args().skip(1);
    let cluster = arguments.next().ok_or("name the cluster's directory and a node")?;
    let read = |file| std::fs::read(format!("{cluster}/client/identity/{file}"));
    let identity = Identity::from_pem(&read("certificate.pem")?, &read("key.pem")?)?;
    let trust = Trust::from_pem(&read("ca.pem")?)?;
    let client = Client::connect(ClientConfig::new(arguments.collect(), identity, trust)).await?;

    // A put without a context replaces nothing, so both values stay.
    let (bucket, key) = (Bucket::new("lists")?, Key::new("alice")?);
    client.put(&bucket, &key, "milk\n").await?;
    client.put(&bucket, &key, "bread\n").await?;
    let list = client.get(&bucket, &key).await?;
    println!("read: {} versions", list.siblings.len());

    // A put with the context of a get replaces the versions that this get saw.
    let merged: Vec<u8> = list.siblings.iter().flat_map(|version| version.value.to_vec()).collect();
    client.put(&bucket, &key, merged).context(list.context).await?;
    println!("merged: {} version", client.get(&bucket, &key).await?.siblings.len());
    Ok(())
}
