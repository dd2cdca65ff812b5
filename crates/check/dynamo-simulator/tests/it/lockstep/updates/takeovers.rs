//! The home of a key falls silent while it has an update (protocol rule 15).

use dynamo_simulator::script::Traffic;

use super::*;

fn remove(member: &'static str) -> Command {
    Command::Remove { kind: Kind::Set, members: vec![member.into()] }
}

/// Three replicas, the home first, that have been at rest for a while.
pub(super) fn at_rest() -> (Typed, [HostIndex; 3]) {
    let mut cluster = Typed::new(3);
    cluster.script.wait(MINUTE);
    let replicas = cluster.three();
    (cluster, replicas)
}

/// Loses these kinds of messages from the home.
fn lose(cluster: &mut Typed, kinds: &[Traffic]) {
    let [home, second, third] = cluster.three();
    let links = kinds.iter().flat_map(|kind| [(home, second, *kind), (home, third, *kind)]);
    cluster.script.faults().lost_messages.extend(links);
}

/// The home gets the answers that it needs to run an update, but no replica learns what became of that.
pub(super) fn hide_the_runs_of_the_home(cluster: &mut Typed) {
    lose(cluster, &[Traffic::Writes, Traffic::Replies, Traffic::Exchanges]);
    let [home, second, third] = cluster.three();
    let questions = [second, third].map(|from| (from, home, Traffic::Reads));
    cluster.script.faults().lost_messages.extend(questions);
}

pub(super) fn heal(cluster: &mut Typed) {
    cluster.script.faults().lost_messages.clear();
    cluster.script.wait(MINUTE);
}

#[test]
fn history_132_a_home_that_no_replica_has_answered_never_runs_the_update() {
    let (mut cluster, [home, second, _]) = at_rest();
    lose(&mut cluster, &[Traffic::Reads, Traffic::Replies]);
    assert_eq!(cluster.run(second, add("milk")), Integer(1));
    assert_eq!(cluster.run(second, remove("milk")), Integer(1));
    heal(&mut cluster);
    assert_eq!(cluster.members(home), members(&[]));
    assert_eq!(cluster.script.counters(second).attempts_cancelled, 2);
}

#[test]
fn a_replica_that_has_cancelled_an_update_refuses_its_late_get() {
    let (mut cluster, [home, second, third]) = at_rest();
    let held = [second, third].map(|to| (home, to, Traffic::Reads));
    cluster.script.faults().held_messages.extend(held);
    // The increment fails, so the second attempt leaves no version by which the first could be recognised.
    cluster.script.faults().lost_messages.insert((second, home, Traffic::Reads));
    let mut update = cluster.update(&[INCR, add("a")]);
    update.atomic = true;
    let reply = cluster.send(second, update);
    assert_eq!(updated(&reply).outcomes, [Integer(1), Failed(CommandError::WrongKind)]);
    cluster.script.seen().sent.clear();
    cluster.script.release_messages();
    let is_refusal = |message: &PeerMessage| {
        matches!(message, PeerMessage::ForwardReply { reply: Reply::Failed(_), .. })
    };
    assert!(messages(&mut cluster.script).any(is_refusal));
}

#[test]
fn an_update_that_may_have_run_is_not_run_again() {
    let (mut cluster, [home, second, _]) = at_rest();
    hide_the_runs_of_the_home(&mut cluster);
    assert!(is_unknown(&cluster.reply(second, &[add("milk")])));
    heal(&mut cluster);
    assert_eq!(cluster.run(second, remove("milk")), Integer(1));
    assert_eq!(cluster.members(home), members(&[]));
}

#[test]
fn the_next_replica_answers_with_the_outcomes_of_the_home() {
    let (mut cluster, [home, second, _]) = at_rest();
    cluster.run(home, add("seen"));
    lose(&mut cluster, &[Traffic::Replies]);
    let commands =
        [add("seen"), remove("absent"), add("new"), Command::Members { kind: Kind::Set }];
    let reply = cluster.reply(second, &commands);
    assert!(updated(&reply).is_repeat);
    assert_eq!(
        updated(&reply).outcomes,
        [Integer(0), Integer(0), Integer(1), members(&["new", "seen"])]
    );
}

#[test]
fn history_133_a_set_that_has_run_twice_stays_deleted_and_keeps_a_later_deadline() {
    for (next, later) in
        [(Command::Delete, SECOND), (Command::expire(Expiry::After(MINUTE)), MINUTE)]
    {
        let (mut cluster, [home, second, _]) = at_rest();
        hide_the_runs_of_the_home(&mut cluster);
        assert_eq!(cluster.run(second, Command::set("v")), Flag(true));
        assert!(!cluster.record(home).is_empty());
        cluster.script.isolate(home, true);
        assert_eq!(cluster.run(second, next), Flag(true));
        cluster.script.isolate(home, false);
        heal(&mut cluster);
        cluster.script.wait(later);
        assert_eq!(cluster.run(home, Command::Get), Outcome::Value(None));
    }
}

/// Sends an update that needs one replica only, and waits.
fn ask_one(cluster: &mut Typed, at: HostIndex, command: Command, wait: Duration) -> Asked {
    let mut update = cluster.update(&[command]);
    update.options = Options { r: Some(1), w: Some(1), timeout_ms: Some(20_000), strict: true };
    let asked = cluster.script.ask(at, Request::Update(update));
    cluster.script.wait(wait);
    asked
}

/// The home learns nothing of the other replicas' records, and the forwards of the second are held.
fn with_lonely_home() -> (Typed, [HostIndex; 3]) {
    let (mut cluster, [home, second, third]) = at_rest();
    for kind in [Traffic::Reads, Traffic::Writes, Traffic::Exchanges] {
        let both_ways = [second, third].map(|other| [(home, other, kind), (other, home, kind)]);
        cluster.script.faults().lost_messages.extend(both_ways.concat());
    }
    cluster.script.faults().held_messages.insert((second, home, Traffic::Forwards));
    (cluster, [home, second, third])
}

#[test]
fn an_overdue_set_leaves_a_later_one_that_is_still_being_stored() {
    let (mut cluster, [home, second, third]) = with_lonely_home();
    let first = ask_one(&mut cluster, second, Command::set("first"), 2 * SECOND);
    assert_eq!(cluster.outcome(first), Flag(true));
    cluster.script.faults().held_disks.insert(home);
    let later = ask_one(&mut cluster, home, Command::set("later"), 2 * SECOND);
    cluster.script.release_messages();
    cluster.script.wait(2 * SECOND);
    cluster.script.release_disks();
    heal(&mut cluster);
    assert_eq!(cluster.outcome(later), Flag(true));
    assert_eq!(cluster.run(third, Command::Get), value("later"));
}

#[test]
fn a_set_that_becomes_overdue_in_its_slot_leaves_a_later_one() {
    let (mut cluster, [home, second, third]) = with_lonely_home();
    let ms = Duration::from_millis;
    let first = ask_one(&mut cluster, second, Command::set("first"), ms(400));
    cluster.script.faults().held_disks.insert(home);
    ask_one(&mut cluster, home, Command::set("local"), ms(1));
    // It runs when the disk is released, and the first `SET` would take a timestamp above that.
    ask_one(&mut cluster, home, Command::expire(Expiry::After(600 * MINUTE)), ms(1));
    cluster.script.release_messages();
    cluster.script.faults().lost_messages.insert((second, home, Traffic::Forwards));
    cluster.script.wait(ms(250));
    assert_eq!(cluster.outcome(first), Flag(true));
    let later = ask_one(&mut cluster, second, Command::set("later"), ms(150));
    cluster.script.release_disks();
    cluster.script.wait(2 * SECOND);
    heal(&mut cluster);
    assert_eq!(cluster.outcome(later), Flag(true));
    assert_eq!(cluster.run(third, Command::Get), value("later"));
}

#[test]
fn a_delete_that_joins_a_store_which_then_fails_repeats_its_get() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.run(home, Command::set("v"));
    cluster.script.faults().held_disks.insert(home);
    let writes = [second, third].map(|to| (home, to, Traffic::Writes));
    cluster.script.faults().held_messages.extend(writes);
    let asked = [0; 2].map(|_| cluster.ask(home, Command::Delete));
    cluster.script.release_messages();
    cluster.script.faults().full_disks.insert(home);
    cluster.script.release_disks();
    cluster.script.wait(2 * SECOND);
    assert_eq!(asked.map(|asked| cluster.outcome(asked)), [Flag(true), Flag(false)]);
}

#[test]
fn history_138_a_deaf_node_does_not_say_that_its_delete_found_nothing() {
    let (mut cluster, [home, second, third]) = at_rest();
    cluster.script.faults().silent_links.extend([(home, second), (third, second)]);
    assert_eq!(cluster.run(home, INCR), Integer(1));
    let asked = cluster.ask(second, Command::Delete);
    cluster.script.wait(21 * SECOND);
    assert_eq!(cluster.run(home, Command::Get), Outcome::Value(None));
    assert_eq!(cluster.outcome(asked), Failed(CommandError::ResultLost));
}
