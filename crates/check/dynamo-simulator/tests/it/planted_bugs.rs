//! Scripts catch the planted bugs that need a coincidence no random run meets.

use std::panic::catch_unwind;

use dynamo_types::planted::PlantedBug::*;
use dynamo_types::planted::{Finder, PlantedBug, plant};

use crate::lockstep::linearizable::{
    buckets::*, deletions::*, full_disks::*, refills::*, retries::*,
};
use crate::lockstep::linearizable::{rivals::*, takeovers::*, transfers::*};
use crate::lockstep::{bucket_removals::*, retry_histories::*, sites::*, stores::*};
use crate::lockstep::{buffered::*, revocations::*};
use crate::lockstep::{clock_histories::*, journal_histories::*, leaving::*, reports::*};
use crate::lockstep::{old_settings::*, updates::scripts::*, updates::starts::*};
use crate::lockstep::{refills::*, scrub::*};
use crate::lockstep::{renewals::*, settled_point::*, updates::*};
use crate::{collected::*, garbage_collection::*, hints::*, join_speed::*, large::*};
use crate::{machine_faults::*, member_changes::*, operators::*, transfer_races::*, zones::*};

/// A history that returns what it found if a promise is broken.
type History = fn() -> Result<(), String>;

const CAUGHT_BY: &[(PlantedBug, History)] = &[
    (HintsReadWithoutAsking, history_13_a_hint_is_not_shown_after_its_delete_was_collected),
    (CollectDotsOnly, history_2_a_tombstone_stays_while_what_it_replaced_is_on_its_way),
    (ReportBeforeSync, history_12_a_delete_that_one_replica_may_lose_is_not_collected),
    (CollectedForgotten, damage_to_all_copies_at_once_brings_no_collected_value_back),
    (ForceForgetsDeletes, deletes_that_joining_nodes_copied_outlive_a_force),
    (StaleWritesTaken, a_put_of_a_stale_coordinator_needs_both_sets),
    (PutKeepsItsSets, a_put_of_a_stale_coordinator_needs_both_sets),
    (FormerMemberAnswers, a_leaving_node_answers_no_get_of_a_stale_coordinator),
    (JoinerCompleteAtOnce, a_joiner_is_filled_by_a_majority),
    (TransfersWithoutFloor, a_transfer_keeps_its_minimum_rate),
    (TreeNotFolded, an_empty_copy_is_filled_from_one_leaf),
    (RefusedTransferWaits, a_refused_transfer_asks_again_soon),
    (TransfersLimitedAsRepairs, transfers_have_sessions_of_their_own),
    (LeftoversTakenByOne, a_copy_stands_in_where_no_fallback_is_left),
    (LeaverKeepsWhatBothHold, a_sibling_that_only_a_leaving_node_has_is_kept),
    (SentWithoutWindow, history_30_an_object_larger_than_a_lane_is_read_and_deleted_everywhere),
    (EachNodeIsAZone, history_39_a_lost_machine_takes_no_acknowledged_write),
    (HintsStayInTheirZone, history_40_a_hint_counts_in_the_zone_that_it_goes_to),
    (AdoptsOwnEntry, a_successor_adopts_the_entry_that_its_own_replica_missed),
    (AnswersBeforeSync, a_vote_outlives_a_power_cut),
    (OverwritesUnpublished, an_entry_carries_the_unpublished_versions_of_the_one_before),
    (TrustsOwnRow, a_successor_that_missed_a_publication_reads_from_a_majority),
    (BallotNamesNode, a_restarted_home_outranks_the_entries_of_its_last_process),
    (ReadsWithoutRound, a_deposed_home_reads_the_write_of_its_rival),
    (IgnoresHigherBallot, a_deposed_home_does_not_create_a_key_again),
    (PublishesUndecided, an_adopted_entry_is_decided_again_before_it_counts),
    (OutbidMeansFailed, an_outbid_home_learns_that_its_batch_has_won),
    (NoPause, two_homes_whose_proposals_alternate_both_make_progress),
    (ForwardsAgain, a_write_in_doubt_goes_to_no_second_home),
    (ExpiresWithoutTombstone, a_value_that_a_client_saw_expired_stays_away_when_clocks_go_back),
    (CollectsWithoutTombstone, no_replica_drops_an_expired_value_without_a_vote),
    (IgnoresHorizon, a_late_publication_does_not_bring_a_collected_key_back),
    (SkipsCollectionCheck, a_delete_that_is_collected_during_the_read_of_a_home_counts),
    (NeverFinishes, a_deleted_key_leaves_the_records_and_the_ledgers),
    (IncompleteCopyCounts, an_empty_disk_makes_no_majority_with_a_replica_that_missed_the_vote),
    (RefillsInOldEpoch, a_round_that_counts_the_vote_of_a_lost_disk_is_not_forgotten),
    (DamageKeepsVotes, a_round_that_counts_the_vote_of_a_damaged_ledger_is_not_forgotten),
    (RefillSkipsNewMembers, a_refill_gets_a_lost_vote_from_the_successor_of_the_other_voter),
    (LedgerStaysBehind, an_unpublished_entry_moves_with_its_partition),
    (OneSetSuffices, a_round_during_a_transfer_needs_a_majority_of_both_sets),
    (TakesStaleTag, a_home_that_missed_a_transfer_gets_no_vote),
    (ForceKeepsSeries, a_version_that_a_forced_plan_gave_up_matches_no_later_one),
    (BallotIgnoresForce, replicas_that_were_given_up_take_back_no_later_write_and_no_token),
    (LatestByTimestamp, replicas_that_were_given_up_take_back_no_later_write_and_no_token),
    (RestartForgetsLostVotes, a_restart_does_not_hide_that_a_ledger_was_damaged),
    (OneRollbackCheckSuffices, an_old_disk_has_no_vote_until_a_majority_has_checked_it),
    (LoneReplicaKeepsSeries, a_lone_replica_forgets_deleted_keys_after_it_has_lost_a_row),
    (PublishesWithoutRound, an_outbid_home_does_not_publish_a_collected_version_to_an_empty_disk),
    (
        FullDisksPerPartition,
        each_node_acknowledges_one_value_on_full_disks_however_many_partitions_it_has,
    ),
    (ListsBeforePublication, a_listing_waits_for_the_publication_of_an_acknowledged_delete),
    (ListsWithoutLedgers, a_listing_shows_a_key_whose_publication_never_comes),
];

/// Histories that panic if a promise is broken.
const PANICS_WITH: &[(PlantedBug, fn())] = &[
    (SyncCoversLaterWrites, a_copy_is_called_synced_only_after_a_sync_that_began_after_its_store),
    (LeftoversNotOffered, history_21_double_force_then_heal),
    (HintsTakenByOne, history_35_a_hint_is_not_left_to_a_replica_that_has_the_version),
    (LeaverWipedAfterOne, history_24_a_dead_new_member_holds_a_leave_up_until_it_is_replaced),
    (ReplacedNotNamed, history_47_a_tombstone_over_what_a_fallback_replaced_is_collected),
    (ReplacedLostOnTheWay, history_47_a_leaving_fallback_waits_to_name_what_it_replaced),
    (LateVersionsStayOpen, history_47_a_tombstone_over_a_hint_that_came_late_is_collected),
    (LostValuesStay, history_42_a_value_that_lost_against_a_delete_is_collected),
    (AdmissionLostWithPlan, history_48_a_joiner_that_never_heard_of_its_plan_becomes_a_member),
    (RevertedProcessGoesOn, history_31_a_reverted_machine_loses_no_later_write),
    (MinorityRemoves, only_a_side_with_a_majority_of_the_members_removes_one),
    (ForceOverlooksForgetful, one_force_at_any_node_mends_two_lost_disks_at_once),
    (RefilledFromOne, a_write_with_three_copies_survives_two_lost_disks),
    (JournalGrowsWithRate, the_journal_holds_the_remembered_puts_and_no_more),
    (RevocationsSentOnce, history_90_a_revocation_reaches_a_member_that_was_away),
    (RevocationConfirmedUnstored, a_full_disk_confirms_no_revocation_and_stores_it_later),
    (RemovedNodeGossips, history_91_members_ignore_what_a_removed_node_decides),
    (RemovedNodeServes, history_91_a_removed_node_sends_clients_elsewhere),
    (RemovedNodeDecides, a_removed_node_refuses_changes_of_the_members),
    (UnaskedNodesIgnored, history_41_a_node_that_returns_during_the_questions_is_asked_too),
    (UnaskedNodesIgnored, history_41_a_retry_at_a_full_key_finds_the_attempt_at_a_distant_fallback),
    (UnaskedNodesIgnored, history_41_full_disks_do_not_rule_out_an_attempt_at_a_distant_fallback),
    (FailedDiskDeniesAttempt, history_41_a_failed_disk_may_hold_the_first_attempt),
    (RefusedCopyForgetsPut, history_41_a_fallback_remembers_its_hint_when_a_second_copy_is_refused),
    (JumpsAgeJournal, history_33_a_clock_that_jumps_ahead_makes_no_replica_forget_a_put),
    (RefusedSettingsForgotten, settings_that_a_full_disk_refused_are_stored_once_it_has_room),
    (RemovalForgottenEarly, history_60_a_removal_is_forgotten_only_after_every_member_has_it),
    (CollectsUnsettled, history_63_a_replica_that_is_cut_off_keeps_a_value_that_others_renew),
    (SettlesWithoutExchange, history_64_a_point_waits_for_an_exchange_with_every_replica),
    (DistantRenewalIgnored, history_65_a_point_waits_for_a_fallback_with_a_renewal),
    (SettlesPastRefusal, a_refused_renewal_stops_the_point_of_the_full_disk_alone),
    (SettledPointNotAdopted, a_replica_whose_point_stalls_adopts_that_of_another),
    (RenewalCopiesValue, history_66_a_renewal_loses_against_a_concurrent_delete_or_put),
    (RunContinuesBelowFloor, history_70_a_run_ends_at_a_store_that_failed),
    (DeleteForgetsState, history_71_a_delete_remembers_the_members_that_it_removed),
    (CollectsUnsettled, history_71_a_delete_remembers_the_members_that_it_removed),
    (UpdateTrustsAnyRow, history_72_an_incomplete_copy_builds_on_no_deleted_member),
    (GetIgnoresRequestId, history_73_a_slow_coordinator_does_not_repeat_its_successor),
    (IncrementForwardedAgain, history_74_an_increment_in_doubt_is_not_forwarded_again),
    (StartAnswersAlone, seed_5618_two_empty_disks_acknowledge_no_put_with_the_default_quorum),
    (ResumedNodeAnswersAlone, history_80_a_node_that_was_paused_tries_its_peers_again),
    (BacklogBriefs, history_80_answers_from_before_a_pause_brief_nobody),
    (UncheckedCopyAnswers, history_81_an_unchecked_copy_answers_no_read_of_a_peer),
    (EmptyDiskServesDegraded, history_82_a_disk_without_the_settings_serves_nothing_degraded),
    (DiskStaysUnknown, history_83_a_disk_that_is_lost_with_its_marker_hides_no_put),
    (RetryAcknowledgesOldExpiry, history_28_no_attempt_is_acknowledged_with_an_old_expiry),
    (ForwardDropsSettings, history_28_a_forwarded_put_brings_the_settings_of_its_entry_node),
    (AnswersFromUnstoredRecord, history_75_a_condition_does_not_lose_against_a_refused_write),
    (
        PlansWithoutUnknownMembers,
        history_92_an_empty_disk_that_gets_the_target_layout_first_undoes_no_join,
    ),
    (ScriptRunsTwice, a_script_in_doubt_is_not_forwarded_again),
    (RefusedScriptKeepsWrites, a_refused_script_leaves_only_the_writes_around_it),
    (
        ScriptLifetimeNotLengthened,
        a_script_sets_no_early_deadline_at_a_node_that_knows_only_an_old_time,
    ),
    (
        RepeatedWatchSucceeds,
        of_two_transactions_that_watch_one_value_only_one_succeeds_also_in_a_retry,
    ),
    (FormerHomeGoesOn, history_76_a_former_home_passes_its_updates_on),
    (FallbackScattersDots, the_hint_of_a_busy_key_stays_small_and_its_delete_is_collected),
    (WritesVoidScrubPage, a_rebuild_ends_although_a_key_is_written_during_every_page),
    (ScrubTrustsWrittenRow, the_scrub_keeps_a_right_tree_right_under_steady_writes),
    (ScrubMissesPassedRow, the_scrub_keeps_a_right_tree_right_under_steady_writes),
    (RefillsInOldEpoch, history_49_a_refill_counts_only_in_an_epoch_after_the_loss),
    (RefillSkipsNewMembers, history_50_a_refill_asks_the_successor_of_a_member_that_left),
    (AnyCopyIsLocal, r_and_w_apply_if_a_replica_of_the_site_stays_silent_or_refuses),
    (LocalAtCoordinator, history_61_a_put_that_another_site_coordinates_is_not_local),
    (DegradedDeleteTrustsHints, history_25_a_degraded_delete_needs_a_replica_and_a_get_only_a_hint),
    (TimeNotStored, history_46_an_idle_node_with_a_slow_clock_recalls_the_time),
    (OvertakenReportCounts, a_report_that_was_overtaken_does_not_count),
    (RollbackUnnoticed, history_11_a_disk_that_was_set_back_is_noticed_and_filled_again),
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
