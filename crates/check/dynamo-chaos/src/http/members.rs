//! The members, as `/v1/cluster` reports them.

use dynamo_types::NodeId;
use serde::Deserialize;
use serde_json::{Map, Value};

/// One member as a node knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenMember {
    /// The member's id.
    pub node: NodeId,
    /// The address where the node looks for the member.
    pub address: String,
    /// The member's liveness in the node's opinion; `up` if the node considers it running.
    pub liveness: String,
    /// Whether the node has a connection to the member.
    pub reachable: bool,
    /// Everything that must be equal on all nodes, as text.
    pub details: String,
}

/// Fields that may differ between nodes, because each node judges them by itself.
const OPINIONS: [&str; 2] = ["liveness", "reachable"];

pub(super) fn parse(body: &[u8]) -> Result<Vec<SeenMember>, String> {
    #[derive(Deserialize)]
    struct Body {
        members: Vec<Map<String, Value>>,
    }
    let body: Body = serde_json::from_slice(body).map_err(|error| format!("members: {error}"))?;
    let mut members = body.members.into_iter().map(member).collect::<Result<Vec<_>, _>>()?;
    members.sort_by_key(|member| member.node);
    Ok(members)
}

fn member(mut member: Map<String, Value>) -> Result<SeenMember, String> {
    let text = |name: &str| {
        let text = member.get(name).and_then(Value::as_str).map(str::to_owned);
        text.ok_or_else(|| format!("a member has no {name}"))
    };
    let (id, address) = (text("id")?, text("address")?);
    let node = id.parse().map_err(|_| format!("node id `{id}`"))?;
    let liveness = text("liveness")?;
    let reachable = member.get("reachable").and_then(Value::as_bool);
    let reachable = reachable.ok_or("a member does not say whether it is reachable")?;
    member.retain(|name, _| !OPINIONS.contains(&name.as_str()));
    Ok(SeenMember { node, address, liveness, reachable, details: format!("{member:?}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_is_left_out_of_the_details_that_nodes_must_agree_on() {
        let parsed = |rest: &str| {
            let member = format!(r#"{{"id": "00000000000000aa", "address": "a:1"{rest}}}"#);
            parse(format!(r#"{{"members": [{member}]}}"#).as_bytes())
        };
        let one = |rest: &str| parsed(rest).unwrap().remove(0);
        let up = one(r#", "liveness": "up", "reachable": false"#);
        assert_eq!((up.node, up.address.as_str(), up.reachable), (NodeId(0xaa), "a:1", false));
        assert_eq!(up.liveness, "up");
        assert_eq!(one(r#", "liveness": "down", "reachable": true"#).details, up.details);
        let elsewhere = one(r#", "liveness": "up", "reachable": false, "zone": "z""#);
        assert_ne!(elsewhere.details, up.details);
        assert!(parsed(r#", "liveness": "up""#).is_err());
        assert!(parsed(r#", "reachable": true"#).is_err());
    }
}
