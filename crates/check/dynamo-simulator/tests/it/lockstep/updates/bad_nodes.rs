//! Updates while one replica is silent, has a hung disk or has lost a link (protocol rule 19).

use dynamo_messages::{Attempt, Forwarded};
use dynamo_protocol::Event;
use dynamo_simulator::script::Traffic;

use super::takeovers::{at_rest, heal};
use super::*;

/// The node that coordinates an increment that is sent to `at`.
fn primary_for(cluster: &mut Typed, at: HostIndex) -> HostIndex {
    let count = |cluster: &Typed, host| cluster.script.counters(host).updates_coordinated;
    let before = cluster.three().map(|host| (host, count(cluster, host)));
    cluster.run(at, INCR);
    before.into_iter().find(|(host, before)| count(cluster, *host) > *before).unwrap().0
}

fn primaries(cluster: &mut Typed) -> [HostIndex; 3] {
    cluster.three().map(|at| primary_for(cluster, at))
}

/// Tells all nodes about the delay of some disks, as their runtimes would.
fn report_disks(cluster: &mut Typed, slow: &[HostIndex], delay_ms: u64) {
    let slow: Vec<_> = slow.iter().map(|host| cluster.script.id(*host)).collect();
    for at in cluster.three() {
        cluster.script.call(at, |machine, now| {
            for node in &slow {
                machine.note_disk_delay(now, *node, Duration::from_millis(delay_ms));
            }
        });
    }
    cluster.script.wait(SECOND / 10);
}

#[test]
fn history_156_a_delete_does_not_run_on_a_stale_row_while_a_quorum_is_reachable() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.script.isolate(home, true);
    cluster.run(second, add("milk"));
    for other in [second, third] {
        let lost = [(other, home, Traffic::Exchanges), (home, other, Traffic::Reads)];
        cluster.script.faults().lost_messages.extend(lost);
    }
    cluster.script.isolate(home, false);
    cluster.script.wait(SECOND);
    let reply = cluster.reply(home, &[Command::Delete]);
    assert!(matches!(reply, Reply::Failed(Failure::Overloaded { .. })), "{reply:?}");
}

#[test]
fn a_read_does_not_wait_for_the_collection_check_of_a_hung_disk() {
    for reader in [0, 2] {
        let (mut cluster, [home, second, third]) = at_rest();
        cluster.script.faults().held_disks.insert(third);
        cluster.run(home, Command::set("v"));
        // The stale replica is among the first two that answer.
        let at = cluster.three()[reader];
        cluster.script.faults().held_messages.insert((at, second, Traffic::Reads));
        let asked = cluster.ask(at, Command::Get);
        cluster.script.release_messages();
        cluster.script.wait(SECOND / 10);
        assert_eq!(cluster.outcome(asked), value("v"));
    }
}

#[test]
fn updates_that_wait_for_a_hung_disk_move_to_the_next_primary_until_it_recovers() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.run(home, INCR);
    cluster.script.faults().held_disks.insert(home);
    assert_eq!(cluster.run(home, INCR), Integer(2));
    let waiting = [home, third].map(|at| cluster.ask(at, INCR));
    report_disks(&mut cluster, &[home], 400);
    let outcomes = waiting.map(|asked| cluster.outcome(asked));
    assert!(outcomes.contains(&Integer(3)) && outcomes.contains(&Integer(4)), "{outcomes:?}");
    assert_eq!(primaries(&mut cluster), [second; 3]);
    cluster.script.release_disks();
    cluster.script.wait(6 * SECOND);
    assert_eq!(primaries(&mut cluster), [home; 3]);
    assert_eq!(cluster.run(third, Command::Get), value("10"));
}

#[test]
fn no_primary_moves_after_a_short_stall_or_while_all_disks_are_slow() {
    let (mut cluster, all @ [home, ..]) = at_rest();
    for (slow, longest_ms) in [(&all[..1], 300), (&all[..], 1_500)] {
        for delay_ms in (100..=longest_ms).step_by(100) {
            report_disks(&mut cluster, slow, delay_ms);
            assert_eq!(primaries(&mut cluster), [home; 3]);
        }
        cluster.script.wait(2 * SECOND);
    }
}

#[test]
fn all_nodes_choose_the_replica_that_reaches_both_ends_of_a_broken_link() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.script.faults().silent_links.extend([(home, second), (second, home)]);
    cluster.script.wait(SECOND / 10);
    assert_eq!([home, second].map(|at| cluster.run(at, INCR)), [Integer(1), Integer(2)]);
    cluster.script.wait(SECOND);
    assert_eq!(primaries(&mut cluster), [third; 3]);
    cluster.script.faults().silent_links.clear();
    cluster.script.wait(7 * SECOND);
    assert_eq!(primaries(&mut cluster), [home; 3]);
}

#[test]
fn no_primary_moves_while_an_older_program_would_not_follow() {
    let old = Programs::Old(Format(5));
    let mut cluster = Typed::of(Script::lockstep_with(3, 3, |options| options.programs = old));
    let home = cluster.replicas[0];
    report_disks(&mut cluster, &[home], 400);
    assert_eq!(primaries(&mut cluster), [home; 3]);
}

#[test]
fn a_stopping_node_is_no_primary() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.script.call(home, |machine, now| machine.handle(now, Event::Stopping));
    assert_eq!(primary_for(&mut cluster, third), second);
}

#[test]
fn a_write_that_times_out_while_its_primary_is_probed_fails_for_certain() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.script.faults().silent_links.insert((home, second));
    cluster.script.wait(SECOND / 10);
    let mut update = cluster.update(&[INCR]);
    update.options.timeout_ms = Some(100);
    let reply = cluster.send(second, update);
    assert!(matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. })), "{reply:?}");
    assert_eq!(cluster.run(third, Command::Get), Outcome::Value(None));
}

#[test]
fn the_second_attempt_of_a_native_client_does_not_wait_for_the_same_silent_node() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.script.faults().silent_links.extend([(home, second), (home, third)]);
    cluster.run(second, Command::Get);
    cluster.script.wait(SECOND * 4 / 10);
    let (mut update, mut extras) = (cluster.update(&[Command::set("v")]), RequestExtras::default());
    (update.retry, extras.attempt) = (true, Some(Attempt::InDoubt { age_ms: 500 }));
    let asked = cluster.script.ask(second, Request::Update(update).with(extras));
    cluster.script.wait(SECOND * 4 / 10);
    assert_eq!(cluster.outcome(asked), Flag(true));
}

#[test]
fn an_update_that_starts_over_is_a_retry_if_any_attempt_may_have_been_withdrawn() {
    let (mut cluster, [home, second, third]) = at_rest();
    let lost = [home, third].map(|to| (second, to, Traffic::Forwards));
    cluster.script.faults().lost_messages.extend(lost);
    let last_forwarded = |cluster: &mut Typed| {
        messages(&mut cluster.script).rev().find_map(|it| Forwarded::of(it.clone())).unwrap()
    };
    // With r = 1 the first attempt cannot be cancelled, so every candidate is asked in turn.
    let mut update = cluster.update(&[INCR]);
    update.options.r = Some(1);
    cluster.script.ask(second, Request::Update(update));
    cluster.script.wait(SECOND * 12 / 10);
    let operation = last_forwarded(&mut cluster).operation;
    for (from, failure) in [
        (home, Failure::Overloaded { retry_after_ms: 0 }),
        (third, Failure::NotEnoughReplicas { reached: 0, needed: 2 }),
    ] {
        let reply = Reply::Failed(failure);
        cluster.script.receive(second, from, PeerMessage::ForwardReply { operation, reply });
    }
    cluster.script.wait(SECOND / 10);
    let restart = last_forwarded(&mut cluster);
    assert_ne!(restart.operation, operation);
    assert!(matches!(restart.request, Request::Update(update) if update.retry));
}

#[test]
fn history_157_an_expiry_on_the_first_run_of_a_set_applies_to_the_second() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.script.faults().silent_links.extend([(home, second), (third, second)]);
    let set = cluster.ask(second, Command::set("v"));
    cluster.script.isolate(second, true);
    cluster.script.wait(2 * SECOND);
    assert_eq!(cluster.outcome(set), Flag(true));
    assert_eq!(cluster.run(home, Command::expire(Expiry::After(2 * MINUTE))), Flag(true));
    cluster.script.faults().silent_links.clear();
    cluster.script.isolate(second, false);
    heal(&mut cluster);
    assert_eq!(cluster.run(third, Command::Get), value("v"));
    cluster.script.wait(2 * MINUTE);
    assert_eq!(cluster.run(third, Command::Get), Outcome::Value(None));
}

#[test]
fn history_159_only_a_majority_imposes_its_expiry_on_an_unseen_counter() {
    for is_majority in [true, false] {
        let mut cluster = Typed::new(5);
        let [home, second, third] = cluster.three();
        cluster.script.split(&[home, second], true);
        cluster.script.wait(10 * SECOND);
        // With the help of fallbacks, the third replica reaches its sloppy quorums too.
        let (earlier, later) = if is_majority { (third, home) } else { (home, third) };
        for at in [earlier, later] {
            assert_eq!(cluster.run(at, INCR), Integer(1));
            cluster.script.wait(SECOND);
        }
        assert_eq!(cluster.run(later, Command::expire(Expiry::After(MINUTE))), Flag(true));
        cluster.script.split(&[home, second], false);
        cluster.script.wait(2 * MINUTE);
        let expected = if is_majority { Outcome::Value(None) } else { value("1") };
        assert_eq!(cluster.run(home, Command::Get), expected);
    }
}
