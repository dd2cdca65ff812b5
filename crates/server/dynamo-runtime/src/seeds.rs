//! Finds members at the addresses of the setting `seeds`, and at addresses that they have taken over.
//!
//! A seed only tells which node listens at its address. The transport then dials that node like any
//! other, and gossip brings the addresses of the remaining members.

use std::collections::btree_map::{BTreeMap, Entry};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dynamo_transport::{DialError, Endpoint, PeerName};

use crate::peers::Directory;

/// The pause before each round. Members at their known addresses connect within the first one.
const PAUSE: Duration = Duration::from_secs(2);

/// Addresses of one host name that a round tries. A single node that answers is enough.
const ADDRESSES_MAX: usize = 8;

/// Watches one seed until the future is dropped. A connected node is not asked again.
pub(crate) async fn watch(endpoint: Arc<Endpoint>, directory: Directory, seed: String) {
    let is_missing =
        |name: &PeerName| *name != endpoint.identity().name && !endpoint.is_linked(name);
    let mut found: BTreeMap<SocketAddr, PeerName> = BTreeMap::new();
    loop {
        tokio::time::sleep(PAUSE).await;
        let addresses: Vec<_> = match tokio::net::lookup_host(&seed).await {
            Ok(addresses) => addresses.take(ADDRESSES_MAX).collect(),
            Err(error) => {
                tracing::warn!(seed, %error, "cannot resolve a seed; check `seeds` and DNS");
                continue;
            }
        };
        found.retain(|address, name| addresses.contains(address) && !is_missing(name));
        for address in addresses {
            let Entry::Vacant(entry) = found.entry(address) else { continue };
            match endpoint.identify(address).await.map(|name| entry.insert(name)) {
                Ok(name) if is_missing(name) => directory.dial(&endpoint, name, address),
                Ok(_) => {}
                // The node is down, or the address is of a family that this node does not use.
                Err(error @ (DialError::Timeout { .. } | DialError::Start { .. })) => {
                    tracing::debug!(seed, %error, "cannot reach a seed");
                }
                Err(error) => {
                    let error: &dyn std::error::Error = &error;
                    tracing::warn!(seed, error, "cannot connect to a seed; check `seeds`");
                }
            }
        }
    }
}

/// Takes the addresses of members as seeds while this node reaches none of them, and is refused there.
/// The genesis keeps the first members' addresses, at which their successors often listen.
pub(crate) async fn watch_successors(endpoint: Arc<Endpoint>, directory: Directory) {
    loop {
        tokio::time::sleep(PAUSE).await;
        for (member, seed) in directory.refused_addresses(&endpoint, ADDRESSES_MAX) {
            // The member's own dialler has logged why the address fails.
            let Ok(addresses) = tokio::net::lookup_host(&seed).await else { continue };
            for address in addresses.take(ADDRESSES_MAX) {
                match endpoint.identify(address).await {
                    Ok(name) if name != member => directory.dial(&endpoint, &name, address),
                    Ok(_) => {}
                    Err(error) => tracing::debug!(seed, %error, "no successor answers"),
                }
            }
        }
    }
}
