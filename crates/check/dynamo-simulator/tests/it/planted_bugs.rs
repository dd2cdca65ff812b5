//! Scripts catch the planted bugs that need a coincidence no random run meets.

use std::panic::catch_unwind;

use dynamo_types::planted::{Finder, PlantedBug, plant};

use crate::collected::{
    a_collected_value_stays_deleted_though_all_copies_are_damaged,
    a_delete_that_one_replica_may_lose_is_not_collected,
    a_hint_is_not_shown_after_its_delete_was_collected,
    a_tombstone_stays_while_what_it_replaced_is_on_its_way,
};
use crate::hints::history_35_a_hint_is_not_left_to_a_replica_that_has_the_version;
use crate::join_speed;
use crate::large::an_object_larger_than_a_lane_is_read_and_deleted_everywhere;
use crate::lockstep::clock_histories::history_46_an_idle_node_with_a_slow_clock_recalls_the_time;
use crate::lockstep::journal_histories::{
    history_33_a_clock_that_jumps_ahead_makes_no_replica_forget_a_put,
    the_journal_holds_the_remembered_puts_and_no_more,
};
use crate::lockstep::leaving::a_removed_node_refuses_changes_of_the_members;
use crate::lockstep::reports::{
    a_report_that_was_overtaken_does_not_count,
    history_11_a_disk_that_was_set_back_is_noticed_and_filled_again,
};
use crate::lockstep::retry_histories;
use crate::lockstep::stores::settings_that_a_full_disk_refused_are_stored_once_it_has_room;
use crate::member_changes::{
    history_21_double_force_then_heal,
    history_24_a_dead_new_member_holds_a_leave_up_until_it_is_replaced,
    history_48_a_joiner_that_never_heard_of_its_plan_becomes_a_member,
    joiners_know_what_was_deleted_after_a_force,
};
use crate::transfer_races::{
    a_copy_stands_in_where_no_fallback_is_left, a_joiner_is_filled_by_a_majority,
    a_leaving_node_answers_no_get_of_a_stale_coordinator,
    a_put_of_a_stale_coordinator_needs_both_sets, a_sibling_that_only_a_leaving_node_has_is_kept,
};
use crate::zones::{
    a_lost_zone_takes_no_acknowledged_write, a_lost_zone_takes_no_write_whose_hint_went_there,
};
use crate::{garbage_collection, machine_faults};

/// A history that returns what it found if a promise is broken.
type History = fn() -> Result<(), String>;

const CAUGHT_BY: &[(PlantedBug, History)] = &[
    (PlantedBug::HintsReadWithoutAsking, a_hint_is_not_shown_after_its_delete_was_collected),
    (PlantedBug::CollectDotsOnly, a_tombstone_stays_while_what_it_replaced_is_on_its_way),
    (PlantedBug::ReportBeforeSync, a_delete_that_one_replica_may_lose_is_not_collected),
    (PlantedBug::CollectedForgotten, a_collected_value_stays_deleted_though_all_copies_are_damaged),
    (PlantedBug::ForceForgetsDeletes, joiners_know_what_was_deleted_after_a_force),
    (PlantedBug::StaleWritesTaken, a_put_of_a_stale_coordinator_needs_both_sets),
    (PlantedBug::PutKeepsItsSets, a_put_of_a_stale_coordinator_needs_both_sets),
    (PlantedBug::FormerMemberAnswers, a_leaving_node_answers_no_get_of_a_stale_coordinator),
    (PlantedBug::JoinerCompleteAtOnce, a_joiner_is_filled_by_a_majority),
    (PlantedBug::TransfersWithoutFloor, join_speed::a_transfer_keeps_its_minimum_rate),
    (PlantedBug::TreeNotFolded, join_speed::an_empty_copy_is_filled_from_one_leaf),
    (PlantedBug::RefusedTransferWaits, join_speed::a_refused_transfer_asks_again_soon),
    (PlantedBug::TransfersLimitedAsRepairs, join_speed::transfers_have_sessions_of_their_own),
    (PlantedBug::LeftoversTakenByOne, a_copy_stands_in_where_no_fallback_is_left),
    (PlantedBug::LeaverKeepsWhatBothHold, a_sibling_that_only_a_leaving_node_has_is_kept),
    (PlantedBug::SentWithoutWindow, an_object_larger_than_a_lane_is_read_and_deleted_everywhere),
    (PlantedBug::EachNodeIsAZone, a_lost_zone_takes_no_acknowledged_write),
    (PlantedBug::HintsStayInTheirZone, a_lost_zone_takes_no_write_whose_hint_went_there),
];

/// Histories that panic if a promise is broken.
const PANICS_WITH: &[(PlantedBug, fn())] = &[
    (PlantedBug::LeftoversNotOffered, history_21_double_force_then_heal),
    (PlantedBug::HintsTakenByOne, history_35_a_hint_is_not_left_to_a_replica_that_has_the_version),
    (
        PlantedBug::LeaverWipedAfterOne,
        history_24_a_dead_new_member_holds_a_leave_up_until_it_is_replaced,
    ),
    (
        PlantedBug::ReplacedNotNamed,
        garbage_collection::history_47_a_tombstone_over_what_a_fallback_replaced_is_collected,
    ),
    (
        PlantedBug::ReplacedLostOnTheWay,
        garbage_collection::history_47_a_leaving_fallback_waits_to_name_what_it_replaced,
    ),
    (
        PlantedBug::LateVersionsStayOpen,
        garbage_collection::history_47_a_tombstone_over_a_hint_that_came_late_is_collected,
    ),
    (
        PlantedBug::LostValuesStay,
        garbage_collection::history_42_a_value_that_lost_against_a_delete_is_collected,
    ),
    (
        PlantedBug::AdmissionLostWithPlan,
        history_48_a_joiner_that_never_heard_of_its_plan_becomes_a_member,
    ),
    (
        PlantedBug::RevertedProcessGoesOn,
        machine_faults::history_31_a_reverted_machine_loses_no_later_write,
    ),
    (
        PlantedBug::RefilledFromOne,
        machine_faults::a_write_with_three_copies_survives_two_lost_disks,
    ),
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

/// This is one test because a planted bug is on for the whole process.
#[test]
fn scripts_catch_their_planted_bugs_and_nothing_else() {
    for &(bug, history) in CAUGHT_BY {
        assert_catches(bug, history);
    }
    for &(bug, history) in PANICS_WITH {
        assert_catches(bug, || catch_unwind(history).map_err(|_| "see the panic above".to_owned()));
    }
    let finders = [Finder::Scripts, Finder::MachineTests];
    for bug in PlantedBug::ALL.iter().filter(|bug| finders.contains(&bug.finder())) {
        let mut caught =
            CAUGHT_BY.iter().map(|row| row.0).chain(PANICS_WITH.iter().map(|row| row.0));
        assert!(caught.any(|caught| caught == *bug), "{} has no script", bug.name());
    }
}

fn assert_catches(bug: PlantedBug, history: impl Fn() -> Result<(), String>) {
    plant(Some(bug));
    let outcome = history();
    plant(None);
    let name = bug.name();
    let caught = outcome.expect_err(&format!("{name} was not caught"));
    println!("{name}: {caught}");
    assert_eq!(history(), Ok(()), "without {name}");
}
