//! The members, as `/v1/cluster` reports them.

use dynamo_types::NodeId;
use serde::Deserialize;
use serde_json::{Map, Value};

/// One member as a node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct SeenMember {
    /// The member's id.
    #[serde(rename = "id", deserialize_with = "super::parsed")]
    pub node: NodeId,
    /// The address where the node looks for the member.
    pub address: String,
    /// The member's liveness in the node's opinion; `up` if the node considers it running.
    pub liveness: String,
    /// Whether the node has a connection to the member.
    pub reachable: bool,
    #[serde(flatten)]
    other_fields: Map<String, Value>,
}

impl SeenMember {
    /// Everything that must be equal on all nodes, as text. Each node judges liveness and
    /// reachability by itself, so those may differ.
    pub(crate) fn details(&self) -> String {
        format!("{} {} {:?}", self.node, self.address, self.other_fields)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_is_left_out_of_the_details_that_nodes_must_agree_on() {
        let parsed = |rest: &str| {
            let member = format!(r#"{{"id": "00000000000000aa", "address": "a:1"{rest}}}"#);
            serde_json::from_str::<SeenMember>(&member)
        };
        let one = |rest: &str| parsed(rest).unwrap();
        let up = one(r#", "liveness": "up", "reachable": false"#);
        assert_eq!((up.node, up.address.as_str(), up.reachable), (NodeId(0xaa), "a:1", false));
        assert_eq!(up.liveness, "up");
        assert_eq!(one(r#", "liveness": "down", "reachable": true"#).details(), up.details());
        let elsewhere = one(r#", "liveness": "up", "reachable": false, "zone": "z""#);
        assert_ne!(elsewhere.details(), up.details());
        assert!(parsed(r#", "liveness": "up""#).is_err());
        assert!(parsed(r#", "reachable": true"#).is_err());
    }
}
