//! Scripts catch the planted bugs of Paxos, and those that need a rare coincidence.

use std::panic::catch_unwind;

use dynamo_simulator::cluster::one_bad_node::{Check, Fault, Scenario};
use dynamo_types::Format;
use dynamo_types::planted::PlantedBug::*;
use dynamo_types::planted::{Finder, PlantedBug, plant};

use crate::collected::history_2_a_tombstone_stays_while_what_it_replaced_is_on_its_way;
use crate::lockstep::feeds;
use crate::lockstep::linearizable::{rivals::*, takeovers::*, transfers::*};
use crate::lockstep::old_settings::seed_5618_two_empty_disks_acknowledge_no_put_with_the_default_quorum;
use crate::lockstep::updates::entry_answers::history_140_a_late_set_does_not_run_on_an_old_answer;

/// A history that returns what it found if a promise is broken.
type History = fn() -> Result<(), String>;

const CAUGHT_BY: &[(PlantedBug, History)] = &[
    (CollectDotsOnly, history_2_a_tombstone_stays_while_what_it_replaced_is_on_its_way),
    (AdoptsOwnEntry, a_successor_adopts_the_entry_that_its_own_replica_missed),
    (AnswersBeforeSync, a_vote_outlives_a_power_cut),
    (BallotNamesNode, a_restarted_home_outranks_the_entries_of_its_last_process),
    (ReadsWithoutRound, a_deposed_home_reads_the_write_of_its_rival),
    (IgnoresHigherBallot, a_deposed_home_does_not_create_a_key_again),
    (PublishesUndecided, an_adopted_entry_is_decided_again_before_it_counts),
    (OneSetSuffices, a_round_during_a_transfer_needs_a_majority_of_both_sets),
    (EntryAnswerNeverAges, history_140_a_late_set_does_not_run_on_an_old_answer),
    (StartAnswersAlone, || {
        outcome_of(seed_5618_two_empty_disks_acknowledge_no_put_with_the_default_quorum)
    }),
    (FeedSurvivesLoss, || {
        outcome_of(feeds::two_lost_logs_end_a_cursor_that_has_not_caught_up_between_them)
    }),
    (FeedForgivesUnverified, || {
        outcome_of(feeds::a_damaged_row_counts_as_a_loss_until_the_copies_are_compared)
    }),
    (SkipsProbe, || first_finding(Fault::Kill, Check::Availability, Format::NEWEST)),
    // At format 6, these seeds do not find the bug.
    (LateAttemptIsFresh, || first_finding(Fault::ShortPause, Check::Sequential, Format(5))),
];

/// Searches twelve seeds with one bad node for a finding of one check.
fn first_finding(fault: Fault, check: Check, format: Format) -> Result<(), String> {
    let run = |seed| {
        let mut scenario = Scenario::new(seed, Some(fault), None);
        scenario.format = format;
        scenario.run(false).findings
    };
    let found = (1..=12).flat_map(run).find(|finding| finding.check == check);
    found.map_or(Ok(()), |finding| Err(finding.to_string()))
}

fn outcome_of(test: fn()) -> Result<(), String> {
    catch_unwind(test).map_err(|_| "see the panic above".to_owned())
}

/// This is one test because a planted bug is on for the whole process.
#[test]
fn scripts_catch_their_planted_bugs_and_nothing_else() {
    for &(bug, history) in CAUGHT_BY {
        assert_catches(bug, history);
    }
    let finders = [Finder::Scripts, Finder::MachineTests];
    for bug in PlantedBug::ALL.iter().filter(|bug| finders.contains(&bug.finder())) {
        assert!(CAUGHT_BY.iter().any(|row| row.0 == *bug), "{} has no script", bug.name());
    }
}

#[expect(clippy::print_stdout, reason = "shows how each bug was caught")]
fn assert_catches(bug: PlantedBug, history: History) {
    plant(Some(bug));
    let outcome = history();
    plant(None);
    let name = bug.name();
    let caught = outcome.expect_err(&format!("{name} was not caught"));
    println!("{name}: {caught}");
    assert_eq!(history(), Ok(()), "without {name}");
}
