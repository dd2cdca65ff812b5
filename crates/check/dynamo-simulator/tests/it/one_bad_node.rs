//! Clients notice no single fault, in clusters of three and five nodes.

use dynamo_simulator::cluster::one_bad_node::{Fault, Scenario};

fn assert_unnoticed(fault: Fault) {
    for (seed, nodes) in [(1, 3), (2, 5)] {
        assert_passes(&Scenario::new(seed, Some(fault), Some(nodes)));
    }
}

/// These seeds found their bugs without range reads, which would shift their schedules.
fn assert_seeds_pass(fault: Fault, seeds_and_sizes: &[(u64, u8)]) {
    for &(seed, nodes) in seeds_and_sizes {
        let mut scenario = Scenario::new(seed, Some(fault), Some(nodes));
        scenario.reads_ranges = false;
        assert_passes(&scenario);
    }
}

fn assert_passes(scenario: &Scenario) {
    let report = scenario.run(false);
    let findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
    assert!(findings.is_empty(), "{scenario}\n{}", findings.join("\n"));
    assert!(report.compared >= 300, "{scenario}: only {} replies compared", report.compared);
    assert!(report.has_collected, "{scenario}: tombstones remain");
}

#[test]
fn a_scenario_is_repeatable() {
    let scenario = Scenario::new(1, Some(Fault::ShortPause), None);
    assert_eq!(scenario.run(false).trace_hash, scenario.run(false).trace_hash);
}

#[test]
fn the_control_passes_both_checks() {
    assert_unnoticed(Fault::None);
}

#[test]
fn clients_do_not_notice_a_graceful_stop() {
    assert_unnoticed(Fault::Stop);
}

#[test]
fn clients_do_not_notice_a_killed_node() {
    assert_unnoticed(Fault::Kill);
}

#[test]
fn clients_do_not_notice_a_long_pause() {
    assert_unnoticed(Fault::Pause);
}

#[test]
fn clients_do_not_notice_a_short_pause() {
    assert_unnoticed(Fault::ShortPause);
}

#[test]
fn clients_do_not_notice_a_slow_disk() {
    assert_unnoticed(Fault::SlowDisk);
}

#[test]
fn clients_do_not_notice_a_hung_disk() {
    assert_unnoticed(Fault::HungDisk);
}

#[test]
fn clients_do_not_notice_a_slow_link() {
    assert_unnoticed(Fault::SlowLink);
}

#[test]
fn clients_do_not_notice_a_node_that_cannot_send() {
    assert_unnoticed(Fault::OneWayOut);
}

#[test]
fn clients_do_not_notice_a_node_that_cannot_receive() {
    assert_unnoticed(Fault::OneWayIn);
}

#[test]
fn clients_do_not_notice_a_partial_partition() {
    assert_unnoticed(Fault::Partial);
}

#[test]
fn seed_3_a_resumed_leader_does_not_back_off_for_the_length_of_its_pause() {
    assert_seeds_pass(Fault::Pause, &[(3, 3)]);
}

#[test]
fn seed_7_a_recovered_leader_does_not_back_off_by_an_old_round() {
    assert_seeds_pass(Fault::SlowLink, &[(7, 3)]);
}

#[test]
fn seed_9_a_primary_that_receives_nothing_does_not_run_a_forwarded_update_alone() {
    assert_seeds_pass(Fault::OneWayIn, &[(9, 3)]);
}

#[test]
fn seed_37_a_withdrawn_update_starts_over() {
    assert_seeds_pass(Fault::ShortPause, &[(37, 3)]);
}

#[test]
fn seed_42_a_write_that_a_demoted_leader_refuses_goes_to_the_next() {
    assert_seeds_pass(Fault::OneWayIn, &[(42, 5)]);
}

#[test]
fn seed_195_a_late_increment_does_not_remove_the_expiry_of_a_set() {
    assert_seeds_pass(Fault::OneWayOut, &[(195, 3)]);
}

#[test]
fn seed_4650_a_put_avoids_a_coordinator_that_is_still_reconnecting() {
    assert_seeds_pass(Fault::OneWayOut, &[(4650, 5)]);
}

#[test]
fn seed_7015_a_leader_asks_again_as_soon_as_its_links_return() {
    assert_seeds_pass(Fault::OneWayOut, &[(7015, 3)]);
}

#[test]
fn seed_5310_a_put_leaves_its_zone_if_the_local_replica_is_still_reconnecting() {
    assert_seeds_pass(Fault::OneWayOut, &[(5310, 5)]);
}
