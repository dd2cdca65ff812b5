//! Two homes work at once, because they cannot reach each other.

use dynamo_checker::history::HostIndex;
use dynamo_simulator::script::Traffic::{Exchanges, Proposals, Votes};

use super::*;

/// a leads, and b will take over with its first request.
fn two_homes() -> (Rig, [HostIndex; 3]) {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.block(&[Exchanges]);
    rig.script.cut(a, b, true);
    (rig, [a, b, c])
}

#[test]
pub(crate) fn a_deposed_home_reads_the_write_of_its_rival() -> Verdict {
    let (mut rig, [a, b, c]) = two_homes();
    rig.write(b, create("k", "v"));
    assert_eq!(rig.holders("k"), [b, c]);
    rig.shows(a, "k", Some("v"))
}

#[test]
pub(crate) fn a_deposed_home_does_not_create_a_key_again() -> Verdict {
    let (mut rig, [a, b, c]) = two_homes();
    let winner = rig.write(b, create("k", "of b"));
    assert_eq!(rig.holders("k"), [b, c]);
    promised("the second create", rig.send(a, create("k", "of a")), lost_to(winner))
}

#[test]
pub(crate) fn an_adopted_entry_is_decided_again_before_it_counts() -> Verdict {
    let (mut rig, [a, b, c]) = two_homes();
    rig.lose(Proposals, a, &[c]);
    let first = rig.ask(a, create("k", "of a"));
    assert_eq!(rig.unfinished(), [a]);

    // c promises b's ballot, but only b has an entry under it. That entry outranks the one of a.
    rig.hold(Proposals, b, &[c]);
    let second = rig.ask(b, create("k", "of b"));
    rig.script.deliver_messages(b, c, Proposals);
    assert_eq!(rig.script.counters(b).ledger_rounds, 2);

    rig.allow(&[Proposals]);
    let winner = version(&rig.await_answer(first)).expect("a adopts its own entry");
    assert_eq!(rig.script.counters(a).ledger_ballots_outbid, 1);
    rig.script.release_messages();
    promised("the second create", rig.await_answer(second), lost_to(winner))
}

#[test]
fn an_outbid_home_learns_that_its_batch_has_won() -> Verdict {
    let (mut rig, [a, b, c]) = two_homes();
    rig.lose(Votes, c, &[a]);
    let asked = rig.ask(a, put("k", "first"));
    let read = rig.send(b, get("k"));
    assert_eq!(value(&read), Some("first"));
    rig.write(b, put("k", "second"));

    rig.allow(&[Votes]);
    let reply = rig.await_answer(asked);
    assert_eq!(rig.script.counters(a).ledger_ballots_outbid, 1);
    rig.shows(a, "k", Some("second"))?;
    promised("the version of the first put", version(&reply), version(&read))
}

#[test]
fn an_outbid_home_runs_a_lost_batch_again() {
    let (mut rig, [a, b, _]) = two_homes();
    for (count, at) in (1..=10).zip([b, a].into_iter().cycle()) {
        assert_eq!(outcome(&rig.send(at, increment("k"))), Outcome::Integer(count));
    }
    assert_eq!([a, b].map(|at| rig.script.counters(at).ledger_ballots_outbid), [5, 4]);
}

#[test]
fn two_homes_whose_proposals_alternate_both_make_progress() -> Verdict {
    let (mut rig, [a, b, c]) = two_homes();
    let asked = [b, a].map(|home| {
        rig.hold(Proposals, home, &[c]);
        rig.ask(home, increment("k"))
    });
    // Each takeover arrives before its rival has decided a batch.
    for home in [b, a].repeat(100) {
        rig.script.deliver_messages(home, c, Proposals);
        rig.script.wait(SECOND / 1000);
    }
    assert!(rig.script.counters(a).ledger_ballots_outbid > 0);
    let counts = asked.map(|asked| rig.script.answer(asked).map(outcome));
    promised("the answers after 200 rounds", counts, [1, 2].map(|n| Some(Outcome::Integer(n))))
}
