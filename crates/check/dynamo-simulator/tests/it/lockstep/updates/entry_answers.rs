//! A forwarded plain `SET` or `DEL` carries the entry node's answer to its get (protocol rule 15).

use dynamo_simulator::script::Traffic;

use super::*;

/// Three replicas, the home first, that have the value "old" in their caches.
fn cached() -> (Typed, [HostIndex; 3]) {
    let script = Script::lockstep_with(3, 3, |options| options.record_cache_bytes = 1 << 20);
    let mut cluster = Typed::of(script);
    cluster.script.wait(MINUTE);
    let replicas = cluster.three();
    cluster.run(replicas[0], Command::set("old"));
    cluster.script.seen().sent.clear();
    (cluster, replicas)
}

fn reads(cluster: &mut Typed) -> usize {
    cluster.count_sent(|message| matches!(message, PeerMessage::Read(_)))
}

#[test]
fn only_a_plain_set_or_delete_does_without_its_get() {
    let (mut cluster, [home, second, third]) = cached();
    assert_eq!(cluster.run(second, Command::set("1")), Flag(true));
    assert_eq!(cluster.run(third, Command::Delete), Flag(true));
    assert_eq!(reads(&mut cluster), 0);
    assert_eq!(cluster.run(second, INCR), Integer(1));
    assert_eq!(cluster.run(second, set_if_absent("2")), Flag(false));
    assert_eq!(cluster.script.counters(home).updates_with_entry_answer, 2);
}

#[test]
fn a_home_that_has_missed_an_increment_reads_before_it_overwrites() {
    let (mut cluster, [home, second, third]) = cached();
    cluster.run(home, Command::set("10"));
    cluster.script.isolate(home, true);
    assert_eq!(cluster.run(second, INCR), Integer(11));
    for kind in [Traffic::Writes, Traffic::Exchanges] {
        cluster
            .script
            .faults()
            .lost_messages
            .extend([second, third].map(|from| (from, home, kind)));
    }
    cluster.script.isolate(home, false);
    cluster.script.wait(10 * SECOND);
    assert_ne!(cluster.record(home), cluster.record(second));
    cluster.script.seen().sent.clear();
    assert_eq!(cluster.run(second, Command::set("5")), Flag(true));
    assert_eq!(cluster.count_sent(|it| matches!(it, PeerMessage::ForwardWithAnswer { .. })), 1);
    assert_eq!(cluster.script.counters(home).updates_with_entry_answer, 0);
    assert_eq!(cluster.run(third, Command::Get), value("5"));
}

#[test]
fn an_update_with_an_answer_cannot_be_cancelled() {
    let (mut cluster, [home, second, third]) = cached();
    takeovers::hide_the_runs_of_the_home(&mut cluster);
    assert_eq!(cluster.run(second, Command::set("new")), Flag(true));
    assert_eq!(cluster.script.counters(home).updates_with_entry_answer, 1);
    assert_eq!(cluster.script.counters(second).attempts_cancelled, 0);
    assert_eq!(cluster.run(second, Command::Delete), Flag(true));
    takeovers::heal(&mut cluster);
    assert_eq!(cluster.run(third, Command::Get), Outcome::Value(None));
}

#[test]
fn the_clock_of_a_restarted_home_is_learned_again() {
    let (mut cluster, [home, second, _]) = cached();
    cluster.script.restart(home);
    for text in ["1", "2"] {
        assert_eq!(cluster.run(second, Command::set(text)), Flag(true));
        assert_eq!(cluster.run(home, Command::Get), value(text));
        cluster.script.wait(MINUTE);
    }
    assert!(cluster.script.counters(home).updates_with_entry_answer > 0);
}

#[test]
pub(crate) fn history_140_a_late_set_does_not_run_on_an_old_answer() -> Result<(), String> {
    let (mut cluster, [home, second, third]) = cached();
    for kind in [Traffic::Reads, Traffic::Writes, Traffic::Exchanges] {
        let both_ways = [second, third].map(|other| [(home, other, kind), (other, home, kind)]);
        cluster.script.faults().lost_messages.extend(both_ways.concat());
    }
    cluster.script.faults().held_messages.insert((second, home, Traffic::Forwards));
    let before = cluster.record(home);
    let asked = cluster.ask(second, Command::set("new"));
    cluster.script.wait(2 * SECOND);
    assert_eq!(cluster.outcome(asked), Flag(true));
    cluster.script.release_messages();
    cluster.script.wait(30 * SECOND);
    if cluster.record(home) != before {
        return Err("the home has run a SET that another node had answered".to_owned());
    }
    Ok(())
}
