//! A replica loses a vote with its disk or with a row. No later majority may rely on its memory.

use dynamo_checker::history::HostIndex;
use dynamo_protocol::{Column, StoreWrite, rows};
use dynamo_simulator::script::Traffic::{
    self, Configurations, Exchanges, Proposals, Reconfigurations, Writes,
};
use dynamo_simulator::script::{join, leave, remove};
use dynamo_types::{PartitionCount, Position, Replication};

use super::rig::ledger_name;
use super::*;
use crate::steps::committed;

fn lose_disk(rig: &mut Rig, at: HostIndex) {
    rig.script.lose_disk(at);
    rig.script.wait(SECOND / 100);
}

fn damage_ledger(rig: &mut Rig, at: HostIndex) {
    assert!(rig.script.damage_row(at, Column::Objects, rows::object_key(&ledger_name())));
    rig.wait_until("the scrub", |rig| rig.script.counters(at).rows_damaged > 0);
}

#[track_caller]
fn await_voting(rig: &mut Rig, at: HostIndex) {
    rig.wait_until("the next epoch", |rig| rig.script.node(at).forgotten_promises().count() == 0);
}

/// Ends all losses and cuts. Once it is refilled, the replica shows the write with any one other node.
fn shows_after_refill(rig: &mut Rig, refilled: HostIndex, without: HostIndex) -> Verdict {
    rig.script.faults().lost_messages.clear();
    rig.script.isolate(without, false);
    rig.wait_until("the refill", |rig| rig.script.incomplete_partitions(refilled) == 0);
    rig.script.isolate(without, true);
    rig.shows(refilled, "k", Some("v"))
}

#[test]
fn an_empty_disk_makes_no_majority_with_a_replica_that_missed_the_vote() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.decide_unpublished(a, c);
    lose_disk(&mut rig, c);
    await_voting(&mut rig, c);
    assert_eq!((rig.unfinished(), rig.script.incomplete_partitions(c)), (vec![a], 1));
    rig.script.isolate(a, true);
    rig.allow(&[Proposals]);
    rig.shows_or_refuses(b, "k", "v")?;
    shows_after_refill(&mut rig, c, a)
}

#[test]
fn a_round_that_counts_the_vote_of_a_lost_disk_is_not_forgotten() -> Verdict {
    a_round_outlasts_the_refill(lose_disk)
}

#[test]
fn a_round_that_counts_the_vote_of_a_damaged_ledger_is_not_forgotten() -> Verdict {
    a_round_outlasts_the_refill(damage_ledger)
}

#[test]
fn a_restart_does_not_hide_that_a_ledger_was_damaged() -> Verdict {
    a_round_outlasts_the_refill(|rig, at| {
        let sent = rig.script.seen().sent.iter();
        let mut proposals =
            sent.filter(|(_, to, message)| *to == at && Traffic::of(message) == Some(Proposals));
        let (home, _, earlier) = proposals.nth_back(1).unwrap().clone();
        assert!(rig.script.damage_row(at, Column::Objects, rows::object_key(&ledger_name())));
        rig.script.restart(at);
        // A late proposal meets the corrupt row, and replaces it.
        rig.script.receive(at, home, earlier);
        assert_eq!(rig.script.counters(at).rows_damaged, 1);
        assert!(!rig.record(at, &ledger_name()).is_empty());
        rig.script.restart(at);
        assert_eq!(rig.script.next_set(at, PARTITION), None);
    })
}

/// c votes, loses its vote, and asks a and b for a refill. Only then does the vote of b end the round.
fn a_round_outlasts_the_refill(lose_vote: fn(&mut Rig, HostIndex)) -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.block(&[Configurations, Exchanges, Reconfigurations, Writes]);
    rig.hold(Proposals, a, &[b]);
    let is_record =
        |write: &StoreWrite| matches!(write, StoreWrite::Put { column: Column::Objects, .. });
    rig.script.faults().refused_writes.insert(a, is_record);
    let options = Options { timeout_ms: Some(60_000), ..Options::default() };
    let asked = rig.ask(a, with_options(options, create("k", "v")));
    assert_eq!(rig.unfinished(), [c]);

    lose_vote(&mut rig, c);
    let sessions = rig.script.node(c).anti_entropy().sessions_begun;
    rig.allow(&[Exchanges]);
    rig.script.wait(20 * SECOND);
    assert!(rig.script.node(c).anti_entropy().sessions_begun >= sessions + 2);
    rig.block(&[Exchanges, Proposals]);
    rig.script.deliver_messages(a, b, Proposals);
    assert!(is_stored(rig.script.answer(asked).unwrap()));
    assert_eq!((rig.unfinished(), rig.holders("k")), (vec![b], vec![]));

    rig.script.restart(a);
    rig.script.faults().refused_writes.clear();
    rig.script.release_messages();
    rig.allow(&[Configurations, Reconfigurations]);
    await_voting(&mut rig, c);
    rig.script.await_start(a);
    rig.script.isolate(b, true);
    rig.allow(&[Proposals]);
    rig.shows_or_refuses(a, "k", "v")?;
    shows_after_refill(&mut rig, c, b)
}

#[test]
fn a_refill_gets_a_lost_vote_from_the_successor_of_the_other_voter() -> Verdict {
    let (mut rig, [a, b, c, j]) = Rig::new();
    rig.decide_unpublished(a, b);
    lose_disk(&mut rig, b);
    await_voting(&mut rig, b);
    exchange(&mut rig, b, c);
    assert_eq!(rig.script.incomplete_partitions(b), 1, "b still waits for a");

    // j asks c before it has the entry, so c does not get it.
    committed(&rig.script.change(a, &[join(j), leave(a)]));
    exchange(&mut rig, j, c);
    exchange(&mut rig, j, a);
    rig.wait_until("the transfer", |rig| rig.knows_as_replica(c, j));
    committed(&rig.script.change(c, &[remove(a)]));
    rig.script.isolate(a, true);
    rig.wait_until("the next epoch", |rig| rig.script.next_set(b, PARTITION).is_none());
    assert_eq!(rig.unfinished(), [a, j]);

    rig.script.isolate(j, true);
    rig.allow(&[Proposals]);
    rig.shows_or_refuses(c, "k", "v")?;
    shows_after_refill(&mut rig, b, j)
}

/// Lets an incomplete copy exchange with one node.
#[track_caller]
fn exchange(rig: &mut Rig, at: HostIndex, with: HostIndex) {
    let before = rig.script.node(at).anti_entropy().exchanges;
    // An empty copy has one exchange at a time, so it must not wait for another node.
    rig.script.isolate(at, true);
    rig.allow_between(Exchanges, at, with);
    rig.script.cut(at, with, false);
    rig.wait_until("the exchange", |rig| rig.script.node(at).anti_entropy().exchanges > before);
    rig.block(&[Exchanges]);
    rig.script.isolate(at, false);
}

#[test]
fn a_home_whose_row_is_damaged_does_not_take_the_key_for_absent() {
    let (mut rig, [a, ..]) = Rig::new::<3>();
    let winner = rig.write(a, create("k", "v"));
    rig.await_rest();
    assert!(rig.script.damage_row(a, Column::Objects, rows::object_key(&name("k"))));
    assert_eq!(rig.send(a, create("k", "w")), lost_to(winner));
    assert!(rig.script.counters(a).rows_damaged > 0);
}

#[test]
fn replicas_with_damaged_ledgers_take_ordinary_puts_and_need_no_force() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.write(a, create("k", "v"));
    rig.await_rest();
    rig.block(&[Reconfigurations]);
    damage_ledger(&mut rig, b);
    damage_ledger(&mut rig, c);
    let all = Options { w: Some(3), ..Options::default() };
    assert!(is_stored(&rig.script.mutate(b, "cart", Some("milk"), &[], all)));

    rig.allow(&[Reconfigurations]);
    rig.wait_until("the refills", |rig| {
        [b, c].iter().all(|at| rig.script.incomplete_partitions(*at) == 0)
    });
    assert!(rig.script.disk(b).peek(Column::Meta, &rows::lost_votes_key(PARTITION)).is_none());
    rig.script.isolate(a, true);
    rig.shows(b, "k", Some("v"))
}

#[test]
fn a_dead_replica_is_replaced_although_a_source_loses_its_ledger_during_the_transfer() -> Verdict {
    let (mut rig, [a, b, c, j]) = Rig::new();
    rig.write(a, create("k", "v"));
    rig.await_rest();
    rig.script.isolate(c, true);
    rig.script.wait(10 * SECOND);
    rig.block(&[Exchanges]);
    committed(&rig.script.change(a, &[join(j), remove(c)]));
    rig.wait_until("the fence", |rig| rig.script.next_set(b, PARTITION).is_some());
    damage_ledger(&mut rig, b);

    rig.allow(&[Exchanges]);
    rig.script.await_rest_of(&[a, b, j], 3 * MINUTE);
    rig.script.isolate(a, true);
    rig.shows(j, "k", Some("v"))
}

#[test]
fn an_old_disk_has_no_vote_until_a_majority_has_checked_it() -> Verdict {
    let (mut rig, [a, b, c, d, e]) = Rig::with(|options| {
        (options.founders, options.replication) = (5, Replication::new(5).unwrap());
    });
    rig.lead(a);
    rig.script.wait(MINUTE);
    rig.script.back_up(c);
    rig.block(&[Exchanges]);
    rig.script.faults().held_reports.insert((c, e));
    rig.lose(Proposals, a, &[d, e]);
    rig.lose(Writes, a, &[d, e]);
    rig.write(a, create("k", "v"));
    rig.script.wait(MINUTE);

    // d would notice the old disk, but only e reaches c.
    rig.script.split(&[a, b], true);
    rig.script.cut(c, d, true);
    rig.script.restore(c);
    rig.script.wait(10 * SECOND);
    assert_eq!(rig.script.rollbacks_noticed(), 0);
    rig.shows_or_refuses(e, "k", "v")
}

#[test]
fn history_101_an_old_disk_that_one_partition_reveals_votes_in_none() {
    let (mut rig, [a, b, c]) = Rig::with(|options| {
        options.partitions = PartitionCount::new(4).unwrap();
    });
    let of_lock = PartitionCount::new(4).unwrap().partition_of(Position::of_object(&name("k")));
    let keys = ["p", "q", "r", "s", "t", "u"];
    let busy = keys.into_iter().find(|key| rig.script.partition_of(key) != of_lock).unwrap();
    rig.script.back_up(b);
    rig.script.write(b, busy, "v", &[]);
    rig.script.wait(MINUTE);
    rig.script.isolate(c, true);
    let holder = rig.write(a, patient(create("k", "ada")));

    rig.script.isolate(a, true);
    rig.script.restore(b);
    rig.script.cut(b, c, false);
    rig.script.wait(10 * SECOND);
    assert_eq!(rig.script.counters(b).rollbacks_noticed, 1);
    let rival = rig.send(c, create("k", "bob"));
    assert!(matches!(rival, Reply::Failed(_)), "{rival:?}");

    rig.script.isolate(a, false);
    rig.wait_until("the refill", |rig| rig.script.incomplete_partitions(b) == 0);
    rig.script.isolate(a, true);
    assert_eq!(rig.send(c, patient(create("k", "bob"))), lost_to(holder));
}

#[test]
fn a_lone_replica_forgets_deleted_keys_after_it_has_lost_a_row() -> Verdict {
    let (mut rig, [a]) = Rig::new();
    let lost = rig.write(a, put("k", "v"));
    rig.await_rest();
    assert!(rig.script.damage_row(a, Column::Objects, rows::object_key(&name("k"))));
    rig.wait_until("the scrub", |rig| rig.script.counters(a).rows_damaged > 0);
    rig.wait_until("the new hash tree", |rig| rig.script.incomplete_partitions(a) == 0);
    assert!(rig.write(a, put("short-lived", "v")).counter > lost.counter);
    rig.delete(a, "short-lived");
    rig.script.wait(MINUTE);
    promised("the disks that know the key", rig.with_trace_of("short-lived"), vec![])
}

#[test]
fn a_home_with_an_old_ledger_uses_no_number_that_its_clock_has() {
    let (mut rig, [a]) = Rig::new();
    rig.lead(a);
    let old = rig
        .script
        .disk(a)
        .peek(Column::Objects, &rows::object_key(&ledger_name()))
        .unwrap()
        .clone();
    let used = rig.write(a, put("k", "v"));
    rig.await_rest();
    rig.script.plant_row(a, &ledger_name(), old);
    rig.script.restart(a);
    assert!(rig.write(a, put("other", "v")).counter > used.counter);
}

#[test]
fn one_of_two_replicas_is_refilled_and_votes_again() {
    for lose_vote in [lose_disk, damage_ledger] {
        let (mut rig, [a, b]) = Rig::new();
        let winner = rig.write(b, create("k", "v"));
        lose_vote(&mut rig, a);
        assert_eq!(rig.send(b, patient(create("k", "w"))), lost_to(winner));
        assert!(rig.write(b, put("k", "w")).counter > winner.counter);
    }
}
