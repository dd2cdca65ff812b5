//! The lines of a new configuration that make a node follow its host.
//!
//! They are top-level keys, because operators' scripts append tables such as `[storage]` to the file,
//! and TOML allows each table only once.

/// The lines for a node at `address`, which is its `host:port`. `all` has the addresses of the cluster's
/// nodes, with or without its own.
pub(crate) fn lines_at(address: &str, all: &[String]) -> String {
    let mut ports: Vec<&str> = all.iter().map(String::as_str).chain([address]).collect();
    ports.retain(|other| host_of(other) == host_of(address));
    ports.sort_unstable();
    ports.dedup();
    lines_among(ports.len())
}

/// The lines for one of so many nodes on a machine.
pub(crate) fn lines_among(nodes: usize) -> String {
    let share = if nodes > 1 { format!("nodes_per_machine = {nodes}\n") } else { String::new() };
    format!(
        "# Size caches and threads for this machine. Releases up to 0.1.4 do not support this.\n\
         sizing = \"auto\"\n{share}"
    )
}

fn host_of(address: &str) -> Option<&str> {
    address.rsplit_once(':').map(|(host, _)| host)
}
