//! The heads of large records in the indexes: listings use them, and never a stale one.

use dynamo_checker::history::HostIndex;
use dynamo_messages::range::{KeyRange, Order, RangeRequest};
use dynamo_protocol::{Column, StoreWrite, rows};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Script, name};
use dynamo_types::{Format, PartitionCount};

use super::listings::{listed, listing, set_of};
use super::ranges::read_range;
use super::{MINUTE, SECOND, bucket, leave, node};
use crate::steps::{committed, keys};

/// A cluster with one copy of each key on node 1. Further nodes have only asked to join.
fn cluster(nodes: u8, programs: Programs) -> Script {
    let mut script = Script::lockstep_with(nodes, 1, |options| {
        (options.programs, options.founders) = (programs, 1);
        options.partitions = PartitionCount::new(4).unwrap();
        (options.limits.value_bytes_max, options.timing.return_window) = (8 << 10, SECOND);
    });
    script.wait(3 * SECOND);
    script
}

/// Returns the contexts of the new values.
fn write_large(script: &mut Script, keys: &[String]) -> Vec<String> {
    let value = "v".repeat(5000);
    keys.iter().map(|key| script.write(node(1), key, &value, &[])).collect()
}

/// Whether a write belongs to a store in which the scrub writes heads.
fn is_fill(write: &StoreWrite) -> bool {
    matches!(write, StoreWrite::Put { key, .. } if *key == rows::head_fill_key())
}

/// The number of heads, valid or not, in the two indexes together.
fn heads(script: &Script, at: HostIndex) -> usize {
    let meta = script.disk(at).rows(Column::Meta);
    let index = meta.filter(|(key, _)| [rows::INDEX, rows::SORTED_INDEX].contains(&key[0]));
    index.filter(|(_, value)| value.is_some_and(|value| !value.is_empty())).count()
}

/// Asserts that a listing and the ranges in both orders have these keys. Returns the loads of each.
#[track_caller]
fn loads_to_list(script: &mut Script, all: &[String]) -> usize {
    script.seen().loads_in_background.clear();
    assert_eq!(listed(script.request(node(1), listing("plain", "", None))), set_of(all));
    let mut sorted = Vec::from_iter(set_of(all).iter().map(|key| name(key).key));
    for order in [Order::Ascending, Order::Descending] {
        let range = RangeRequest::new(bucket(), KeyRange::new(order), 7);
        let found = read_range(range, |request| script.request(node(1), request));
        assert_eq!(found, sorted);
        sorted.reverse();
    }
    script.seen().loads_in_background.len().div_ceil(3)
}

#[test]
fn listings_load_only_small_records_while_values_grow_shrink_and_go() {
    let mut script = cluster(1, Programs::New);
    let mut all = keys("k", 20);
    let contexts = write_large(&mut script, &all);
    assert_eq!((heads(&script, node(1)), loads_to_list(&mut script, &all)), (40, 0));
    script.restart(node(1));
    assert_eq!(loads_to_list(&mut script, &all), 0);

    let small = script.write(node(1), &all[3], "small", &[&contexts[3]]);
    assert_eq!((heads(&script, node(1)), loads_to_list(&mut script, &all)), (38, 1));
    script.write(node(1), &all[3], &"v".repeat(4096), &[&small]);
    assert_eq!(loads_to_list(&mut script, &all), 0);

    let deleted = all.remove(11);
    script.delete(node(1), &deleted, &[&contexts[11]]);
    assert_eq!((heads(&script, node(1)), loads_to_list(&mut script, &all)), (38, 1));
    assert!(script.wait_for(2 * MINUTE, SECOND, |script| !script.has_row(node(1), &deleted)));
    assert_eq!(loads_to_list(&mut script, &all), 0);
}

#[test]
fn format_6_has_no_heads_and_the_scrub_adds_them_once_the_disk_has_room() {
    let mut script = cluster(1, Programs::Old(Format(6)));
    let all = keys("k", 100);
    write_large(&mut script, &all);
    script.wait(MINUTE);
    assert_eq!(heads(&script, node(1)), 0);

    script.faults().refused_writes.insert(node(1), is_fill);
    script.upgrade();
    script.wait(MINUTE);
    assert_eq!(heads(&script, node(1)), 0);
    assert!(loads_to_list(&mut script, &all) >= all.len());
    script.faults().refused_writes.clear();
    assert!(script.wait_for(MINUTE, SECOND, |script| heads(script, node(1)) == 200));
    assert_eq!(loads_to_list(&mut script, &all), 0);
}

#[test]
fn the_scrub_does_not_overwrite_the_head_of_a_record_that_changes_during_its_lookups() {
    let mut script = Script::lockstep_with(1, 1, |options| {
        options.programs = Programs::Old(Format(6));
        options.partitions = PartitionCount::new(1).unwrap();
        (options.limits.value_bytes_max, options.timing.return_window) = (8 << 10, SECOND);
    });
    script.wait(SECOND);
    let mut all = keys("k", 2);
    let contexts = write_large(&mut script, &all);
    script.faults().refused_writes.insert(node(1), is_fill);
    script.upgrade();
    // The delete's load is held before the scrub's lookups, so its store begins before their results.
    script.faults().held_loads.insert(node(1));
    script.faults().refused_writes.clear();
    script.ask_put(node(1), &all.remove(0), None, &[&contexts[0]]);
    script.wait(SECOND * 3 / 2);
    script.release_loads();
    assert_eq!(heads(&script, node(1)), 2);
    loads_to_list(&mut script, &all);
}

#[test]
fn the_head_of_a_vanished_row_becomes_invalid_also_after_a_restart() {
    let mut script = cluster(1, Programs::New);
    let mut all = keys("k", 20);
    write_large(&mut script, &all);
    assert!(script.vanish_row(node(1), &rows::object_key(&name(&all.remove(0)))));
    script.wait(MINUTE);
    script.restart(node(1));
    assert_eq!(loads_to_list(&mut script, &all), 1, "the other heads are written again");
}

#[test]
fn damaged_metadata_invalidates_the_heads_of_all_partitions() {
    let mut script = cluster(1, Programs::New);
    let mut all = keys("k", 20);
    write_large(&mut script, &all);
    // A partition stores a stamp only after it has lost a row.
    let stamp = rows::head_stamp_key(script.partition_of(&all[0]));
    assert!(script.vanish_row(node(1), &rows::object_key(&name(&all.remove(0)))));
    script.wait(MINUTE);
    script.faults().refused_writes.insert(node(1), is_fill);
    // A damaged range shows only its first key, so it may hide the stamps of other partitions.
    assert!(script.damage_row(node(1), Column::Meta, stamp));
    script.restart(node(1));
    assert!(loads_to_list(&mut script, &all) >= all.len());
}

#[test]
fn a_node_that_takes_a_partition_back_before_the_purge_lists_no_key_that_was_deleted_meanwhile() {
    let mut script = cluster(2, Programs::New);
    let all = keys("k", 20);
    let contexts = write_large(&mut script, &all);
    let is_purge: fn(&StoreWrite) -> bool =
        |write| matches!(write, StoreWrite::Delete { key, .. } if key[0] == rows::INDEX);
    script.faults().refused_writes.insert(node(1), is_purge);
    committed(&script.change(node(1), &[script::join(node(2))]));
    script.await_rest(10 * MINUTE);

    let (kept, moved): (Vec<_>, Vec<_>) =
        all.into_iter().zip(contexts).partition(|(key, _)| script.has_row(node(1), key));
    moved.iter().for_each(|(key, context)| script.delete(node(2), key, &[context]));
    assert!(script.wait_for(5 * MINUTE, SECOND, |script| script.object_rows(node(2)) == 0));
    leave(&mut script, node(2));
    script.await_rest_of(&[node(1)], 10 * MINUTE);
    assert!(heads(&script, node(1)) > 2 * kept.len(), "heads without records remain");
    script.restart(node(1));
    script.wait(5 * SECOND);
    loads_to_list(&mut script, &Vec::from_iter(kept.into_iter().map(|(key, _)| key)));
}
