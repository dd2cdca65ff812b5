//! A last-write-wins key ends with the last acknowledged write, whatever is delayed (protocol rules 5 and 15).

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Attempt, Mutation, Options, Reply, Request, RequestExtras};
use dynamo_protocol::{Counters, StoreWrite, Timing};
use dynamo_simulator::script::{Script, Traffic};
use dynamo_types::limits::OBJECT_BYTES_MAX;
use dynamo_types::{Profile, WallTime};

use super::{DAY, HOUR, MINUTE, SECOND};
use crate::steps::{milliseconds, shown, stored};

const ALONE: Options = Options { r: Some(1), w: Some(1), strict: false, timeout_ms: None };

fn sessions(nodes: u8) -> Script {
    sessions_with(nodes, |_| {})
}

fn sessions_with(nodes: u8, change: impl FnOnce(&mut Timing)) -> Script {
    let mut script = Script::lockstep_with(nodes, 3, |options| {
        options.settling_period = MINUTE / 2;
        change(&mut options.timing);
    });
    script.set_profile(Profile::Timestamp);
    script.wait(10 * SECOND);
    script
}

/// The time limit that a native client gives an attempt that it sends now.
fn limit_in(script: &mut Script, at: HostIndex, patience: Duration) -> WallTime {
    let Reply::Time(now) = script.request(at, Request::Time) else { panic!() };
    WallTime(now.0 + u64::try_from(patience.as_micros()).unwrap())
}

fn first_attempt(write: &Mutation, limit: WallTime) -> Request {
    let mut extras = RequestExtras::default();
    extras.time_limit = Some(limit);
    Request::Mutate(write.clone()).with(extras)
}

fn second_attempt(write: &Mutation, limit: WallTime) -> Request {
    let (_, mut extras) = first_attempt(write, limit).into_parts();
    extras.attempt = Some(Attempt::InDoubt { age_ms: 500 });
    Request::Mutate(Mutation { retry: true, ..write.clone() }).with(extras)
}

fn final_values(script: &mut Script, at: HostIndex) -> Vec<String> {
    script.wait(5 * MINUTE);
    shown(&script.get(at, "k", Some(3))).unwrap().iter().map(ToString::to_string).collect()
}

#[test]
fn history_164_a_delete_wins_against_an_older_put_on_two_fallbacks_however_long_they_are_away() {
    for absence in [5 * MINUTE, DAY + HOUR] {
        // Rare timers make a day short enough to simulate.
        let mut script = sessions_with(5, |timing| {
            (timing.background_interval, timing.scrub_interval) = (5 * SECOND, 5 * SECOND);
            (timing.gossip_period, timing.move_interval) = (20 * SECOND, 20 * SECOND);
            (timing.probe_period, timing.news_period) = (20 * SECOND, 20 * SECOND);
        });
        let (replicas, fallbacks) = script.replicas_of("k");
        script.write(replicas[0], "k", "logged in", &[]);
        script.split(&fallbacks, true);
        script.wait(10 * SECOND);
        script.write(fallbacks[0], "k", "still logged in", &[]);
        script.wait(SECOND);
        script.delete(replicas[0], "k", &[]);
        script.wait(absence);
        script.split(&fallbacks, false);
        assert_eq!(final_values(&mut script, replicas[0]), [""; 0], "after {absence:?}");
        assert!(script.wait_for(HOUR, MINUTE, |script| script.holders("k").is_empty()));
    }
}

#[test]
fn history_165_a_clients_late_first_attempt_takes_no_later_write_with_it() {
    let kinds = [Some("first"), None];
    for (first, third) in kinds.into_iter().flat_map(|it| [(it, Some("third")), (it, None)]) {
        let mut script = sessions(3);
        let [slow, other, _] = script.hosts()[..] else { panic!() };
        let write = Mutation { options: ALONE, ..script.mutation("k", first, &[]) };
        let limit = limit_in(&mut script, slow, SECOND / 2);
        script.isolate(slow, true);
        script.wait(SECOND / 2);
        stored(&script.request(other, second_attempt(&write, limit)));
        script.wait(SECOND / 10);
        script.write(other, "k", "second", &[]);
        script.wait(SECOND / 10);
        stored(&script.mutate(slow, "k", third, &[], ALONE));

        stored(&script.request(slow, first_attempt(&write, limit)));
        script.isolate(slow, false);
        assert_eq!(final_values(&mut script, other), Vec::from_iter(third), "{first:?}");
    }
}

#[test]
fn a_late_attempt_loses_against_a_later_write_that_its_coordinator_has_or_lacks() {
    for (value, is_second, is_held) in [
        (Some("late"), false, false),
        (Some("late"), false, true),
        (None, false, true),
        (Some("late"), true, false),
        (Some("late"), true, true),
        (None, true, true),
    ] {
        let mut script = sessions(3);
        let [late, other, _] = script.hosts()[..] else { panic!() };
        let write = Mutation { options: ALONE, ..script.mutation("k", value, &[]) };
        let limit = limit_in(&mut script, late, SECOND / 2);
        script.isolate(late, !is_held);
        script.wait(SECOND);
        script.write(other, "k", "later", &[]);
        script.wait(SECOND);
        let attempt = if is_second { second_attempt } else { first_attempt };
        stored(&script.request(late, attempt(&write, limit)));
        script.isolate(late, false);
        assert_eq!(final_values(&mut script, other), ["later"], "{value:?} {is_second} {is_held}");
    }
}

#[test]
fn history_169_the_reply_tells_a_paused_client_how_long_ago_its_limit_passed() {
    // Both a replica and a node that forwards the write tell it.
    for (entry, pause_ms, value) in
        [(0, 2_000, Some("v")), (3, 2_000, None), (3, 60_000, Some("v"))]
    {
        let mut script = sessions(4);
        let at = script.preference_list("k")[entry];
        let limit = limit_in(&mut script, at, SECOND / 2);
        script.wait(milliseconds(pause_ms));
        script.write(at, "k", "earlier", &[]);
        let write = script.mutation("k", value, &[]);
        let (reply, extras) = script.request(at, first_attempt(&write, limit)).into_parts();
        stored(&reply);
        let late_by_ms = extras.late_by_ms.map(u64::from);
        assert!(late_by_ms.is_some_and(|it| it.abs_diff(pause_ms - 500) < 100), "{extras:?}");

        let limit = limit_in(&mut script, at, SECOND / 2);
        let again = script.mutation("k", value, &[]);
        assert!(matches!(script.request(at, first_attempt(&again, limit)), Reply::Stored { .. }));
        assert_eq!(final_values(&mut script, at), Vec::from_iter(value));
    }
}

#[test]
fn a_recognised_retry_is_never_reported_as_late() {
    let mut script = sessions(3);
    let at = script.hosts()[0];
    let limit = limit_in(&mut script, at, SECOND / 2);
    let write = script.mutation("k", Some("v"), &[]);
    stored(&script.request(at, first_attempt(&write, limit)));
    script.wait(2 * SECOND);
    assert!(matches!(script.request(at, second_attempt(&write, limit)), Reply::Stored { .. }));
}

#[test]
fn a_write_that_becomes_a_sibling_is_never_reported_as_late() {
    let mut script = Script::lockstep(3, 3);
    let at = script.hosts()[0];
    let limit = limit_in(&mut script, at, SECOND / 2);
    script.wait(2 * SECOND);
    let write = script.mutation("k", Some("v"), &[]);
    assert!(matches!(script.request(at, first_attempt(&write, limit)), Reply::Stored { .. }));
}

#[test]
fn an_attempt_within_its_limit_wins_against_a_write_from_a_clock_that_is_ahead() {
    let mut script = sessions(3);
    let [here, ahead, _] = script.hosts()[..] else { panic!() };
    let limit = limit_in(&mut script, here, SECOND / 2);
    script.isolate(ahead, true);
    script.shift_clock(ahead, 3600);
    script.restart(ahead);
    script.isolate(ahead, false);
    script.await_start(ahead);
    script.write(ahead, "k", "earlier", &[]);
    let limit = limit.max(limit_in(&mut script, here, SECOND / 2));
    let write = script.mutation("k", Some("later"), &[]);
    stored(&script.request(here, first_attempt(&write, limit)));
    assert_eq!(final_values(&mut script, here), ["later"]);
}

#[test]
fn history_166_a_broken_connection_does_not_hurry_the_next_attempt() {
    let mut script = sessions(4);
    let [first, .., entry] = script.preference_list("k")[..] else { panic!() };
    script.faults().held_messages.insert((entry, first, Traffic::Forwards));
    let put = script.mutation("k", Some("v"), &[]);
    let (asked, sent) = (script.ask(entry, Request::Mutate(put)), script.elapsed());
    script.cut(entry, first, true);
    assert!(script.wait_for(SECOND, SECOND / 100, |script| script.answer(asked).is_some()));
    stored(script.answer(asked).unwrap());
    // Until then, the first attempt would replace a write that follows this reply.
    assert!(script.elapsed() - sent >= script.config().timing.hop_timeout);
}

#[test]
fn history_167_a_hot_key_takes_any_number_of_failovers_and_stays_small() {
    for (puts, bytes, versions_max) in [(600, 10, 256), (200, 64 << 10, 17), (40, 1 << 20, 16)] {
        let mut script = Script::lockstep_with(4, 3, |options| {
            (options.requests_max, options.limits.value_bytes_max) = (4096, 1 << 20);
        });
        script.config().bytes_in_flight_max = 1 << 30;
        script.config().hint_bytes_max = 1 << 30;
        for host in script.hosts() {
            script.restart(host);
            script.await_start(host);
        }
        script.set_profile(Profile::Timestamp);
        script.wait(10 * SECOND);
        let (replicas, others) = script.replicas_of("k");
        let entry = others[0];
        // The context sends the next puts to the same coordinator.
        let context = script.write(entry, "k", "first", &[]);
        let most = |script: &Script, count: fn(Counters) -> u64| {
            *replicas.iter().max_by_key(|at| count(script.counters(**at))).unwrap()
        };
        let silent = most(&script, |it| it.puts_coordinated);
        script.faults().held_messages.insert((entry, silent, Traffic::Forwards));
        let value = "v".repeat(bytes);
        let ask = |_| {
            let put = script.mutation("k", Some(&value), &[&context]);
            script.ask(entry, Request::Mutate(put))
        };
        let asked: Vec<_> = (0..puts).map(ask).collect();
        script.wait(2 * SECOND);
        for asked in asked {
            stored(script.answer(asked).unwrap());
        }
        let next = most(&script, |it| it.puts_in_doubt);
        let record = script.record(next, "k");
        assert!(script.counters(next).puts_in_doubt > 10, "the puts have failed over");
        assert!(record.siblings().len() <= versions_max && record.twin_count() <= 256);
        assert!(record.value_bytes() <= OBJECT_BYTES_MAX);

        script.write(next, "k", "last", &[]);
        script.release_messages();
        assert_eq!(final_values(&mut script, next), ["last"]);
    }
}

#[test]
fn history_168_a_delete_that_may_be_outlived_does_not_replace_the_value_that_it_hides() {
    let mut script = sessions(3);
    let [first, second, third] = script.hosts()[..] else { panic!() };
    let delete = Mutation { options: ALONE, ..script.mutation("k", None, &[]) };
    let limit = limit_in(&mut script, first, SECOND / 2);
    // The first coordinator hears everything and sends its reports, but its versions stay with it.
    for to in [second, third] {
        let lost = [Traffic::Writes, Traffic::Exchanges, Traffic::Reads];
        script.faults().lost_messages.extend(lost.map(|traffic| (first, to, traffic)));
        script.faults().lost_messages.extend(lost[1..].iter().map(|traffic| (to, first, *traffic)));
    }
    stored(&script.request(first, first_attempt(&delete, limit)));
    stored(&script.mutate(first, "k", Some("earlier"), &[], ALONE));
    script
        .faults()
        .held_messages
        .extend([second, third].map(|from| (from, first, Traffic::Writes)));
    script.wait(SECOND / 10);
    script.write(second, "k", "later", &[]);
    script.wait(SECOND / 2);
    let asked = script.ask(second, second_attempt(&delete, limit));
    script.wait(SECOND);
    stored(script.answer(asked).unwrap());
    script.release_messages();
    script.wait(20 * SECOND);

    script.faults().lost_messages.clear();
    assert_eq!(final_values(&mut script, second), ["later"]);
}

#[test]
fn history_164_a_delete_waits_for_fallbacks_that_are_back_but_slow_to_deliver_their_hints() {
    let mut script = sessions(5);
    let (replicas, fallbacks) = script.replicas_of("k");
    script.split(&fallbacks, true);
    script.wait(10 * SECOND);
    script.write(fallbacks[0], "k", "still logged in", &[]);
    script.wait(SECOND);
    script.delete(replicas[0], "k", &[]);
    let links = fallbacks.iter().flat_map(|from| replicas.iter().map(|to| (*from, *to)));
    script.faults().lost_messages.extend(links.map(|(from, to)| (from, to, Traffic::Writes)));
    script.split(&fallbacks, false);
    script.wait(10 * MINUTE);
    script.faults().lost_messages.clear();
    assert_eq!(final_values(&mut script, replicas[0]), [""; 0]);
    assert!(script.wait_for(HOUR, MINUTE, |script| script.holders("k").is_empty()));
}

#[test]
fn seed_124_a_node_that_has_read_no_other_clock_since_its_start_knows_a_late_attempt() {
    let mut script = sessions(3);
    let [alone, other, _] = script.hosts()[..] else { panic!() };
    script.write(alone, "k", "old", &[]);
    script.wait(2 * SECOND);
    let write = Mutation { options: ALONE, ..script.mutation("k", Some("late"), &[]) };
    let limit = limit_in(&mut script, other, SECOND / 2);
    script.isolate(alone, true);
    script.wait(SECOND);
    script.restart(alone);
    script.write(other, "k", "later", &[]);
    script.await_start(alone);
    stored(&script.request(alone, second_attempt(&write, limit)));
    script.isolate(alone, false);
    assert_eq!(final_values(&mut script, other), ["later"]);
}

#[test]
fn a_full_disk_keeps_a_delete_until_it_has_taken_the_older_put() {
    let mut script = sessions(3);
    let [other, _, full] = script.hosts()[..] else { panic!() };
    // This context makes the full node coordinate the delete, which therefore does not cover the put.
    let context = script.write(full, "k", "old", &[]);
    let has_value: fn(&StoreWrite) -> bool = |write| matches!(write, StoreWrite::Put { value, .. } if value.windows(7).any(|it| it == b"refused"));
    script.faults().refused_writes.insert(full, has_value);
    script.write(other, "k", "refused", &[]);
    script.wait(SECOND);
    script.delete(full, "k", &[&context]);
    script.wait(10 * MINUTE);
    assert!(script.has_row(full, "k"), "the tombstone must stay while the put is missing");
    script.faults().refused_writes.clear();
    assert_eq!(final_values(&mut script, other), [""; 0]);
    assert!(script.wait_for(HOUR, MINUTE, |script| script.holders("k").is_empty()));
}

#[test]
fn a_full_disk_collects_a_delete_although_it_rejects_a_newer_put() {
    let mut script = sessions(3);
    let [other, _, full] = script.hosts()[..] else { panic!() };
    let context = script.write(full, "k", "old", &[]);
    let has_value: fn(&StoreWrite) -> bool = |write| matches!(write, StoreWrite::Put { value, .. } if value.windows(7).any(|it| it == b"refused"));
    script.faults().refused_writes.insert(full, has_value);
    // The coordinator of the put lacks the delete, and so does not cover it.
    script.isolate(other, true);
    script.delete(full, "k", &[&context]);
    script.wait(SECOND);
    stored(&script.mutate(other, "k", Some("refused"), &[], ALONE));
    script.isolate(other, false);
    assert!(script.has_row(full, "k"));
    assert!(script.wait_for(10 * MINUTE, SECOND, |script| !script.has_row(full, "k")));
    script.faults().refused_writes.clear();
    assert_eq!(final_values(&mut script, other), ["refused"]);
}

/// Four nodes whose hybrid clocks are ahead, because the third replica's clock jumped and returned ten seconds ago.
fn after_a_clock_jump(seconds: i64) -> (Script, [HostIndex; 4]) {
    let mut script = sessions(4);
    let hosts: [HostIndex; 4] = script.preference_list("k").try_into().unwrap();
    let ahead = hosts[2];
    script.isolate(ahead, true);
    script.shift_clock(ahead, seconds);
    script.restart(ahead);
    script.await_start(ahead);
    stored(&script.mutate(ahead, "other", Some("v"), &[], ALONE));
    script.shift_clock(ahead, -seconds);
    script.isolate(ahead, false);
    script.wait(10 * SECOND);
    (script, hosts)
}

/// Keeps the other nodes' versions from a node, which still hears their clocks.
fn withhold_versions(script: &mut Script, to: HostIndex) {
    for from in script.hosts() {
        let lost = [Traffic::Writes, Traffic::Exchanges].map(|traffic| (from, to, traffic));
        script.faults().lost_messages.extend(lost.into_iter().filter(|_| from != to));
    }
}

/// Writes "second" at `other`, and then "third" at `slow`.
fn write_twice(script: &mut Script, other: HostIndex, slow: HostIndex) {
    script.write(other, "k", "second", &[]);
    script.wait(2 * SECOND);
    stored(&script.mutate(slow, "k", Some("third"), &[], ALONE));
    script.wait(2 * SECOND);
}

#[test]
fn history_171_a_forwarded_attempt_is_late_although_the_hybrid_clocks_are_ahead() {
    forwarded_attempt_takes_five_seconds(3600, false);
}

#[test]
fn history_171_a_forwarded_attempt_finds_its_twin_if_the_lead_runs_out_while_it_travels() {
    forwarded_attempt_takes_five_seconds(15, false);
}

#[test]
fn history_171_a_forwarded_attempt_is_late_if_the_lead_runs_out_and_no_replica_answers() {
    forwarded_attempt_takes_five_seconds(15, true);
}

fn forwarded_attempt_takes_five_seconds(jump_seconds: i64, loses_reads: bool) {
    let (mut script, [slow, other, _, entry]) = after_a_clock_jump(jump_seconds);
    let context = script.write(slow, "k", "old", &[]);
    script.faults().held_messages.insert((entry, slow, Traffic::Forwards));
    withhold_versions(&mut script, slow);
    let first = script.mutation("k", Some("first"), &[&context]);
    let first = script.ask(entry, Request::Mutate(first));
    script.wait(SECOND);
    stored(script.answer(first).unwrap());
    write_twice(&mut script, other, slow);

    for to in script.hosts().into_iter().filter(|_| loses_reads) {
        script.faults().lost_messages.insert((slow, to, Traffic::Reads));
    }
    script.release_messages();
    script.wait(SECOND);
    script.faults().lost_messages.clear();
    assert_eq!(final_values(&mut script, other), ["third"]);
}

#[test]
fn history_171_a_clients_attempt_finds_its_twin_although_the_hybrid_clocks_are_ahead() {
    let (mut script, [slow, other, ..]) = after_a_clock_jump(3600);
    let write = Mutation { options: ALONE, ..script.mutation("k", Some("first"), &[]) };
    let limit = limit_in(&mut script, slow, SECOND / 2);
    withhold_versions(&mut script, slow);
    script.wait(SECOND / 2);
    stored(&script.request(other, second_attempt(&write, limit)));
    write_twice(&mut script, other, slow);

    stored(&script.request(slow, first_attempt(&write, limit)));
    script.faults().lost_messages.clear();
    assert_eq!(final_values(&mut script, other), ["third"]);
}

#[test]
fn a_failover_wins_against_an_earlier_write_although_the_hybrid_clocks_are_ahead() {
    let (mut script, [silent, other, _, entry]) = after_a_clock_jump(3600);
    let context = script.write(silent, "k", "old", &[]);
    script.faults().held_messages.insert((entry, silent, Traffic::Forwards));
    // The entry node hears nothing of these writes, so its hybrid clock stays below their timestamps.
    for from in script.hosts() {
        script.faults().silent_links.insert((from, entry));
    }
    for _ in 0..50 {
        script.write(other, "k", "earlier", &[]);
    }
    let put = script.mutation("k", Some("later"), &[&context]);
    let put = script.ask(entry, Request::Mutate(put));
    script.wait(SECOND / 2 - SECOND / 1000);
    script.faults().silent_links.clear();
    script.wait(SECOND);
    stored(script.answer(put).unwrap());
    assert_eq!(final_values(&mut script, other), ["later"]);
}
