//! What `init` says about a new cluster whose nodes share one address, and what `add-node` says.

use std::path::Path;

use dynamo_membership::{Genesis, GenesisMember};
use dynamo_messages::RESIZING_FROM;

use crate::growth::Growth;
use crate::machines::{TOKEN_FILE, shell_word};
use crate::{
    AddedNode, AdditionReport, ClusterPlan, Machine, NodePlan, START_COMMANDS, credentials,
};

/// The N that a growing cluster should reach: the smallest that outlasts the loss of a node.
const USUAL_REPLICATION: usize = 3;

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

impl AdditionReport {
    fn say(&mut self, line: impl AsRef<str>) {
        self.text.extend([line.as_ref().trim_end(), "\n"]);
    }

    fn introduce(&mut self, plan: &NodePlan, added: &AddedNode) {
        let NodePlan { name, address, http_address, weight, .. } = plan;
        let AddedNode { node, zone, predecessors, .. } = added;
        self.say(format!(
            "{name}  {node}  QUIC {address}  HTTP {http_address}  zone {zone}  weight {weight}"
        ));
        if !predecessors.is_empty() {
            self.warnings.push(format!(
                "this name or address was that of {}; use the new files only once the earlier node is \
                 stopped for good, and do not give the new node its data",
                predecessors.join(", ")
            ));
        }
    }

    fn suggest_seeds(&mut self, AddedNode { seeds, .. }: &AddedNode) {
        if !seeds.is_empty() {
            self.say(format!(
                "if all first members have left or moved, begin its dynamo.toml with: seeds = {seeds:?}"
            ));
        }
    }

    fn explain_start(&mut self, directory: &Path, machine: &Machine, added: &AddedNode) {
        if added.shares_machine {
            self.say(machine.further_node_steps(directory));
        } else {
            self.say(format!(
                "copy its files to its machine with: {}",
                machine.copy_command(directory)
            ));
            self.say(format!("start it there, as root, with:\n{START_COMMANDS}"));
        }
    }

    fn explain_join(&mut self, plans: &[NodePlan]) {
        let joins: String = plans.iter().map(|plan| format!(" --join {}", plan.name)).collect();
        let addresses: Vec<&str> = plans.iter().map(|plan| plan.address.as_str()).collect();
        let nodes = if plans.len() == 1 { "it" } else { "them" };
        self.say(format!("let {nodes} join with: dynamo cluster commit{joins}"));
        self.say(format!("then add {} to `seeds` in each client.toml", addresses.join(", ")));
    }
}

/// The report on a node that runs in the cluster's directory.
pub(crate) fn of_local_node(
    plan: &NodePlan,
    added: &AddedNode,
    genesis: &Genesis,
) -> AdditionReport {
    let mut report = AdditionReport::default();
    report.introduce(plan, added);
    report.say(credentials::sources(&plan.directory, false));
    report.suggest_seeds(added);
    let file = shell_word(&added.directory.join("dynamo.toml"));
    report.say(format!("start it with: dynamo-node run --config {file}"));
    report.explain_join(std::slice::from_ref(plan));
    if let [first] = &genesis.members[..] {
        report.say(format!(
            "before you raise N, add {} to `seeds` of {} too, and restart that node: without seeds, it \
             cannot tell a lost disk from its first start",
            plan.address, first.name
        ));
    }
    report
}

/// The report on new nodes of a cluster that began with several members.
pub(crate) fn of_machines(directory: &Path, added: &[(&Machine, AddedNode)]) -> AdditionReport {
    let mut report = AdditionReport::default();
    let plans: Vec<NodePlan> = added.iter().map(|(machine, _)| machine.plan(directory)).collect();
    report.say(credentials::sources(directory, true));
    for ((machine, node), plan) in added.iter().zip(&plans) {
        report.introduce(plan, node);
        report.suggest_seeds(node);
        report.explain_start(directory, machine, node);
    }
    report.explain_join(&plans);
    report
}

/// The report on a cluster that began with one member. `joining` includes the nodes that were kept.
pub(crate) fn of_growth(
    directory: &Path,
    added: &[(&Machine, AddedNode)],
    joining: &[&Machine],
    growth: &Growth,
) -> AdditionReport {
    let mut report = AdditionReport::default();
    if !added.is_empty() {
        report.say(credentials::sources(directory, true));
    }
    for (machine, node) in added {
        report.introduce(&machine.plan(directory), node);
        report.explain_start(directory, machine, node);
    }
    let (first, token) = (&growth.first_name, directory.join("client").join(TOKEN_FILE));
    if !added.is_empty() {
        let kind = if growth.is_token_new { "a new token" } else { "the token" };
        report.say(format!(
            "\nThe new nodes serve HTTP and Redis clients with {kind} in {}.\n\
             They lack the other settings and tokens of {first}, so add those before you copy the files.",
            token.display()
        ));
        if growth.tokens_differ {
            report.warnings.push(format!(
                "the new nodes get the token in {}, but {first} has another; if they should share it, \
                 put it into their files `{TOKEN_FILE}`",
                token.display()
            ));
        }
    }
    report.warnings.extend_from_slice(&growth.relocation.warnings);
    let steps =
        [restarts(directory, growth), commit(directory, added.len(), joining, growth)].concat();
    report.say("\nThen:");
    for (number, step) in (1..).zip(steps) {
        report.say(format!("{number}. {step}"));
    }
    report
}

/// The steps for the existing nodes and clients.
fn restarts(directory: &Path, growth: &Growth) -> Vec<String> {
    let (first, seeds, mut steps) = (&growth.first_name, &growth.seeds, Vec::new());
    let runs_here = growth.first.as_ref().is_some_and(|first| first.runs_here);
    let once = format!(
        "Do this only after the first start of {first}: with seeds, an empty disk counts as lost."
    );
    if growth.first.is_none() && growth.earlier_nodes == 1 {
        steps.push(format!(
            "Begin the dynamo.toml of {first} with this line, and restart that node:\n     \
             seeds = {seeds:?}\n   {once}"
        ));
    }
    for edit in &growth.edits {
        let file = shell_word(&directory.join(&edit.file));
        steps.push(match edit.file.strip_suffix("/dynamo.toml") {
            Some(node) if node == first && runs_here => format!(
                "Restart {first} with --config from now on. On an empty disk, --single-node would make \
                 another cluster.\n     dynamo-node run --config {file}"
            ),
            Some(node) => {
                let caution = if node == first { format!("\n   {once}") } else { String::new() };
                format!("Make the changes of {file} on the machine of {node}, and restart it.{caution}")
            }
            None => format!("Give all native clients the new `seeds` of {file}."),
        });
    }
    steps.extend(relocation_steps(directory, growth, runs_here));
    if runs_here {
        steps.push(format!(
            "Copy ca/, client/ and genesis.toml of {} off this machine, and keep them secret.\n   \
             Without them, you could neither manage the cluster nor add a node once this disk is lost.",
            directory.display()
        ));
    }
    steps
}

/// The steps that follow from the first node's new host.
fn relocation_steps(directory: &Path, growth: &Growth, runs_here: bool) -> Vec<String> {
    let (first, moved, mut steps) = (&growth.first_name, &growth.relocation, Vec::new());
    if !moved.listeners.is_empty() {
        let listeners = moved.listeners.join("\n     ");
        steps.push(format!(
            "Update the clients of {first}. After its restart, it serves:\n     {listeners}"
        ));
    }
    if moved.token.is_some() {
        let file = shell_word(&directory.join("client").join(TOKEN_FILE));
        steps.push(format!(
            "Give clients without a token the one in {file}. {first} will require a token."
        ));
    }
    // A node that restarts in this directory anyway needs no further step.
    if moved.certificate.is_some() && (!runs_here || growth.edits.is_empty()) {
        let file = shell_word(&directory.join(moved.certificate_file()));
        let copy = if runs_here { "" } else { "copy that file to its machine and " };
        steps.push(format!(
            "{file} now covers the host of {first}. If it serves HTTPS, {copy}restart it."
        ));
    }
    steps
}

/// The steps that let the new nodes join, and raise N if the cluster had too few nodes for the usual one.
fn commit(directory: &Path, added: usize, joining: &[&Machine], growth: &Growth) -> Vec<String> {
    if joining.is_empty() {
        return Vec::new();
    }
    let mut steps = Vec::new();
    let nodes = growth.earlier_nodes + added;
    let mut options: String = joining.iter().map(|it| format!(" --join {}", it.name)).collect();
    if nodes.saturating_sub(joining.len()) < USUAL_REPLICATION {
        options += &format!(" --replication {}", nodes.min(USUAL_REPLICATION));
        if growth.format < RESIZING_FROM {
            steps.push(format!(
                "A change of N needs {RESIZING_FROM}, and this cluster began with {}. Unless it has changed \
                 already,\n   each newer format waits for `timing.return_window`: 72 hours from the last \
                 restart. To shorten that,\n   start {} with --set timing.return_window=1s. You can then \
                 not go back to the earlier release.",
                growth.format, growth.first_name
            ));
        }
    }
    let dynamo = format!("dynamo --config {}", shell_word(&directory.join("client/client.toml")));
    let caution = if nodes == 2 {
        "\n   With two copies, writes stop while either node is down. Three nodes avoid that."
    } else {
        ""
    };
    steps.push(format!(
        "Let the new nodes join, and wait until they have their copies:\n     \
         {dynamo} cluster commit{options}\n     {dynamo} cluster wait{caution}"
    ));
    steps
}
