//! The scrub, and the rebuild of a hash tree, while clients write.

use dynamo_checker::history::HostIndex;
use dynamo_simulator::script::{Script, name};
use dynamo_types::{PartitionCount, PartitionId, Position};

use super::{SECOND, node};
use crate::steps::keys;

/// More rows than the scrub reads at once.
const ROWS: usize = 1_100;

/// Three nodes with one partition of two pages. Returns its keys in the order of their rows, each
/// with its context.
fn filled() -> (Script, Vec<(String, String)>) {
    let one_partition = PartitionCount::new(1).unwrap();
    let mut script = Script::lockstep_with(3, 3, |options| options.partitions = one_partition);
    let mut keys = keys("k", ROWS);
    keys.sort_by_key(|key| Position::of_object(&name(key)));
    let write = |key: String| {
        let context = script.write(node(1), &key, "first", &[]);
        (key, context)
    };
    let written = keys.into_iter().map(write).collect();
    (script, written)
}

fn overwrite(script: &mut Script, (key, context): &mut (String, String), value: &str) {
    *context = script.write(node(1), key, value, &[context]);
}

fn assert_counts_its_disk(script: &Script, at: HostIndex) {
    assert_eq!(script.node(at).counted(PartitionId(0)).0, script.object_rows(at) as u64);
}

#[test]
fn a_rebuild_ends_although_a_key_is_written_during_every_page() {
    let (mut script, mut keys) = filled();
    let (at, damaged) = (node(3), keys[0].0.clone());
    script.faults().held_pages.insert(at);
    assert!(script.damage(at, &damaged));
    script.get(at, &damaged, Some(3));
    assert_eq!(script.incomplete_partitions(at), 1);
    let until = script.elapsed() + 10 * SECOND;
    while script.incomplete_partitions(at) > 0 {
        assert!(script.elapsed() < until, "the copy stays incomplete");
        script.wait(SECOND / 10);
        overwrite(&mut script, &mut keys[ROWS - 1], "hot");
        script.deliver_pages();
    }
    assert!(script.has_row(at, &damaged));
    assert_counts_its_disk(&script, at);
}

/// Rows change and appear before, within and behind every page, and while their stores wait.
#[test]
fn the_scrub_keeps_a_right_tree_right_under_steady_writes() {
    let (mut script, mut keys) = filled();
    let at = node(3);
    script.faults().held_pages.insert(at);
    let before = script.counters(at).rows_scrubbed;
    for round in 0..6 {
        script.wait(SECOND);
        for key in keys.iter_mut().step_by(10) {
            overwrite(&mut script, key, &"longer".repeat(round));
        }
        script.write(node(1), &format!("new-{round}"), "first", &[]);
        script.faults().held_disks.insert(at);
        for key in keys.iter_mut().step_by(50) {
            overwrite(&mut script, key, "waits");
        }
        script.deliver_pages();
        script.release_disks();
        assert_counts_its_disk(&script, at);
    }
    let counters = script.counters(at);
    assert!(counters.rows_scrubbed >= before + 2 * ROWS as u64, "the scrub has made two passes");
    assert_eq!(counters.leaves_corrected, 0);
}
