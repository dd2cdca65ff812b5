//! What `init` says about a new cluster whose nodes share one address.

use dynamo_membership::{Genesis, GenesisMember};

use crate::ClusterPlan;

/// The nodes, and the next commands.
#[must_use]
pub fn report_of(plan: &ClusterPlan, genesis: &Genesis) -> String {
    let directory = plan.directory.display();
    let mut lines = vec![format!("cluster {} in {directory}", genesis.cluster)];
    for GenesisMember { name, node, address, http_address, .. } in &genesis.members {
        lines.push(format!("  {name}  {node}  QUIC {address}  HTTP {http_address}"));
    }
    lines.push(format!("start each with: dynamo-node run --config {directory}/node-1/dynamo.toml"));
    lines.push(format!(
        "then use them with: dynamo --config {directory}/client/client.toml put carts alice milk"
    ));
    if !plan.host.is_loopback() {
        lines.push(format!(
            "{} is not loopback: HTTP needs `http.tokens` or `http.insecure` in each dynamo.toml; for a \
             cluster of several machines, use --node instead of --host",
            plan.host
        ));
    }
    lines.join("\n") + "\n"
}
