//! The configuration files and command lines of a Cassandra cluster.
//!
//! `cargo xtask bench` provides the installation: a directory that contains a link named `java`, the
//! jars in `lib`, and Cassandra's JIT directives in `hotspot_compiler`.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf, absolute};

use anyhow::{Context as _, Result};
use dynamo_testbed::Ports;
use fs_err as fs;

use crate::servers::Server;

pub(super) const NODES: u8 = 3;
/// The heap of each node. The default data set has 10 MB, and memtables are stored off the heap.
pub(super) const HEAP_GIB: u32 = 2;

/// Writes the configuration files, and returns how to start the nodes.
pub(super) fn create(
    java: &Path,
    directory: &Path,
    clients: u32,
    is_bulk: bool,
) -> Result<Vec<Server>> {
    let (ports, agent) = (Ports::reserve(2)?, jar(java, "jamm-")?);
    let [cql_port, storage_port] = [1, 2].map(|number| ports.address(number).port());
    let seeds: Vec<_> = (1..=NODES).map(|node| format!("{}:{storage_port}", host(node))).collect();
    let seeds = seeds.join(",");
    // In batch mode a write occupies its thread until the sync ends. With the default of 32 threads,
    // the writes of more clients could not share one sync.
    let write_threads = clients.clamp(32, 256);
    // With its default, Cassandra would hardly flush during a bulk load. This is Dynamo's write buffer size.
    let memtables = if is_bulk { "memtable_offheap_space: 64MiB" } else { "" };
    let launch = |node| {
        let (root, host) = (absolute(node_directory(directory, node))?, host(node));
        let shared = include_str!("cassandra/settings.yaml");
        let settings = format!(
            "{shared}
{memtables}
concurrent_writes: {write_threads}
listen_address: {host}
rpc_address: {host}
storage_port: {storage_port}
native_transport_port: {cql_port}
seed_provider:
  - class_name: org.apache.cassandra.locator.SimpleSeedProvider
    parameters: [{{seeds: '{seeds}'}}]
"
        );
        // Cassandra and Logback find these files on the class path.
        let config = root.join("conf");
        fs::create_dir_all(config.join("triggers"))?;
        fs::write(config.join("cassandra.yaml"), settings)?;
        fs::write(config.join("logback.xml"), include_str!("cassandra/logback.xml"))?;
        fs::write(config.join("jvm.options"), include_str!("cassandra/jvm.options"))?;
        let (log, root, config) = (root.join("log"), root.display(), config.display());
        let arguments = [
            format!("@{config}/jvm.options"),
            format!("-Xms{HEAP_GIB}g"),
            format!("-Xmx{HEAP_GIB}g"),
            format!("-javaagent:{}", agent.display()),
            format!("-XX:CompileCommandFile={}", java.with_file_name("hotspot_compiler").display()),
            format!("-Dcassandra.storagedir={root}"),
            // Crash reports and unpacked native libraries are deleted together with the data.
            format!("-XX:ErrorFile={root}/crash.log"),
            format!("-Djava.io.tmpdir={root}"),
            format!("-Djna.tmpdir={root}"),
            "-cp".to_owned(),
            format!("{config}:{}/*", java.with_file_name("lib").display()),
            "org.apache.cassandra.service.CassandraDaemon".to_owned(),
        ];
        Server::new(java, arguments, log, (host, cql_port).into())
    };
    (1..=NODES).map(launch).collect()
}

/// The name of the main jar, such as `cassandra-all-5.0.9`.
pub(super) fn version(java: &Path) -> Result<String> {
    Ok(jar(java, "cassandra-all-")?.file_stem().unwrap_or_default().display().to_string())
}

/// Whether any node has a hint file. A node deletes each file after delivering its hints.
pub(super) fn has_hints(directory: &Path) -> Result<bool> {
    for node in 1..=NODES {
        for entry in fs::read_dir(node_directory(directory, node).join("hints"))? {
            if entry?.path().extension().is_some_and(|extension| extension == "hints") {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The CQL driver expects all nodes on the same port, so each node needs its own loopback address.
/// As in [`Ports`], the low 22 bits are the process id, which keeps concurrent runs apart.
fn host(node: u8) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(127, node * 64, 0, 0).to_bits() | std::process::id())
}

fn node_directory(directory: &Path, node: u8) -> PathBuf {
    directory.join(format!("node-{node}"))
}

fn jar(java: &Path, prefix: &str) -> Result<PathBuf> {
    let directory = java.with_file_name("lib");
    let mut entries = fs::read_dir(&directory)?.flatten();
    let found = entries.find(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    found.map(|entry| entry.path()).with_context(|| {
        let directory = directory.display();
        format!("{directory} has no {prefix}*.jar; omit --beside-binaries to install Cassandra")
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn nodes_share_a_port_on_distinct_loopback_addresses() {
        let directory = tempfile::tempdir().unwrap();
        let (root, java) = (directory.path(), directory.path().join("java"));
        fs::create_dir(root.join("lib")).unwrap();
        assert!(create(&java, root, 64, false).unwrap_err().to_string().contains("has no jamm-"));

        fs::write(root.join("lib/jamm-1.jar"), "").unwrap();
        let launches = create(&java, root, 64, false).unwrap();
        assert_eq!(launches.iter().map(|it| it.address.ip()).collect::<BTreeSet<_>>().len(), 3);
        for Server { address, log, .. } in &launches {
            assert!(address.ip().is_loopback() && address.port() == launches[0].address.port());
            let settings = fs::read_to_string(log.with_file_name("conf/cassandra.yaml")).unwrap();
            assert!(settings.contains(&format!("\nlisten_address: {}\n", address.ip())));
            assert!(settings.contains("\ncommitlog_sync: batch\n"));
        }
    }

    #[test]
    fn a_hint_file_on_any_node_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let hints = |node| node_directory(directory.path(), node).join("hints");
        (1..=NODES).for_each(|node| fs::create_dir_all(hints(node)).unwrap());
        assert!(!has_hints(directory.path()).unwrap());
        fs::write(hints(NODES).join("a.hints"), "").unwrap();
        assert!(has_hints(directory.path()).unwrap());
    }
}
