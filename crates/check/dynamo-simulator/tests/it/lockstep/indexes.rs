//! Secondary indexes: the bounds on their work, their builds, and their definitions.

use dynamo_checker::history::HostIndex;
use dynamo_messages::index::{Index, IndexRefusal, QueryRequest, Search};
use dynamo_messages::{Failure, Invalid, Mutation, Options, Reply, Request};
use dynamo_protocol::{Column, LongWorkSettings, StoreWrite, rows};
use dynamo_simulator::script::{Script, Traffic};
use dynamo_terms::Query;
use dynamo_types::{Bucket, Bytes, PartitionCount};

use super::{MINUTE, SECOND, bucket, is_invalid, is_stored, node, row_keys};
use crate::steps::keys;

/// A cluster with a copy of each key on every node. Its worker takes 100 ms, and has the budgets of a real node.
fn cluster(nodes: u8) -> Script {
    let mut script = Script::lockstep_with(nodes, nodes, |options| {
        options.partitions = PartitionCount::new(1).unwrap();
        (options.limits.value_bytes_max, options.long_work_time) = (1 << 20, Some(SECOND / 10));
    });
    script.config().bytes_in_flight_max = 64 << 20;
    script.hosts().into_iter().for_each(|host| script.restart(host));
    script.wait(5 * SECOND);
    for host in script.hosts() {
        script.call(host, |node, _| node.delegate_long_work(LongWorkSettings::default()));
    }
    script
}

fn creation(field: &str) -> Request {
    Request::PutIndex(Index::new(bucket(), field.replace("[]", ""), vec![field.into()]))
}

/// Creates an index that is named after its field.
fn create(script: &mut Script, at: HostIndex, field: &str) {
    assert!(matches!(script.request(at, creation(field)), Reply::Indexes(_)));
}

fn drop_index(script: &mut Script, at: HostIndex, name: &str) {
    let request = Request::DropIndex { bucket: bucket(), name: name.into() };
    assert!(matches!(script.request(at, request), Reply::Indexes(_)));
}

fn await_builds(script: &mut Script) {
    let are_done = |script: &Script| {
        script.hosts().iter().all(|host| script.node(*host).index_builds().next().is_none())
    };
    assert!(script.wait_for(MINUTE, SECOND / 10, are_done));
}

fn query(name: &str) -> Request {
    let search = Search::new(name.into(), Query::default().encode().unwrap().into());
    Request::Query(QueryRequest::new(bucket(), search, 1000))
}

fn term_rows(script: &Script, at: HostIndex) -> Vec<Bytes> {
    row_keys(script, at, Column::Meta).into_iter().filter(|key| key[0] == rows::TERM).collect()
}

/// An object with this many elements in `tags`, and this many further bytes.
fn tagged(elements: usize, padding: usize) -> String {
    format!(
        r#"{{"tags": {:?}, "n": 1, "": "{}"}}"#,
        Vec::from_iter(0..elements),
        " ".repeat(padding)
    )
}

#[test]
fn the_worker_checks_the_size_of_a_large_value_while_small_puts_pass() {
    let mut script = cluster(1);
    create(&mut script, node(1), "tags[]");
    await_builds(&mut script);
    let refused = script.ask_put(node(1), "refused", Some(&tagged(257, 500_000)), &[]);
    assert!(is_stored(&script.put(node(1), "small", &tagged(1, 0), &[])));
    assert!(is_invalid(
        &script.put(node(1), "short", &tagged(257, 0), &[]),
        Invalid::ValueTooLarge
    ));
    assert!(is_stored(&script.put(node(1), "no JSON", &"x".repeat(500_000), &[])));
    assert_eq!(script.answer(refused), None);
    let stored = script.ask_put(node(1), "stored", Some(&tagged(256, 500_000)), &[]);
    script.wait(SECOND);
    assert!(is_invalid(script.answer(refused).unwrap(), Invalid::ValueTooLarge));
    assert!(is_stored(script.answer(stored).unwrap()));
    // The replica has left the rows of the stored value to the worker too.
    assert_eq!(script.counters(node(1)).long_work_runs, 3);
    assert_eq!(term_rows(&script, node(1)).len(), 257);
}

#[test]
fn a_put_whose_size_check_waits_for_half_of_its_timeout_is_refused_and_changes_nothing() {
    let mut script = cluster(1);
    create(&mut script, node(1), "tags[]");
    let puts = Vec::from_iter(keys("k", 3).into_iter().map(|key| {
        let put = script.mutation(&key, Some(&tagged(1, 500_000)), &[]);
        let options = Options { timeout_ms: Some(150), ..Options::default() };
        (key, script.ask(node(1), Request::Mutate(Mutation { options, ..put })))
    }));
    script.wait(SECOND);
    for (key, put) in puts {
        assert!(matches!(script.answer(put), Some(Reply::Failed(Failure::Overloaded { .. }))));
        assert!(!script.has_row(node(1), &key));
    }
    assert!(is_stored(&script.put(node(1), "later", &tagged(1, 0), &[])));
}

#[test]
fn linearizable_puts_are_not_acknowledged_faster_than_the_worker_makes_their_rows() {
    let (mut script, bucket) = (cluster(1), Bucket::parse(":b").unwrap());
    let fields = ["a", "b", "c", "d", "e", "f", "g", "h"];
    for field in fields {
        let index = Index::new(bucket.clone(), field.into(), vec![format!("{field}[]")]);
        script.request(node(1), Request::PutIndex(index));
    }
    await_builds(&mut script);
    let arrays = fields.map(|field| format!(r#""{field}": {:?}"#, Vec::from_iter(0..256)));
    let value = format!("{{{}}}", arrays.join(",")).replace(' ', "");
    for (earlier, key) in keys("k", 10).iter().enumerate() {
        let mut put = script.mutation(key, Some(&value), &[]);
        put.name.bucket = bucket.clone();
        let put = script.ask(node(1), Request::Mutate(put));
        assert!(script.wait_for(SECOND, SECOND / 100, |script| script.answer(put).is_some()));
        assert!(is_stored(script.answer(put).unwrap().plain()));
        assert!(term_rows(&script, node(1)).len() >= earlier * 8 * 256);
    }
}

/// Stops the disk of node 1, and lets about 1,300 rows wait for it.
fn hold_disk(script: &mut Script) {
    let mut settings = LongWorkSettings::default();
    (settings.turn_steps, settings.request_steps) = (40_000, 40_000);
    script.call(node(1), |node, _| node.delegate_long_work(settings));
    script.faults().held_disks.insert(node(1));
}

#[test]
fn the_rows_of_small_puts_do_not_starve_a_large_one() {
    let mut script = cluster(3);
    create(&mut script, node(1), "tags[]");
    await_builds(&mut script);
    hold_disk(&mut script);
    for key in keys("k", 60) {
        script.ask_put(node(1), &key, Some(&tagged(40, 0)), &[]);
    }
    script.ask_put(node(1), "large", Some(&tagged(256, 0)), &[]);
    script.wait(SECOND / 5);
    assert_eq!(term_rows(&script, node(2)).len(), 60 * 40 + 256);
}

#[test]
fn deletes_of_values_with_many_rows_wait_for_a_slow_disk_while_other_work_passes() {
    let mut script = cluster(3);
    create(&mut script, node(1), "tags[]");
    await_builds(&mut script);
    let all = keys("k", 60);
    let contexts = Vec::from_iter(all.iter().map(|key| {
        script.wait(SECOND / 100);
        script.write(node(1), key, &tagged(256, 0), &[])
    }));
    hold_disk(&mut script);
    for (key, context) in all.iter().zip(&contexts) {
        script.ask_put(node(1), key, None, &[context]);
    }
    script.wait(SECOND / 5);
    // The other replicas get a delete only once its coordinator has made its rows.
    assert_eq!(term_rows(&script, node(2)).len(), (60 - 6) * 256);
    // A size check makes no rows, so it gets the worker.
    let refused = script.ask_put(node(1), "refused", Some(&tagged(257, 500_000)), &[]);
    script.wait(SECOND / 5);
    assert!(is_invalid(script.answer(refused).unwrap(), Invalid::ValueTooLarge));
    script.ask_put(node(1), "small", Some(&tagged(1, 0)), &[]);
    assert!(script.has_row(node(2), "small"));
    script.release_disks();
    script.wait(SECOND / 5);
    assert_eq!(term_rows(&script, node(1)).len(), 1);
}

#[test]
fn simultaneous_builds_read_each_key_once_and_count_the_values_that_they_skip() {
    let mut script = cluster(1);
    for key in keys("k", 50) {
        script.write(node(1), &key, &tagged(2, 0), &[]);
    }
    script.write(node(1), "skipped", &tagged(257, 0), &[]);
    ["tags[]", "n", "absent"].into_iter().for_each(|field| create(&mut script, node(1), field));
    await_builds(&mut script);
    let counters = script.counters(node(1));
    assert_eq!((counters.secondary_index_keys_built, counters.values_not_indexed), (51, 1));
    assert_eq!(term_rows(&script, node(1)).len(), 2 * 50 + 51);
}

#[test]
fn a_build_loads_few_records_together_if_they_are_large_or_may_have_many_rows() {
    for (padding, fields, together) in
        [(0, &["n"][..], 32), (900_000, &["n"], 4), (0, &["a[]", "b[]", "c[]", "d[]"], 8)]
    {
        let mut script = cluster(1);
        for key in keys("k", 40) {
            script.write(node(1), &key, &tagged(1, padding), &[]);
        }
        // The scrub's lookups would count as loads too.
        script.config().timing.scrub_interval = 10 * MINUTE;
        script.restart(node(1));
        script.wait(5 * SECOND);
        script.faults().held_loads.insert(node(1));
        script.seen().loads_in_background.clear();
        fields.iter().for_each(|field| create(&mut script, node(1), field));
        script.wait(3 * SECOND);
        assert_eq!(script.seen().loads_in_background.len(), together, "{padding} {fields:?}");
        script.release_loads();
        await_builds(&mut script);
    }
}

#[test]
fn a_query_waits_for_a_new_index_but_not_for_a_long_build() {
    let mut script = cluster(1);
    script.write(node(1), "k", &tagged(1, 0), &[]);
    script.faults().held_loads.insert(node(1));
    create(&mut script, node(1), "n");
    let early = script.ask(node(1), query("n"));
    assert_eq!(script.answer(early), None);
    script.wait(3 * SECOND);
    let late = script.request(node(1), query("n"));
    assert!(matches!(late, Reply::IndexRefused { reason: IndexRefusal::Building, .. }), "{late:?}");
}

#[test]
fn rows_that_are_written_before_a_build_begins_are_dropped_after_a_crash() {
    let mut script = cluster(1);
    // Each step that starts or ends an index deletes a range.
    let is_step = |write: &StoreWrite| matches!(write, StoreWrite::DeleteRange { .. });
    script.faults().refused_writes.insert(node(1), is_step);
    create(&mut script, node(1), "n");
    script.write(node(1), "k", &tagged(1, 0), &[]);
    drop_index(&mut script, node(1), "n");
    assert_eq!(term_rows(&script, node(1)).len(), 1);
    script.faults().refused_writes.clear();
    script.restart(node(1));
    assert!(script.wait_for(MINUTE, SECOND, |script| term_rows(script, node(1)).is_empty()));
}

#[test]
fn the_scrub_finds_the_damaged_row_of_any_element_of_an_array() {
    let mut script = cluster(1);
    create(&mut script, node(1), "tags[]");
    script.write(node(1), "k", &tagged(5, 0), &[]);
    await_builds(&mut script);
    let all = term_rows(&script, node(1));
    for row in all {
        assert!(script.damage_row(node(1), Column::Meta, row.clone()));
        let is_repaired = |script: &Script| script.disk(node(1)).has(Column::Meta, &row);
        assert!(script.wait_for(10 * MINUTE, SECOND, is_repaired));
        await_builds(&mut script);
    }
    assert_eq!(script.counters(node(1)).secondary_index_rebuilds, 5);
}

#[test]
fn a_node_that_knows_old_fields_under_a_name_gets_no_candidates_from_the_others() {
    let mut script = cluster(3);
    script.write(node(1), "k", &tagged(1, 0), &[]);
    let named = |name: &str, field: &str| {
        Request::PutIndex(Index::new(bucket(), name.into(), vec![field.into()]))
    };
    // The second name keeps the rows of the old fields on all nodes.
    script.request(node(1), named("i", "n"));
    script.request(node(1), named("other", "n"));
    await_builds(&mut script);
    assert!(matches!(script.request(node(3), query("i")), Reply::Candidates(_)));
    for from in [node(1), node(2)] {
        script.faults().lost_messages.insert((from, node(3), Traffic::Settings));
    }
    drop_index(&mut script, node(1), "i");
    script.request(node(1), named("i", "tags[]"));
    script.wait(3 * SECOND);
    let stale = script.request(node(3), query("i"));
    assert!(matches!(stale, Reply::IndexRefused { .. }), "{stale:?}");
}

#[test]
fn a_stalled_creation_does_not_replace_a_later_one_that_was_acknowledged() {
    let mut script = cluster(3);
    let named = |field: &str| Index::new(bucket(), "i".into(), vec![field.into()]);
    // Node 3 hears nothing of the later creation, and gets the confirmation of its first round only afterwards.
    for from in [node(1), node(2)] {
        script.faults().lost_messages.insert((from, node(3), Traffic::Settings));
        script.faults().held_messages.insert((from, node(3), Traffic::SettingsStored));
    }
    let stalled = script.ask(node(3), Request::PutIndex(named("stalled")));
    script.wait(SECOND / 10);
    let acknowledged = Reply::Indexes(vec![named("later")]);
    assert_eq!(script.request(node(1), Request::PutIndex(named("later"))), acknowledged);
    script.wait(SECOND / 10);
    script.faults().lost_messages.clear();
    script.release_messages();
    assert!(matches!(script.answer(stalled), Some(Reply::IndexRefused { .. })));
    assert_eq!(script.request(node(3), Request::ListIndexes { bucket: None }), acknowledged);
}
