//! Clients notice no single fault, in clusters of three and five nodes.

use dynamo_simulator::cluster::one_bad_node::{Fault, Scenario};

fn assert_unnoticed(fault: Fault) {
    for (seed, nodes) in [(1, 3), (2, 5)] {
        let scenario = Scenario::new(seed, Some(fault), Some(nodes));
        let report = scenario.run(false);
        let findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
        assert!(findings.is_empty(), "{scenario}\n{}", findings.join("\n"));
        assert!(report.compared >= 300, "{scenario}: only {} replies compared", report.compared);
        assert!(report.has_collected, "{scenario}: tombstones remain");
    }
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
