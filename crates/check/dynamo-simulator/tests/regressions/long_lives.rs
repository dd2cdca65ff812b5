//! Seeds with a long life that once found a bug.

use core::time::Duration;

use dynamo_simulator::options::SeedOptions;
use dynamo_simulator::run::run_seed;
use dynamo_simulator::theme::Theme;

/// The options of a seed in `simulate --long-life`.
fn drawn(seed: u64) -> SeedOptions {
    SeedOptions::with_theme(seed, Duration::from_secs(60), Some(Theme::LongLife))
}

/// Runs a seed in which N stays.
fn holds(seed: u64) {
    holds_with(SeedOptions { resizes: None, ..drawn(seed) });
}

fn holds_with(options: SeedOptions) {
    let seed = options.seed;
    if let Some(failure) = run_seed(options, false).failure {
        panic!("seed {seed}: {failure}");
    }
}

#[test]
fn seed_14_a_node_joins_after_all_first_members_have_left() {
    holds(14);
}

#[test]
fn seed_18_an_old_disk_does_not_disqualify_a_node_that_was_refilled_since() {
    holds(18);
}

#[test]
fn seed_2_an_old_disk_that_one_partition_reveals_breaks_no_lock_in_another() {
    holds(2);
}

#[test]
fn seed_261_the_first_node_of_a_grown_cluster_loses_its_disk_and_starts_alone() {
    holds(261);
}

#[test]
fn seed_8_a_single_node_without_its_disk_calls_no_key_absent() {
    holds(8);
}

#[test]
fn seed_108_a_new_node_passes_on_no_settings_of_a_removed_one() {
    holds(108);
}

#[test]
fn seed_24_an_old_disk_passes_on_no_settings_of_a_removed_node() {
    holds(24);
}

#[test]
fn seed_54_a_new_address_undoes_no_committed_weight() {
    holds(54);
}

#[test]
fn seed_35_a_first_node_that_has_given_all_partitions_away_has_caught_up() {
    holds(35);
}

#[test]
fn seed_1216_a_recovery_ends_in_the_turn_of_a_checkpoint() {
    holds(1216);
}

#[test]
fn seed_3264_a_get_waits_for_the_only_replica_that_has_collected_a_delete() {
    holds(3264);
}

#[test]
fn seed_140_the_only_copy_is_given_up_after_n_has_fallen_to_one() {
    holds_with(drawn(140));
}

/// History 152.
#[test]
fn seed_1164_a_witness_forgets_the_disk_of_a_member_that_has_left_a_partition() {
    holds_with(drawn(1164));
}

#[test]
fn seed_649_n_grows_from_one_while_disks_are_copied() {
    holds_with(drawn(649));
}

/// History 153.
#[test]
fn seed_9196_a_disk_without_witnesses_outranks_its_predecessor() {
    holds_with(drawn(9196));
}
