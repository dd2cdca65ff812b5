//! Rare moments of a transfer that random seeds seldom meet: a node is stale exactly when it
//! matters.

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Options, Reply};
use dynamo_register::Stage;
use dynamo_simulator::script::{Script, join, leave, remove};
use dynamo_types::{PartitionId, Profile, RequestId};

use crate::steps::{
    AT_REST, COLLECTED, SETTLED, committed, keys_beside, milliseconds, one_copy, shown, stored,
    strict,
};

const KEY: &str = "cart";
/// Gossip runs once a second. Each history runs with this many different phases of it.
const PHASES: u64 = 8;

/// Checks that a strict get shows this value, unless the get fails.
fn shows(script: &mut Script, at: HostIndex, key: &str, expected: &str) -> Result<(), String> {
    match shown(&script.get_with(at, key, strict())) {
        Some(values) if !values.iter().any(|value| value == expected) => {
            Err(format!("{at} shows {values:?} and misses {expected}"))
        }
        Some(_) | None => Ok(()),
    }
}

fn await_stage(script: &mut Script, hosts: &[HostIndex], stage: Stage) {
    let partition = script.partition_of(KEY);
    let there = script.wait_for(AT_REST, milliseconds(1), |script| {
        hosts.iter().all(|host| script.register(*host, partition).stage() >= Some(stage))
    });
    assert!(there, "{stage:?} is not known to {hosts:?}: {:?}", script.unrest(hosts));
}

/// Three members, of which the first two or the last two leave, while two nodes join. The last
/// member reaches only the second one, and has not heard of the change.
fn replace_two_of_three(phase: u64, leavers: [usize; 2]) -> (Script, Vec<HostIndex>, String) {
    let mut script = Script::with_spares(3, 2);
    let hosts = script.replicas_first(KEY);
    let stale = hosts[2];
    let context = script.write(hosts[0], KEY, "first", &[]);
    for other in [hosts[0], hosts[3], hosts[4]] {
        script.cut(stale, other, true);
    }
    script.wait(SETTLED + milliseconds(phase * 130));
    // Slow disks keep the transfer in the decided stage for a while.
    script.slow_disk(hosts[0], 60);
    script.slow_disk(hosts[1], 60);
    let leave = leavers.map(|leaver| leave(hosts[leaver]));
    let changes = [&[join(hosts[3]), join(hosts[4])], &leave[..]].concat();
    committed(&script.change(hosts[0], &changes));
    (script, hosts, context)
}

/// A stale coordinator and a member of the old set that knows of the transfer are no quorum for a
/// put.
#[test]
fn a_put_of_a_stale_coordinator_needs_both_sets() -> Result<(), String> {
    let mut stale = 0;
    for phase in 0..PHASES {
        let (mut script, hosts, context) = replace_two_of_three(phase, [0, 1]);
        let (first, informed, unaware, new) = (hosts[0], hosts[1], hosts[2], hosts[3]);
        await_stage(&mut script, &[informed, new, hosts[4]], Stage::Decided);
        // With only one member of the old set left, the transfer stays in this stage.
        script.pause(first);
        let partition = script.partition_of(KEY);
        stale += u32::from(script.register(unaware, partition).movement.is_none());
        let reply = script.mutate(unaware, KEY, Some("second"), &[&context], strict());
        script.pause(informed);
        if let Reply::Stored { .. } = reply {
            shows(&mut script, new, KEY, "second")?;
        }
    }
    assert!(stale > 0, "no coordinator was stale");
    Ok(())
}

/// A stale coordinator and a leaving member are no quorum for a get.
#[test]
fn a_leaving_node_answers_no_get_of_a_stale_coordinator() -> Result<(), String> {
    let mut stale = 0;
    for phase in 0..PHASES {
        let (mut script, hosts, context) = replace_two_of_three(phase, [1, 2]);
        let (at, informed, unaware) = (hosts[0], hosts[1], hosts[2]);
        script.slow_disk(at, 1);
        script.slow_disk(informed, 1);
        await_stage(&mut script, &[at, informed, hosts[3], hosts[4]], Stage::Committed);
        let partition = script.partition_of(KEY);
        stale += u32::from(script.register(unaware, partition).movement.is_none());
        stored(&script.mutate(at, KEY, Some("second"), &[&context], strict()));
        shows(&mut script, unaware, KEY, "second")?;
    }
    assert!(stale > 0, "no coordinator was stale");
    Ok(())
}

/// A joining node must copy from a majority, because one member may have missed acknowledged
/// writes.
#[test]
fn a_joiner_is_filled_by_a_majority() -> Result<(), String> {
    let mut script = Script::with_spares(3, 1);
    let hosts = script.replicas_first(KEY);
    let (first, leaver, missed, new) = (hosts[0], hosts[1], hosts[2], hosts[3]);
    let keys = keys_beside(&script, KEY, 100);
    script.cut(missed, first, true);
    script.cut(missed, leaver, true);
    script.wait(SETTLED);
    for key in &keys {
        stored(&script.mutate(first, key, Some("there"), &[], strict()));
    }
    // With the other disks slow, the joining node soon has everything that the empty replica has,
    // which is nothing.
    script.slow_disk(first, 200);
    script.slow_disk(leaver, 200);
    committed(&script.change(first, &[join(new), leave(leaver)]));
    await_stage(&mut script, &[new], Stage::Decided);
    script.pause(first);
    script.pause(leaver);
    await_stage(&mut script, &[missed], Stage::Decided);
    for key in &keys {
        shows(&mut script, new, key, "there")?;
    }
    Ok(())
}

/// A write reached only one replica, which leaves. The other replicas have another version of the
/// key.
#[test]
fn a_sibling_that_only_a_leaving_node_has_is_kept() -> Result<(), String> {
    let mut script = Script::without_anti_entropy(4);
    let hosts = script.replicas_first(KEY);
    let (leaver, at, new) = (hosts[0], hosts[1], hosts[3]);
    script.isolate(leaver, true);
    script.wait(SETTLED);
    stored(&script.mutate(leaver, KEY, Some("alone"), &[], one_copy()));
    script.write(at, KEY, "together", &[]);
    script.isolate(leaver, false);
    // Only the other two replicas fill the new node.
    script.cut(new, leaver, true);
    script.wait(SETTLED);
    committed(&script.change(at, &[leave(leaver)]));
    await_stage(&mut script, &hosts[1..], Stage::Decided);
    script.cut(new, leaver, false);
    script.await_rest(AT_REST);
    for member in &hosts[1..] {
        let values = shown(&script.get(*member, KEY, Some(1)));
        if values != Some(Vec::from(["alone".to_owned(), "together".to_owned()])) {
            return Err(format!("{member} shows {values:?}"));
        }
    }
    Ok(())
}

/// Three members, one of them dead, and a joining node: no node is left that could be a fallback.
/// The joining node's own copy stands in for the dead member. It stays until that member has the
/// value, although the transfer is cancelled.
#[test]
fn a_copy_stands_in_where_no_fallback_is_left() -> Result<(), String> {
    let mut script = Script::with_spares(3, 1);
    let hosts = script.replicas_first(KEY);
    let (at, dead, leaver, new) = (hosts[0], hosts[1], hosts[2], hosts[3]);
    script.set_profile(Profile::ReadEngine);
    script.pause(dead);
    // The new node can copy from only one of three members, so its transfer stays undecided.
    script.cut(new, leaver, true);
    script.wait(SETTLED);
    committed(&script.change(at, &[join(new), leave(leaver)]));
    await_stage(&mut script, &[at, leaver, new], Stage::Fenced);
    // All three copies, as this profile asks for anyway.
    let all = Options { w: Some(3), strict: true, ..Options::default() };
    let refused = script.mutate(at, KEY, Some("value"), &[], all);
    assert!(matches!(refused, Reply::Failed(_)), "one of them is dead: {refused:?}");
    let reply = script.mutate(at, KEY, Some("value"), &[], Options { strict: false, ..all });
    let Reply::Stored { receipt, .. } = reply else { return Err(format!("{reply:?}")) };
    assert_eq!((receipt.copies, receipt.hints), (3, 1), "{receipt:?}");
    // Send a retry twice: the first finds no earlier version of the put, and the second finds one.
    let other = &keys_beside(&script, KEY, 1)[0];
    for _ in 0..2 {
        stored(&script.retry(at, other, "again", &[], RequestId(1_000)));
    }
    let stage = script.register(at, script.partition_of(KEY)).stage();
    assert!(stage.is_some() && stage < Some(Stage::Decided), "{stage:?}");
    script.cancel(at);
    script.cut(new, leaver, false);
    script.wait(COLLECTED);
    let partition = script.partition_of(KEY);
    assert!(script.register(at, partition).movement.is_none(), "the transfer was cancelled");
    let copies = script.holders(KEY).into_iter().filter(|host| *host != dead).count();
    if copies < 3 {
        return Err(format!("{copies} of 3 copies that were acknowledged are left"));
    }
    script.resume(dead);
    script.wait(COLLECTED);
    assert!(script.has_row(dead, KEY) && !script.has_row(new, KEY), "{:?}", script.holders(KEY));
    assert_eq!(script.read(dead, other).values, ["again"], "one version");
    shows(&mut script, dead, KEY, "value")
}

/// A joining node's copy stands in for a member that is later removed. The copy stays until the
/// removed member's successor has joined and has the value.
#[test]
fn a_copy_that_stood_in_waits_for_the_successor_of_a_removed_member() {
    let mut script = Script::with_spares(3, 2);
    let hosts = script.replicas_first(KEY);
    let (at, dead, third, new, successor) = (hosts[0], hosts[1], hosts[2], hosts[3], hosts[4]);
    script.pause(dead);
    // The new nodes can copy from only one of three members, so their transfers stay undecided.
    script.cut(new, third, true);
    script.cut(successor, third, true);
    script.wait(SETTLED);
    committed(&script.change(at, &[join(new)]));
    let moving = |script: &Script| {
        let is_known = |id: &PartitionId| {
            [at, third, new].iter().all(|host| script.next_set(*host, *id).is_some())
        };
        script.partitions().into_iter().find(is_known)
    };
    assert!(script.wait_for(AT_REST, milliseconds(1), |script| moving(script).is_some()));
    let partition = moving(&script).expect("a partition in transfer");
    let mut names = (0..).map(|number| format!("key-{number}"));
    let key = names.find(|key| script.partition_of(key) == partition).expect("endless");
    let all = Options { w: Some(3), ..Options::default() };
    stored(&script.mutate(at, &key, Some("value"), &[], all));
    script.cancel(at);
    script.cut(new, third, false);
    script.wait(COLLECTED);
    let copies = |script: &Script| -> Vec<HostIndex> {
        script.holders(&key).into_iter().filter(|host| *host != dead).collect()
    };
    assert_eq!(copies(&script), sorted([at, third, new]), "those that were acknowledged");
    committed(&script.change(at, &[remove(dead), join(successor)]));
    script.wait(COLLECTED);
    let set = script.replica_set(at, partition);
    assert!(!set.contains(&successor), "it is not there yet: {set:?}");
    let held = copies(&script);
    assert!([at, third, new].iter().all(|host| held.contains(host)), "{held:?}");
    script.cut(successor, third, false);
    script.wait(COLLECTED);
    assert_eq!(copies(&script), sorted([at, third, successor]));
}

fn sorted<const N: usize>(mut hosts: [HostIndex; N]) -> [HostIndex; N] {
    hosts.sort_unstable();
    hosts
}
