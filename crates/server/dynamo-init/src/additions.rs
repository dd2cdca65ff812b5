//! One run of `add-node`: the files of all its nodes or of none, and the operator's next steps.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use dynamo_config::config_file::ConfigError;
use dynamo_config::genesis_file::GenesisFileError;
use thiserror::Error;

use crate::add_node::{Drafts, OnMachine};
use crate::growth::{FirstNode, Growth};
use crate::repeats::has_node;
use crate::{AddNodeError, Machine, NodePlan, OperatorFileError, WriteError, credentials, report};

/// The plan of further nodes, each on a machine of its own.
#[derive(Debug, Clone)]
pub struct AdditionPlan {
    /// The directory that `init` or a single node made.
    pub directory: PathBuf,
    /// The new nodes. If the genesis has one member, an entry with its name gives it a new address.
    pub machines: Vec<Machine>,
    /// Where each new node keeps its database.
    pub data: String,
    /// Whether to skip a node whose files exist and match its entry.
    pub keep_existing: bool,
    /// The environment. A single node may take its token and its HTTP address from it.
    pub variables: Vec<(String, String)>,
}

/// What the operator needs to know after an addition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdditionReport {
    /// The nodes, and the next commands.
    pub text: String,
    /// Risks that did not stop the addition.
    pub warnings: Vec<String>,
}

/// Why the nodes cannot be added. Nothing was written, unless the error says that a write failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AdditionError {
    /// One node cannot be made.
    #[error(transparent)]
    Node(#[from] AddNodeError),
    /// The settings of an existing node are invalid.
    #[error(transparent)]
    Settings(#[from] ConfigError),
    /// Two nodes would share a name or an address.
    #[error("two nodes would have `{0}`; give each its own name, and its own host or ports")]
    Twice(String),
    /// A node to keep was made from another plan.
    #[error(
        "cannot keep {}: it holds no node with these addresses, this weight and this zone; repeat the \
         earlier arguments, or choose another name",
        path.display()
    )]
    Differs {
        /// The node's directory.
        path: PathBuf,
    },
    /// The new nodes could not reach the first one.
    #[error(
        "other machines cannot reach {name} at {address}, which is loopback; add --node {name}=HOST \
         with an address of its machine, and give --dir the directory in which {name} runs"
    )]
    Loopback {
        /// The first node's name.
        name: String,
        /// Its address for QUIC.
        address: String,
    },
    /// With seeds, the first node would take its empty disk for a lost one.
    #[error(
        "cannot add nodes to {0}: it has never run, and would take its empty disk for a lost one; start \
         it once, or make a cluster of several nodes with `init`"
    )]
    NeverRan(String),
    /// The first node's entry has an option that only a new node can take.
    #[error("cannot change `{option}` of {name}, which exists already; leave it out, and {remedy}")]
    Fixed {
        /// The first node's name.
        name: String,
        /// The option of `--node`.
        option: &'static str,
        /// How to make that change.
        remedy: &'static str,
    },
    /// A file has a form that cannot be edited safely.
    #[error("cannot set `{key}` in {}: {reason}", path.display())]
    Edit {
        /// The file.
        path: PathBuf,
        /// The setting.
        key: String,
        /// What is wrong with the file.
        reason: String,
    },
    /// No token for the new nodes can be read or made.
    #[error("cannot give the new nodes a token: {0}")]
    Token(String),
    /// The new nodes exist, but an existing file lacks its changes.
    #[error("cannot update the existing files; remove the cause, and repeat with --keep-existing")]
    Unfinished(#[source] WriteError),
}

impl From<GenesisFileError> for AdditionError {
    fn from(error: GenesisFileError) -> Self {
        Self::Node(error.into())
    }
}

impl From<OperatorFileError> for AdditionError {
    fn from(error: OperatorFileError) -> Self {
        Self::Node(error.into())
    }
}

/// Creates the files of several nodes. If the genesis has one member, it also prepares that member
/// and the operator's client for a larger cluster.
///
/// # Errors
/// The plan is invalid, a file of the operator is missing, a node exists already, or a file cannot
/// be written.
pub fn add_machines(plan: &AdditionPlan) -> Result<AdditionReport, AdditionError> {
    refuse_repeats(plan.machines.iter().map(|machine| machine.name.clone()))?;
    let mut drafts = Drafts::open(&plan.directory)?;
    let (first, mut plan) = (FirstNode::read(plan, &drafts.genesis)?, plan.clone());
    first.iter().try_for_each(|first| first.complete(&mut plan.machines))?;
    refuse_repeats(plan.machines.iter().flat_map(|it| [it.address(), it.http_address()]))?;
    let growth = Growth::prepare(&plan, first, &mut drafts)?;
    let is_new = |it: &&Machine| growth.as_ref().is_none_or(|growth| !growth.is_first(it));
    let joining: Vec<&Machine> = plan.machines.iter().filter(is_new).collect();
    let peers: Vec<String> = plan.machines.iter().map(Machine::address).collect();
    let mut added = Vec::new();
    for &machine in &joining {
        let node = machine.plan(&plan.directory);
        if !(plan.keep_existing && has_node(&node, &drafts.genesis)?) {
            let place =
                OnMachine { machine, data: &plan.data, peers: &peers, growth: growth.as_ref() };
            added.push((machine, drafts.add(&node, Some(place))?));
        }
    }
    drafts.files.write().map_err(AddNodeError::from)?;
    // The edits follow from the files alone, so a repeated run completes an interrupted one.
    let edited = growth.iter().try_for_each(|growth| growth.apply_edits(&plan.directory));
    edited.map_err(AdditionError::Unfinished)?;
    // A single node may take its token from the environment, which the report on its growth covers.
    let is_compared = growth.as_ref().is_none_or(|growth| growth.earlier_nodes > 1);
    let mut report = match growth {
        Some(growth) if !added.is_empty() || growth.changes_files() => {
            report::of_growth(&plan.directory, &added, &joining, &growth)
        }
        _ if added.is_empty() => unchanged(&plan.directory),
        _ => report::of_machines(&plan.directory, &added),
    };
    if let Some((new, _)) = added.first().filter(|_| is_compared) {
        report.warnings.extend(credentials::warnings(&plan.directory, &new.name, &drafts.known));
    }
    Ok(report)
}

/// Like [`add_node`](crate::add_node), with a report. `keep_existing` is as in [`AdditionPlan`].
///
/// # Errors
/// As [`add_machines`].
pub fn add_local_node(
    plan: &NodePlan,
    keep_existing: bool,
) -> Result<AdditionReport, AdditionError> {
    let mut drafts = Drafts::open(&plan.directory)?;
    if keep_existing && has_node(plan, &drafts.genesis)? {
        return Ok(unchanged(&plan.directory));
    }
    let added = drafts.add(plan, None)?;
    drafts.files.write().map_err(AddNodeError::from)?;
    let mut report = report::of_local_node(plan, &added, &drafts.genesis);
    report.warnings.extend(credentials::warnings(&plan.directory, &plan.name, &drafts.known));
    Ok(report)
}

pub(crate) fn refuse_repeats(texts: impl Iterator<Item = String>) -> Result<(), AdditionError> {
    let mut seen = BTreeSet::new();
    texts
        .filter_map(|text| seen.replace(text))
        .next()
        .map_or(Ok(()), |text| Err(AdditionError::Twice(text)))
}

fn unchanged(directory: &Path) -> AdditionReport {
    let text = format!("{} holds these nodes already; nothing changed\n", directory.display());
    AdditionReport { text, warnings: Vec::new() }
}

#[cfg(test)]
mod tests;
