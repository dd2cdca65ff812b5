//! A node joins a cluster whose background budget is at its minimum. All times are simulated.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::Reply;
use dynamo_protocol::RepairRates;
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::{Script, join};

use crate::steps::{
    AT_REST, COLLECTED, Chains, SETTLED, all_are_there, committed, keys, milliseconds, put_all,
    rows_are_where_they_belong, shown, stored, strict,
};

const MEMBERS: [HostIndex; 3] = [HostIndex(0), HostIndex(1), HostIndex(2)];
const NEW: HostIndex = HostIndex(3);

/// The new node gets 600 records. At the minimum share, they alone would take six seconds.
#[test]
fn a_transfer_keeps_its_minimum_rate() -> Result<(), String> {
    joins_within(&mut Script::overloaded(8), 800, milliseconds(1_000))
}

#[test]
fn an_empty_copy_is_filled_from_one_leaf() -> Result<(), String> {
    let mut script = Script::overloaded(8);
    joins_within(&mut script, 800, AT_REST)?;
    let counters = script.node(NEW).anti_entropy();
    match (counters.leaves_caught_up, counters.leaves) {
        (6, 0) => Ok(()),
        (streamed, scanned) => {
            Err(format!("6 partitions: {streamed} leaves streamed, {scanned} scanned"))
        }
    }
}

/// The slow member refuses exchanges until it has stored each new configuration.
#[test]
fn a_refused_transfer_asks_again_soon() -> Result<(), String> {
    let mut script = Script::overloaded(128);
    script.slow_disk(MEMBERS[1], 20);
    joins_within(&mut script, 100, milliseconds(2_500))?;
    assert!(script.node(MEMBERS[1]).anti_entropy().sessions_refused > 0, "nothing was refused");
    Ok(())
}

/// Repairs get one session at a time. Transfers need several, so that they share the slow syncs.
#[test]
fn transfers_have_sessions_of_their_own() -> Result<(), String> {
    let mut script = Script::overloaded(128);
    script.slow_disk(NEW, 50);
    joins_within(&mut script, 400, milliseconds(3_000))
}

/// The cap makes copying the data take much longer than the new epochs, as it does on a large node.
#[test]
fn a_refill_completes_each_partition_soon_after_its_data_has_arrived() {
    let (mut script, lost) = (Script::overloaded(128), MEMBERS[2]);
    put_all(&mut script, &MEMBERS, &keys("key", 400));
    let mut rates = RepairRates::default();
    rates.bytes_per_second_max = Some(4_000);
    for source in &MEMBERS[..2] {
        script.call(*source, |node, now| node.set_repair_rates(now, rates));
    }
    script.lose_disks(&[lost]);
    assert!(script.object_rows(lost) < 300, "the refill is too fast to observe");
    assert!(script.wait_for(AT_REST, milliseconds(50), |s| s.object_rows(lost) >= 300));
    let incomplete = script.incomplete_partitions(lost);
    assert!(incomplete <= 64, "{incomplete} partitions are incomplete with 75% of the data");
}

fn joins_within(script: &mut Script, records: usize, limit: Duration) -> Result<(), String> {
    let keys = keys("key", records);
    put_all(script, &MEMBERS, &keys);
    script.wait(milliseconds(1_000));
    let reply = script.change(MEMBERS[0], &[join(NEW)]);
    committed(&reply);
    let Reply::Plan(plan) = reply else { unreachable!("it was committed") };
    let share = usize::try_from(plan.copies_moved).expect("few partitions");
    let partitions = script.partitions();
    let is_moving = |script: &Script, id| script.register(NEW, id).stage().is_some();
    let has_begun = |script: &Script| partitions.iter().any(|id| is_moving(script, *id));
    assert!(script.wait_for(AT_REST, milliseconds(1), has_begun));
    let has_its_share = |script: &Script| {
        let settled = partitions.iter().filter(|id| !is_moving(script, **id));
        let held = settled.filter(|id| script.replica_set(NEW, **id).contains(&NEW));
        held.count() == share
    };
    let has_joined = script.wait_for(limit, milliseconds(10), has_its_share);
    if !has_joined {
        let unrest = script.unrest(&script.hosts());
        return Err(format!("the join has not ended within {limit:?}: {unrest:?}"));
    }
    script.await_rest(AT_REST);
    rows_are_where_they_belong(script, &keys);
    Ok(())
}

/// Each node in turn loses power half way. Keys that have already arrived are deleted then.
#[test]
fn a_kill_half_way_loses_no_write_and_undoes_no_delete() {
    for killed in MEMBERS.into_iter().chain([NEW]) {
        let mut script = Script::overloaded(8);
        let at = MEMBERS[usize::from(killed == MEMBERS[0])];
        let mut chains = Chains::begin(&mut script, at, &keys("chain", 16), strict());
        let keys = keys("key", 400);
        put_all(&mut script, &MEMBERS, &keys);
        committed(&script.change(at, &[join(NEW)]));
        assert!(script.wait_for(AT_REST, milliseconds(1), |s| s.object_rows(NEW) >= 60));
        let (arrived, kept): (Vec<_>, Vec<_>) =
            keys.into_iter().partition(|key| script.has_row(NEW, key));
        assert!(arrived.len() < 200, "{killed} is killed too late");
        script.crash(killed, Crash::Power);
        script.isolate(killed, true);
        script.wait(SETTLED);
        for key in &arrived {
            let context = script.read(at, key).context;
            stored(&script.mutate(at, key, None, &[&context], strict()));
        }
        script.isolate(killed, false);
        while let Some(unrest) = script.unrest(&script.hosts()) {
            assert!(script.elapsed() < AT_REST, "{unrest}");
            chains.put(&mut script, at);
            let (key, _) = chains.last();
            let read = script.get_with(at, &key, strict());
            chains.judge(&key, &shown(&read).expect("two replicas answer"));
            script.wait(milliseconds(20));
        }
        script.wait(COLLECTED);
        chains.all_are_there(&mut script);
        all_are_there(&mut script, &kept);
        for by in script.serving() {
            for key in &arrived {
                assert!(script.read(by, key).values.is_empty(), "{key} is back at {by}");
            }
        }
    }
}
