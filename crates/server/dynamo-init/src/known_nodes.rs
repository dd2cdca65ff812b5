//! The nodes that the operator's directory knows of. It cannot tell which of them are still members.

use std::path::Path;

use dynamo_config::config_file;
use dynamo_config::identity_files::{names, node_id};
use dynamo_config::settings::Advertise;
use dynamo_membership::{Genesis, GenesisMember};

use crate::authorities::read_certificates;

/// A first member, or an added node whose files are still here.
#[derive(Debug)]
pub(crate) struct KnownNode {
    pub(crate) name: String,
    /// Where other nodes reach it over QUIC.
    pub(crate) address: String,
    pub(crate) is_first_member: bool,
}

/// The first members, then the added nodes by name. A first member whose directory belongs to a later
/// node has left, and is omitted. One without a directory counts, because operators move those away.
pub(crate) fn known_nodes(directory: &Path, genesis: &Genesis) -> Vec<KnownNode> {
    let first = genesis.members.iter().filter(|member| !has_successor(directory, member));
    let first = first.map(|member| {
        let moved = advertised(&directory.join(&member.name)).and_then(|own| own.address);
        let address = moved.unwrap_or_else(|| member.address.clone());
        KnownNode { name: member.name.clone(), address, is_first_member: true }
    });
    let mut nodes: Vec<KnownNode> = first.collect();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if nodes.iter().all(|node| node.name != name)
            && let Some(address) = advertised(&entry.path()).and_then(|own| own.address)
        {
            nodes.push(KnownNode { name, address, is_first_member: false });
        }
    }
    let first_count = nodes.iter().filter(|node| node.is_first_member).count();
    nodes[first_count..].sort_by(|a, b| a.name.cmp(&b.name));
    nodes
}

/// The addresses of these nodes, each once and in their order.
pub(crate) fn addresses<'a>(nodes: impl IntoIterator<Item = &'a KnownNode>) -> Vec<String> {
    let mut addresses = Vec::new();
    for node in nodes {
        if !addresses.contains(&node.address) {
            addresses.push(node.address.clone());
        }
    }
    addresses
}

/// Whether the directory with this first member's name holds the certificate of another node.
pub(crate) fn has_successor(directory: &Path, member: &GenesisMember) -> bool {
    let path = directory.join(&member.name).join("identity").join(names::CERTIFICATE);
    read_certificates(&path).is_ok_and(|chain| {
        chain.first().is_some_and(|own| node_id(own.public_key_digest()) != member.node)
    })
}

/// What the node in this directory advertises. Most directories are not those of added nodes, so a
/// configuration that does not load is no error.
pub(crate) fn advertised(node: &Path) -> Option<Advertise> {
    Some(config_file::load(&node.join("dynamo.toml"), [], &[], Path::new("")).ok()?.advertise)
}
