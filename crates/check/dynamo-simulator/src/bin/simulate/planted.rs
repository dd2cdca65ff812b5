//! Switches planted bugs on and demands that the checks find them.

use dynamo_simulator::batch::{BatchPlan, run_batch};
use dynamo_simulator::options::{SEEDS_WITHOUT_FOLLOWERS, SEEDS_WITHOUT_INDEXES};
use dynamo_simulator::theme::Theme;
use dynamo_types::planted::{Finder, PlantedBug};

use crate::arguments::Arguments;
use crate::console::say;

/// Seeds that have found a bug late in its search. The search tries such a seed first, and all its seeds if that
/// one passes. So an outdated entry costs time, but changes no verdict.
const LIKELY_SEEDS: &[(PlantedBug, u64)] = &[
    (PlantedBug::TwinSurvives, 94),
    (PlantedBug::CancelsAnswered, 10),
    (PlantedBug::RangeRefusalIsEmpty, 16),
    (PlantedBug::RangeFrontierOfOne, 20),
    (PlantedBug::RangeResumesAtFrontier, 42),
    (PlantedBug::ShortGetIgnoresDifference, 36),
    (PlantedBug::DelayedFilterKeepsContext, 15),
    (PlantedBug::DamageLeavesComplete, 11),
    (PlantedBug::DownStaysDown, 11),
    (PlantedBug::SetsCountTogether, 51),
    (PlantedBug::HintsWaitForFormerMembers, 15),
    (PlantedBug::FormatToldToOldPrograms, 31),
    (PlantedBug::RepairWaitsForQuiet, 37),
    (PlantedBug::StartAnswersAlone, 11),
    (PlantedBug::UpdatesSkipStart, 11),
    (PlantedBug::LoneNodeRefusesPuts, 32),
    (PlantedBug::LocalQuorumOfOne, 72),
    (PlantedBug::RefusedRequestStarts, 9),
    (PlantedBug::AnsweredRequestKeepsRoom, 9),
    (PlantedBug::LateBulkRequestRefused, 18),
    (PlantedBug::PatchJoinsAnotherBase, 10),
    (PlantedBug::CacheKeepsRefusedUpdate, 10),
    (PlantedBug::ReadIgnoresNewerDots, 10),
    (PlantedBug::HeadTravelsAsValue, 27),
    (PlantedBug::RewriteLeavesTails, 10),
    (PlantedBug::SmallerQuorumForBothSets, 93),
    (PlantedBug::QuorumsKeepTheirNumbers, 13),
    (PlantedBug::LoneReplicaAsksNoMember, 140),
    (PlantedBug::TombstoneSkipsWatermark, 65),
    (PlantedBug::FeedOmitsRepairs, 1_000_002),
];

/// The planted bug with this name.
fn by_name(name: &str) -> Result<PlantedBug, String> {
    PlantedBug::ALL.iter().copied().find(|bug| bug.name() == name).ok_or_else(|| {
        let known: Vec<&str> = PlantedBug::ALL.iter().map(|bug| bug.name()).collect();
        format!("no planted bug is called {name}; there are {}", known.join(", "))
    })
}

/// Switches on the planted bug with this name, if there is a name.
pub(crate) fn plant_by_name(name: Option<&str>) -> Result<(), String> {
    name.map_or(Ok(()), |name| plant(by_name(name)?))
}

#[cfg(planted_bugs)]
fn plant(bug: PlantedBug) -> Result<(), String> {
    dynamo_types::planted::plant(Some(bug));
    Ok(())
}

#[cfg(not(planted_bugs))]
fn plant(bug: PlantedBug) -> Result<(), String> {
    Err(format!(
        "{} is not in this build: planted bugs need `--cfg planted_bugs`, as `cargo xtask simulate` sets",
        bug.name()
    ))
}

/// Runs `--planted`.
pub(crate) fn find_bugs(name: &str, arguments: &Arguments) -> Result<bool, String> {
    let bugs = if name == "all" {
        let found_here = |bug: &&PlantedBug| {
            matches!(bug.finder(), Finder::Simulator | Finder::Followers | Finder::Indexes)
                || theme_of(bug.finder()).is_some()
        };
        PlantedBug::ALL.iter().filter(found_here).copied().collect()
    } else {
        vec![by_name(name)?]
    };
    let mut all_found = true;
    for bug in bugs {
        plant(bug)?;
        all_found &= find_bug(arguments, bug);
    }
    Ok(all_found)
}

fn theme_of(finder: Finder) -> Option<Theme> {
    match finder {
        Finder::LongLives => Some(Theme::LongLife),
        Finder::Sessions => Some(Theme::Sessions),
        Finder::Resizing => Some(Theme::Resizing),
        Finder::Transactions => Some(Theme::Transactions),
        _ => None,
    }
}

fn find_bug(arguments: &Arguments, bug: PlantedBug) -> bool {
    let watch = crate::clock::Stopwatch::start();
    let mut plan = BatchPlan { runs: arguments.expect_found_within, ..arguments.plan() };
    plan.theme = plan.theme.or(theme_of(bug.finder()));
    plan.first_seed += match bug.finder() {
        Finder::Followers => SEEDS_WITHOUT_FOLLOWERS,
        Finder::Indexes => SEEDS_WITHOUT_INDEXES,
        _ => 0,
    };
    let report = likely_part(plan, bug)
        .map(|part| run_batch(part, |_, _| {}))
        .filter(|report| report.failed_runs > 0)
        .unwrap_or_else(|| run_batch(plan, |_, _| {}));
    let took = watch.elapsed().as_secs();
    let name = bug.name();
    let Some((seed, failure)) = report.failures.first_key_value() else {
        say(&format!("{name}: NOT FOUND in {} seeds, {took} s", report.runs));
        return false;
    };
    let number = seed - plan.first_seed + 1;
    say(&format!(
        "{name}: found by seed {seed} (number {number}) through {}; {} of {} seeds, {took} s",
        failure.invariant, report.failed_runs, report.runs
    ));
    if arguments.verbose {
        say(&failure.to_string());
    }
    true
}

/// The plan for the bug's likely seed alone. `None` if `plan` lacks that seed, or counts all failures.
fn likely_part(plan: BatchPlan, bug: PlantedBug) -> Option<BatchPlan> {
    let &(_, seed) = LIKELY_SEEDS.iter().find(|(listed, _)| *listed == bug)?;
    let is_planned = seed.checked_sub(plan.first_seed)? < plan.runs;
    (is_planned && plan.stop_at_failure).then_some(BatchPlan { first_seed: seed, runs: 1, ..plan })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[test]
    fn a_likely_seed_goes_first_only_if_the_search_includes_it() {
        let (bug, seed) = LIKELY_SEEDS[0];
        let usual = Arguments::parse_from(["simulate"]).plan();
        let tried = |first_seed, runs, stop_at_failure| {
            let plan = BatchPlan { first_seed, runs, stop_at_failure, ..usual };
            likely_part(plan, bug).map(|part| (part.first_seed, part.runs))
        };
        assert_eq!(tried(1, seed, true), Some((seed, 1)));
        assert_eq!(tried(1, seed - 1, true), None);
        assert_eq!(tried(seed + 1, 200, true), None);
        assert_eq!(tried(1, seed, false), None);
    }
}
