//! The files of a Dynamo cluster, and the connection to it.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dynamo_bench::http::HttpAccess;
use dynamo_client::{
    Bucket, BucketSettings, Client, ClientConfig, Durability, Identity, Profile, Trust,
};

use super::options::Options;
use super::server::{HOST, Launch, free_ports};

/// What a native client needs to reach a cluster.
#[derive(Debug)]
pub(super) struct Access {
    identity: PathBuf,
    seeds: Vec<String>,
    callers: usize,
}

impl Access {
    /// Connects with the default timeouts and retries, as an application would.
    pub(super) async fn connect(&self) -> Result<Client> {
        let read = |name| {
            let path = self.identity.join(name);
            std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))
        };
        let identity = Identity::from_pem(&read("certificate.pem")?, &read("key.pem")?)?;
        let trust = Trust::from_pem(&read("ca.pem")?)?;
        let mut config = ClientConfig::new(self.seeds.clone(), identity, trust);
        config.in_flight_max = config.in_flight_max.max(self.callers);
        Ok(Client::connect(config).await?)
    }
}

/// Creates the files of a cluster. Returns how to start its nodes, and how to reach them.
pub(super) fn create(
    program: &Path,
    directory: &Path,
    options: &Options,
) -> Result<(Vec<Launch>, Access)> {
    let nodes = options.nodes;
    // Node i, counted from 1, uses each base plus i.
    let quic_base = free_ports(2 * nodes)? - 1;
    let http_base = quic_base + nodes;
    let arguments = format!(
        "init --nodes {nodes} --replication {} --host {HOST} --quic-base {quic_base} \
         --http-base {http_base} --dir",
        options.replication()
    );
    let init = Command::new(program).args(arguments.split(' ')).arg(directory).output();
    let init = init.with_context(|| format!("cannot start {}", program.display()))?;
    ensure!(init.status.success(), "init failed: {}", String::from_utf8_lossy(&init.stderr));

    let launch = |node| {
        let home = directory.join(format!("node-{node}"));
        let mut arguments = vec!["run".into(), "--config".into(), home.join("dynamo.toml").into()];
        arguments.extend(options.settings.iter().map(|set| format!("--set={set}").into()));
        let address = (HOST, http_base + node).into();
        Launch { program: program.to_owned(), arguments, log: home.join("log"), address }
    };
    let access = Access {
        identity: directory.join("client/identity"),
        seeds: (1..=nodes).map(|node| format!("{HOST}:{}", quic_base + node)).collect(),
        callers: options.clients as usize,
    };
    Ok(((1..=nodes).map(launch).collect(), access))
}

/// Lets the nodes in this directory serve HTTPS. Returns what their clients need.
pub(super) fn turn_on_https(directory: &Path, launches: &mut [Launch]) -> Result<HttpAccess> {
    for (launch, node) in launches.iter_mut().zip(1..) {
        for name in ["certificate", "key"] {
            let file = directory.join(format!("node-{node}/identity/https-{name}.pem"));
            launch.arguments.push(format!("--set=http.tls.{name}={}", file.display()).into());
        }
    }
    let authority = std::fs::read_to_string(directory.join("ca/certificate.pem"));
    Ok(HttpAccess::new(&authority.context("cannot read the cluster's authority")?, None)?)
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
