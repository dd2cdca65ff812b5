//! A cluster's directory: its lock and its files.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use fs_err::{self as fs, File};

use super::Description;
use super::http::Server;
use super::process::{Process, State};
use crate::console::progress;
use crate::workspace::Workspace;

const DESCRIPTION: &str = "cluster.json";

/// Where a cluster is, or could be.
#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    chosen: bool,
}

impl Directory {
    /// The chosen directory, or the usual one.
    pub(super) fn new(workspace: &Workspace, chosen: Option<PathBuf>) -> Result<Self> {
        let is_chosen = chosen.is_some();
        let path = match chosen {
            Some(path) => std::path::absolute(path).context("--dir names no path")?,
            None => workspace.own_target().join("cluster"),
        };
        Ok(Self { path, chosen: is_chosen })
    }

    /// The path, absolute.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The option that selects this cluster, for commands in messages.
    pub(super) fn option(&self) -> String {
        if self.chosen { format!(" --dir {}", self.path.display()) } else { String::new() }
    }

    /// Reads the cluster without locking; `None` if there is none.
    pub(super) fn read(&self) -> Result<Option<Cluster>> {
        let path = self.path.join(DESCRIPTION);
        if !path.exists() {
            return Ok(None);
        }
        let text = fs::read_to_string(&path)?;
        let description = Description::from_json(&text)
            .with_context(|| format!("{} is damaged", path.display()))?;
        Ok(Some(Cluster { path: self.path.clone(), description, _lock: () }))
    }

    /// Reads a cluster that must exist, without locking.
    pub(super) fn existing(&self) -> Result<Cluster> {
        self.read()?.with_context(|| self.absence())
    }

    /// Locks the cluster, which must exist.
    pub(super) fn lock(&self) -> Result<Locked> {
        self.lock_if_there()?.with_context(|| self.absence())
    }

    /// The error message for a missing cluster.
    fn absence(&self) -> String {
        format!(
            "no cluster in {}; make one with `cargo xtask cluster up{}`",
            self.path.display(),
            self.option()
        )
    }

    /// Locks the cluster; `None` if there is none.
    pub(super) fn lock_if_there(&self) -> Result<Option<Locked>> {
        if self.read()?.is_none() {
            return Ok(None);
        }
        let lock = self.acquire()?;
        // It may have been wiped while we waited.
        Ok(self.read()?.map(|found| self.locked(found.description, lock)))
    }

    /// Locks the existing cluster, or else a new directory that holds only this description.
    ///
    /// An incomplete cluster is removed first. A directory with other files is refused.
    pub(super) fn lock_or_begin(&self, description: Description) -> Result<Locked> {
        if let Some(cluster) = self.lock_if_there()? {
            if cluster.description.complete {
                return Ok(cluster);
            }
            progress("removing the incomplete cluster that an interrupted `up` left");
            cluster.remove()?;
        }
        fs::create_dir_all(&self.path)?;
        let lock = self.acquire()?;
        if let Some(found) = self.read()? {
            return Ok(self.locked(found.description, lock));
        }
        if fs::read_dir(&self.path)?.next().is_some() {
            bail!(
                "{} is not empty and holds no local cluster; choose another --dir",
                self.path.display()
            );
        }
        let cluster = self.locked(description, lock);
        cluster.save()?;
        Ok(cluster)
    }

    fn locked(&self, description: Description, lock: File) -> Locked {
        Cluster { path: self.path.clone(), description, _lock: lock }
    }

    /// Locks the directory itself, since a concurrent `wipe` would remove a lock file.
    fn acquire(&self) -> Result<File> {
        loop {
            let lock = File::open(&self.path)?;
            if lock.try_lock().is_err() {
                progress("waiting for another `cargo xtask cluster` to end");
                lock.lock()?;
            }
            let held = lock.metadata()?.ino();
            // If the directory was removed and created again meanwhile, lock the new one.
            if fs::metadata(&self.path)?.ino() == held {
                return Ok(lock);
            }
        }
    }
}

/// A cluster as its directory described it when it was read.
#[derive(Debug)]
pub(super) struct Cluster<Lock = ()> {
    path: PathBuf,
    pub(super) description: Description,
    _lock: Lock,
}

/// A cluster that no other `cargo xtask cluster` changes while this value lives.
pub(super) type Locked = Cluster<File>;

impl<Lock> Cluster<Lock> {
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The directory of one node.
    pub(super) fn node(&self, node: u32) -> PathBuf {
        self.path.join(format!("node-{node}"))
    }

    /// The number itself, if the cluster has such a node.
    pub(super) fn check_node(&self, node: u32) -> Result<u32> {
        let last = self.description.total();
        ensure!(
            (1..=last).contains(&node),
            "there is no node {node}: this cluster has 1 to {last}"
        );
        Ok(node)
    }

    /// How to reach a node over HTTP or HTTPS.
    pub(super) fn server(&self, node: u32) -> Server {
        let authority = self.description.https.then(|| self.path.join("ca/certificate.pem"));
        Server { address: self.description.http(node), authority }
    }

    /// The node's process, unless it is dead.
    pub(super) fn process(&self, node: u32) -> Result<Option<Process>> {
        Process::alive(&self.node(node).join("pid"))
    }

    pub(super) fn state(&self, node: u32) -> Result<State> {
        Ok(self.process(node)?.map_or(State::Dead, |process| process.state()))
    }
}

impl Locked {
    /// Writes the description.
    pub(super) fn save(&self) -> Result<()> {
        replace_file(&self.path.join(DESCRIPTION), &self.description.to_json()?)
    }

    /// Removes everything; the description goes last, so that an interrupted removal can be repeated.
    pub(super) fn remove(self) -> Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let path = entry?.path();
            if path.is_dir() {
                fs::remove_dir_all(&path)?;
            } else if !path.ends_with(DESCRIPTION) {
                fs::remove_file(&path)?;
            }
        }
        Ok(fs::remove_dir_all(&self.path)?)
    }
}

/// Writes a file atomically, so that an interrupt leaves either the old text or the new one.
pub(super) fn replace_file(path: &Path, text: &str) -> Result<()> {
    let half = path.with_extension("half");
    fs::write(&half, text)?;
    Ok(fs::rename(&half, path)?)
}
