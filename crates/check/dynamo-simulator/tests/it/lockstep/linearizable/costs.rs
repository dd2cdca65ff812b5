//! The rounds, syncs and bytes that requests take.

use dynamo_datatypes::Kind;
use dynamo_messages::Invalid;
use dynamo_simulator::script::Seen;
use dynamo_simulator::script::Traffic::{self, Proposals, Votes, Writes};
use dynamo_types::limits::LINEARIZABLE_VALUE_BYTES_MAX;
use dynamo_types::{Durability, Limits};

use super::*;

const ONE_ROUND: [Traffic; 4] = [Proposals, Proposals, Votes, Votes];

fn traffic(rig: &mut Rig) -> Vec<Traffic> {
    rig.script.seen().sent.iter().map(|(.., message)| Traffic::of(message).unwrap()).collect()
}

#[test]
fn a_write_takes_one_round_and_one_sync_also_while_publications_wait() {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.hold(Writes, a, &[b, c]);
    rig.hold(Votes, b, &[a]);
    rig.lose(Votes, c, &[a]);
    for key in ["k", "k", "other"] {
        *rig.script.seen() = Seen::default();
        let asked = rig.ask(a, put(key, "v"));
        assert_eq!(traffic(&mut rig), ONE_ROUND);
        assert_eq!(rig.script.seen().stores, [a, b, c].map(|at| (at, Durability::Synced)));
        assert_eq!(rig.script.answer(asked), None);
        // The answer needs no further store.
        rig.script.faults().held_disks.extend([a, b, c]);
        rig.script.deliver_messages(b, a, Votes);
        assert!(is_stored(rig.script.answer(asked).unwrap()));
        rig.script.release_disks();
        assert_eq!(rig.holders(key), [a]);
    }
}

#[test]
fn reads_and_failed_conditions_take_one_round_and_store_nothing() {
    let (mut rig, [a, ..]) = Rig::new::<3>();
    rig.write(a, put("k", "v"));
    for request in [get("k"), get("absent"), create("k", "w"), update("k", Command::Get)] {
        *rig.script.seen() = Seen::default();
        let reply = rig.send(a, request);
        assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
        assert_eq!(traffic(&mut rig), ONE_ROUND);
        assert_eq!(rig.script.seen().stores, []);
    }
}

#[test]
fn requests_that_arrive_during_a_round_share_the_next_one() {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.hold(Proposals, a, &[b, c]);
    rig.ask(a, get("k"));
    let rounds = rig.script.counters(a).ledger_rounds;
    let asked = [b, c, a, b, c].map(|at| rig.ask(at, create("k", "v")));
    rig.script.release_messages();
    let [winner, losers @ ..] = asked.map(|asked| rig.await_answer(asked));
    assert_eq!(losers, [version(&winner).unwrap(); 4].map(lost_to));
    assert_eq!(rig.script.counters(a).ledger_rounds, rounds + 1);
}

#[test]
fn typed_values_and_the_ledger_do_not_grow_with_updates() {
    let (mut rig, [a, b, c]) = Rig::new();
    let add = |member: String| update("set", Command::AddMembers { members: vec![member.into()] });
    rig.write(a, add("stays".into()));
    rig.script.cut(a, b, true);
    let [early, late] = [0..10, 10..110].map(|numbers| {
        for (number, home) in numbers.zip([b, a].into_iter().cycle()) {
            let member = format!("member {number}");
            rig.write(home, increment("counter"));
            rig.write(home, add(member.clone()));
            rig.write(
                home,
                update("set", Command::Remove { kind: Kind::Set, members: vec![member.into()] }),
            );
        }
        rig.script.object_bytes(c)
    });
    // Larger numbers take a few more bytes.
    assert!(late < early + 50, "{early} bytes have become {late}");
}

#[test]
fn values_of_the_largest_size_wait_for_room_and_survive_a_takeover() {
    let (mut rig, [a, b, c]) = Rig::with(|options| {
        options.limits = Limits { value_bytes_max: 4 << 20, ..Limits::default() };
        options.network.lane_bytes_per_second = Some(500_000_000);
    });
    rig.script.config().bytes_in_flight_max = 64 << 20;
    [a, b, c].into_iter().for_each(|at| rig.script.restart(at));
    rig.lead(a);
    let largest = |key: &str| key.repeat(LINEARIZABLE_VALUE_BYTES_MAX);
    let reply = rig.send(b, put("k", &(largest("k") + "!")));
    assert!(is_invalid(&reply, Invalid::ValueTooLarge), "{reply:?}");

    rig.hold(Writes, a, &[b, c]);
    rig.write(b, put("x", &largest("x")));
    let asked = rig.ask(c, put("y", &largest("y")));
    assert_eq!(rig.script.answer(asked), None, "an entry holds one such value");
    rig.script.deliver_messages(a, c, Writes);
    assert!(is_stored(&rig.await_answer(asked)));
    assert_eq!(["x", "y"].map(|key| rig.holders(key)), [vec![a, c], vec![a]]);
    rig.script.isolate(a, true);
    for key in ["x", "y"] {
        assert!(value(&rig.send(c, get(key))) == Some(&largest(key)), "{key} differs");
    }
}
