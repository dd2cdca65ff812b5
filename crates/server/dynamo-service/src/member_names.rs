//! The members' names and addresses, which the runtime writes and the listeners read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use dynamo_types::NodeId;

/// The members' names and addresses. They change while the node runs, and all clones share them.
#[derive(Debug, Clone, Default)]
pub struct MemberNames {
    names: Arc<Mutex<BTreeMap<NodeId, String>>>,
    addresses: Arc<Mutex<BTreeMap<NodeId, [String; 2]>>>,
}

impl MemberNames {
    /// Sets a member's name.
    pub fn set(&self, node: NodeId, name: String) {
        self.names.lock().unwrap_or_else(PoisonError::into_inner).insert(node, name);
    }

    /// Sets the addresses that a member advertises for QUIC and HTTP, each as `host:port`.
    pub fn set_addresses(&self, node: NodeId, addresses: [String; 2]) {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner).insert(node, addresses);
    }

    /// Whether some member advertises an address that matches.
    pub fn any_address(&self, matches: impl Fn(&String) -> bool) -> bool {
        self.addresses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .values()
            .flatten()
            .any(matches)
    }

    /// A member's name; its id if it has none.
    #[must_use]
    pub fn of(&self, node: NodeId) -> String {
        let names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        names.get(&node).cloned().unwrap_or_else(|| node.to_string())
    }
}
