//! Nodes with different releases and settings side by side, as in a rolling upgrade.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_simulator::script::Script;

use super::{comparisons, node};
use crate::steps::keys;

/// Checks that nodes exchange nothing but the roots of hash trees, and write nothing.
fn assert_silent(script: &mut Script, when: &str) {
    let before = (comparisons(script), script.object_rows_written());
    script.wait(Duration::from_secs(120));
    assert_eq!((comparisons(script), script.object_rows_written()), before, "{when}");
    for at in 1..=3 {
        let counters = script.counters(node(at));
        assert_eq!((counters.leaves_corrected, counters.partitions_incomplete), (0, 0), "{when}");
    }
}

/// Lets a replica miss writes, and checks that it gets them after it has returned.
fn heal(script: &mut Script, at: HostIndex, prefix: &str) {
    script.isolate(at, true);
    let other = (1..=3).map(node).find(|other| *other != at).unwrap();
    let keys = keys(prefix, 20);
    for key in &keys {
        script.write(other, key, "v", &[]);
    }
    script.isolate(at, false);
    script.wait(Duration::from_secs(60));
    assert!(keys.iter().all(|key| script.has_row(at, key)), "{at} was not healed");
}

#[test]
fn hash_trees_of_different_depths_agree_about_equal_records() {
    let mut script = Script::lockstep(3, 3);
    for (at, depth) in [(1, 0), (2, 1), (3, 2)] {
        script.config().tree_depth = depth;
        script.restart(node(at));
    }
    for key in &keys("first", 20) {
        script.write(node(1), key, "v", &[]);
    }
    script.wait(Duration::from_secs(60));
    assert_silent(&mut script, "equal records in trees of other depths");
    for at in 1..=3 {
        heal(&mut script, node(at), &format!("missed-by-{at}"));
    }
    assert_silent(&mut script, "after each was healed");
    // The nodes restart one by one with deeper trees. Node 3 first goes back to a flatter one.
    for (at, depth) in [(1, 2), (2, 2), (3, 0), (3, 2)] {
        script.config().tree_depth = depth;
        script.restart(node(at));
        script.wait(Duration::from_secs(60));
        assert_silent(&mut script, "after a restart with trees of another depth");
    }
    heal(&mut script, node(2), "last");
    assert_silent(&mut script, "after the upgrade");
}
