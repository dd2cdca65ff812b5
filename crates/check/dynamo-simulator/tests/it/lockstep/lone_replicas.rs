//! The only replica of a partition loses its disk (protocol rule 14).

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Invalid, Reply};
use dynamo_simulator::script::{self, Script};

use super::{MINUTE, SECOND, is_invalid, is_stored, node};
use crate::steps::committed;

const KEYS: [&str; 8] = ["p", "q", "r", "s", "t", "u", "v", "w"];

/// A cluster that began with one node and has gained a second. Returns a key of each.
fn grown() -> (Script, [&'static str; 2]) {
    let mut script = Script::lockstep_with(2, 1, |options| options.founders = 1);
    script.wait(3 * SECOND);
    committed(&script.change(node(1), &[script::join(node(2))]));
    script.await_rest(MINUTE);
    for key in KEYS {
        script.write(node(1), key, "v", &[]);
    }
    let key_of = |at| KEYS.into_iter().find(|key| script.holders(key) == [node(at)]).unwrap();
    let keys = [1, 2].map(key_of);
    (script, keys)
}

fn refuses(script: &mut Script, at: HostIndex, key: &str) -> bool {
    matches!(script.get(at, key, None), Reply::Failed(_))
}

#[track_caller]
fn force(script: &mut Script, at: HostIndex, lost: HostIndex) {
    committed(&script.force(at, &[]));
    assert!(script.wait_for(MINUTE, SECOND, |script| script.incomplete_partitions(lost) == 0));
}

#[test]
fn a_single_node_without_its_disk_refuses_until_the_disk_returns() {
    let mut script = Script::lockstep(1, 1);
    let a = node(1);
    script.write(a, "k", "v", &[]);
    script.back_up(a);
    script.lose_disks(&[a]);
    for _ in 0..2 {
        script.wait(2 * MINUTE);
        assert!(refuses(&mut script, a, "k"));
        assert!(!is_stored(&script.put(a, "k", "rival", &[])));
        script.restart(a);
    }
    script.restore(a);
    assert_eq!(script.read(a, "k").values, ["v"]);
}

#[test]
fn force_lets_a_single_node_serve_without_its_data() {
    let mut script = Script::lockstep(1, 1);
    let a = node(1);
    script.write(a, "k", "v", &[]);
    script.lose_disks(&[a]);
    script.wait(5 * SECOND);
    force(&mut script, a, a);
    script.restart(a);
    assert!(script.read(a, "k").values.is_empty());
    script.write(a, "k", "new", &[]);
}

#[test]
fn history_103_a_first_node_without_its_disk_answers_for_no_key_of_another_node() {
    let (mut script, [lost, kept]) = grown();
    let [a, b] = [1, 2].map(node);
    script.isolate(b, true);
    script.lose_disks(&[a]);
    script.wait(MINUTE);
    script.call(a, |node, _| node.expect_members_at_seeds());
    assert!(refuses(&mut script, a, kept));
    assert!(!is_stored(&script.put(a, kept, "rival", &[])));
    assert!(is_invalid(&script.force(a, &[]), Invalid::Change), "b may hold these partitions");

    script.isolate(b, false);
    script.wait(MINUTE);
    assert_eq!(script.read(a, kept).values, ["v"]);
    assert!(refuses(&mut script, b, lost));
    force(&mut script, a, a);
    assert_eq!(script.read(a, kept).values, ["v"]);
    assert!(script.read(b, lost).values.is_empty());
}

#[test]
fn an_earlier_force_does_not_cover_a_later_loss_and_any_member_can_force() {
    for (lost, other) in [(0, 1), (1, 0)] {
        let (mut script, keys) = grown();
        let [at, by] = [lost, other].map(HostIndex);
        for _ in 0..2 {
            script.lose_disks(&[at]);
            script.wait(MINUTE);
            assert!(refuses(&mut script, by, keys[usize::from(lost)]));
            force(&mut script, by, at);
            script.write(by, keys[usize::from(lost)], "new", &[]);
            assert_eq!(script.read(at, keys[usize::from(other)]).values, ["v"]);
        }
    }
}

#[test]
fn a_later_member_notices_an_empty_disk_without_its_run_marker() {
    let (mut script, [kept, lost]) = grown();
    let [a, b] = [1, 2].map(node);
    script.lose_disk_unnoticed(b);
    script.wait(MINUTE);
    assert!(refuses(&mut script, a, lost));
    assert_eq!(script.read(b, kept).values, ["v"]);
    force(&mut script, a, b);
}
