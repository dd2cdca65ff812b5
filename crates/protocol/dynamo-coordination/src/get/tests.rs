//! Tests of gets: which nodes are asked, when the client is answered, and which replicas are named
//! as stale.

use alloc::vec;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use dynamo_types::{ActorId, RequestId};
use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Sibling};

use super::values::{FAR_VALUES_DELAY, NEAR_INLINE_VALUE_BYTES};
use super::*;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

fn plan(needed: u8, at_once: u8) -> GetPlan {
    GetPlan {
        replicas: vec![A, B, C],
        fallbacks: Vec::new(),
        needed,
        at_once,
        hedge_delay: Duration::from_millis(5),
        stand_in_at: Instant(500_000_000),
        deadline: Instant(2_000_000_000),
        repair_wait: Duration::from_millis(100),
        values: true,
    }
}

fn get(needed: u8) -> Get {
    Get::new(plan(needed, needed), Instant::ZERO)
}

/// A record with these versions of one actor. Its context covers all versions up to the last.
fn record(counters: &[u64], value: &'static [u8]) -> Record {
    let mut context = DotSet::new();
    context.insert_interval(ActorId(9), 0, *counters.last().expect("a version"));
    let siblings = counters.iter().map(|counter| Sibling {
        dot: Dot::new(ActorId(9), *counter),
        hlc: Hlc(*counter),
        content: Content::Value { bytes: Bytes::from_static(value), content_type: Bytes::new() },
        expires_at: None,
        request: RequestId(u128::from(*counter)),
        digest: BodyDigest(0),
    });
    Record::from_parts(context, Hlc(9), siblings.collect()).expect("a sound record")
}

fn whole(record: Record) -> ReadOutcome {
    ReadOutcome::Piece { record, without_values: false, at: PiecePlace::ONLY }
}

fn answer(get: &mut Get, from: NodeId, outcome: ReadOutcome) -> Vec<GetEffect> {
    get.handle(Instant(1_000), GetEvent::Answered { from, outcome });
    effects(get)
}

fn effects(get: &mut Get) -> Vec<GetEffect> {
    core::iter::from_fn(|| get.poll_effect()).collect()
}

fn asks(effects: &[GetEffect]) -> Vec<NodeId> {
    let asked = effects.iter().filter_map(|effect| match effect {
        GetEffect::Ask { node, .. } => Some(*node),
        GetEffect::WantHedge
        | GetEffect::Vet { .. }
        | GetEffect::Answer { .. }
        | GetEffect::Failed { .. }
        | GetEffect::Differed { .. } => None,
    });
    asked.collect()
}

#[test]
fn the_best_r_are_asked_and_the_first_for_everything() {
    let mut get = get(2);
    let asked = effects(&mut get);
    assert_eq!(
        asked,
        [
            GetEffect::Ask { node: A, value_bytes_max: u32::MAX },
            GetEffect::Ask { node: B, value_bytes_max: NEAR_INLINE_VALUE_BYTES },
        ]
    );
}

#[test]
fn equal_answers_reach_the_client_at_once_and_need_no_repair() {
    let mut get = get(2);
    effects(&mut get);
    assert_eq!(answer(&mut get, B, whole(record(&[1], b"v"))), []);
    let told = answer(&mut get, A, whole(record(&[1], b"v")));
    assert_eq!(told, [GetEffect::Answer { record: record(&[1], b"v"), fastest: B }]);
    assert!(get.is_done(), "nobody else was asked, and nobody is behind");
}

#[test]
fn different_answers_are_merged_and_named_after_the_client_was_told() {
    let mut get = get(2);
    effects(&mut get);
    answer(&mut get, A, whole(record(&[1], b"v")));
    let vet = answer(&mut get, B, whole(record(&[2], b"v")));
    assert_eq!(vet, [GetEffect::Vet { node: A, dots: vec![Dot::new(ActorId(9), 2)] }]);
    let told = vetted(&mut get, A, Vec::new());
    assert!(
        matches!(&told[0], GetEffect::Answer { record: merged, .. } if *merged == record(&[2], b"v"))
    );
    assert!(matches!(&told[1], GetEffect::Differed { answers, .. } if answers.len() == 2));
}

#[test]
fn a_late_answer_within_the_wait_is_compared_too() {
    let mut get = Get::new(plan(1, 2), Instant::ZERO);
    effects(&mut get);
    let told = answer(&mut get, A, whole(record(&[2], b"v")));
    assert!(matches!(told[..], [GetEffect::Answer { .. }]));
    let late = answer(&mut get, B, ReadOutcome::Missing);
    assert!(matches!(late[..], [GetEffect::Differed { .. }]), "{late:?}");
}

#[test]
fn missing_everywhere_is_an_answer() {
    let mut get = get(2);
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    let told = answer(&mut get, B, ReadOutcome::Missing);
    assert_eq!(told, [GetEffect::Answer { record: Record::new(), fastest: A }]);
}

#[test]
fn an_unsure_replica_does_not_count_and_is_replaced() {
    let mut get = get(2);
    effects(&mut get);
    assert_eq!(asks(&answer(&mut get, A, ReadOutcome::Unsure)), [C]);
    answer(&mut get, B, ReadOutcome::Missing);
    let failed = answer(&mut get, C, ReadOutcome::Overloaded);
    assert_eq!(failed, [GetEffect::Failed { reached: 1, needed: 2 }]);
}

#[test]
fn a_replica_with_a_damaged_row_is_named_as_lacking_everything() {
    let mut get = get(2);
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Unsure);
    answer(&mut get, B, whole(record(&[2], b"v")));
    let told = answer(&mut get, C, whole(record(&[2], b"v")));
    assert!(matches!(told[0], GetEffect::Answer { .. }), "{told:?}");
    assert!(
        matches!(&told[1], GetEffect::Differed { answers, .. } if answers.contains(&(A, Record::new()))),
        "{told:?}"
    );
}

#[test]
fn a_get_that_fails_for_a_damaged_row_still_repairs_it() {
    let mut get = get(3);
    effects(&mut get);
    answer(&mut get, B, whole(record(&[2], b"v")));
    answer(&mut get, C, whole(record(&[2], b"v")));
    let told = answer(&mut get, A, ReadOutcome::Unsure);
    assert!(
        matches!(&told[..], [GetEffect::Failed { .. }, GetEffect::Differed { .. }]),
        "{told:?}"
    );
}

#[test]
fn a_lost_replica_is_replaced_and_the_last_loss_fails_the_get() {
    let mut get = get(2);
    effects(&mut get);
    get.handle(Instant(1), GetEvent::Lost { node: A });
    assert_eq!(asks(&effects(&mut get)), [C]);
    get.handle(Instant(2), GetEvent::Lost { node: C });
    assert_eq!(effects(&mut get), [GetEffect::Failed { reached: 0, needed: 2 }]);
}

#[test]
fn a_slow_answer_wants_a_hedge_once() {
    let mut get = get(1);
    effects(&mut get);
    let due = get.poll_timeout().expect("a timer");
    get.handle_timeout(due);
    assert_eq!(effects(&mut get), [GetEffect::WantHedge]);
    get.handle(due, GetEvent::HedgeGranted);
    assert_eq!(asks(&effects(&mut get)), [B]);
    let due = get.poll_timeout().expect("a timer");
    assert_eq!(due, Instant(500_000_000), "silence is not taken for an answer until the deadline");
    get.handle_timeout(due);
    assert_eq!(asks(&effects(&mut get)), [C]);
    assert_eq!(get.poll_timeout(), Some(Instant(2_000_000_000)), "only the deadline is left");
}

#[test]
fn the_deadline_says_how_many_answered() {
    let mut get = get(3);
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    get.handle_timeout(Instant(2_000_000_000));
    assert_eq!(effects(&mut get), [GetEffect::Failed { reached: 1, needed: 3 }]);
}

#[test]
fn a_value_that_was_left_out_everywhere_is_fetched_before_the_answer() {
    let bare = |outcome: Record| ReadOutcome::Piece {
        record: outcome.without_values(),
        without_values: true,
        at: PiecePlace::ONLY,
    };
    let mut get = get(2);
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    let fetch = answer(&mut get, B, bare(record(&[1], b"long")));
    assert_eq!(fetch, [GetEffect::Ask { node: B, value_bytes_max: u32::MAX }]);
    let vet = answer(&mut get, B, whole(record(&[1], b"long")));
    assert!(matches!(vet[..], [GetEffect::Vet { node: A, .. }]), "{vet:?}");
    let told = vetted(&mut get, A, Vec::new());
    assert!(matches!(&told[0], GetEffect::Answer { record: r, .. } if *r == record(&[1], b"long")));
}

#[test]
fn a_record_in_pieces_counts_when_all_have_come() {
    let mut get = get(1);
    effects(&mut get);
    let both = record(&[1, 2], b"v");
    let mut pieces = both.pieces();
    let piece = |record, place| {
        let at = PiecePlace::new(place, 2).expect("one of two");
        ReadOutcome::Piece { record, without_values: false, at }
    };
    let first = pieces.next().expect("two siblings");
    let second = pieces.next().expect("two siblings");
    assert_eq!(answer(&mut get, A, piece(second.clone(), 1)), [], "the first was overtaken");
    assert_eq!(answer(&mut get, A, piece(second, 1)), [], "twice the same is one");
    let told = answer(&mut get, A, piece(first, 0));
    assert!(matches!(&told[0], GetEffect::Answer { record, .. } if *record == both));
}

#[test]
fn newer_settings_may_ask_for_more_answers() {
    let mut get = get(1);
    effects(&mut get);
    get.handle(Instant(1), GetEvent::Needed(2));
    assert_eq!(asks(&effects(&mut get)), [B]);
    assert_eq!(answer(&mut get, A, ReadOutcome::Missing), []);
    assert!(!answer(&mut get, B, ReadOutcome::Missing).is_empty());
}

#[test]
fn the_second_answer_of_one_replica_does_not_count_twice() {
    let mut get = get(2);
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    assert_eq!(answer(&mut get, A, ReadOutcome::Missing), []);
}

#[test]
fn a_replica_that_cannot_send_its_values_is_not_asked_for_them_again() {
    let mut get = get(2);
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    let bare = ReadOutcome::Piece {
        record: record(&[1], b"v").without_values(),
        without_values: true,
        at: PiecePlace::ONLY,
    };
    assert_eq!(asks(&answer(&mut get, B, bare)), [B], "its value is wanted");
    assert_eq!(asks(&answer(&mut get, B, ReadOutcome::Overloaded)), [C], "another one is asked");
    answer(&mut get, C, whole(record(&[1], b"v")));
    let last = vetted(&mut get, A, Vec::new());
    assert!(matches!(last.first(), Some(GetEffect::Answer { .. })), "{last:?}");
}

const F: NodeId = NodeId(8);
const G: NodeId = NodeId(9);

/// A get with r=2 that can reach only A of the replicas, and two fallbacks.
fn sloppy() -> Get {
    let fallbacks = vec![F, G];
    Get::new(GetPlan { replicas: vec![A], fallbacks, ..plan(2, 2) }, Instant::ZERO)
}

/// A get with r=2 that asks all three replicas at once, and has two fallbacks.
fn watchful() -> Get {
    Get::new(GetPlan { fallbacks: vec![F, G], ..plan(2, 3) }, Instant::ZERO)
}

fn lost(get: &mut Get, node: NodeId) -> Vec<GetEffect> {
    get.handle(Instant(1_000), GetEvent::Lost { node });
    effects(get)
}

fn vetted(get: &mut Get, from: NodeId, collected: Vec<Dot>) -> Vec<GetEffect> {
    get.handle(Instant(2_000), GetEvent::Vetted { from, collected });
    effects(get)
}

fn answered(effects: &[GetEffect]) -> Option<&Record> {
    effects.iter().find_map(|effect| match effect {
        GetEffect::Answer { record, .. } => Some(record),
        _ => None,
    })
}

#[test]
fn a_replica_that_is_lost_is_stood_in_for_once_too_few_are_left() {
    let mut get = watchful();
    assert_eq!(asks(&effects(&mut get)), [A, B, C]);
    assert_eq!(lost(&mut get, C), [], "two may still answer");
    assert_eq!(asks(&lost(&mut get, B)), [F]);
    assert_eq!(asks(&answer(&mut get, F, ReadOutcome::NoHint)), [G]);
    answer(&mut get, A, whole(record(&[1], b"v")));
    let told = answer(&mut get, G, whole(record(&[1], b"v")));
    assert_eq!(answered(&told), Some(&record(&[1], b"v")));
}

#[test]
fn replicas_that_stay_silent_are_stood_in_for_after_a_while() {
    let mut get = watchful();
    effects(&mut get);
    answer(&mut get, A, whole(record(&[1], b"v")));
    get.handle_timeout(get.poll_timeout().unwrap());
    assert_eq!(effects(&mut get), [], "no replica is left for a hedge");
    let at = get.poll_timeout().unwrap();
    assert_eq!(at, Instant(500_000_000));
    get.handle_timeout(at);
    assert_eq!(asks(&effects(&mut get)), [F]);
    assert_eq!(asks(&answer(&mut get, F, ReadOutcome::NoHint)), [G], "F has not helped");
    let told = answer(&mut get, G, whole(record(&[1], b"v")));
    assert_eq!(answered(&told), Some(&record(&[1], b"v")));
}

#[test]
fn silence_beyond_the_last_fallback_ends_with_the_deadline() {
    let mut get = watchful();
    effects(&mut get);
    get.handle_timeout(Instant(5_000_000));
    get.handle_timeout(Instant(500_000_000));
    assert_eq!(asks(&effects(&mut get)), [F, G]);
    assert_eq!(get.poll_timeout(), Some(Instant(2_000_000_000)));
    get.handle_timeout(Instant(2_000_000_000));
    assert_eq!(effects(&mut get), [GetEffect::Failed { reached: 0, needed: 2 }]);
}

#[test]
fn notfound_needs_a_replica() {
    let mut get = sloppy();
    assert_eq!(asks(&effects(&mut get)), [A, F]);
    assert_eq!(answer(&mut get, A, ReadOutcome::Missing), []);
    let next = answer(&mut get, F, ReadOutcome::NoHint);
    assert_eq!(asks(&next), [G], "that F has no hint says nothing");
    let end = answer(&mut get, G, ReadOutcome::Missing);
    assert_eq!(end, [GetEffect::Failed { reached: 1, needed: 2 }]);
}

#[test]
fn a_hint_counts_once_a_replica_was_asked_whether_it_is_collected() {
    let mut get = sloppy();
    effects(&mut get);
    let hinted = record(&[1], b"hinted");
    answer(&mut get, A, ReadOutcome::Missing);
    let vet = answer(&mut get, F, whole(hinted.clone()));
    let dots = vec![Dot::new(ActorId(9), 1)];
    assert_eq!(vet, [GetEffect::Vet { node: A, dots }]);
    assert_eq!(answered(&vetted(&mut get, A, Vec::new())), Some(&hinted));
}

#[test]
fn history_13_a_hint_of_what_was_deleted_and_collected_is_not_shown() {
    let mut get = sloppy();
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    answer(&mut get, F, whole(record(&[1], b"deleted")));
    let again = vetted(&mut get, A, vec![Dot::new(ActorId(9), 1)]);
    assert_eq!(asks(&again), [A], "something may have taken its place");
    let end = answer(&mut get, A, ReadOutcome::Missing);
    let shown = answered(&end).expect("A and F have answered");
    assert!(shown.siblings().is_empty() && shown.context().is_empty());
}

#[test]
fn a_replica_that_has_heard_of_a_version_meanwhile_answers_anew() {
    let mut get = get(2);
    effects(&mut get);
    let (older, newer) = (record(&[1], b"older"), record(&[2], b"newer"));
    answer(&mut get, A, whole(older.clone()));
    let mut short = newer.clone();
    short.forget(Dot::new(ActorId(9), 1));
    // B's context is reduced, so it does not say that the newer version replaced the older one.
    let vet = answer(&mut get, B, whole(short));
    assert_eq!(
        vet,
        [
            GetEffect::Vet { node: A, dots: vec![Dot::new(ActorId(9), 2)] },
            GetEffect::Vet { node: B, dots: vec![Dot::new(ActorId(9), 1)] },
        ]
    );
    vetted(&mut get, B, Vec::new());
    let told = answer(&mut get, A, whole(newer.clone()));
    assert_eq!(answered(&told), Some(&newer), "and not the older version beside it");
}

/// A's new answer says nothing about the other version of the collection check.
#[test]
fn a_replica_that_answers_anew_is_asked_about_the_rest_again() {
    let mut get = sloppy();
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    let both = record(&[1, 2], b"v");
    let [deleted, late] = [1, 2].map(|number| Dot::new(ActorId(9), number));
    answer(&mut get, F, whole(both.clone()));
    let vet = answer(&mut get, A, whole(both.version(late).unwrap()));
    assert_eq!(vet, [GetEffect::Vet { node: A, dots: vec![deleted] }]);
    vetted(&mut get, A, vec![deleted]);
    let told = answer(&mut get, A, whole(both.version(late).unwrap()));
    let shown: Vec<Dot> = answered(&told).expect("A and F have answered").dots().collect();
    assert_eq!(shown, [late]);
}

/// B answered before it had `first`. All replicas then collected `first`, and a collection check
/// for it reached B. B's next answer holds only a third version, which replaced its own `second`
/// (seed 21509).
#[test]
fn a_version_collected_during_a_read_gives_way_to_its_successor() {
    let both = record(&[1, 2], b"v");
    let [first, second, third] = [1, 2, 3].map(|number| Dot::new(ActorId(9), number));
    // The context of the newest version is reduced to its own dot.
    let mut newest = record(&[3], b"v");
    newest.forget(first);
    newest.forget(second);
    let mut get = get(2);
    effects(&mut get);
    answer(&mut get, A, whole(both.clone()));
    let vet = answer(&mut get, B, whole(both.version(second).unwrap()));
    assert_eq!(vet, [GetEffect::Vet { node: B, dots: vec![first] }]);
    assert_eq!(asks(&vetted(&mut get, B, vec![first])), [B]);
    let vet = answer(&mut get, B, whole(newest.clone()));
    let questions = [(A, third), (B, second)];
    assert_eq!(vet, questions.map(|(node, dot)| GetEffect::Vet { node, dots: vec![dot] }));
    answer(&mut get, A, whole(newest.clone()));
    vetted(&mut get, B, vec![second]);
    let told = answer(&mut get, B, whole(newest.clone()));
    let shown: Vec<Dot> = answered(&told).expect("A and B have answered").dots().collect();
    assert_eq!(shown, [third], "not the second alone, as if it had replaced the first");
}

#[test]
fn a_collected_version_stays_hidden_after_the_reporting_replica_is_lost() {
    let mut get = sloppy();
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    answer(&mut get, F, whole(record(&[1], b"deleted")));
    vetted(&mut get, A, vec![Dot::new(ActorId(9), 1)]);
    assert_eq!(asks(&lost(&mut get, A)), [G]);
    let end = answer(&mut get, G, whole(record(&[1], b"deleted")));
    assert_eq!(end[0], GetEffect::Failed { reached: 0, needed: 2 });
}

#[test]
fn a_slow_replica_is_awaited_if_no_other_can_say_what_replaced_a_collected_version() {
    for answers_in_time in [true, false] {
        let mut get = Get::new(plan(2, 3), Instant::ZERO);
        effects(&mut get);
        answer(&mut get, A, whole(record(&[1], b"deleted")));
        answer(&mut get, B, ReadOutcome::Missing);
        assert_eq!(asks(&vetted(&mut get, B, vec![Dot::new(ActorId(9), 1)])), [B]);
        answer(&mut get, C, whole(record(&[1], b"deleted")));
        get.handle_timeout(plan(2, 3).stand_in_at);
        assert_eq!(effects(&mut get), []);
        if answers_in_time {
            let end = answer(&mut get, B, ReadOutcome::Missing);
            assert!(answered(&end).expect("all have answered").siblings().is_empty());
        } else {
            get.handle_timeout(plan(2, 3).deadline);
            assert_eq!(effects(&mut get)[0], GetEffect::Failed { reached: 0, needed: 2 });
        }
    }
}

/// Otherwise the get would take A's reply about the first version for a reply about both.
#[test]
fn a_replica_is_asked_one_question_at_a_time() {
    let mut get = Get::new(GetPlan { fallbacks: vec![F, G], ..plan(2, 2) }, Instant::ZERO);
    effects(&mut get);
    let [fresh, old] = [1, 2].map(|number| Dot::new(ActorId(9), number));
    let both = record(&[1, 2], b"v");
    let vet = |dot| [GetEffect::Vet { node: A, dots: vec![dot] }];
    answer(&mut get, A, ReadOutcome::Missing);
    assert_eq!(answer(&mut get, B, whole(both.version(fresh).unwrap())), vet(fresh));
    get.handle(Instant(1_500), GetEvent::HedgeGranted);
    assert_eq!(asks(&effects(&mut get)), [C]);
    let more = answer(&mut get, C, whole(both.version(old).unwrap()));
    assert!(
        !more.iter().any(|effect| matches!(effect, GetEffect::Vet { node: A, .. })),
        "{more:?}"
    );
    let next = vetted(&mut get, A, Vec::new());
    assert!(next.contains(&vet(old)[0]), "{next:?}");
    assert_eq!(answered(&next), None);
}

#[test]
fn a_replica_that_does_not_say_what_it_collected_is_passed_over_where_enough_have_answered() {
    let mut get = watchful();
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    let there = record(&[1], b"v");
    let vet = answer(&mut get, B, whole(there.clone()));
    assert!(matches!(vet[..], [GetEffect::Vet { node: A, .. }]), "{vet:?}");
    assert_eq!(answer(&mut get, C, whole(there.clone())), []);
    get.handle_timeout(Instant(500_000_000));
    assert_eq!(answered(&effects(&mut get)), Some(&there));
}

#[test]
fn a_replica_that_cannot_say_what_it_collected_does_not_count() {
    for outcome in [ReadOutcome::Unsure, ReadOutcome::Overloaded] {
        let mut get = sloppy();
        effects(&mut get);
        answer(&mut get, A, ReadOutcome::Missing);
        answer(&mut get, F, whole(record(&[1], b"deleted?")));
        assert_eq!(asks(&answer(&mut get, A, outcome)), [G], "the get does not wait for A");
    }
}

#[test]
fn a_replica_that_is_lost_before_it_said_what_it_collected_does_not_count() {
    let mut get = sloppy();
    effects(&mut get);
    answer(&mut get, A, ReadOutcome::Missing);
    answer(&mut get, F, whole(record(&[1], b"deleted?")));
    get.handle(Instant(3_000), GetEvent::Lost { node: A });
    assert_eq!(asks(&effects(&mut get)), [G]);
    let end = answer(&mut get, G, ReadOutcome::NoHint);
    assert_eq!(end, [GetEffect::Failed { reached: 1, needed: 2 }]);
}

/// A get that has asked every node. A lacks B's version, and owes the reply to a collection check.
fn awaiting_a_check() -> Get {
    let mut get = Get::new(plan(2, 3), Instant::ZERO);
    answer(&mut get, A, ReadOutcome::Missing);
    answer(&mut get, B, whole(record(&[1], b"v")));
    assert_eq!(next_timeout(&mut get), [], "no replica is left for a hedge");
    get
}

fn next_timeout(get: &mut Get) -> Vec<GetEffect> {
    get.handle_timeout(get.poll_timeout().unwrap());
    effects(get)
}

#[test]
fn an_ignored_check_ends_after_the_stand_in_delay_although_no_node_is_left_to_ask() {
    let mut get = awaiting_a_check();
    answer(&mut get, C, whole(record(&[1], b"v")));
    assert_eq!(get.poll_timeout(), Some(get.plan.stand_in_at));
    assert_eq!(answered(&next_timeout(&mut get)), Some(&record(&[1], b"v")));
}

#[test]
fn an_ignored_check_does_not_fail_a_get_whose_last_answer_is_late() {
    let (mut get, value) = (awaiting_a_check(), record(&[1], b"v"));
    assert_eq!(next_timeout(&mut get), []);
    assert_eq!(answered(&answer(&mut get, C, whole(value.clone()))), Some(&value));
}

#[test]
fn hints_never_make_up_for_an_ignored_check() {
    let mut get = sloppy();
    get.handle(Instant::ZERO, GetEvent::HedgeGranted);
    answer(&mut get, A, ReadOutcome::Missing);
    for fallback in [F, G] {
        assert_eq!(answered(&answer(&mut get, fallback, whole(record(&[1], b"deleted?")))), None);
    }
    while !get.is_done() {
        assert_eq!(answered(&next_timeout(&mut get)), None);
    }
}

fn dots_of(record: &Record) -> ReadOutcome {
    let record = record.clone().without_values();
    ReadOutcome::Piece { record, without_values: true, at: PiecePlace::ONLY }
}

#[test]
fn one_value_and_equal_dots_are_an_answer_in_either_order() {
    let held = record(&[1], b"long");
    for order in [[A, B], [B, A]] {
        let mut get = get(2);
        effects(&mut get);
        let outcome = |node| if node == A { whole(held.clone()) } else { dots_of(&held) };
        let told = order.map(|node| answer(&mut get, node, outcome(node))).concat();
        assert_eq!(told, [GetEffect::Answer { record: held.clone(), fastest: order[0] }]);
        assert!(get.is_done());
    }
}

#[test]
fn the_replica_in_place_of_the_first_sends_the_value_without_a_second_round() {
    let (mut get, held) = (get(2), record(&[1], b"long"));
    effects(&mut get);
    answer(&mut get, B, dots_of(&held));
    assert_eq!(lost(&mut get, A), [GetEffect::Ask { node: C, value_bytes_max: u32::MAX }]);
    assert_eq!(answered(&answer(&mut get, C, whole(held.clone()))), Some(&held));
}

/// A get in which A is stale, and B has sent the dots of a newer version and then fallen silent.
fn awaiting_a_value(at_once: u8) -> Get {
    let mut get = Get::new(plan(2, at_once), Instant::ZERO);
    answer(&mut get, A, whole(record(&[1], b"old")));
    assert_eq!(asks(&answer(&mut get, B, dots_of(&record(&[2], b"new")))), [B]);
    assert_eq!(asks(&next_timeout(&mut get)), [], "no hedge is granted");
    get
}

#[test]
fn a_replica_that_falls_silent_after_its_dots_is_stood_in_for() {
    let (mut get, newer) = (awaiting_a_value(2), record(&[2], b"new"));
    assert_eq!(next_timeout(&mut get), [GetEffect::Ask { node: C, value_bytes_max: u32::MAX }]);
    answer(&mut get, C, whole(newer.clone()));
    assert_eq!(answered(&vetted(&mut get, A, Vec::new())), Some(&newer));
}

#[test]
fn a_value_that_only_a_silent_replica_has_does_not_fail_a_get_with_r_other_answers() {
    let older = record(&[1], b"old");
    let mut early = awaiting_a_value(3);
    assert_eq!(answer(&mut early, C, whole(older.clone())), []);
    assert_eq!(early.poll_timeout(), Some(early.plan.stand_in_at));
    assert_eq!(answered(&next_timeout(&mut early)), Some(&older));

    let mut late = awaiting_a_value(2);
    assert_eq!(asks(&next_timeout(&mut late)), [C]);
    assert_eq!(answered(&answer(&mut late, C, whole(older.clone()))), Some(&older));
}

fn get_sparing_b_and_c() -> Get {
    Get::with_far_nodes(plan(1, 3), vec![B, C], Instant::ZERO)
}

/// A get with r = 1 that has asked all replicas, and has the dots of the two far ones.
fn get_with_far_dots() -> Get {
    let mut get = get_sparing_b_and_c();
    let ask = |node, value_bytes_max| GetEffect::Ask { node, value_bytes_max };
    let expected = [ask(A, u32::MAX), ask(B, INLINE_VALUE_BYTES), ask(C, INLINE_VALUE_BYTES)];
    assert_eq!(effects(&mut get), expected);
    for far in [B, C] {
        assert_eq!(answer(&mut get, far, dots_of(&record(&[1], b"long"))), []);
    }
    get
}

#[test]
fn far_nodes_send_no_long_value_that_a_near_one_sends() {
    let mut get = get_with_far_dots();
    let effects = answer(&mut get, A, whole(record(&[1], b"long")));
    assert!(matches!(&effects[..], [GetEffect::Answer { record: r, .. }] if r.value_bytes() == 4));
}

#[test]
fn one_far_node_sends_the_value_if_the_near_one_fails_or_lacks_it() {
    for outcome in [ReadOutcome::Overloaded, ReadOutcome::Missing] {
        let mut get = get_with_far_dots();
        let effects = answer(&mut get, A, outcome);
        assert_eq!(effects, [GetEffect::Ask { node: B, value_bytes_max: u32::MAX }]);
    }
}

#[test]
fn a_distant_node_is_spared_for_ten_round_trips_but_not_beyond_the_stand_in_delay() {
    let at = |ms| Instant::ZERO + Duration::from_millis(ms);
    for (round_trip, spared_until) in [(40, 400), (150, 500)] {
        let mut get = get_sparing_b_and_c();
        get.handle_timeout(at(round_trip));
        let outcome = dots_of(&record(&[1], b"long"));
        get.handle(at(round_trip), GetEvent::Answered { from: B, outcome });
        assert_eq!(get.poll_timeout(), Some(at(spared_until)));
    }
}

#[test]
fn far_nodes_send_the_value_if_the_near_one_is_late() {
    let mut get = get_with_far_dots();
    get.handle_timeout(get.poll_timeout().expect("the time of the hedge"));
    assert_eq!(effects(&mut get), []);
    assert_eq!(get.poll_timeout(), Some(Instant::ZERO + FAR_VALUES_DELAY));
    get.handle_timeout(Instant::ZERO + FAR_VALUES_DELAY);
    assert_eq!(asks(&effects(&mut get)), [B, C]);
}

#[test]
fn a_get_degrades_if_replicas_are_cut_off_but_not_if_they_are_overloaded() {
    let usual = DegradedGet::new(Instant(1_000_000_000), false);
    let end = |degraded, needed, of_b: GetEvent| {
        let mut get = Get::degrading(plan(needed, 3), Vec::new(), Some(degraded), Instant::ZERO);
        answer(&mut get, A, ReadOutcome::Missing);
        get.handle(Instant(1_000), of_b);
        get.handle(Instant(1_000), GetEvent::Lost { node: C });
        effects(&mut get)
    };
    let overloaded = GetEvent::Answered { from: B, outcome: ReadOutcome::Overloaded };
    assert!(matches!(end(usual, 2, GetEvent::Lost { node: B })[..], [GetEffect::Answer { .. }]));
    assert!(matches!(
        end(usual, 2, overloaded.clone())[..],
        [GetEffect::Failed { reached: 1, needed: 2 }]
    ));
    let of_update = end(usual.ignoring_overload(), 2, overloaded.clone());
    assert!(matches!(of_update[..], [GetEffect::Answer { .. }]));
    // B's answer would not have made a quorum of three.
    assert!(matches!(end(usual, 3, overloaded)[..], [GetEffect::Answer { .. }]));
}
