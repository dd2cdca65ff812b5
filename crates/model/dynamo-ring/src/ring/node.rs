//! A node that is known by its name.

use alloc::string::String;

use dynamo_types::NodeId;

use crate::member::{RingMember, Zone};

/// A node of a [`Ring`](crate::Ring). A name, or a pair of name and zone, converts into one.
///
/// ```
/// use dynamo_ring::{Ring, RingNode};
///
/// let ring = Ring::new(1, [RingNode::new("small"), RingNode::new("large").with_weight(3)])?;
/// # Ok::<(), dynamo_ring::RingError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RingNode {
    /// Identifies the node across changes of the ring: a renamed node is a new node.
    pub name: String,
    /// Shared by nodes that may fail together.
    pub zone: Zone,
    /// The node's capacity relative to the others', at least 1.
    pub weight: u32,
}

impl RingNode {
    /// The longest name of a node or zone. Every host name fits.
    pub const NAME_BYTES_MAX: usize = 255;

    /// A node of weight 1 in the zone `default`.
    #[must_use]
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), zone: Zone::default(), weight: 1 }
    }

    /// Sets the zone. Replicas of a key share a zone only if there are fewer zones than replicas.
    #[must_use]
    pub fn in_zone(self, zone: impl AsRef<str>) -> Self {
        Self { zone: Zone::new(zone.as_ref()), ..self }
    }

    /// Sets the weight. Zones come first: a heavy node gets less than its share if more would put
    /// too many replicas in its zone.
    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        Self { weight, ..self }
    }
}

impl From<&str> for RingNode {
    fn from(name: &str) -> Self {
        Self::new(name)
    }
}

impl From<String> for RingNode {
    fn from(name: String) -> Self {
        Self::new(name)
    }
}

impl<N: Into<String>, Z: AsRef<str>> From<(N, Z)> for RingNode {
    fn from((name, zone): (N, Z)) -> Self {
        Self::new(name).in_zone(zone)
    }
}

/// Lets a ring borrow its list of nodes, as in `Ring::new(3, &nodes)`.
impl<T: Clone + Into<Self>> From<&T> for RingNode {
    fn from(node: &T) -> Self {
        node.clone().into()
    }
}

impl From<&RingNode> for RingMember {
    fn from(node: &RingNode) -> Self {
        Self { node: NodeId::named(&node.name), weight: node.weight, zone: node.zone.clone() }
    }
}
