//! `cargo xtask ci`: the gate that every change must pass, and the four groups of the full tier.
//!
//! [`table`] assigns each check to a tier, and this file runs the selected checks in [`Part`]s.
//! [`builds`] compiles their programs first, [`checks`] collects their outcomes, [`records`] remembers
//! which have passed with this tree, [`watchdog`] fails a check that hangs, and [`report`] ends the
//! run. Nothing writes in the tree.
//!
//! A check times out after 30 minutes in the gate, and after 75 in the full tier. All running programs
//! are then killed, so a concurrent check fails too. Installations and builds have no timeout. The
//! simulator has a virtual clock, so the gate runs it at the lowest CPU priority during the checks of
//! real nodes. Checks that measure latency or resources run last and alone.

mod builds;
mod checks;
mod records;
mod report;
mod table;

use std::collections::BTreeSet;
use std::{env, thread};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use crate::console::{progress, say};
use crate::workspace::Workspace;
use crate::{Task, setup, test, watchdog};
pub(crate) use checks::Checks;
pub(crate) use records::forget_passed;
pub(crate) use report::journal;
pub(crate) use table::Tier;
use table::{Check, Group, Work};

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Run these groups of the full tier. Without a group, run the gate and all four groups.
    #[arg(long, value_name = "GROUP", num_args = 0.., value_delimiter = ',')]
    full: Option<Vec<Group>>,
    /// Run only these parts.
    #[arg(long, value_delimiter = ',')]
    part: Vec<Part>,
    /// Leave out a step; may repeat.
    #[arg(long, value_name = "STEP")]
    skip: Vec<String>,
    /// Run nothing, and print the outcomes that the commands of `.ci/run` have collected.
    #[arg(long, exclusive = true)]
    report: bool,
    /// Has no effect; accepted for scripts that were written for earlier releases.
    #[arg(long = "quick", hide = true)]
    _quick: bool,
    /// Has no effect; accepted for scripts that were written for earlier releases.
    #[arg(long = "minutes", hide = true)]
    _minutes: Option<u64>,
}

/// The phases of a run, in order.
#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
enum Part {
    /// Installs the prerequisites of all checks, or says how to install them.
    Setup,
    /// Everything that only reads the sources.
    Lints,
    /// Compiles the programs of all checks, so that no compiler competes with real nodes.
    Builds,
    /// `cargo xtask test`, which uses all cores.
    #[value(skip)]
    Tests,
    /// The tests, and most checks that start real processes.
    Programs,
    /// The checks on a virtual clock. They run concurrently with `programs`, at the lowest priority.
    Simulations,
    /// The checks that measure resources, and so need an idle machine.
    Exclusive,
}

impl Options {
    fn has_part(&self, part: Part) -> bool {
        let part = if part == Part::Tests { Part::Programs } else { part };
        self.part.is_empty() || self.part.contains(&part)
    }

    fn has_tier(&self, tier: Tier) -> bool {
        match self.full.as_deref() {
            None => tier == Tier::Gate,
            Some([]) => true,
            Some(groups) => groups.iter().any(|group| tier == Tier::Full(*group)),
        }
    }

    fn select<'a>(&self, table: &'a [Check]) -> Result<Vec<&'a Check>> {
        let steps: BTreeSet<&str> = table.iter().map(|check| &*check.step).chain([SETUP]).collect();
        for skipped in &self.skip {
            ensure!(
                steps.contains(skipped.as_str()),
                "there is no step named {skipped:?}; the steps are: {}",
                Vec::from_iter(steps).join(", ")
            );
        }
        Ok(table.iter().filter(|it| self.has_tier(it.tier) && !self.skips(&it.step)).collect())
    }

    fn skips(&self, step: &str) -> bool {
        self.skip.iter().any(|skipped| skipped == step)
    }
}

const SETUP: &str = "setup";

/// Whether the gate skips checks that have passed with the same tree. The full tier always does.
pub(crate) fn gate_resumes() -> bool {
    env::var_os("CI").is_none_or(|value| value != "true")
}

/// Runs the checks.
pub(crate) fn run(workspace: &Workspace, options: &Options) -> Result<()> {
    let table = table::all();
    let outcome = if options.report {
        print_journal()
    } else {
        run_checks(workspace, options, &options.select(&table)?)
    };
    if options.part.is_empty() {
        say_pending_groups(workspace, &table)?;
    }
    outcome
}

fn run_checks(workspace: &Workspace, options: &Options, selected: &[&Check]) -> Result<()> {
    let checks = Checks::begin(workspace, gate_resumes())?;
    let mut pending = Vec::new();
    for check in selected {
        if !checks.will_skip(check.tier, &check.name)? {
            pending.push(*check);
        }
    }
    let sets_up = options.has_part(Part::Setup) && !options.skips(SETUP);
    if sets_up && !provide_prerequisites(workspace, &checks, &pending) {
        return checks.end();
    }
    let run_part = |workspace: &Workspace, part: Part| {
        for check in selected.iter().filter(|check| check.part == part && options.has_part(part)) {
            run_check(workspace, &checks, check);
        }
    };
    run_part(workspace, Part::Lints);
    let builds = pending.iter().flat_map(|check| check.builds).collect();
    if options.has_part(Part::Builds) && !builds::run(workspace, &checks, &builds) {
        return checks.end();
    }
    run_part(workspace, Part::Tests);
    thread::scope(|scope| {
        scope.spawn(|| run_part(&workspace.at_lowest_priority(), Part::Simulations));
        run_part(workspace, Part::Programs);
    });
    run_part(workspace, Part::Exclusive);
    checks.end()
}

/// Returns whether all prerequisites are there. It tries every check, so that one run lists all that
/// are missing.
fn provide_prerequisites(workspace: &Workspace, checks: &Checks, pending: &[&Check]) -> bool {
    progress("checking the prerequisites");
    let mut is_ready = true;
    for check in pending {
        let name = format!("the prerequisites of {}", check.name);
        is_ready &= checks.prepare(&name, || (check.prerequisites)(workspace));
    }
    // This comes last, because it may compile RocksDB for minutes.
    is_ready && checks.prepare(SETUP, || setup::run(workspace))
}

fn run_check(workspace: &Workspace, checks: &Checks, check: &Check) {
    let watched = |work: &dyn Fn() -> Result<()>| {
        checks.run(check.tier, &check.name, || {
            watchdog::watch(&check.name, check.tier.timeout(), work)
        });
    };
    match &check.work {
        Work::Tests => test::all(workspace, checks),
        Work::Command(line) => watched(&|| Task::of(line)?.run(workspace)),
        Work::Function(function) => watched(&|| function(workspace)),
    }
}

fn print_journal() -> Result<()> {
    let missing = || format!("{} is not set: run `.ci/run`", report::JOURNAL);
    let entries = report::read(&journal().with_context(missing)?)?;
    report::print(&entries);
    report::verdict(&entries)
}

/// Lists the groups of the full tier that have not passed with the present sources.
fn say_pending_groups(workspace: &Workspace, table: &[Check]) -> Result<()> {
    let checks = Checks::begin(workspace, true)?;
    let mut groups = Vec::new();
    for check in table {
        if let Tier::Full(group) = check.tier
            && !groups.contains(&group.name())
            && !checks.will_skip(check.tier, &check.name)?
        {
            groups.push(group.name());
        }
    }
    if groups.is_empty() {
        say("\nThe full tier has passed here with the present sources.");
    } else {
        say("\nThese groups of the full tier have not passed here with the present sources:");
        say(&format!("  .ci/run --full {}", groups.join(" ")));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
