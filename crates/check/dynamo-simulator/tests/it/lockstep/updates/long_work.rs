//! Commands that run beside the state machine (protocol rule 16).

use std::sync::atomic::{AtomicUsize, Ordering};

use dynamo_protocol::{CollectionSettings, LongWorkSettings};
use dynamo_types::Bucket;

use super::*;

const LENGTH: Command = Command::Length { kind: Kind::Set };

/// A cluster of one partition, whose worker takes 100 ms, with a set of ten members.
fn with_set() -> Typed {
    with_set_and_worker(SECOND / 10)
}

fn with_set_and_worker(time: Duration) -> Typed {
    let mut cluster = Typed::of(Script::lockstep_with(3, 3, |options| {
        (options.record_cache_bytes, options.collection_cache_bytes) = (1 << 20, Some(1 << 20));
        options.partitions = PartitionCount::new(1).unwrap();
        options.long_work_time = Some(time);
    }));
    cluster.script.wait(5 * SECOND);
    let members = (0..10).map(|number| number.to_string().into()).collect();
    assert_eq!(cluster.run(cluster.replicas[0], Command::AddMembers { members }), Integer(10));
    cluster
}

#[test]
fn a_get_passes_a_long_update_and_a_put_of_its_partition_waits_for_the_dot() {
    let mut cluster = with_set();
    let home = cluster.replicas[0];
    cluster.script.write(home, "small", "old", &[]);
    let long = cluster.ask(home, Command::Delete);
    let put = cluster.script.mutation("other", Some("new"), &[]);
    let put = cluster.script.ask(home, Request::Mutate(put));
    assert_eq!(cluster.script.read(home, "small").values, ["old"]);
    assert!(cluster.script.answer(long).is_none() && cluster.script.answer(put).is_none());
    cluster.script.wait(SECOND / 5);
    assert_eq!(cluster.outcome(long), Flag(true));
    assert_eq!(cluster.script.read(home, "other").values, ["new"]);
    assert_eq!(cluster.script.counters(home).long_work_discarded, 0);
}

#[test]
fn reads_that_cannot_begin_within_half_of_their_timeout_are_refused() {
    let mut cluster = with_set();
    let home = cluster.replicas[0];
    let asked = [0; 10].map(|_| {
        let mut read = cluster.update(&[Command::Digest]);
        read.options.timeout_ms = Some(500);
        cluster.script.ask(home, Request::Update(read))
    });
    cluster.script.wait(SECOND / 3);
    let is_refused = |asked| {
        matches!(cluster.script.answer(asked).unwrap(), Reply::Failed(Failure::Overloaded { .. }))
    };
    assert_eq!(
        asked.map(is_refused),
        [false, false, false, true, true, true, true, true, true, true]
    );
}

#[test]
fn a_read_makes_the_home_merge_the_versions_of_a_split() {
    let mut cluster = with_set();
    let [home, second, third] = cluster.three();
    cluster.script.isolate(home, true);
    for (at, member) in [(home, "a"), (second, "b")] {
        let mut update = cluster.update(&[add(member)]);
        update.options = Options { r: Some(1), w: Some(1), ..Options::default() };
        assert_eq!(updated(&cluster.send(at, update)).outcomes, [Integer(1)]);
    }
    cluster.script.isolate(home, false);
    cluster.script.wait(5 * MINUTE);
    assert_eq!(cluster.record(third).siblings().len(), 2);
    assert_eq!(cluster.run(third, LENGTH), Integer(12));
    cluster.script.wait(SECOND);
    assert_eq!(cluster.three().map(|at| cluster.record(at).siblings().len()), [1; 3]);
    assert_eq!(cluster.run(third, LENGTH), Integer(12));
}

#[test]
fn history_137_forwarded_updates_may_wait_for_longer_than_a_hop() {
    let mut cluster = with_set_and_worker(SECOND);
    let [home, second, third] = cluster.three();
    let more = Command::AddMembers { members: vec!["a".into(), "b".into()] };
    let asked = [cluster.ask(second, more), cluster.ask(third, add("c"))];
    cluster.script.wait(4 * SECOND);
    assert_eq!(asked.map(|asked| cluster.outcome(asked)), [Integer(2), Integer(1)]);
    assert_eq!(cluster.script.counters(home).long_work_discarded, 0);
}

#[test]
fn a_forwarded_delete_runs_once_although_it_takes_longer_than_a_hop() {
    let mut cluster = with_set_and_worker(SECOND);
    let [home, second, _] = cluster.three();
    let before = cluster.script.counters(home).long_work_runs;
    let asked = cluster.ask(second, Command::Delete);
    cluster.script.wait(2 * SECOND);
    assert_eq!(cluster.outcome(asked), Flag(true));
    assert_eq!(cluster.script.counters(home).long_work_runs, before + 1);
}

#[test]
fn a_read_after_the_deadline_asks_for_no_merge() {
    let mut cluster = with_set();
    let [home, second, third] = cluster.three();
    cluster.script.isolate(home, true);
    for at in [home, second] {
        let mut update = cluster.update(&[Command::expire(Expiry::After(MINUTE))]);
        update.options = Options { r: Some(1), w: Some(1), ..Options::default() };
        assert_eq!(updated(&cluster.send(at, update)).outcomes, [Flag(true)]);
    }
    cluster.script.isolate(home, false);
    cluster.script.wait(MINUTE + SECOND);
    assert_eq!(cluster.record(third).siblings().len(), 2);
    assert_eq!(cluster.run(third, LENGTH), Integer(0));
    assert_eq!(cluster.script.counters(third).merges_requested, 0);
}

#[test]
fn history_75_a_delete_that_has_waited_repeats_its_get_after_a_failed_store() {
    let mut cluster = with_set();
    let home = cluster.replicas[0];
    let asked = [0; 2].map(|_| cluster.ask(home, Command::Delete));
    cluster.script.faults().full_disks.insert(home);
    cluster.script.wait(2 * SECOND);
    assert_eq!(asked.map(|asked| cluster.outcome(asked)), [Flag(true), Flag(false)]);
}

#[test]
fn an_explanation_counts_members_on_the_worker_and_lacks_the_count_if_that_takes_too_long() {
    let mut cluster = with_set();
    let home = cluster.replicas[0];
    let asked = [0; 3].map(|_| {
        cluster.script.ask(home, Request::Explain { name: name("k"), timeout_ms: Some(250) })
    });
    assert!(cluster.script.answer(asked[0]).is_none());
    cluster.script.wait(SECOND);
    let length = |asked| {
        let (reply, extras) = cluster.script.answer(asked).unwrap().clone().into_parts();
        assert!(matches!(reply, Reply::Explanation(_)), "{reply:?}");
        extras.typed.first().map(|typed| typed.length)
    };
    assert_eq!(asked.map(length), [Some(10), Some(10), None]);
}

#[test]
fn a_home_gives_a_long_update_to_the_worker_and_later_requests_build_on_it() {
    let mut cluster = with_set();
    let members = (0..10).map(|number| number.to_string().into()).collect();
    let asked = [Command::AddMembers { members }, LENGTH].map(|it| ask_home(&mut cluster, it));
    assert!(asked.iter().all(|asked| cluster.script.answer(*asked).is_none()));
    cluster.script.wait(SECOND);
    let outcomes = |asked| updated(cluster.script.answer(asked).unwrap().plain()).outcomes.clone();
    assert_eq!(asked.map(outcomes), [[Integer(10)], [Integer(10)]]);
}

#[test]
fn a_home_refuses_a_long_update_rather_than_hold_up_its_partition_for_a_busy_worker() {
    let mut cluster = with_set_and_worker(SECOND * 9 / 10);
    let at = cluster.replicas[0];
    cluster.ask(at, Command::Digest);
    let members = (0..10).map(|number| number.to_string().into()).collect();
    let [long, short] =
        [Command::AddMembers { members }, LENGTH].map(|it| ask_home(&mut cluster, it));
    cluster.script.wait(SECOND / 2);
    let refusal = cluster.script.answer(long).unwrap();
    assert!(matches!(refusal, Reply::Failed(Failure::Overloaded { .. })), "{refusal:?}");
    assert_eq!(updated(cluster.script.answer(short).unwrap().plain()).outcomes, [Integer(0)]);
}

fn ask_home(cluster: &mut Typed, command: Command) -> Asked {
    let mut update = cluster.update(&[command]);
    update.name.bucket = Bucket::of_redis_database(100).unwrap();
    cluster.script.ask(cluster.replicas[0], Request::Update(update))
}

#[test]
fn the_shell_frees_an_evicted_collection() {
    static FREED_BYTES: AtomicUsize = AtomicUsize::new(0);
    let mut cluster = with_set();
    let (home, mut settings) = (cluster.replicas[0], LongWorkSettings::default());
    settings.discard = |_, bytes| _ = FREED_BYTES.fetch_add(bytes, Ordering::Relaxed);
    cluster.script.call(home, |node, _| node.delegate_long_work(settings));
    assert_eq!(cluster.run(home, LENGTH), Integer(10));
    assert_eq!(FREED_BYTES.load(Ordering::Relaxed), 0);
    cluster.script.call(home, |node, _| node.patch_collections(CollectionSettings::new(1)));
    assert_eq!(cluster.run(home, add("a")), Integer(1));
    assert_ne!(FREED_BYTES.load(Ordering::Relaxed), 0);
}
