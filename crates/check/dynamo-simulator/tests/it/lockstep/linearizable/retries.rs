//! A write takes effect once, although its answer is lost.

use dynamo_messages::Invalid;
use dynamo_simulator::script::Traffic::{Exchanges, Replies, Writes};

use super::*;
use crate::lockstep::HOUR;

fn retry_of(request: &Request) -> Request {
    let (mut request, extras) = request.clone().into_parts();
    let (Request::Mutate(Mutation { retry, .. }) | Request::Update(Update { retry, .. })) =
        &mut request
    else {
        panic!("{request:?} has no request id")
    };
    *retry = true;
    request.with(extras)
}

#[test]
fn a_write_in_doubt_goes_to_no_second_home() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.block(&[Exchanges]);
    // Without the publication, b could not recognise the request.
    rig.lose(Writes, a, &[b]);
    rig.lose(Replies, a, &[c]);
    let asked = rig.ask(c, put("k", "first"));
    assert_eq!(value(&rig.send(a, get("k"))), Some("first"));
    rig.write(a, put("k", "second"));
    let reply = rig.await_answer(asked);
    rig.shows(a, "k", Some("second"))?;
    assert!(is_unknown(&reply), "{reply:?}");
    Ok(())
}

#[test]
fn a_read_goes_to_the_next_home_if_the_first_is_silent() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.write(a, put("k", "v"));
    rig.lose(Replies, a, &[c]);
    rig.shows(c, "k", Some("v"))?;
    assert_eq!(rig.script.counters(b).ledger_takeovers, 1);
    Ok(())
}

#[test]
fn a_retry_gets_its_first_result_at_every_node_and_after_a_restart() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    let request = rig.identified(create("k", "first"));
    let first = rig.write(a, request.clone());
    assert_eq!(rig.write(b, retry_of(&request)), first);
    rig.write(a, put("k", "second"));
    assert_eq!(rig.write(c, retry_of(&request)), first);
    rig.await_rest();
    rig.script.power_cut();
    rig.script.wait(SECOND);
    assert_eq!(rig.write(a, retry_of(&request)), first);
    rig.shows(a, "k", Some("second"))
}

#[test]
fn another_home_recognises_a_retry_that_its_replica_has_missed() -> Verdict {
    for is_published in [false, true] {
        let (mut rig, [a, b, c]) = Rig::new();
        rig.block(&[Exchanges, Writes]);
        if is_published {
            rig.allow_between(Writes, a, c);
        }
        let request = rig.identified(create("k", "first"));
        let first = rig.write(a, request.clone());
        rig.write(a, put("k", "second"));
        assert_eq!(rig.holders("k"), if is_published { vec![a, c] } else { vec![a] });
        rig.script.isolate(a, true);
        assert_eq!(rig.write(b, retry_of(&request)), first);
        rig.shows(b, "k", Some("second"))?;
    }
    Ok(())
}

#[test]
fn a_retried_delete_spares_a_later_value() -> Verdict {
    let (mut rig, [a, b, _]) = Rig::new();
    let request = rig.identified(delete("k"));
    assert!(is_stored(&rig.send(a, request.clone())));
    rig.write(a, create("k", "v"));
    assert!(is_stored(&rig.send(b, retry_of(&request))));
    rig.shows(a, "k", Some("v"))
}

#[test]
fn a_retried_increment_counts_once() {
    let (mut rig, [a, b, _]) = Rig::new();
    let request = rig.identified(increment("k"));
    // Both attempts are in the home's first batch.
    for asked in rig.script.ask_together(a, [request.clone(), retry_of(&request)]) {
        assert_eq!(outcome(&rig.await_answer(asked)), Outcome::Integer(1));
    }
    rig.script.isolate(a, true);
    assert_eq!(outcome(&rig.send(b, retry_of(&request))), Outcome::Integer(1));
    assert_eq!(outcome(&rig.send(b, increment("k"))), Outcome::Integer(2));
}

/// A counter that hands out unique numbers must not give one of them to two clients.
#[test]
fn a_retried_increment_does_not_get_the_result_of_a_later_one() {
    let (mut rig, [a, ..]) = Rig::new::<3>();
    let request = rig.identified(increment("k"));
    rig.write(a, request.clone());
    assert_eq!(outcome(&rig.send(a, increment("k"))), Outcome::Integer(2));
    assert_eq!(outcome(&rig.send(a, retry_of(&request))), Outcome::Integer(1));
    assert_eq!(outcome(&rig.send(a, increment("k"))), Outcome::Integer(3));
}

#[test]
fn a_request_id_with_another_value_or_condition_is_refused() -> Verdict {
    let (mut rig, [a, b, _]) = Rig::new();
    let put = |value| Request::Mutate(Mutation { request: RequestId(7), ..mutation("k", value) });
    rig.write(a, put("v"));
    for other in [put("w"), only_if(Precondition::Present, put("v"))] {
        let reply = rig.send(b, retry_of(&other));
        assert!(is_invalid(&reply, Invalid::RequestIdReused), "{reply:?}");
    }
    rig.shows(a, "k", Some("v"))
}

#[test]
fn a_retry_without_a_majority_does_not_deny_its_first_attempt() {
    let (mut rig, [a, b, _]) = Rig::new();
    let request = rig.identified(put("k", "v"));
    rig.write(a, request.clone());
    rig.script.isolate(b, true);
    let reply = rig.send(b, retry_of(&request));
    assert!(is_unknown(&reply), "{reply:?}");
}

#[test]
fn history_134_the_retry_of_a_loser_is_told_that_it_has_lost() {
    let (mut rig, [a, b, _]) = Rig::new();
    let only_if = Some(dynamo_datatypes::Presence::Absent);
    let claim = Command::Set { value: "1".into(), expiry: None, only_if, returns_old: false };
    let commands = vec![claim, Command::expire(Expiry::After(MINUTE))];
    let Request::Update(update) = increment("k") else { unreachable!() };
    let claim = Request::Update(Update::new(update.name, commands, NEW_ID));
    let [winner, loser] = [(); 2].map(|()| rig.identified(claim.clone()));
    for (request, has_won) in [(&winner, true), (&loser, false), (&retry_of(&loser), false)] {
        let reply = rig.send(b, request.clone()).into_parts().0;
        assert!(matches!(&reply, Reply::Updated(it) if it.outcomes[0] == Outcome::Flag(has_won)));
    }
    assert_eq!(rig.script.counters(a).retries_recognised, 1);
}

#[test]
fn a_renewal_treats_retries_and_contexts_as_a_put_does() {
    let (mut rig, [a, b, _]) = Rig::new();
    let renewal = |contexts: Vec<String>, condition| {
        let mut extras = RequestExtras::default();
        (extras.expiry, extras.condition) = (Some(Expiry::After(HOUR)), condition);
        let content = Content::Tombstone;
        Request::Mutate(Mutation { contexts, content, ..mutation("k", "") }).with(extras)
    };
    let mut brief = RequestExtras::default();
    brief.expiry = Some(Expiry::After(MINUTE));
    let Reply::Stored { context, .. } = rig.send(a, put("k", "former").with(brief)).into_parts().0
    else {
        panic!("a put is stored")
    };
    let held = rig.write(a, put("k", "present").with(brief));
    let reply = rig.send(b, renewal(vec![context], None));
    assert_eq!(reply, Reply::ConditionFailed { current: Some(held) });
    let request = rig.identified(renewal(Vec::new(), Some(Precondition::Version(held))));
    let renewed = rig.write(b, request.clone());
    assert_ne!(renewed, held);
    assert_eq!(rig.write(a, retry_of(&request)), renewed);
}
