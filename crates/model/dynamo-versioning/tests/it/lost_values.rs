//! Values that lost against a delete, where the last write wins (history 42).

use dynamo_types::{ActorId, Reconciliation, WallTime};
use dynamo_versioning::testing::{put, value};
use dynamo_versioning::{
    Content, DotClock, DotMint, DotSet, Hlc, HybridClock, Record, StoredRecord, View, apply_put,
    collectable, receive_delayed, replace_lost,
};

const NOW: WallTime = WallTime(9_000);

/// One member's copy of a record.
struct Member {
    row: StoredRecord,
    mint: DotMint,
    clock: HybridClock,
}

impl Member {
    fn new(actor: u64) -> Self {
        let (row, mint) = (StoredRecord::default(), DotMint::new(ActorId(actor)));
        Self { row, mint, clock: HybridClock::new() }
    }

    /// Coordinates the put of a client that has seen nothing.
    fn put(&mut self, content: Content, wall: u64) -> Record {
        let put = put(content, &DotSet::new(), Hlc::ZERO, wall.into());
        let Self { row, mint, clock } = self;
        apply_put(row, mint, clock, WallTime(wall), put, 9).expect("few siblings").write
    }

    fn receive(&mut self, message: &Record) {
        receive_delayed(&mut self.row, message, &DotClock::new());
    }

    fn shown(&self) -> Vec<&Content> {
        let view = View::of(&self.row.record, Reconciliation::LastWriteWins, NOW);
        view.visible.iter().map(|sibling| &sibling.content).collect()
    }

    /// Replaces what lost, as if all members had everything that this one has.
    fn replace_lost(&mut self) -> bool {
        let all = self.row.record.context().clone();
        replace_lost(&mut self.row, &mut self.mint, &all).is_some()
    }
}

/// Two members, each of which coordinated one of two concurrent writes and received the other.
fn raced(first: Content, second: Content) -> (Member, Member) {
    let (mut a, mut b) = (Member::new(1), Member::new(2));
    let (first, second) = (a.put(first, 1_000), b.put(second, 2_000));
    a.receive(&second);
    b.receive(&first);
    assert_eq!(a.row.record, b.row.record);
    (a, b)
}

#[test]
fn history_42_a_value_that_lost_against_a_delete_is_replaced_and_collected() {
    let (mut member, _) = raced(value("refreshed"), Content::Tombstone);
    assert!(member.shown().is_empty(), "the delete is later");
    assert!(!collectable(&member.row.record, NOW, member.row.record.context()));
    let lost = member.row.record.clone();
    assert!(member.replace_lost());
    let record = &member.row.record;
    assert_eq!(record.siblings().len(), 1);
    assert!(lost.dots().all(|dot| record.covers(dot)));
    assert!(!collectable(record, NOW, lost.context()), "no other member has the new version yet");
    assert!(collectable(record, NOW, record.context()));
    assert!(!member.replace_lost(), "once");
}

#[test]
fn history_42_the_value_does_not_come_back_from_a_member_that_still_has_it() {
    let (mut replaced, mut other) = raced(value("refreshed"), Content::Tombstone);
    assert!(replaced.replace_lost());
    let expected = replaced.row.record.clone();
    for piece in other.row.record.pieces() {
        replaced.receive(&piece);
    }
    assert_eq!(replaced.row.record, expected);
    other.receive(&expected);
    assert_eq!(other.row.record, expected);

    // Both members may do it at once.
    let (mut a, mut b) = raced(value("refreshed"), Content::Tombstone);
    assert!(a.replace_lost() && b.replace_lost());
    let (of_a, of_b) = (a.row.record.clone(), b.row.record.clone());
    a.receive(&of_b);
    b.receive(&of_a);
    assert_eq!(a.row.record, b.row.record);
    assert!(collectable(&a.row.record, NOW, a.row.record.context()));
}

#[test]
fn history_42_nothing_is_replaced_before_all_members_have_both() {
    let (mut member, _) = raced(value("refreshed"), Content::Tombstone);
    let before = member.row.clone();
    for dot in before.record.dots() {
        let mut some = before.record.context().clone();
        some.remove(dot);
        assert_eq!(replace_lost(&mut member.row, &mut member.mint, &some), None);
    }
    assert_eq!((&member.row, member.mint.last()), (&before, 1));
}

/// The second version of the delete must not win over a put that is still on its way.
#[test]
fn history_42_a_put_that_won_over_the_delete_stays() {
    let (mut member, mut other) = raced(value("refreshed"), Content::Tombstone);
    // The wall clock of the other coordinator is slow.
    let next = other.put(value("next"), 0);
    assert!(member.replace_lost());
    member.receive(&next);
    assert_eq!(member.shown(), [&value("next")]);
}

#[test]
fn a_value_that_won_is_not_minted_again() {
    let (mut member, _) = raced(Content::Tombstone, value("newest"));
    assert!(!member.replace_lost());
    let (mut member, _) = raced(value("older"), value("newest"));
    assert!(!member.replace_lost());
    assert_eq!(member.shown(), [&value("newest")]);
}
