//! Seeds that once found a bug. They need the optimised build: `cargo xtask simulate --regressions`.
//!
//! They are a separate program, so that the gate need not optimise all other tests of the simulator.
#![cfg(planted_bugs)]

mod long_lives;

use core::time::Duration;

use dynamo_simulator::options::{Programs, SeedOptions};
use dynamo_simulator::run::run_seed;
use dynamo_simulator::theme::Theme;
use dynamo_types::Format;

/// As in the program `simulate`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const STORM: Duration = Duration::from_secs(60);

/// These seeds found their bugs without range reads and stalled coordinators, which would shift their
/// schedules.
fn without_later_load(mut options: SeedOptions) -> SeedOptions {
    (options.workload.reads_ranges, options.workload.stalls_per_mille) = (false, 0);
    options
}

fn drawn(seed: u64) -> SeedOptions {
    // These seeds had no theme when they found their bugs.
    let theme = SeedOptions::of_seed(seed, STORM).theme.filter(|theme| *theme != Theme::Sessions);
    without_later_load(SeedOptions::with_theme(seed, STORM, theme))
}

#[track_caller]
fn assert_passes(options: SeedOptions) {
    let report = run_seed(options, false);
    assert!(report.failure.is_none(), "seed {}: {:?}", report.seed, report.failure);
}

/// Runs a seed with the options of [`drawn`], except that N stays.
fn holds_as_drawn(seed: u64) {
    let options = SeedOptions { resizes: None, ..drawn(seed) };
    assert_passes(options);
}

/// Runs a seed for a simulated minute, as a batch does. Its old programs are those of format 1,
/// and it has no caches, no SLAs, no admission, no linearizable buckets and one N: these seeds found
/// their bugs that way.
fn holds(seed: u64) {
    let mut options = drawn(seed);
    if matches!(options.theme, Some(Theme::Linearizable | Theme::Growth)) {
        options = without_later_load(SeedOptions::with_theme(seed, STORM, None));
    }
    (options.record_cache_bytes, options.collection_cache_bytes) = (0, None);
    (options.has_slas, options.admission, options.resizes) = (false, None, None);
    if let Programs::Old(old) | Programs::Mixed(old) = &mut options.programs {
        *old = Format::FIRST;
    }
    assert_passes(options);
}

/// Two nodes with empty disks meet first, and must not acknowledge a put with the default w. A script
/// in `lockstep/old_settings.rs` plays exactly that.
#[test]
fn seed_5618_a_node_with_an_empty_disk_learns_the_settings_before_it_serves() {
    holds(5618);
}

/// A cached row vanishes from the disk, so the build of the index skips it. The next put must add
/// its name.
#[test]
fn seed_1537_a_put_meets_a_cached_row_that_the_index_has_skipped() {
    holds_as_drawn(1537);
}

/// After a power cut of all nodes, the home of a typed value knows only a time that is seconds
/// behind. Its deadlines must not be early, and the checker must not judge expiry by that time.
#[test]
fn seed_10_a_node_runs_commands_before_it_has_read_the_other_clocks() {
    holds(10);
}

/// The next coordinator knows of an update that the slow home has begun, but has no copy yet. Its
/// unknown outcome must not be the reply, since the home is about to answer.
#[test]
fn seed_1370_a_slow_home_answers_after_the_next_coordinator() {
    holds(1370);
}

/// With N = 1, no other replica tells a node with an empty disk at once what a bucket's settings
/// are.
#[test]
fn seed_4613_a_lost_disk_forgets_that_the_last_write_wins() {
    holds(4613);
}

/// Drivers that outbid each other change a partition configuration for ever. The cluster must still
/// recognise that the transfer is stuck, or no operator may force it.
#[test]
fn seed_8577_drivers_outbid_each_other_without_a_majority() {
    holds(8577);
}

/// With N = 1, no other replica knows what a disk held before it was set back.
#[test]
fn seed_9406_the_only_replica_is_set_back() {
    holds(9406);
}

/// All three replicas lose a row within ten seconds, and therefore forget their clocks. A power
/// loss brings back an older hint, which must not show a replaced delete again.
#[test]
fn seed_19224_all_copies_are_incomplete_and_a_hint_is_late() {
    holds(19224);
}

/// The only replica of a partition is removed while another node still has orphaned data of it.
/// "All members have taken the data" is now trivially true, but the node must keep the data for the
/// successor.
#[test]
fn seed_44220_orphaned_data_waits_for_the_successor_of_a_removed_member() {
    holds(44220);
}

/// An operator gives up the whole replica set of a partition. The new holder took over the
/// partition's clock earlier, and must keep it. Otherwise it accepts values from a removed node
/// that were replaced long ago.
#[test]
fn seed_3492_a_forced_set_has_only_joining_nodes() {
    holds(3492);
}

/// During a transfer, a put reaches two members of one set. In the other set, only the coordinator
/// has a copy, and the rest are hints. The receipt must count those hints, or it promises a reader
/// of two replicas a value that they do not have.
#[test]
fn seed_2675_a_receipt_counts_the_hints_of_both_sets() {
    holds(2675);
}

/// A fifth node joins a ring with one partition, which three other nodes hold. When two of those
/// leave at once, the fifth must count as an admitted member, although it holds nothing yet.
#[test]
fn seed_10775_an_admitted_node_without_partitions_counts_as_a_member() {
    holds(10775);
}

/// A joining node's full disk refuses the row of a partition configuration. Once there is room
/// again, the node accepts puts, and dies before it has stored the configuration. Its next process
/// must still know of these puts.
#[test]
fn seed_49810_a_node_that_joined_on_a_full_disk_remembers_its_puts() {
    holds(49810);
}

/// A row vanishes without a trace at a node, which then compares with a node that has left. That
/// node knows everything that was collected, but not that its own versions were replaced since.
/// Only the vanished row knew, and no horizon did yet.
#[test]
fn seed_20845_a_former_member_holds_versions_that_a_vanished_row_replaced() {
    holds(20845);
}

/// With N=1, the only replica collects a delete, and then its checkpoint is destroyed. It cannot tell
/// a late hint of the deleted value from an acknowledged put that it has missed, so it keeps the value.
/// Every other promise must hold.
#[test]
fn seed_9977_the_only_replica_forgets_a_collected_delete_with_its_checkpoint() {
    holds(9977);
}

/// The only replica cannot recognise a retry after the journal row of the put was destroyed. Every
/// other promise must hold.
#[test]
fn seed_15552_the_only_replica_forgets_a_put_with_its_journal_row() {
    holds(15552);
}

/// The fallback has become a replica, and its own copy is one of the N that replace its hint.
#[test]
fn seed_17225_a_fallback_takes_its_own_hint_as_a_new_replica() {
    holds(17225);
}

/// The only replica loses its disk and reaches no other node for seconds. It cannot know that the last
/// write wins in a bucket, and shows siblings.
#[test]
fn seed_21408_a_lone_node_with_an_empty_disk_uses_the_default_settings() {
    holds(21408);
}

/// A replica gets a version by read repair, which is not synced, and loses power. A retry that reaches
/// no other replica is then a second put.
#[test]
fn seed_37245_a_power_cut_takes_a_repaired_version_before_a_retry() {
    holds(37245);
}

/// In one turn, a node raises its format and learns that a peer has returned to the old program.
#[test]
fn seed_49161_a_message_for_a_closed_link_reaches_no_old_program() {
    holds(49161);
}

/// The healed node writes each record once more, over 70 seconds, and then falls silent.
#[test]
fn seed_57712_a_slow_scrub_shortens_one_record_after_another() {
    holds(57712);
}

/// The only node with the first attempt connects while a retry waits for the others' answers. All
/// nodes are healthy by then, but the refusal of the retry must not say "failed" (history 41).
#[test]
fn seed_7007_a_replica_that_returns_during_a_retry_was_not_asked() {
    holds(7007);
}

/// As seed 9977, but a journal row is destroyed, and a put had replaced the value. The late hint
/// becomes a sibling. Every other promise must hold.
#[test]
fn seed_85840_the_only_replica_forgets_a_replaced_value_with_a_journal_row() {
    holds(85840);
}

/// One replica and a hint acknowledge a put. The replica is down while the other two replace it, so
/// even a read of all replicas misses the put until the hint arrives. Every other promise must hold.
#[test]
fn seed_98527_a_transfer_leaves_a_put_behind_that_one_replica_and_a_hint_hold() {
    holds(98527);
}

/// A node goes back to the old program as format 2 begins, and is refused. The connection to its last
/// process must end all the same, or its peers would go on to format 3.
#[test]
fn seed_1557_the_link_to_a_dead_process_ends_although_its_successor_is_refused() {
    holds(1557);
}

/// A local quorum acknowledges a put with one copy. Promise 1 does not cover damage to that row, so
/// the simulator must spare it.
#[test]
fn seed_792_the_only_copy_of_a_local_put_is_not_damaged() {
    holds(792);
}

/// Forwarded renewals pass through their encoding, which keeps only whole milliseconds.
#[test]
fn seed_25_renewals_come_out_of_their_encoding_unchanged() {
    holds(25);
}

/// An old disk holds a deleted counter beside a new version. Nothing reads that row while the copy is
/// incomplete, so the checker must not compare it with the specification.
#[test]
fn seed_1498_an_incomplete_copy_may_hold_a_deleted_typed_value() {
    holds(1498);
}

/// With n = 1, an old disk brings a deleted member back beside newer hints. No other replica can tell
/// the node so, and the guarantees say it.
#[test]
fn seed_1034_an_old_disk_revives_a_member_in_the_only_copy() {
    holds(1034);
}

/// A starting node stores a new version beside a deleted one, a millisecond before a report tells it
/// that its disk is old. Nothing reads that row.
#[test]
fn seed_1099_a_starting_node_may_hold_a_deleted_typed_value() {
    holds(1099);
}

/// A node ends its leave while the audit begins. The audit must not count its refusals as failures.
#[test]
fn seed_6365_the_audit_waits_for_a_node_that_sees_its_clients_off() {
    let options =
        without_later_load(SeedOptions::with_theme(6365, STORM, Some(Theme::Linearizable)));
    assert_passes(options);
}

/// A coordinator's refusal of a cancellable update arrives twice. The second copy must not end the attempt
/// that has followed the first.
#[test]
fn seed_3211_a_doubled_refusal_lets_no_update_run_twice() {
    holds_as_drawn(3211);
}

/// A late first attempt and its delete meet in one hint, so only its list tells the replica of that twin.
#[test]
fn seed_1813_a_twin_that_only_a_fallback_has_stored_is_deleted() {
    holds_as_drawn(1813);
}

/// A replica collects both versions of a delete, restarts, and gets one of them back (history 139).
#[test]
fn seed_3832_a_collected_twin_that_returns_is_not_outlived() {
    holds_as_drawn(3832);
}

/// A paused node stores a first attempt after the replicas have dropped the list of the second (history 141).
#[test]
fn seed_7337_a_twin_that_outlasts_its_list_is_outlived() {
    holds_as_drawn(7337);
}

/// A client's attempt in doubt waited for admission while another client deleted its twin. The script of
/// history 142 plays exactly that.
#[test]
fn seed_8280_a_delayed_attempt_in_doubt_leaves_the_delete_of_its_twin() {
    holds_as_drawn(8280);
}

/// Within one turn, a node queues a message of format 5, and its peer returns with an older program.
#[test]
fn seed_5766_a_message_for_a_former_link_does_not_reach_an_older_program() {
    holds_as_drawn(5766);
    let mut options = drawn(5766);
    options.drain_each_event = false;
    assert_passes(options);
}

/// A retry names a w above the N of a node that has not heard of the growth, after its first attempt was stored.
#[test]
fn a_node_that_has_missed_a_growth_refuses_no_retry_for_certain() {
    assert_passes(drawn(4701));
}

/// A version replaces its own twin, and a later write replaces that twin too. It must then be outlived.
#[test]
fn a_write_does_not_live_on_beside_the_write_that_replaced_it() {
    holds_as_drawn(388);
}

/// A node restarts between the decision of its join and its end. Followers lose nothing by that.
#[test]
fn seeds_1000231_and_1000898_a_joiner_keeps_its_log() {
    for seed in [1_000_231, 1_000_898] {
        assert_passes(drawn(seed));
    }
}

/// A single node has lost the feed's settings with its disk, so it reports that the feed is off.
#[test]
fn seed_1002892_a_single_node_without_settings_reports_no_loss() {
    assert_passes(drawn(1_002_892));
}

/// A new node's inquiry holds its briefing back. It then learns of its partitions just before the feeds.
#[test]
fn seed_1005844_a_joiner_that_hears_of_a_feed_late_has_a_whole_log() {
    assert_passes(drawn(1_005_844));
}

/// A fallback mints the first of two duplicates after its list for the key is full (history 160).
#[test]
fn seed_213013_a_duplicate_of_an_unlisted_version_stays_deleted() {
    assert_passes(SeedOptions::of_seed(213_013, STORM));
}

/// The third attempts at two puts replace each other's duplicates across a partition (history 161).
#[test]
fn seed_227144_two_puts_with_three_attempts_do_not_remove_each_other() {
    assert_passes(SeedOptions::of_seed(227_144, STORM));
}

/// A fallback replaces the first version of a last-write-wins delete in its hint (history 163).
#[test]
fn seed_230527_the_duplicates_of_a_delete_end_with_its_version_in_a_hint() {
    assert_passes(SeedOptions::of_seed(230_527, STORM));
}

/// An isolated replica holds the first duplicate, and coordinates a put that replaces the second.
/// Reads may show the first until the replicas converge.
#[test]
fn seed_234782_an_isolated_replica_cannot_connect_two_duplicates() {
    assert_passes(SeedOptions::with_theme(234_782, STORM, None));
}

/// An isolated node with an old disk rejects an increment because of a value that was deleted since.
#[test]
fn seed_236394_an_update_that_fails_on_an_isolated_old_disk_is_a_stale_read() {
    assert_passes(SeedOptions::of_seed(236_394, STORM));
}

/// Repair waits for the background budget after a large record, for longer than a rest.
#[test]
fn seed_240509_an_idle_node_speeds_up_repair_after_a_large_record() {
    assert_passes(SeedOptions::of_seed(240_509, STORM));
}

/// A node with an old disk reaches only fallbacks that hold no partition. Their hints make a recent counter
/// a sibling of a deleted one, and an increment merges both. The guarantees allow this
/// (history 81).
#[test]
fn seed_255866_an_isolated_old_disk_revives_a_counter_next_to_newer_hints() {
    assert_passes(SeedOptions::of_seed(255_866, STORM));
}

/// A listing must ask a node of an older release, which it did not know as such at its start.
#[test]
fn seeds_200082_and_200655_a_listing_sends_an_older_node_only_messages_that_it_knows() {
    for seed in [200_082, 200_655] {
        assert_passes(SeedOptions::of_seed(seed, STORM));
    }
}

/// One replica answers a page before it has a delete, and another after collecting the tombstone (history 170).
#[test]
fn seed_304533_a_page_does_not_list_a_key_whose_tombstone_was_collected_meanwhile() {
    assert_passes(SeedOptions::of_seed(304_533, STORM));
}

/// A forwarded put is delayed while the hybrid clocks are ahead of the cluster's time (history 171).
#[test]
fn seed_409138_a_delayed_attempt_is_late_although_a_clock_has_jumped_ahead() {
    assert_passes(SeedOptions::of_seed(409_138, STORM));
}

/// The worker parsed the values of one job at a time, so the queue of a hot indexed key outlasted the healing.
#[test]
fn seeds_5296193_and_5296424_a_hot_indexed_key_works_off_its_queue() {
    assert_passes(SeedOptions::of_seed(5_296_193, STORM));
    assert_passes(SeedOptions::of_seed(5_296_424, STORM));
}

/// The checker used up its budget on the orders of unknown puts that would have prevented a successful creation.
#[test]
fn seed_815309_a_late_creation_of_many_keys_can_be_judged() {
    assert_passes(SeedOptions::with_theme(815_309, STORM, Some(Theme::Transactions)));
}

/// N fell to 1, and the remaining replica crashed before it had checkpointed the clock of the leaving nodes.
#[test]
fn seed_815827_a_leaving_node_waits_until_its_clock_is_stored() {
    assert_passes(SeedOptions::with_theme(815_827, STORM, Some(Theme::Transactions)));
}
