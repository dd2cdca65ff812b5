//! The workspace's packages as Cargo sees them, cut down to what rules ask about.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use cargo_metadata::{DependencyKind, MetadataCommand, TargetKind};

use crate::workspace::{Workspace, cargo_program};

/// One member of the workspace.
#[derive(Debug, Clone, Default)]
pub(crate) struct Package {
    pub(crate) name: String,
    /// Its folder, from the top of the tree.
    pub(crate) folder: String,
    /// Both workspace members and external crates.
    pub(crate) dependencies: Vec<Dependency>,
    /// The features that it declares.
    pub(crate) features: BTreeSet<String>,
    /// The files that Cargo compiles; all others are reached from these.
    pub(crate) roots: Vec<Root>,
}

impl Package {
    /// Its manifest, from the top of the tree.
    pub(crate) fn manifest(&self) -> String {
        format!("{}/Cargo.toml", self.folder)
    }

    pub(crate) fn has_library(&self) -> bool {
        self.roots.iter().any(|root| root.kind == RootKind::Library)
    }

    /// Whether it belongs to a layer without IO, whose tests need only Rust.
    pub(crate) fn is_pure(&self) -> bool {
        super::layers::is_pure(self.layer())
    }

    /// The layer in the folder `crates/<layer>/<name>`; empty for a package elsewhere.
    pub(crate) fn layer(&self) -> &str {
        let mut parts = self.folder.split('/');
        match (parts.next(), parts.next()) {
            (Some("crates"), Some(layer)) => layer,
            _ => "",
        }
    }
}

/// One use of a package by another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    /// The dependency's key in the manifest. It differs from `name` if the manifest renames it.
    pub(crate) key: String,
    /// Whether it is a dev-dependency, or enabled only by the feature `testing`.
    pub(crate) only_for_tests: bool,
    /// The features that it requests, including those in the workspace's manifest.
    pub(crate) features: BTreeSet<String>,
}

/// A file that Cargo compiles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Root {
    /// The file, from the top of the tree.
    pub(crate) path: String,
    pub(crate) kind: RootKind,
    /// Whether `cargo test` runs the tests in it.
    pub(crate) is_tested: bool,
}

/// What Cargo builds from a root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RootKind {
    Library,
    Program,
    /// A test, an example or a benchmark.
    Check,
}

/// Asks Cargo for the members.
pub(crate) fn read(workspace: &Workspace) -> Result<Vec<Package>> {
    let mut command = MetadataCommand::new();
    command.cargo_path(cargo_program()).manifest_path(workspace.root().join("Cargo.toml"));
    let metadata = command.no_deps().exec().context("cargo metadata failed")?;
    let root = metadata.workspace_root.clone();
    let from_top = |path: &cargo_metadata::camino::Utf8Path| match path.strip_prefix(&root) {
        Ok(path) => Ok(path.to_string()),
        Err(_) => bail!("{path} is outside {root}"),
    };
    let mut packages = Vec::new();
    for package in metadata.packages {
        let manifest = &package.manifest_path;
        let folder = from_top(manifest.parent().context("a manifest stands in a folder")?)?;
        let mut roots = Vec::new();
        for target in &package.targets {
            let kind = if target.is_kind(TargetKind::Bin) {
                RootKind::Program
            } else if target.is_test() || target.is_example() || target.is_bench() {
                RootKind::Check
            } else {
                RootKind::Library
            };
            roots.push(Root { path: from_top(&target.src_path)?, kind, is_tested: target.test });
        }
        let dependencies = package.dependencies.iter().map(|dependency| Dependency {
            name: dependency.name.clone(),
            key: dependency.rename.as_ref().unwrap_or(&dependency.name).clone(),
            only_for_tests: dependency.kind == DependencyKind::Development
                || dependency.optional
                    && is_enabled_by_testing(&package.features, &dependency.name),
            features: dependency.features.iter().cloned().collect(),
        });
        packages.push(Package {
            name: package.name.to_string(),
            folder,
            dependencies: dependencies.collect(),
            features: package.features.keys().cloned().collect(),
            roots,
        });
    }
    Ok(packages)
}

/// Whether the feature `testing` is what switches an optional dependency on.
fn is_enabled_by_testing(features: &BTreeMap<String, Vec<String>>, dependency: &str) -> bool {
    let switch = format!("dep:{dependency}");
    let mut callers = features.iter().filter(|(_, calls)| calls.contains(&switch)).peekable();
    callers.peek().is_some() && callers.all(|(name, _)| name == "testing")
}

#[cfg(test)]
impl Package {
    /// A package for a test: `folder` ends with the name; dependencies with a `~` are for tests.
    pub(crate) fn of(folder: &str, dependencies: &[&str]) -> Self {
        let name = folder.rsplit('/').next().unwrap_or(folder).to_owned();
        let dependencies = dependencies.iter().map(|written| Dependency {
            name: written.trim_start_matches('~').to_owned(),
            key: written.trim_start_matches('~').to_owned(),
            only_for_tests: written.starts_with('~'),
            features: BTreeSet::new(),
        });
        let root =
            Root { path: format!("{folder}/src/lib.rs"), kind: RootKind::Library, is_tested: true };
        Self {
            name,
            folder: folder.to_owned(),
            dependencies: dependencies.collect(),
            features: BTreeSet::new(),
            roots: vec![root],
        }
    }
}
