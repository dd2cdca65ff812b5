//! Many large transactions in one partition, next to the requests of other clients.

use dynamo_messages::{Commit, CommitOperation, Snapshot};
use dynamo_simulator::script::Script;
use dynamo_simulator::script::Traffic::Writes;

use super::*;

fn names(set: u128, padding: usize) -> Vec<ObjectName> {
    let key = |number| Key::new(format!("g/{set}/{number:padding$}")).unwrap();
    (0..32).map(|it| ObjectName { bucket: Bucket::parse(":+a").unwrap(), key: key(it) }).collect()
}

#[test]
fn a_backlog_of_snapshots_neither_holds_up_a_get_nor_causes_a_takeover() {
    let mut script = Script::far_apart(1, SECOND / 50);
    script.wait(3 * SECOND);
    let hosts = script.replicas_first("any");
    assert_eq!(value(&script.request(hosts[0], get("k"))), None);
    let takeovers = |script: &Script| -> u64 {
        hosts.iter().map(|at| script.counters(*at).ledger_takeovers).sum()
    };
    let before = takeovers(&script);
    // Each snapshot takes a round of 20 ms, so the last ones wait for more than half of their time.
    let asked = Vec::from_iter((0..150).map(|set| {
        let mut snapshot = Snapshot::new(names(set, 2));
        snapshot.options.timeout_ms = Some(5_000);
        script.ask(hosts[2], Request::Snapshot(snapshot))
    }));
    script.wait(SECOND / 10);
    let light = script.ask(hosts[1], get("k"));
    script.wait(SECOND / 5);
    assert_eq!(script.answer(light).map(value), Some(None));
    script.wait(5 * SECOND);
    assert!(asked.iter().all(|it| matches!(script.answer(*it), Some(Reply::Snapshot(_)))));
    assert_eq!(takeovers(&script), before);
}

#[test]
fn a_second_leader_gives_way_after_a_pause_despite_a_lasting_backlog() {
    let mut script = Script::far_apart(1, SECOND / 50);
    script.wait(3 * SECOND);
    let hosts = script.replicas_first("any");
    // A snapshot waits three of its five seconds, even with a single leader.
    let (mut callers, mut sent, mut takeovers) = ([None; 150], 0, Vec::new());
    for second in 0..30 {
        for step in 0..50 {
            match (second, step) {
                (4, 0) => script.pause(hosts[0]),
                (4, 40) => script.resume(hosts[0]),
                _ => {}
            }
            for (caller, at) in callers.iter_mut().zip(hosts.iter().cycle()) {
                if caller.is_none_or(|asked| script.answer(asked).is_some()) {
                    sent += 1;
                    let mut snapshot = Snapshot::new(names(sent, 2));
                    snapshot.options.timeout_ms = Some(5_000);
                    *caller = Some(script.ask(*at, Request::Snapshot(snapshot)));
                }
            }
            script.wait(SECOND / 50);
        }
        takeovers.push(hosts.iter().map(|at| script.counters(*at).ledger_takeovers).sum::<u64>());
    }
    assert!(takeovers[5] > takeovers[3] && takeovers[20] == takeovers[29], "{takeovers:?}");
}

#[test]
fn gets_of_large_values_do_not_starve_a_snapshot() {
    let mut script = Script::far_apart(1, SECOND / 50);
    script.wait(3 * SECOND);
    let at = script.replicas_first("any")[0];
    assert!(is_stored(&script.request(at, put("k", &"v".repeat(500_000)))));
    script.wait(3 * SECOND);
    let mut snapshot = None;
    for round in 0..20 {
        // More than the budget of a batch, which takes 20 ms.
        (0..12).for_each(|_| _ = script.ask(at, get("k")));
        snapshot.get_or_insert_with(|| {
            script.ask(at, Request::Snapshot(Snapshot::new(names(round, 2))))
        });
        script.wait(SECOND / 50);
    }
    assert!(matches!(script.answer(snapshot.unwrap()), Some(Reply::Snapshot(_))));
}

#[test]
fn commits_of_deletes_wait_for_room_like_puts() {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.hold(Writes, a, &[b, c]);
    let asked = Vec::from_iter((1..=12).map(|set| {
        let delete = |name| CommitOperation::new(name, Some(Content::Tombstone));
        let operations = names(set, 1_000).into_iter().map(delete).collect();
        rig.ask(a, Request::Commit(Commit::new(operations, RequestId(set << 64))))
    }));
    let committed = |rig: &Rig| {
        asked
            .iter()
            .filter(|it| matches!(rig.script.answer(**it), Some(Reply::Committed(_))))
            .count()
    };
    assert_eq!(committed(&rig), 8, "they have filled 256 KiB");
    rig.script.release_messages();
    rig.wait_until("all commits", |rig| committed(rig) == 12);
}
