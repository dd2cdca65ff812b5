//! Scripts and `WATCH` in buckets that are always writable.

use dynamo_datatypes::Condition;
use dynamo_simulator::toy_scripts::{outcomes, refused_script, script};

use super::*;

#[test]
fn the_home_runs_the_scripts_of_all_nodes_in_one_order() {
    let mut cluster = Typed::new(5);
    for (count, at) in (1..).zip(cluster.script.hosts()) {
        let reply = cluster.run(at, script(&[INCR, INCR]));
        assert_eq!(outcomes(&reply), Some(vec![Integer(2 * count - 1), Integer(2 * count)]));
    }
    let reply = cluster.run(cluster.others[0], script(&[Command::Get]));
    assert_eq!(outcomes(&reply), Some(vec![value("10")]));
}

#[test]
fn a_script_in_doubt_is_not_forwarded_again() {
    let mut cluster = Typed::new(3);
    let [_, second, _] = cluster.three();
    takeovers::hide_the_runs_of_the_home(&mut cluster);
    let reply = cluster.reply(second, &[script(&[INCR])]);
    takeovers::heal(&mut cluster);
    assert_eq!(cluster.run(second, Command::Get), value("1"));
    assert!(is_unknown(&reply), "{reply:?}");
}

#[test]
fn a_refused_script_leaves_only_the_writes_around_it() {
    let mut cluster = Typed::new(3);
    let [home, second, _] = cluster.three();
    let reply = cluster.reply(
        home,
        &[add("before"), refused_script(&[Command::Delete, add("undone")]), add("after")],
    );
    assert_eq!(updated(&reply).outcomes[2], Integer(1));
    assert_eq!(cluster.members(second), members(&["after", "before"]));
    let reply = cluster.reply(home, &[refused_script(&[add("undone")])]);
    assert_eq!(updated(&reply).receipt, None, "nothing is stored");
}

#[test]
fn a_script_sets_no_early_deadline_at_a_node_that_knows_only_an_old_time() {
    deadline_is_not_early(|expire| script(&[expire]));
}

#[test]
fn a_script_that_would_remove_what_it_cannot_see_changes_nothing() {
    let mut cluster = Typed::new(4);
    let lone = cluster.others[0];
    cluster.run(lone, add("old"));
    cluster.script.isolate(lone, true);
    cluster.script.wait(10 * SECOND);
    let reply = cluster.reply(lone, &[script(&[add("new"), Command::Delete])]);
    assert!(matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. })), "{reply:?}");
    cluster.script.isolate(lone, false);
    cluster.script.wait(MINUTE);
    assert_eq!(cluster.members(lone), members(&["old"]));
}

#[test]
fn of_two_transactions_that_watch_one_value_only_one_succeeds_also_in_a_retry() {
    let mut cluster = Typed::new(3);
    let [home, second, _] = cluster.three();
    let Outcome::Value(Some(digest)) = cluster.run(second, Command::Digest) else {
        panic!("no digest")
    };
    let transaction =
        [Command::If { condition: Condition::Unchanged(digest), commands: 1 }, Command::set("1")];
    let mut update = cluster.update(&[transaction.clone(), transaction].concat());
    let first = cluster.send(home, update.clone());
    assert_eq!(updated(&first).outcomes, [Flag(true), Flag(true), Flag(false), Outcome::Skipped]);
    update.retry = true;
    let repeat = cluster.send(second, update);
    assert_eq!(updated(&repeat).outcomes, updated(&first).outcomes);
}

#[test]
fn a_cluster_of_format_3_refuses_scripts_and_watches() {
    let mut cluster = Typed::of(Script::lockstep_with(3, 3, |options| {
        options.programs = Programs::Old(Format(3))
    }));
    let at = node(1);
    assert_eq!(cluster.run(at, INCR), Integer(1));
    for command in [script(&[INCR]), Command::Digest] {
        assert!(is_invalid(&cluster.reply(at, &[command]), Invalid::Unsupported));
    }
}
