//! Checks that the tests of the state machine catch their planted bugs: those that take a message
//! out of order, or a disk at the right moment.

use std::panic::catch_unwind;

use dynamo_types::planted::{Finder, PlantedBug, plant};

use crate::clock_histories::history_46_an_idle_node_with_a_slow_clock_recalls_the_time;
use crate::journal_histories::{
    history_33_a_clock_that_jumps_ahead_makes_no_replica_forget_a_put,
    the_journal_holds_the_remembered_puts_and_no_more,
};
use crate::leaving::a_removed_node_refuses_changes_of_the_members;
use crate::reports::{
    a_report_that_was_overtaken_does_not_count,
    history_11_a_disk_that_was_set_back_is_noticed_and_filled_again,
};
use crate::retry_histories;
use crate::stores::settings_that_a_full_disk_refused_are_stored_once_it_has_room;

const CAUGHT_BY: [(PlantedBug, fn()); 12] = [
    (PlantedBug::JournalGrowsWithRate, the_journal_holds_the_remembered_puts_and_no_more),
    (PlantedBug::RemovedNodeDecides, a_removed_node_refuses_changes_of_the_members),
    (
        PlantedBug::UnaskedNodesIgnored,
        retry_histories::history_41_a_node_that_returns_during_the_questions_is_asked_too,
    ),
    (
        PlantedBug::UnaskedNodesIgnored,
        retry_histories::history_41_a_retry_at_a_full_key_finds_the_attempt_at_a_distant_fallback,
    ),
    (
        PlantedBug::UnaskedNodesIgnored,
        retry_histories::history_41_full_disks_do_not_rule_out_an_attempt_at_a_distant_fallback,
    ),
    (
        PlantedBug::FailedDiskDeniesAttempt,
        retry_histories::history_41_a_failed_disk_may_hold_the_first_attempt,
    ),
    (
        PlantedBug::RefusedCopyForgetsPut,
        retry_histories::history_41_a_fallback_remembers_its_hint_when_a_second_copy_is_refused,
    ),
    (
        PlantedBug::JumpsAgeJournal,
        history_33_a_clock_that_jumps_ahead_makes_no_replica_forget_a_put,
    ),
    (
        PlantedBug::RefusedSettingsForgotten,
        settings_that_a_full_disk_refused_are_stored_once_it_has_room,
    ),
    (PlantedBug::TimeNotStored, history_46_an_idle_node_with_a_slow_clock_recalls_the_time),
    (PlantedBug::OvertakenReportCounts, a_report_that_was_overtaken_does_not_count),
    (
        PlantedBug::RollbackUnnoticed,
        history_11_a_disk_that_was_set_back_is_noticed_and_filled_again,
    ),
];

/// There is only this one test, because a planted bug is on for the whole process.
#[test]
fn machine_tests_catch_their_planted_bugs() {
    for (bug, test) in CAUGHT_BY {
        plant(Some(bug));
        let outcome = catch_unwind(test);
        plant(None);
        assert!(outcome.is_err(), "{} was not caught", bug.name());
        test();
    }
    let theirs = PlantedBug::ALL.iter().filter(|bug| bug.finder() == Finder::MachineTests);
    for bug in theirs {
        assert!(CAUGHT_BY.iter().any(|(caught, _)| caught == bug), "{} has no test", bug.name());
    }
}
