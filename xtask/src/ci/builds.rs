//! Compiles the programs of the selected checks before any of them starts real nodes.

use std::collections::BTreeSet;
use std::thread;

use anyhow::Result;

use super::Checks;
use crate::optimise::programs_for_users;
use crate::programs::{self, CHAOS, COMMAND, DEV, EXAMPLES, NODE, PERF, PROXY};
use crate::tools::{self, CARGO_DEB, CARGO_SEMVER_CHECKS};
use crate::workspace::Workspace;
use crate::{model, perf, release, simulate, test};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Build {
    Tests,
    Programs,
    /// Only the full tier runs this program.
    PerfRunner,
    Examples,
    /// The node that counts its allocations.
    CountedNode,
    LastRelease,
    /// The programs and the storage tests, linked with the static RocksDB.
    WithArchive,
    CargoDeb,
    CargoSemverChecks,
    Simulator,
    PlantedBugs,
    Model,
}

/// Returns whether all builds have succeeded.
///
/// The simulations have their own target directory, so they build concurrently with everything else.
/// That keeps all cores busy while one build waits for a large crate.
pub(super) fn run(workspace: &Workspace, checks: &Checks, builds: &BTreeSet<&Build>) -> bool {
    let run_all = |simulations: bool| {
        builds.iter().filter(|build| build.is_simulation() == simulations).all(|build| {
            let name = format!("the build {build:?}");
            checks.prepare(&name, || build.run(workspace))
        })
    };
    thread::scope(|scope| {
        let simulations = scope.spawn(|| run_all(true));
        let others = run_all(false);
        simulations.join().expect("a build does not panic") && others
    })
}

impl Build {
    fn is_simulation(&self) -> bool {
        matches!(self, Self::Simulator | Self::PlantedBugs | Self::Model)
    }

    fn run(&self, workspace: &Workspace) -> Result<()> {
        match self {
            Self::Tests => test::build(workspace),
            Self::Programs => {
                programs::build(workspace, &[NODE, COMMAND, CHAOS, PROXY], DEV).map(drop)
            }
            Self::PerfRunner => programs::build(workspace, &[PERF], DEV).map(drop),
            Self::Examples => programs::build_examples(workspace, &EXAMPLES).map(drop),
            Self::CountedNode => perf::build_counted_node(workspace).map(drop),
            Self::LastRelease => release::build(workspace, DEV).map(drop),
            Self::WithArchive => {
                programs_for_users(workspace, DEV)?;
                test::storage_on_archive(workspace, &["--no-run"])
            }
            Self::CargoDeb => tools::install(workspace, CARGO_DEB).map(drop),
            Self::CargoSemverChecks => tools::install(workspace, CARGO_SEMVER_CHECKS).map(drop),
            Self::Simulator => simulate::build(workspace),
            Self::PlantedBugs => simulate::build_tests(workspace, &simulate::TESTED),
            Self::Model => simulate::build_tests(workspace, &[model::PACKAGE]),
        }
    }
}
