//! Finds the cluster or the node that an earlier `init` or `add-node` has made from the same plan.

use std::path::{Path, PathBuf};

use dynamo_config::config_file;
use dynamo_config::genesis_file::{self, GenesisFileError};
use dynamo_membership::{Genesis, GenesisMember};
use dynamo_types::{NodeId, PartitionCount, Replication};
use thiserror::Error;

use crate::{AdditionError, ClusterPlan, InitError, MachinesPlan, NodePlan};

/// Why the cluster in a directory cannot be kept.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RepeatError {
    /// The plan is invalid.
    #[error(transparent)]
    Plan(#[from] InitError),
    /// Its genesis cannot be read.
    #[error(transparent)]
    Genesis(#[from] GenesisFileError),
    /// It was made from another plan.
    #[error(
        "the cluster of {} has other nodes, replication or partitions than these arguments; \
         add nodes with `add-node`, or choose another directory",
        path.display()
    )]
    Differs {
        /// Its genesis file.
        path: PathBuf,
    },
}

/// The genesis of the cluster that this plan has made, or `None` if its directory has none.
///
/// # Errors
/// The directory holds another cluster.
pub fn existing(plan: &ClusterPlan) -> Result<Option<Genesis>, RepeatError> {
    crate::check(plan)?;
    let member = |number| crate::member(plan, number, NodeId(0), crate::addresses(plan, number));
    find(
        &plan.directory,
        (plan.replication, plan.partition_count),
        (1..=plan.nodes).map(member).collect(),
    )
}

/// Like [`existing`], for a cluster with a machine for each node.
///
/// # Errors
/// The directory holds another cluster.
pub fn existing_on_machines(plan: &MachinesPlan) -> Result<Option<Genesis>, RepeatError> {
    let members = plan.machines.iter().map(|machine| machine.member(NodeId(0)));
    find(&plan.directory, (plan.replication, plan.partition_count), members.collect())
}

/// The genesis is written last, so a cluster that has one is whole. The planned members have no ids.
fn find(
    directory: &Path,
    shape: (Replication, PartitionCount),
    planned: Vec<GenesisMember>,
) -> Result<Option<Genesis>, RepeatError> {
    let path = directory.join("genesis.toml");
    if !path.exists() {
        return Ok(None);
    }
    let genesis = genesis_file::read(&path)?;
    let is_planned = |member: &GenesisMember| {
        planned.contains(&GenesisMember { node: NodeId(0), ..member.clone() })
    };
    let is_same = (genesis.replication, genesis.partition_count) == shape
        && genesis.members.len() == planned.len()
        && genesis.members.iter().all(is_planned);
    if is_same { Ok(Some(genesis)) } else { Err(RepeatError::Differs { path }) }
}

/// Whether the planned node exists. Its configuration is written last, so a node that has one is whole.
///
/// # Errors
/// Its directory holds something else.
pub(crate) fn has_node(plan: &NodePlan, genesis: &Genesis) -> Result<bool, AdditionError> {
    let path = plan.directory.join(&plan.name);
    if !crate::is_directory_name(&plan.name) || !path.exists() {
        return Ok(false);
    }
    let settings = config_file::load(&path.join("dynamo.toml"), [], &[], Path::new(""))?;
    let (advertise, join) = (&settings.advertise, &settings.join);
    // Only an added node has a zone in its configuration. The genesis describes the others.
    let member = genesis.members.iter().find(|it| it.name == plan.name && join.zone.is_none());
    let zone = join.zone.as_ref().or(member.map(|member| &member.zone));
    let is_same = advertise.address.as_ref().or(member.map(|it| &it.address))
        == Some(&plan.address)
        && advertise.http_address.as_ref().or(member.map(|it| &it.http_address))
            == Some(&plan.http_address)
        && member.map_or(join.weight, |member| member.weight) == plan.weight
        && plan.zone.as_ref().is_none_or(|planned| zone.is_some_and(|it| it.as_str() == planned));
    if is_same { Ok(true) } else { Err(AdditionError::Differs { path }) }
}
