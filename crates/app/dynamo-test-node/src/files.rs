//! The temporary directory, and the configuration of the node and its client.

use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use dynamo_client::{ClientConfig, Identity, Trust};
use dynamo_config::settings::Settings;
use dynamo_init::ClusterPlan;
use dynamo_types::{PartitionCount, Replication};
use tempfile::TempDir;

use crate::error::{Error, cannot};

pub(crate) const FREE_PORT: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0));

/// Parallel tests compete for the CPU and the disk, so production timeouts would make them flaky.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn temporary_directory() -> Result<TempDir, Error> {
    tempfile::Builder::new()
        .prefix("dynamo-test-node-")
        // Keeps the data private without changing the process's umask.
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(cannot("create its directory in TMPDIR"))
}

pub(crate) fn cluster_plan(directory: &Path) -> ClusterPlan {
    ClusterPlan {
        directory: directory.to_owned(),
        nodes: 1,
        replication: Replication::new(1).expect("one replica is allowed"),
        // The cluster never grows, and fewer partitions start faster.
        partition_count: PartitionCount::new(16).expect("a power of two"),
        host: FREE_PORT.ip(),
        // Placeholders: the node advertises the ports that the system assigns.
        quic_base: 0,
        http_base: 1,
        zones: Vec::new(),
        name: "test".to_owned(),
    }
}

/// Settings that let many nodes share a machine. The size limits on values keep their defaults.
pub(crate) fn node_settings(directory: &Path) -> Settings {
    let mut settings = Settings::defaults(&directory.join("node-1"));
    settings.genesis = directory.join("genesis.toml");
    settings.redis.address = Some(FREE_PORT);
    settings.cache_bytes = 16 << 20;
    // RocksDB preallocates a write-ahead log of this size.
    settings.write_buffer_bytes = 8 << 20;
    // The temporary directory may be on a small tmpfs.
    settings.free_bytes_min = 0;
    settings.open_tables_max = 32;
    settings.read_threads = 1;
    settings.timing.request_timeout = TIMEOUT;
    settings.shutdown_grace = Duration::ZERO;
    settings
}

pub(crate) fn client_config(directory: &Path, quic: SocketAddr) -> Result<ClientConfig, Error> {
    const STEP: &str = "load its client certificate";
    let read = |name| fs::read(directory.join("client/identity").join(name)).map_err(cannot(STEP));
    let identity =
        Identity::from_pem(&read("certificate.pem")?, &read("key.pem")?).map_err(cannot(STEP))?;
    let trust = Trust::from_pem(&read("ca.pem")?).map_err(cannot(STEP))?;
    Ok(ClientConfig {
        connect_timeout: TIMEOUT,
        timeout: TIMEOUT,
        // There is no other node to try.
        attempt_timeout: TIMEOUT,
        ..ClientConfig::new(vec![quic.to_string()], identity, trust)
    })
}
