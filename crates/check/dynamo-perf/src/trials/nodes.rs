//! The settings of a Dynamo cluster in a trial.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use dynamo_bench::HttpAccess;
use dynamo_client::{Bucket, BucketSettings, Client, Durability, Profile};
use dynamo_testbed::{Cluster, Ports};

/// Lets the nodes serve HTTPS with the certificates of `init`. Returns what their clients need.
pub(super) fn turn_on_https(cluster: &mut Cluster) -> Result<HttpAccess> {
    for number in cluster.numbers() {
        for name in ["certificate", "key"] {
            let file = cluster.file(number, &format!("identity/https-{name}.pem"));
            let setting = format!("http.tls.{name}={}", file.display());
            cluster.program_mut(number).settings.push(setting);
        }
    }
    let authority = fs_err::read_to_string(cluster.directory().join("ca/certificate.pem"))?;
    Ok(HttpAccess::new(&authority, None)?)
}

/// Lets the first node serve Redis clients, and returns its address for them.
pub(super) fn turn_on_redis(cluster: &mut Cluster) -> Result<SocketAddr> {
    let address = Ports::reserve(1)?.address(1);
    cluster.program_mut(1).settings.push(format!("redis.address={address}"));
    Ok(address)
}

/// Gives the bucket the settings that are closest to etcd's behaviour: the last write wins, and reads
/// and writes wait for a majority.
pub(super) async fn set_up(client: &Client, bucket: &Bucket, durability: Durability) -> Result<()> {
    let replication = client.cluster().await.context("cannot ask for the members")?.replication;
    let settings = BucketSettings::of_profile(Profile::Timestamp, replication);
    let settings = BucketSettings { durability, ..settings };
    client.set_bucket(bucket, settings).await.context("cannot set up the bucket")?;
    Ok(())
}
