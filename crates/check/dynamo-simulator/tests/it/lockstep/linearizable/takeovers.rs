//! A home fails, and its successor must find every write that it has acknowledged.

use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::Traffic::{self, Exchanges, Proposals, Writes};

use super::*;

#[test]
pub(crate) fn a_successor_adopts_the_entry_that_its_own_replica_missed() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.decide_unpublished(a, c);
    rig.script.isolate(a, true);
    rig.allow(&[Proposals]);
    rig.shows(b, "k", Some("v"))
}

#[test]
pub(crate) fn a_vote_outlives_a_power_cut() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.decide_unpublished(a, c);
    rig.script.crash(c, Crash::PowerAtWorst);
    rig.script.wait(SECOND);
    rig.script.isolate(a, true);
    rig.allow(&[Proposals]);
    rig.shows(b, "k", Some("v"))
}

#[test]
fn an_entry_carries_the_unpublished_versions_of_the_one_before() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.decide_unpublished(a, c);
    rig.allow(&[Proposals]);
    rig.write(a, put("next", "w"));
    rig.script.isolate(a, true);
    rig.shows(b, "next", Some("w"))?;
    rig.shows(b, "k", Some("v"))
}

#[test]
fn a_successor_that_missed_a_publication_reads_from_a_majority() -> Verdict {
    let (mut rig, [a, b, _]) = Rig::new();
    let old = rig.write(a, put("k", "old"));
    rig.block(&[Exchanges]);
    rig.lose(Writes, a, &[b]);
    rig.write(a, put("k", "new"));
    rig.await_rest();
    assert!(rig.record(b, &name("k")).dots().eq([old]));
    rig.script.isolate(a, true);
    rig.shows(b, "k", Some("new"))?;
    assert_eq!(rig.script.counters(b).ledger_quorum_reads, 1);
    Ok(())
}

#[test]
pub(crate) fn a_restarted_home_outranks_the_entries_of_its_last_process() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.block(&[Exchanges, Writes]);
    rig.lose(Proposals, a, &[c]);
    rig.script.faults().held_disks.insert(a);
    rig.ask(a, create("k", "undecided"));
    rig.script.restart(a);
    rig.script.release_disks();
    assert_eq!(rig.unfinished(), [b]);

    // The new process needs fewer steps for its entry than the old one has taken.
    rig.allow(&[Proposals]);
    rig.lose(Proposals, a, &[b]);
    rig.write(a, create("k", "decided"));
    assert_eq!(rig.with_trace_of("undecided"), [b]);
    rig.script.isolate(a, true);
    rig.shows(b, "k", Some("decided"))
}

#[test]
fn an_entry_is_finished_without_a_request_after_all_nodes_restart() {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.decide_unpublished(a, c);
    rig.script.power_cut();
    rig.allow(&[Proposals, Writes]);
    rig.await_rest();
    assert_eq!(rig.holders("k"), [a, b, c]);
    assert_eq!([a, b, c].map(|at| rig.script.counters(at).linearizable_requests), [0; 3]);
}

#[test]
fn the_next_replica_finishes_an_entry_that_the_new_home_lacks() {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.decide_unpublished(a, c);
    rig.script.isolate(a, true);
    rig.allow(&[Proposals, Writes]);
    rig.wait_until("the rest of c", |rig| rig.unfinished() == [a]);
    assert_eq!(rig.holders("k"), [a, b, c]);
    assert_eq!([b, c].map(|at| rig.script.counters(at).ledger_takeovers), [0, 1]);
}

#[test]
fn a_lone_replica_keeps_its_versions_through_a_power_cut() -> Verdict {
    let (mut rig, [a]) = Rig::new();
    let first = rig.write(a, create("k", "v"));
    rig.script.crash(a, Crash::PowerAtWorst);
    rig.script.wait(SECOND);
    assert_eq!(rig.send(a, create("k", "w")), lost_to(first));
    assert!(rig.write(a, put("k", "w")).counter > first.counter);
    rig.shows(a, "k", Some("w"))
}

#[test]
fn a_home_that_is_reverted_with_its_memory_ends_at_its_first_round() {
    let (mut rig, [a, b, _]) = Rig::new();
    rig.script.take_snapshot(a);
    let winner = rig.write(b, create("k", "v"));
    rig.script.revert_to_snapshot(a);
    rig.script.await_start(a);
    rig.script.seen().sent.clear();
    let asked = rig.ask(a, create("k", "w"));
    assert!(
        rig.script.seen().sent.iter().any(|(.., message)| Traffic::of(message) == Some(Proposals))
    );
    // The client has lost its connection, and the counters are those of the next process.
    assert_eq!((rig.script.answer(asked), rig.script.counters(a).ledger_takeovers), (None, 0));
    assert_eq!(rig.send(b, patient(create("k", "w"))), lost_to(winner));
}

#[test]
fn requests_just_after_the_silent_death_of_their_home_succeed_within_a_second() {
    for request in [delete("k"), get("k")] {
        let (mut rig, [a, b, c]) = Rig::new();
        rig.delete(b, "k");
        rig.script.faults().silent_links.extend([(a, b), (a, c), (b, a), (c, a)]);
        rig.script.wait(SECOND / 10);
        let asked = rig.ask(b, request);
        rig.script.wait(SECOND * 7 / 10);
        let reply = rig.script.answer(asked);
        assert!(reply.is_some_and(|it| !matches!(it, Reply::Failed(_))), "{reply:?}");
    }
}
