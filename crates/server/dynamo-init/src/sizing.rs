//! The parts of a new configuration that make a node follow its host.

/// These tables must follow all top-level keys.
pub(crate) const TABLES: &str = "
# `auto` follows this machine's memory, cores and cgroup limits. Releases up to 0.1.4 reject it.
[storage]
cache_bytes = \"auto\"
compaction_threads = \"auto\"
read_threads = \"auto\"
open_files_max = \"auto\"

[repair]
bytes_per_second_min = \"auto\"
recent_writes_bytes = \"auto\"
";

/// The top-level key for a node that shares its machine, or nothing. `address` is the node's own
/// `host:port`, and `all` has the addresses of the cluster's nodes, with or without its own.
pub(crate) fn share_of_machine(address: &str, all: &[String]) -> String {
    let mut ports: Vec<&str> = all.iter().map(String::as_str).chain([address]).collect();
    ports.retain(|other| host_of(other) == host_of(address));
    ports.sort_unstable();
    ports.dedup();
    share_among(ports.len())
}

/// Like [`share_of_machine`], for a known number of nodes.
pub(crate) fn share_among(nodes: usize) -> String {
    if nodes > 1 { format!("nodes_per_machine = {nodes}\n") } else { String::new() }
}

fn host_of(address: &str) -> Option<&str> {
    address.rsplit_once(':').map(|(host, _)| host)
}
