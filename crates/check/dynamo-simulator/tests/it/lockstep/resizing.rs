//! A plan changes N (protocol rule 17).

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::{Failure, Invalid, Mutation, Options, Reply, Request};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Script, Traffic, name};
use dynamo_types::{
    Bucket, BucketSettings, Format, ObjectName, PartitionCount, PartitionId, Profile, Replication,
};

use super::{MINUTE, SECOND, bucket, is_invalid, is_stored, node};
use crate::steps::{committed, shown, stored};

const PARTITION: PartitionId = PartitionId(0);
const STRICT: Options = Options { r: None, w: None, strict: true, timeout_ms: None };

/// A cluster with one partition, in which the nodes after the founders have asked to join.
fn cluster(nodes: u8, founders: u8, n: u8) -> Script {
    let mut script = Script::lockstep_with(nodes, n, |options| {
        (options.founders, options.partitions) = (founders, PartitionCount::new(1).unwrap());
    });
    script.wait(3 * SECOND);
    script
}

/// Asks a single node to grow to three copies.
fn grow(script: &mut Script) {
    committed(&script.resize(node(1), &[script::join(node(2)), script::join(node(3))], 3));
}

fn lose(script: &mut Script, from: &[HostIndex], to: HostIndex, traffic: &[Traffic]) {
    let flows = from.iter().flat_map(|from| traffic.iter().map(move |it| (*from, to, *it)));
    script.faults().lost_messages.extend(flows);
}

fn quorum_of(script: &mut Script, at: HostIndex) -> (u8, u8) {
    match script.request(at, Request::GetBucket { bucket: bucket() }) {
        Reply::Bucket { settings, .. } => (settings.r, settings.w),
        other => panic!("{other:?}"),
    }
}

/// The reply, without its extras, to a request that may have to wait for timers.
fn patiently(script: &mut Script, at: HostIndex, request: Request) -> Reply {
    let asked = script.ask(at, request);
    script.wait(5 * SECOND);
    script.answer(asked).unwrap().clone().into_parts().0
}

fn strict_get(script: &mut Script, at: HostIndex) -> Option<Vec<String>> {
    shown(&script.get_with(at, "k", STRICT))
}

/// a, b and c hold the partition, and only b and c have the acknowledged value of "k".
fn with_write_missing_at_a() -> (Script, [HostIndex; 3]) {
    let mut script = cluster(3, 3, 3);
    let [a, b, c] = [1, 2, 3].map(node);
    lose(&mut script, &[b, c], a, &[Traffic::Writes, Traffic::Exchanges]);
    stored(&script.mutate(b, "k", Some("v"), &[], STRICT));
    assert!(!script.has_row(a, "k"));
    (script, [a, b, c])
}

fn shrink_to(script: &mut Script, [a, b, c]: [HostIndex; 3]) {
    committed(&script.resize(a, &[script::leave(b), script::leave(c)], 1));
}

#[test]
fn a_single_node_grows_to_three_copies_and_can_then_lose_its_disk() {
    let mut script = cluster(3, 1, 1);
    let [a, b, c] = [1, 2, 3].map(node);
    let context = script.write(a, "k", "v", &[]);
    grow(&mut script);
    script.await_rest(MINUTE);
    assert_eq!(script.holders("k"), [a, b, c]);
    script.lose_disks(&[a]);
    script.isolate(a, true);
    assert_eq!(strict_get(&mut script, a), None, "its genesis says that it is alone");
    script.write(b, "k", "new", &[&context]);
    script.isolate(a, false);
    script.await_rest(MINUTE);
    script.isolate(b, true);
    assert_eq!(strict_get(&mut script, a).unwrap(), ["new"]);
}

#[test]
fn r_and_w_keep_their_meaning_through_growth_restarts_and_shrinking() {
    let mut script = cluster(5, 3, 3);
    let a = node(1);
    script.set_profile(Profile::ReadEngine);
    committed(&script.resize(a, &[script::join(node(4)), script::join(node(5))], 5));
    script.await_rest(MINUTE);
    assert_eq!(quorum_of(&mut script, a), (1, 5));

    let five = BucketSettings::of_profile(Profile::default(), Replication::new(5).unwrap());
    let settings = BucketSettings { r: 2, w: 4, ..five };
    let reply = script.request(a, Request::PutBucket { bucket: bucket(), settings });
    assert!(matches!(reply, Reply::Bucket { .. }), "{reply:?}");
    script.restart(a);
    script.await_start(a);
    assert_eq!(quorum_of(&mut script, a), (2, 4));
    committed(&script.resize(a, &[], 3));
    script.await_rest(MINUTE);
    assert_eq!(quorum_of(&mut script, a), (2, 3));
    assert!(is_invalid(&script.get(a, "k", Some(4)), Invalid::Option));
}

#[test]
fn the_first_node_alone_decides_no_write_while_its_set_grows() {
    let mut script = cluster(3, 1, 1);
    let [a, b, c] = [1, 2, 3].map(node);
    for joiner in [b, c] {
        lose(&mut script, &[a], joiner, &[Traffic::Writes, Traffic::Proposals, Traffic::Exchanges]);
    }
    grow(&mut script);
    assert!(script.wait_for(MINUTE, SECOND / 10, |it| it.next_set(a, PARTITION).is_some()));
    let linearizable = ObjectName { bucket: Bucket::parse(":names").unwrap(), ..name("k") };
    let puts = [
        Mutation { options: STRICT, ..script.mutation("k", Some("v"), &[]) },
        Mutation { name: linearizable, ..script.mutation("k", Some("v"), &[]) },
    ];
    let asked = script.ask_together(a, puts.map(Request::Mutate));
    script.wait(5 * SECOND);
    for asked in asked {
        let answer = script.answer(asked).unwrap();
        assert!(matches!(answer, Reply::Failed(_)), "{answer:?}");
    }
}

/// a has missed the growth from 3 to 5 and the value of "k", and learns of the growth from its next request.
fn with_stale_coordinator() -> (Script, [HostIndex; 5]) {
    let mut script = cluster(5, 3, 3);
    let all @ [a, b, c, d, e] = [1, 2, 3, 4, 5].map(node);
    script.isolate(a, true);
    script.wait(10 * SECOND);
    committed(&script.resize(b, &[script::join(d), script::join(e)], 5));
    assert!(script.wait_for(MINUTE, SECOND, |it| it.replica_set(b, PARTITION).len() == 5));
    let news = [Traffic::Configurations, Traffic::Reconfigurations];
    let held = [b, c, d, e].into_iter().flat_map(|from| news.map(|it| (from, a, it)));
    script.faults().held_messages.extend(held);
    for to in [a, b] {
        lose(&mut script, &all, to, &[Traffic::Writes, Traffic::Exchanges]);
    }
    stored(&script.mutate(c, "k", Some("v"), &[], STRICT));
    script.isolate(a, false);
    script.wait(10 * SECOND);
    assert_eq!(script.node(a).replication().get(), 3);
    (script, all)
}

#[test]
fn a_put_that_meets_a_larger_set_needs_its_w() {
    let (mut script, [a, b, _, d, e]) = with_stale_coordinator();
    for to in [b, d, e] {
        lose(&mut script, &[a], to, &[Traffic::Writes]);
    }
    let put = Mutation { options: STRICT, ..script.mutation("other", Some("v"), &[]) };
    let asked = script.ask(a, Request::Mutate(put));
    script.release_messages();
    script.wait(5 * SECOND);
    assert!(!is_stored(script.answer(asked).unwrap()), "only two of five replicas have it");
}

#[test]
fn a_get_or_a_listing_that_meets_a_larger_set_needs_its_r() {
    let (mut script, [a, _, c, d, e]) = with_stale_coordinator();
    for to in [c, d, e] {
        lose(&mut script, &[a], to, &[Traffic::Reads]);
    }
    let (bucket, prefix, options) = (bucket(), Bytes::new(), STRICT);
    let list = Request::List { bucket, after: None, prefix, limit: 10, options };
    let [get, list] = script.ask_together(a, [Request::Get { name: name("k"), options }, list]);
    script.release_messages();
    script.wait(5 * SECOND);
    assert_ne!(shown(script.answer(get).unwrap()), Some(Vec::new()));
    let listed = script.answer(list).unwrap();
    assert!(!matches!(listed, Reply::Page(page) if page.keys.is_empty()), "{listed:?}");
}

#[test]
fn history_143_a_member_that_stays_copies_a_majority_before_its_set_shrinks() {
    let (mut script, all @ [a, ..]) = with_write_missing_at_a();
    shrink_to(&mut script, all);
    script.wait(MINUTE);
    assert_eq!(script.replica_set(a, PARTITION).len(), 3);
    script.faults().lost_messages.retain(|(.., traffic)| *traffic == Traffic::Writes);
    assert!(script.wait_for(MINUTE, SECOND / 10, |it| it.replica_set(a, PARTITION) == [a]));
    assert_eq!(strict_get(&mut script, a).unwrap(), ["v"]);
}

#[test]
fn a_crash_just_after_shrinking_forgets_no_replaced_version() {
    let (mut script, all @ [a, b, c]) = with_write_missing_at_a();
    let context = script.write(b, "other", "first", &[]);
    let context = script.write(b, "other", "second", &[&context]);
    shrink_to(&mut script, all);
    script.faults().lost_messages.clear();
    let have_left = |it: &Script| !it.has_row(b, "other") && !it.has_row(c, "other");
    assert!(script.wait_for(MINUTE, SECOND / 100, have_left));
    script.restart(a);
    script.await_start(a);
    script.delete(a, "other", &[&context]);
    assert!(script.wait_for(MINUTE, SECOND, |it| !it.has_row(a, "other")), "the tombstone stays");
}

fn shrinks_only_once_messages_pass(script: &mut Script, all @ [a, ..]: [HostIndex; 3]) {
    shrink_to(script, all);
    script.wait(MINUTE);
    assert_eq!(script.replica_set(a, PARTITION).len(), 3);
    script.faults().lost_messages.clear();
    assert!(script.wait_for(2 * MINUTE, SECOND, |it| it.replica_set(a, PARTITION) == [a]));
    assert_eq!(strict_get(script, a).unwrap(), ["v"]);
}

#[test]
fn an_incomplete_copy_is_no_source_for_a_shrinking_set() {
    let (mut script, all @ [a, b, c]) = with_write_missing_at_a();
    // Only c has the value now, and exchanges with neither.
    lose(&mut script, &[c], b, &[Traffic::Writes, Traffic::Exchanges]);
    assert!(script.damage(b, "k"));
    script.get(b, "k", Some(1));
    assert_eq!(script.incomplete_partitions(b), 1);
    script.faults().lost_messages.remove(&(b, a, Traffic::Exchanges));
    shrinks_only_once_messages_pass(&mut script, all);
}

#[test]
fn an_incomplete_member_is_not_its_own_source() {
    let mut script = cluster(3, 3, 3);
    let all @ [a, b, c] = [1, 2, 3].map(node);
    lose(&mut script, &[a, c], b, &[Traffic::Writes]);
    lose(&mut script, &[c], b, &[Traffic::Exchanges]);
    lose(&mut script, &[c], a, &[Traffic::Writes, Traffic::Exchanges]);
    stored(&script.mutate(a, "k", Some("v"), &[], STRICT));
    assert!(script.damage(a, "k"));
    script.get(a, "k", Some(1));
    assert_eq!((script.incomplete_partitions(a), script.has_row(b, "k")), (1, false));
    shrinks_only_once_messages_pass(&mut script, all);
}

#[test]
fn history_144_dead_joining_nodes_do_not_stop_a_single_node() {
    let mut script = cluster(3, 1, 1);
    let [a, b, c] = [1, 2, 3].map(node);
    lose(&mut script, &[a], b, &[Traffic::Exchanges]);
    grow(&mut script);
    assert!(script.wait_for(MINUTE, SECOND / 10, |it| it.next_set(a, PARTITION).is_some()));
    script.split(&[b, c], true);
    script.wait(10 * SECOND);
    stored(&script.mutate(a, "k", Some("v"), &[], STRICT));
    script.split(&[b, c], false);
    script.faults().lost_messages.clear();
    script.await_rest(MINUTE);
    assert_eq!(script.holders("k"), [a, b, c]);
}

#[test]
fn history_145_plans_of_a_node_that_was_away_do_not_bring_the_former_n_back() {
    let mut script = cluster(3, 3, 1);
    let holder =
        script.hosts().into_iter().find(|it| script.replica_set(*it, PARTITION) == [*it]).unwrap();
    let away = script.hosts().into_iter().find(|it| *it != holder).unwrap();
    script.isolate(away, true);
    script.wait(10 * SECOND);
    assert!(is_invalid(&script.resize(away, &[], 2), Invalid::Change), "it reaches no majority");
    committed(&script.resize(holder, &[], 3));
    for weight in 2..5 {
        committed(&script.change(away, &[script::reweight(away, weight)]));
    }
    script.isolate(away, false);
    script.wait(10 * SECOND);
    script.await_rest(MINUTE);
    assert!(script.hosts().into_iter().all(|at| script.node(at).replication().get() == 3));
}

#[test]
fn after_a_cancel_only_a_plan_that_names_n_evens_the_sets_out() {
    let mut script = Script::lockstep_with(4, 1, |_| {});
    script.wait(3 * SECOND);
    let [a, b] = [1, 2].map(node);
    let others = script.hosts();
    lose(&mut script, &others, b, &[Traffic::Exchanges]);
    committed(&script.resize(a, &[], 2));
    script.wait(20 * SECOND);
    script.cancel(a);
    script.faults().lost_messages.clear();
    script.await_rest(MINUTE);
    assert!(script.node(a).is_resizing() && script.node(a).replication().get() == 1);
    assert!(is_invalid(&script.plan(a, &[]), Invalid::Change));
    committed(&script.resize(a, &[], 2));
    script.await_rest(MINUTE);
    assert!(!script.node(a).is_resizing() && script.node(a).replication().get() == 2);
}

#[test]
fn an_impossible_n_is_refused_and_changes_nothing() {
    let a = node(1);
    let mut script = cluster(3, 3, 3);
    assert!(is_invalid(&script.resize(a, &[], 4), Invalid::Change));
    assert_eq!(script.node(a).planned_replication(), None);

    let mut script = Script::lockstep_with(5, 3, |options| options.zones = Some(2));
    assert!(is_invalid(&script.resize(a, &[], 5), Invalid::Change), "three zones would be needed");

    let mut script =
        Script::lockstep_with(3, 1, |options| options.programs = Programs::Old(Format(4)));
    assert!(is_invalid(&script.resize(a, &[], 3), Invalid::Unsupported));
    committed(&script.resize(a, &[], 1));
}

#[test]
fn force_lowers_n_if_fewer_nodes_remain() {
    let mut script = cluster(3, 3, 3);
    let a = node(1);
    script.write(a, "k", "v", &[]);
    script.wait(15 * SECOND);
    script.isolate(a, true);
    script.wait(10 * SECOND);
    let given_up = [2, 3].map(node);
    let refusal = script.force(a, &given_up);
    assert!(is_invalid(&refusal, Invalid::Change));
    assert!(format!("{refusal:?}").contains("--replication"), "{refusal:?}");
    committed(&script.force_resize(a, &given_up, Some(1)));
    script.wait(5 * SECOND);
    assert_eq!(strict_get(&mut script, a).unwrap(), ["v"]);
    stored(&script.mutate(a, "other", Some("v"), &[], STRICT));
}

#[test]
fn a_new_disk_is_refilled_after_a_force_to_fewer_copies() {
    for (n, survivors, lower) in [(4, 3, 3), (4, 3, 1), (3, 2, 2), (5, 3, 3), (6, 4, 3)] {
        let mut script = cluster(n, n, n);
        let [a, b] = [1, 2].map(node);
        script.write(a, "k", "v", &[]);
        script.wait(15 * SECOND);
        let dead = Vec::from_iter((survivors + 1..=n).map(node));
        dead.iter().for_each(|host| script.isolate(*host, true));
        script.lose_disks(&[b]);
        script.wait(20 * SECOND);
        assert_eq!(script.node(b).forgotten_promises().count(), 1, "too few replicas answer");

        committed(&script.force_resize(a, &dead, Some(lower)));
        script.await_rest_of(&Vec::from_iter((1..=survivors).map(node)), MINUTE);
        let holders = script.replica_set(a, PARTITION);
        assert_eq!(holders.len(), usize::from(lower));
        assert!(holders.iter().all(|host| script.has_row(*host, "k")), "from {n} to {lower}");
        assert_eq!(strict_get(&mut script, b).unwrap(), ["v"]);
        script.wait(10 * SECOND);
        let begun = script.counters(b).moves_begun;
        script.wait(MINUTE);
        assert_eq!(script.counters(b).moves_begun, begun, "the transfers have ended");
    }
}

#[test]
fn history_147_the_member_that_stayed_notices_a_disk_from_before_the_shrinking() {
    let mut script = cluster(3, 3, 3);
    committed(&script.resize(node(1), &[], 1));
    script.await_rest(MINUTE);
    script.write(node(1), "k", "v", &[]);
    let [holder] = script.holders("k")[..] else { panic!() };
    script.lose_disk_unnoticed(holder);
    script.wait(MINUTE);
    assert_eq!(strict_get(&mut script, holder), None);
}

#[test]
fn history_148_a_force_to_fewer_copies_keeps_what_any_survivor_holds() {
    for (n, lagging) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        let mut script = cluster(5, 5, 5);
        let (lagging, informed) = (node(lagging), node(3 - lagging));
        let linearizable = ObjectName { bucket: Bucket::parse(":names").unwrap(), ..name("k") };
        script.isolate(lagging, true);
        script.wait(10 * SECOND);
        stored(&script.mutate(informed, "k", Some("v"), &[], STRICT));
        let put = Mutation { name: linearizable.clone(), ..script.mutation("k", Some("v"), &[]) };
        stored(&patiently(&mut script, informed, Request::Mutate(put)));
        (3..=5).for_each(|number| script.isolate(node(number), true));
        script.wait(10 * SECOND);
        committed(&script.force_resize(informed, &[3, 4, 5].map(node), Some(n)));
        lose(&mut script, &[informed], lagging, &[Traffic::Exchanges]);
        script.isolate(lagging, false);
        for is_healed in [false, true] {
            script.wait(MINUTE);
            for name in [name("k"), linearizable.clone()] {
                let get = Request::Get { name, options: Options::default() };
                let values = shown(&patiently(&mut script, lagging, get));
                assert!(values.map_or(!is_healed, |it| it == ["v"]), "N = {n}, at {lagging}");
            }
            script.faults().lost_messages.clear();
        }
        assert_eq!(script.replica_set(informed, PARTITION).len(), usize::from(n));
    }
}

#[test]
fn a_force_keeps_a_survivor_whose_partition_the_plan_gives_to_another_node() {
    let mut script = cluster(5, 5, 3);
    script.write(node(1), "k", "v", &[]);
    script.wait(15 * SECOND);
    let [survivor, given_up @ ..] = &script.replica_set(node(1), PARTITION)[..] else { panic!() };
    given_up.iter().for_each(|host| script.isolate(*host, true));
    script.wait(10 * SECOND);
    committed(&script.change(*survivor, &[script::leave(*survivor)]));
    committed(&script.force_resize(*survivor, given_up, Some(1)));
    assert_eq!(script.replica_set(*survivor, PARTITION), [*survivor]);
    assert_eq!(strict_get(&mut script, *survivor).unwrap(), ["v"]);
    let has_left = |it: &Script| !it.replica_set(*survivor, PARTITION).contains(survivor);
    assert!(script.wait_for(2 * MINUTE, SECOND, has_left));
    let heir = script.replica_set(*survivor, PARTITION)[0];
    assert_eq!(strict_get(&mut script, heir).unwrap(), ["v"]);
}

#[test]
fn a_retry_whose_w_has_come_to_exceed_n_has_not_failed_for_certain() {
    let mut script = cluster(3, 3, 3);
    let options = Options { w: Some(3), ..Options::default() };
    let put = Mutation { options, ..script.mutation("k", Some("v"), &[]) };
    stored(&script.request(node(1), Request::Mutate(put.clone())));
    committed(&script.resize(node(1), &[], 1));
    script.await_rest(MINUTE);
    assert!(is_invalid(&script.request(node(1), Request::Mutate(put.clone())), Invalid::Option));
    let reply = script.request(node(1), Request::Mutate(Mutation { retry: true, ..put }));
    assert!(matches!(reply, Reply::Failed(Failure::OutcomeUnknown { .. })), "{reply:?}");
}
