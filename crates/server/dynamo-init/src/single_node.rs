//! A cluster of one node, which makes its own files at its first start.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use dynamo_config::genesis_file::{self, GenesisFileError};
use dynamo_config::settings::{ListenAddress, Settings};
use dynamo_types::{PartitionCount, Replication};
use thiserror::Error;

use crate::edits::Edit;
use crate::growth::seeds_of;
use crate::{
    AddNodeError, AdditionError, ClusterPlan, Files, InitError, NODE_TOML, OPERATORS_FILES,
    OperatorFileError, create_with,
};

const NODE: &str = "node-1";
/// This file exists while the cluster's files are written. No node has run on them yet.
const UNFINISHED: &str = "unfinished-single-node";
/// The QUIC address of the node's last start, if it has ever differed from the one in the genesis.
const ADDRESS_FILE: &str = "quic-address";
const CLIENT_FILE: &str = "client/client.toml";
/// The default of `init`. The node may grow into a cluster, and Q can never change.
const PARTITIONS: u32 = 1024;

/// Why a directory cannot serve a single node.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SingleNodeError {
    /// The directory cannot be used.
    #[error("cannot keep a single node in {}", path.display())]
    Directory {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The directory holds a cluster of several nodes.
    #[error(
        "{} holds a cluster of several nodes; start each with --config, or choose another directory",
        path.display()
    )]
    SeveralNodes {
        /// The directory.
        path: PathBuf,
    },
    /// The genesis of an earlier start cannot be read.
    #[error(transparent)]
    Genesis(#[from] GenesisFileError),
    /// The files cannot be made.
    #[error(transparent)]
    Init(#[from] InitError),
}

/// The configuration file of the single node in a directory.
#[must_use]
pub fn single_node_config(directory: &Path) -> PathBuf {
    directory.join(NODE).join("dynamo.toml")
}

/// Makes the files of a cluster of one, unless an earlier start has.
///
/// # Errors
/// The directory cannot be written, or holds another cluster or a part of one.
pub fn prepare_single_node(directory: &Path) -> Result<(), SingleNodeError> {
    let failed = |source| SingleNodeError::Directory { path: directory.to_owned(), source };
    fs::create_dir_all(directory).map_err(failed)?;
    // Without the lock, a second process would remove the files that the first is still writing.
    let locked = File::open(directory).map_err(failed)?;
    locked.lock().map_err(failed)?;
    let (genesis, unfinished) = (directory.join("genesis.toml"), directory.join(UNFINISHED));
    let mut parts = OPERATORS_FILES.into_iter().chain([NODE]).map(|name| directory.join(name));
    if unfinished.exists() {
        parts.try_for_each(|path| remove(&path)).map_err(failed)?;
    } else if genesis.exists() {
        if genesis_file::read(&genesis)?.members.len() > 1 {
            return Err(SingleNodeError::SeveralNodes { path: directory.to_owned() });
        }
        return Ok(());
    } else if let Some(path) = parts.find(|path| path.exists()) {
        return Err(InitError::Exists { path }.into());
    }
    File::create(&unfinished).and_then(|_| locked.sync_all()).map_err(failed)?;
    let sizing = crate::sizing::lines_among(1);
    create_with(
        &plan(directory),
        &format!("{NODE_TOML}{sizing}\n[redis]\naddress = \"127.0.0.1:6379\"\n"),
    )?;
    fs::remove_file(&unfinished).and_then(|()| locked.sync_all()).map_err(failed)
}

/// Points `client.toml` at the address where a single node listens with these settings, and records that
/// address for `add-node`, which cannot see the node's command line. Seeds that the operator chose stay.
///
/// # Errors
/// A file cannot be read or written. The node can run regardless.
pub fn record_single_node_address(
    directory: &Path,
    settings: &Settings,
) -> Result<(), AdditionError> {
    let genesis = genesis_file::read(&directory.join("genesis.toml"))?;
    // Once the node has seeds, `add-node` maintains the addresses.
    let ([member], []) = (&genesis.members[..], &settings.seeds[..]) else { return Ok(()) };
    let current = reachable_address(settings.listen).or_else(|| settings.advertise.address.clone());
    let [current, former] = [current, recorded_address(&directory.join(NODE))?]
        .map(|address| address.unwrap_or_else(|| member.address.clone()));
    if current == former {
        return Ok(());
    }
    if directory.join(CLIENT_FILE).exists() {
        let mut client = Edit::read(directory, CLIENT_FILE.to_owned())?;
        if seeds_of(&client) == [former] {
            client.set("seeds", vec![current.clone()])?;
            client.apply().map_err(AddNodeError::from)?;
        }
    }
    let mut files = Files::new(directory);
    files.public(&format!("{NODE}/{ADDRESS_FILE}"), &format!("{current}\n"));
    Ok(files.replace().map_err(AddNodeError::from)?)
}

/// What [`record_single_node_address`] has written into a node's directory.
pub(crate) fn recorded_address(node: &Path) -> Result<Option<String>, OperatorFileError> {
    let path = node.join(ADDRESS_FILE);
    match dynamo_text::read(&path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(source) => Err(OperatorFileError::Read { path, source }),
    }
}

/// Where a client on the same machine reaches a listener with an explicit, fixed port.
pub(crate) fn reachable_address(listen: ListenAddress) -> Option<String> {
    let ListenAddress::Explicit(mut address) = listen else { return None };
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    (address.port() != 0).then(|| address.to_string())
}

fn plan(directory: &Path) -> ClusterPlan {
    ClusterPlan {
        directory: directory.to_owned(),
        nodes: 1,
        replication: Replication::new(1).expect("one replica is allowed"),
        partition_count: PartitionCount::new(PARTITIONS).expect("a power of two"),
        host: Ipv4Addr::LOCALHOST.into(),
        // Node 1 adds its number.
        quic_base: 7099,
        http_base: 8099,
        zones: Vec::new(),
        name: "dynamo".to_owned(),
    }
}

fn remove(path: &Path) -> io::Result<()> {
    match if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster_in(directory: &Path) -> dynamo_types::ClusterId {
        prepare_single_node(directory).unwrap();
        genesis_file::read(&directory.join("genesis.toml")).unwrap().cluster
    }

    #[test]
    fn a_later_start_finds_the_cluster_unless_the_first_was_interrupted() {
        let directory = tempfile::tempdir().unwrap();
        let first = cluster_in(directory.path());
        assert_eq!(cluster_in(directory.path()), first);
        File::create(directory.path().join(UNFINISHED)).unwrap();
        assert_ne!(cluster_in(directory.path()), first);
        assert!(!directory.path().join(UNFINISHED).exists());
    }

    #[test]
    fn a_single_node_has_the_partitions_for_a_large_cluster() {
        let directory = tempfile::tempdir().unwrap();
        prepare_single_node(directory.path()).unwrap();
        let genesis = genesis_file::read(&directory.path().join("genesis.toml")).unwrap();
        assert_eq!(genesis.partition_count.get(), 1024);
    }

    #[test]
    fn the_files_of_a_node_that_has_lost_its_genesis_stay() {
        let directory = tempfile::tempdir().unwrap();
        prepare_single_node(directory.path()).unwrap();
        fs::remove_file(directory.path().join("genesis.toml")).unwrap();
        for _ in 0..2 {
            let refused = prepare_single_node(directory.path());
            assert!(matches!(refused, Err(SingleNodeError::Init(InitError::Exists { .. }))));
        }
        assert!(single_node_config(directory.path()).exists());
    }
}
