//! Named histories of two machines.

use std::time::Duration;

use bytes::Bytes;
use dynamo_merkle::iblt::ItemId;
use dynamo_merkle::{NodePath, ShortSum, Sum};
use dynamo_messages::RepairMessage;
use dynamo_messages::repair::{
    Answer, LeafTotals, Opening, Question, Refusal, RootsAnswer, SessionId, ShortId, StateMessage,
    StateRecord, Unable,
};
use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_types::{ActorId, NodeId, PartitionId, Position};
use dynamo_versioning::testing::value;
use dynamo_versioning::{Content, Dot, DotSet, Record};
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::pair::{Pair, SECOND, q};

/// The only partition of most tests.
const PARTITION: PartitionId = PartitionId(0);

fn pair(seed: u64) -> Pair {
    Pair::new(seed, 1, 20)
}

/// Lets time pass in steps until a member has begun another session.
fn await_session(pair: &mut Pair, step: Duration) {
    let (begun, latest) = (pair.total(|counters| counters.sessions_begun), pair.now + 20 * SECOND);
    while pair.total(|counters| counters.sessions_begun) == begun {
        assert!(pair.now < latest, "no session begins");
        pair.run(step);
    }
}

/// Makes a member a former one, and returns the event that asks for its records.
fn let_leave(pair: &mut Pair, side: usize) -> AntiEntropyEvent {
    let node = NodeId(side as u64);
    pair.members.iter_mut().for_each(|member| member.former_member = Some(node));
    AntiEntropyEvent::Exchange { node, partition: PARTITION }
}

fn large(bytes: usize) -> Content {
    Content::Value { bytes: vec![7; bytes].into(), content_type: Bytes::new() }
}

#[test]
fn equal_members_only_compare_roots() {
    let mut pair = pair(1);
    for key in 0..20 {
        pair.write_to_both(key, key % 2, value("v"));
    }
    pair.run(180 * SECOND);
    assert!(pair.sent_only_roots());
    // One comparison of roots every ten seconds serves both members.
    assert!(pair.count("roots") <= 21, "{}", pair.count("roots"));
    assert_eq!(pair.total(|counters| counters.sessions_begun), 0);
}

#[test]
fn long_horizons_are_compared_in_several_consecutive_questions() {
    let mut pair = Pair::new(1, 4, 20);
    let horizon: DotSet = (1..=60_000).map(|run| Dot::new(ActorId(99), 2 * run)).collect();
    let partitions = [0, 1, 2, 3].map(PartitionId);
    for side in [0, 1] {
        for partition in partitions {
            let clock = &mut pair.copy_mut(side, partition).clock;
            clock.dots.insert_interval(ActorId(99), 0, 120_000);
            clock.horizon = horizon.clone();
        }
    }
    // The first rounds may be repeated early, so only a later round shows that no question waits.
    pair.run(5 * SECOND);
    let before = pair.now;
    pair.run(10 * SECOND);
    for machine in &pair.machines {
        assert!(partitions.iter().all(|id| machine.verified_until(*id) > Some(before)));
    }
    // Both members count each of a question's two partitions.
    let questions = pair.total(|counters| counters.roots_asked);
    assert_eq!(pair.total(|counters| counters.roots_equal), 4 * questions);
}

#[test]
fn equal_versions_with_different_contexts_have_equal_roots() {
    // Both members hold the same versions with different contexts: they received the writes in
    // another order, and one of them has cut down a context.
    let mut pair = pair(2);
    pair.disconnect();
    for side in [0, 1] {
        pair.write(0, side, value("a"));
        pair.write(1, side, value("b"));
        pair.write(1, side, value("c"));
    }
    for side in [0, 1] {
        (0..2).for_each(|key| pair.receive(key, side, &pair.record(key, 1 - side)));
        let clock = pair.copy(1 - side, PARTITION).clock.clone();
        pair.copy_mut(side, PARTITION).exchanged(&clock);
    }
    pair.collect(0);
    let contexts = [0, 1].map(|side| pair.record(1, side).context().clone());
    assert_ne!(contexts[0], contexts[1], "one was cut down");
    pair.connect();
    pair.run(60 * SECOND);
    // The roots are equal. Only the horizons differ, which takes one question. After an
    // absence, each member asks it.
    assert_eq!(pair.count("question"), 2);
    assert_eq!(pair.count("state"), 0);
    assert_eq!(pair.total(|counters| counters.leaves), 0, "no leaf was read");
}

#[test]
fn a_corrupt_tree_is_corrected() {
    let mut pair = pair(3);
    for key in 0..20 {
        pair.write_to_both(key, 0, value("v"));
    }
    let leaf = pair.copy(1, PARTITION).tree.leaf_of(Position::of_object(&pair.names[4]));
    pair.copy_mut(1, PARTITION).tree.add_to_leaf(leaf, Sum(1));
    pair.run(30 * SECOND);
    assert_eq!([0, 1].map(|side| pair.copy(side, PARTITION).corrected), [0, 1]);
    assert_eq!(pair.total(|counters| counters.records_sent), 0);
    pair.sent.clear();
    pair.run(30 * SECOND);
    assert_eq!(pair.count("question"), 0, "the same leaf is not looked at forever");
}

#[test]
fn a_member_gets_the_writes_that_it_missed() {
    let mut pair = pair(4);
    for key in 0..10 {
        pair.write(key, key % 2, value("v"));
    }
    pair.run(30 * SECOND);
    pair.settle().unwrap();
    assert_eq!(pair.total(|counters| counters.records_sent), 10);
    assert_eq!(pair.total(|counters| counters.pieces_stored), 10);
}

#[test]
fn a_former_member_hands_over_its_records_and_receives_nothing() {
    for (left, stays) in [(0, 1), (1, 0)] {
        let mut pair = pair(6);
        for key in 0..10 {
            pair.write(key, key % 2, value("v"));
        }
        // A record that both hold, in different versions.
        pair.write(left, stays, value("w"));
        let wanted = let_leave(&mut pair, left);
        let before = pair.copy(left, PARTITION).clock.clone();
        // Their roots differ more with every write, but a former member's roots are not compared.
        pair.run(30 * SECOND);
        assert_eq!(pair.total(|counters| counters.sessions_begun), 0);
        pair.tell(stays, wanted);
        // No write is on its way to a former member, so the session has no pause.
        pair.run(SECOND);
        let held = |side| (0..10).filter(|key| !pair.record(*key, side).is_empty()).count();
        assert_eq!((held(left), held(stays)), (5, 10));
        let counters = [0, 1].map(|side| pair.machines[side].counters());
        assert_eq!(counters[stays].records_sent, 0);
        assert_eq!(counters[left].records_sent, 5);
        assert_eq!(counters[stays].exchanges, 1, "an exchange with all that it has");
        let after = &pair.copy(left, PARTITION).clock;
        assert_eq!(*after, before, "the former member has joined no clock");
    }
}

#[test]
fn a_former_member_sends_only_records_that_would_change_a_members_copy() {
    for (left, stays) in [(0, 1), (1, 0)] {
        let mut pair = pair(7);
        for key in 0..18 {
            pair.write_to_both(key, left, value("v"));
            // At the member, a third of the records is newer and a third has one more sibling. The
            // last third is newer at the former member.
            match key % 3 {
                0 => pair.write(key, stays, value("later")),
                1 => pair.write_over(key, stays, value("beside"), &Record::new()),
                _ => pair.write(key, left, value("last")),
            }
        }
        let wanted = let_leave(&mut pair, left);
        pair.tell(stays, wanted);
        pair.run(5 * SECOND);
        let counters = [0, 1].map(|side| pair.machines[side].counters());
        assert_eq!((counters[left].records_sent, counters[stays].records_sent), (6, 0));
        for key in 0..18 {
            assert!(
                !pair.record(key, stays).merge(&pair.record(key, left)),
                "{key} lacks a version"
            );
        }
    }
}

#[test]
fn a_write_in_flight_is_not_sent_again() {
    let mut pair = pair(5);
    pair.run(5 * SECOND);
    for key in 0..10 {
        pair.write(key, 0, value("v"));
    }
    await_session(&mut pair, SECOND / 10);
    pair.run(SECOND);
    (0..10).for_each(|key| pair.receive(key, 1, &pair.record(key, 0)));
    pair.settle().unwrap();
    assert_eq!(pair.total(|counters| counters.records_sent), 0);
    assert!(pair.total(|counters| counters.leaves) > 0);
}

#[test]
fn large_records_and_many_siblings_travel_in_pieces() {
    let mut pair = pair(6);
    for _ in 0..5 {
        // Siblings: each is written by a client that has seen nothing.
        pair.write_over(0, 0, large(100_000), &Record::new());
    }
    pair.write(1, 0, large(3_000_000));
    pair.write(2, 1, large(10));
    pair.settle().unwrap();
    assert_eq!(pair.record(0, 1).siblings().len(), 5);
    assert_eq!(pair.total(|counters| counters.pieces_stored), 7);
}

#[test]
fn members_join_no_clocks_while_a_leaf_cannot_be_read() {
    let mut pair = pair(7);
    for key in 0..20 {
        pair.write(key, 0, value("v"));
    }
    let depth = [0, 1].map(|m| pair.copy(m, PARTITION).tree.depth());
    let name = pair.names[3].clone();
    let depth = depth[0].min(depth[1]);
    let leaf = NodePath::of(q(), Position::of_object(&name), depth);
    pair.members[0].unreadable_leaf = Some(leaf);
    pair.run(40 * SECOND);
    assert!(pair.total(|counters| counters.leaves_unresolved) > 0);
    assert_eq!(pair.total(|counters| counters.exchanges), 0);
    assert_eq!(pair.machines[0].verified_until(PARTITION), None);
    pair.members[0].unreadable_leaf = None;
    pair.settle().unwrap();
}

#[test]
fn a_rolled_back_member_drops_what_the_others_collected() {
    // History 11: the member wrote nothing since, so no counter gives it away.
    let mut pair = pair(8);
    pair.write_to_both(0, 0, value("d"));
    pair.copy_mut(1, PARTITION).back_up();
    pair.write_to_both(0, 0, Content::Tombstone);
    pair.settle().unwrap();
    assert!((0..2).all(|side| pair.record(0, side).is_empty()), "the delete is collected");
    pair.roll_back(1, PARTITION);
    assert!(!pair.record(0, 1).is_empty(), "the value is back at one member");
    pair.run(5 * SECOND);
    assert!(pair.record(0, 1).is_empty());
    assert!(pair.total(|counters| counters.versions_dropped) > 0);
    assert!(!pair.copy(1, PARTITION).incomplete);
    pair.settle().unwrap();
}

#[test]
fn the_peer_learns_of_a_collection_during_the_session() {
    for seed in 0..60 {
        let mut pair = pair(seed);
        pair.write_to_both(0, 0, value("d"));
        pair.copy_mut(1, PARTITION).back_up();
        pair.write_to_both(1, 0, value("e"));
        pair.write_to_both(1, 0, Content::Tombstone);
        pair.run(30 * SECOND);
        let stable = pair.stable_set(PARTITION);
        // The other member loses the tombstone, after it has reported that it holds it.
        pair.roll_back(1, PARTITION);
        pair.run(Duration::from_millis(seed));
        pair.collect_within(0, PARTITION, &stable);
        // `run` checks the laws after every step.
        pair.run(20 * SECOND);
        pair.settle().unwrap();
    }
}

#[test]
fn a_collection_during_a_session_does_not_pass_off_lost_versions_as_collected() {
    for seed in 0..60 {
        let mut pair = pair(seed);
        pair.write_to_both(0, 0, value("d"));
        pair.write_to_both(1, 0, value("lost"));
        let late = pair.record(1, 0);
        let lost = late.dots().next().unwrap();
        // The coordinator's own interval in this record also spans the counter of the lost version,
        // although that version belongs to another key.
        pair.write_to_both(0, 0, value("e"));
        pair.write_to_both(0, 0, Content::Tombstone);
        (0..2).for_each(|side| pair.collect(side));
        (0..2).for_each(|side| pair.lose(1, side));
        pair.run(20 * SECOND);
        for copy in [0, 1].map(|side| pair.copy(side, PARTITION)) {
            assert!(!copy.incomplete && copy.clock.horizon.contains(lost));
            assert!(!copy.clock.includes(lost));
        }
        pair.write_to_both(2, 1, value("f"));
        pair.write_to_both(2, 1, Content::Tombstone);
        let stable = pair.stable_set(PARTITION);
        pair.write(3, 1, value("g"));
        let latest = pair.now + 20 * SECOND;
        await_session(&mut pair, Duration::from_millis(1));
        if seed % 2 == 0 {
            // The lost version comes back from a node that still held it.
            pair.receive(1, 0, &late);
        }
        pair.run(Duration::from_millis(seed));
        pair.collect_within(0, PARTITION, &stable);
        let collected = pair.record(2, 1).dots().next().unwrap();
        let learns = |pair: &Pair, dot| {
            let clock = &pair.copy(1, PARTITION).clock;
            let holds = pair.record(1, 1).sibling(lost).is_some();
            clock.horizon.contains(dot).then(|| clock.includes(lost) && !holds)
        };
        while learns(&pair, collected).is_none() && pair.now < latest {
            pair.run(Duration::from_millis(1));
        }
        assert_eq!(learns(&pair, collected), Some(false), "{seed}");
    }
}

#[test]
fn an_incomplete_copy_is_refilled_at_once_and_without_a_pause() {
    let mut pair = pair(9);
    for key in 0..20 {
        pair.write_to_both(key, 0, value("v"));
    }
    pair.run(15 * SECOND);
    // The backup is empty.
    pair.roll_back(1, PARTITION);
    assert_eq!(pair.machines[1].verified_until(PARTITION), None);
    pair.run(SECOND);
    assert!(!pair.copy(1, PARTITION).incomplete);
    assert!(pair.machines[1].verified_until(PARTITION).is_some());
    pair.settle().unwrap();
}

#[test]
fn a_copy_whose_tree_is_being_made_is_compared_as_soon_as_there_is_one() {
    let mut pair = pair(16);
    pair.write_to_both(0, 0, value("v"));
    pair.run(15 * SECOND);
    pair.members[1].lacks_trees = true;
    pair.become_incomplete(1, PARTITION);
    pair.run(5 * SECOND);
    assert!(pair.copy(1, PARTITION).incomplete);
    pair.members[1].lacks_trees = false;
    pair.run(3 * SECOND);
    assert!(!pair.copy(1, PARTITION).incomplete);
    pair.settle().unwrap();
}

#[test]
fn without_a_budget_roots_are_compared_and_no_session_begins() {
    let mut pair = pair(10);
    for member in 0..2 {
        pair.tell(member, AntiEntropyEvent::Budget(0));
    }
    pair.write(0, 0, value("v"));
    pair.run(60 * SECOND);
    assert!(pair.count("roots") >= 5);
    assert_eq!(pair.total(|counters| counters.sessions_begun), 0);
    pair.tell(1, AntiEntropyEvent::Budget(1));
    pair.run(20 * SECOND);
    assert_eq!(pair.total(|counters| counters.records_sent), 1);
}

#[test]
fn a_session_with_a_silent_peer_fails_and_is_tried_again() {
    let mut pair = pair(11);
    // After the first comparison of a link, only the asker opens a session.
    pair.run(2 * SECOND);
    pair.write(0, 0, value("v"));
    await_session(&mut pair, SECOND / 100);
    let asker = (0..2).find(|m| pair.machines[*m].counters().sessions_begun > 0).unwrap();
    pair.mute = Some(1 - asker);
    let ends = (0..400).any(|_| {
        pair.run(SECOND / 10);
        pair.sessions() == 0
    });
    assert!(ends, "the session is still open after 40 seconds");
    assert!(pair.total(|counters| counters.sessions_failed) > 0);
    assert_eq!(pair.total(|counters| counters.exchanges), 0);
    pair.mute = None;
    pair.settle().unwrap();
}

#[test]
fn a_lost_connection_ends_all_sessions_and_a_new_one_resumes_the_repair() {
    for millis in (0..3_000).step_by(100) {
        let mut pair = pair(12);
        for key in 0..20 {
            pair.write(key, key % 2, large(20_000));
        }
        await_session(&mut pair, SECOND / 100);
        pair.run(Duration::from_millis(millis));
        pair.disconnect();
        assert_eq!(pair.sessions(), 0);
        pair.run(5 * SECOND);
        pair.connect();
        pair.settle().unwrap();
    }
}

#[test]
fn two_members_that_open_at_once_hold_one_session() {
    let mut pair = pair(13);
    pair.disconnect();
    for key in 0..10 {
        pair.write(key, key % 2, value("v"));
    }
    // Incomplete copies open sessions at once, so both members do.
    pair.become_incomplete(0, PARTITION);
    pair.become_incomplete(1, PARTITION);
    pair.connect();
    pair.run(SECOND / 5);
    assert_eq!(pair.total(|counters| counters.sessions_begun), 2);
    assert_eq!(pair.total(|counters| counters.sessions_answered), 1);
    assert_eq!(pair.total(|counters| counters.sessions_failed), 0);
    pair.run(20 * SECOND);
    assert_eq!(pair.total(|counters| counters.records_sent), 10);
    pair.settle().unwrap();
}

#[test]
fn unknown_nodes_and_nodes_outside_the_partition_are_refused() {
    let mut pair = pair(14);
    let opening = |partition| Opening {
        partition,
        register: dynamo_types::RegisterTag::of_digest(1),
        depth: 0,
        root: Sum(1),
        clock: None,
        known: Vec::new(),
    };
    let open = |session, partition| RepairMessage::Question {
        session: SessionId(session),
        question: Question::Open(opening(PartitionId(partition))),
    };
    let unknown = NodeId(99);
    let event = AntiEntropyEvent::Received { from: unknown, message: open(1, 0) };
    pair.tell(0, event);
    assert_eq!(pair.count("answer"), 0, "an unknown node gets no answer");
    let event = AntiEntropyEvent::Received { from: NodeId(1), message: open(2, 7) };
    pair.tell(0, event);
    assert_eq!(pair.count("answer"), 1);
    assert_eq!(pair.machines[0].counters().sessions_refused, 1);
    assert_eq!(pair.machines[0].sessions(), 0);
}

/// The sessions about which a member was sent messages, and whether the initiator sent them.
fn sessions_seen(pair: &Pair, side: usize) -> Vec<(SessionId, bool)> {
    let seen = pair.sent.iter().filter(|(to, _)| *to == side).filter_map(|(_, sent)| match sent {
        RepairMessage::Question { session, .. } => Some((*session, true)),
        RepairMessage::Answer { session, .. } => Some((*session, false)),
        _ => None,
    });
    seen.collect()
}

/// A message that an honest peer would not send here.
fn junk(
    rng: &mut Xoshiro256PlusPlus,
    sessions: &[(SessionId, bool)],
    pair: &Pair,
) -> RepairMessage {
    let number = |rng: &mut Xoshiro256PlusPlus, bound: u64| rng.next_u64() % bound;
    let place = usize::try_from(number(rng, sessions.len().max(1) as u64)).unwrap();
    let (session, by_initiator) = sessions.get(place).copied().unwrap_or((SessionId(5), true));
    let depth = u8::try_from(number(rng, 3)).unwrap();
    let index = u32::try_from(number(rng, 1 << (4 * depth))).unwrap();
    let leaf = NodePath::new(depth, index).unwrap();
    let key = usize::try_from(number(rng, 20)).unwrap();
    let name = pair.names[key].clone();
    let items: Vec<ItemId> = (0..number(rng, 4)).map(ItemId).collect();
    let bits: Vec<bool> = (0..number(rng, 4)).map(|bit| bit % 2 == 0).collect();
    let from = u32::try_from(number(rng, 3)).unwrap();
    let state = |state| RepairMessage::State { session, by_initiator, state };
    let question = match number(rng, 10) {
        0 => Question::Sums { nodes: vec![leaf, NodePath::ROOT] },
        1 => Question::Symbols { leaf, until: from * 100 },
        2 => Question::List { leaf },
        3 => Question::Solved { leaf, wanted: items.iter().copied().map(ShortId::from).collect() },
        4 => Question::Agrees { leaf },
        5 => Question::Leave { leaf },
        6 => {
            let offered = items.iter().map(|item| (*item, name.clone())).collect();
            Question::Settle { leaf, from, wanted: bits.clone(), offered, last: from == 0 }
        }
        _ => Question::Close,
    };
    let answer = match number(rng, 10) {
        0 => Answer::Refused(Refusal::Busy),
        1 => Answer::Opened {
            depth,
            clock: None,
            known: Vec::new(),
            sums: Some(Box::new([ShortSum(1); 16])),
        },
        2 => Answer::Sums { sums: vec![(leaf, [ShortSum(3); 16])] },
        3 => {
            let totals = Some(LeafTotals { items: from, sum: 1 });
            Answer::Symbols { leaf, totals, symbols: vec![1; 26].into() }
        }
        4 => Answer::List { leaf, items },
        5 => Answer::Settled { leaf, from, named: vec![Some(name.clone())], arrived: bits },
        _ => Answer::Unable { leaf, why: Unable::Busy },
    };
    match number(rng, 6) {
        0 | 1 if by_initiator => RepairMessage::Question { session, question },
        0 | 1 => RepairMessage::Answer { session, answer },
        2 => state(StateMessage::Stored { number: from, refused: false, collected: Vec::new() }),
        3 => {
            let records = vec![StateRecord { name, pieces: Vec::new(), last: true }];
            state(StateMessage::State { number: from + 1, records })
        }
        4 => {
            let answer = RootsAnswer { number: from, ..RootsAnswer::default() };
            RepairMessage::RootsAnswer(answer)
        }
        _ => state(StateMessage::Aborted),
    }
}

/// The junk contains only messages that could also have been lost or late. A lie about records
/// would be believed, as any member's word is.
#[test]
fn no_message_leads_to_a_panic_or_to_a_session_that_never_ends() {
    for seed in 0..200 {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut pair = pair(seed);
        for key in 0..20 {
            pair.write(key, key % 2, value("v"));
        }
        for _ in 0..80 {
            let time = Duration::from_millis(rng.next_u64() % 400);
            if pair.try_run(time).is_err() {
                break; // the member believed a lie, as it may
            }
            let to = usize::try_from(rng.next_u64() % 2).unwrap();
            let sessions = sessions_seen(&pair, to);
            let message = junk(&mut rng, &sessions, &pair);
            let from = NodeId(1 - to as u64);
            pair.tell(to, AntiEntropyEvent::Received { from, message });
        }
        pair.disconnect();
        assert_eq!(pair.sessions(), 0);
    }
}

#[test]
fn many_records_stay_within_the_send_window() {
    let mut pair = Pair::new(15, 1, 1500);
    pair.disconnect();
    for key in 0..1500 {
        pair.write(key, 0, large(2_000));
    }
    // Checking the laws for so many writes after each store would take minutes.
    pair.writes.clear();
    pair.connect();
    pair.run(30 * SECOND);
    assert_eq!(pair.total(|counters| counters.records_sent), 1500);
    assert_eq!(pair.total(|counters| counters.exchanges), 2);
    let most = pair.most_under_way();
    assert!(most <= (256 << 10) + (33 << 10), "{most} bytes");
    assert!(most > 128 << 10, "the window is used");
}

#[test]
fn all_sessions_with_a_peer_share_the_room_on_its_lane() {
    let mut pair = Pair::new(8, 4, 12);
    (0..12).for_each(|key| pair.write(key, 0, large(12 << 20)));
    pair.settle().unwrap();
    let most = pair.most_under_way();
    assert!(most > 16 << 20, "{most} bytes: several sessions must have something to send");
    assert!(most < 35 << 20, "{most} bytes do not fit into the lane");
}
