//! The merging of logs into a page, and the counting of losses.

use alloc::string::String;

use dynamo_messages::feed::LogEntry;
use dynamo_ring::ReplicaSet;
use dynamo_types::{Bucket, WallTime};

use super::*;

type Answers = BTreeMap<NodeId, LogPage>;

fn roster(members: &[u64], removed: &[u64]) -> Roster {
    let of =
        |nodes: &[u64], is_removed| Vec::from_iter(nodes.iter().map(|n| (NodeId(*n), is_removed)));
    Roster::new([of(members, false), of(removed, true)].concat())
}

/// Answers without entries, from replica sets of three. `change` gets each with its member.
fn answers(members: &[u64], change: impl Fn(u64, &mut LogPage)) -> Answers {
    let answer = |member: &u64| {
        let mut page = LogPage::default();
        page.tolerated = 1;
        change(*member, &mut page);
        (NodeId(*member), page)
    };
    members.iter().map(answer).collect()
}

fn cursor_of_three() -> Cursor {
    let mut cursor = Cursor::now(7, &roster(&[1, 2, 3], &[]));
    assert_eq!(missing(&mut cursor, |_, _| {}), Some(0));
    cursor
}

/// `missing` of a page of the members 1 to 3; `None` if changes are lost.
fn missing(cursor: &mut Cursor, change: impl Fn(u64, &mut LogPage)) -> Option<u32> {
    missing_in(cursor, &roster(&[1, 2, 3], &[]), &answers(&[1, 2, 3], change))
}

fn missing_in(cursor: &mut Cursor, roster: &Roster, answers: &Answers) -> Option<u32> {
    cursor.advance(roster, answers, 1, 10).ok().map(|merged| merged.missing)
}

#[test]
fn a_full_page_passes_the_repetitions_of_its_keys_and_no_other_entry() {
    let logs = answers(&[1, 2, 3], |member, page| {
        let keys = [["a", "b", "c"], ["b", "a", "c"], ["c", "a", "b"]][member as usize - 1];
        for (place, key) in (0..).zip(keys) {
            let time = WallTime(place + member * 10);
            page.entries.push(LogEntry::new(place * 2, time, Key::new(key).unwrap()));
        }
        page.reached.number = 9;
    });
    let mut cursor = cursor_of_three();
    let merged = cursor.advance(&roster(&[1, 2, 3], &[]), &logs, 1, 2).unwrap();
    assert_eq!((merged.keys, merged.more), (["a", "b"].map(|k| Key::new(k).unwrap()).into(), true));
    let at = |number| LogStart::At(LogPosition::new(0, number));
    assert_eq!([1, 2, 3].map(|member| cursor.start_of(NodeId(member))), [at(4), at(4), at(0)]);
}

#[test]
fn a_loss_is_forgiven_only_after_a_verified_page_and_a_read_to_all_ends() {
    let mut cursor = cursor_of_three();
    assert_eq!(missing(&mut cursor, |member, page| page.is_lost = member == 1), Some(1));
    assert_eq!(missing(&mut cursor, |member, page| page.is_verified = member != 2), Some(1));
    assert_eq!(missing(&mut cursor, |_, page| page.is_verified = true), Some(1));
    assert_eq!(missing(&mut cursor, |member, page| page.more = member == 3), Some(1));
    assert_eq!(missing(&mut cursor.clone(), |member, page| page.is_lost = member == 2), None);
    assert_eq!(missing(&mut cursor, |_, _| {}), Some(0));
    assert_eq!(missing(&mut cursor, |member, page| page.is_lost = member == 2), Some(1));
}

#[test]
fn a_silent_member_is_lost_only_if_the_cursor_is_new() {
    let (all, only_first) = (roster(&[1, 2, 3], &[]), answers(&[1], |_, _| {}));
    let mut cursor = cursor_of_three();
    assert_eq!(missing_in(&mut cursor, &all, &only_first), Some(2));
    assert_eq!(missing(&mut cursor, |_, _| {}), Some(0));
    assert_eq!(missing_in(&mut Cursor::now(7, &all), &all, &only_first), None);
}

#[test]
fn a_removed_node_is_lost_unless_its_log_was_read_to_its_close() {
    let (after, rest) = (roster(&[1, 2], &[3]), answers(&[1, 2], |_, _| {}));
    for (is_closed, more, lost) in [(false, false, 1), (true, true, 1), (true, false, 0)] {
        let mut cursor = cursor_of_three();
        missing(&mut cursor, |member, page| {
            (page.is_closed, page.more) = (is_closed && member == 3, more)
        });
        assert_eq!(missing_in(&mut cursor, &after, &rest), Some(lost));
        assert!(!cursor.is_known_to(&roster(&[1, 2, 3], &[])));
    }
    let unseen_too = roster(&[1, 2], &[3, 4]);
    assert_eq!(missing_in(&mut cursor_of_three(), &unseen_too, &rest), None);
}

#[test]
fn a_smaller_set_counts_until_the_losses_are_forgiven() {
    let lose =
        |cursor: &Cursor| missing(&mut cursor.clone(), |member, page| page.is_lost = member == 1);
    let mut cursor = cursor_of_three();
    missing(&mut cursor, |member, page| page.tolerated = u8::from(member != 3));
    missing(&mut cursor, |_, _| {});
    assert!(cursor.awaits_verification(1));
    missing(&mut cursor, |_, page| page.is_verified = true);
    assert_eq!(lose(&cursor), None);
    missing(&mut cursor, |_, _| {});
    assert_eq!(lose(&cursor), Some(1));
}

#[test]
fn a_text_opens_only_whole_and_for_its_bucket_and_cluster() {
    for all in [roster(&[1, 2, 3], &[9]), in_zones(0)] {
        assert_opens_only_whole(&all);
    }
}

fn assert_opens_only_whole(all: &Roster) {
    let mut cursor = Cursor::now(7, all);
    missing_in(
        &mut cursor,
        all,
        &answers(&[1, 2], |_, page| page.reached = LogPosition::new(5, 6)),
    );
    let [key, foreign] = [1, 2].map(|secret| CursorKey::derive(&[secret; 32]));
    let [carts, other] = ["carts", "cart"].map(|name| Bucket::new(name).unwrap());
    let text = cursor.seal(&key, &carts);
    assert_eq!(text.starts_with("AQ"), all.layout.is_none(), "releases read only version 1");
    assert_eq!(Cursor::open(&text, &key, &carts), Some(cursor));
    assert_eq!(Cursor::open(&text, &foreign, &carts), None);
    assert_eq!(Cursor::open(&text, &key, &other), None);
    for place in 0..text.len() {
        let mut changed = String::from(&text);
        changed.replace_range(place..=place, if &text[place..=place] == "A" { "B" } else { "A" });
        assert_eq!(Cursor::open(&changed, &key, &carts), None);
        assert_eq!(Cursor::open(&text[..place], &key, &carts), None);
    }
}

const FOUR: [u64; 4] = [1, 2, 3, 4];

/// Nodes 3 and 4 are in one zone, so they share no replica set.
fn in_zones(moves: u128) -> Roster {
    in_zones_after(moves, moves)
}

fn in_zones_after(plans: u128, epochs: u128) -> Roster {
    let sets = [[1, 2, 3], [1, 2, 4]].map(|set| ReplicaSet::new(&set.map(NodeId)).unwrap());
    roster(&FOUR, &[]).with_layout(Some(Layout::new(plans, epochs, sets)))
}

fn survives(cursor: &Cursor, roster: &Roster, lost: &[u64]) -> bool {
    let answers = answers(&FOUR, |member, page| page.is_lost = lost.contains(&member));
    missing_in(&mut cursor.clone(), roster, &answers).is_some()
}

#[test]
fn losses_count_by_replica_set_only_under_the_cursors_layout() {
    let mut cursor = Cursor::now(7, &in_zones(0));
    let (page, per_set) =
        cursor.advance_by_set(&in_zones(0), &answers(&[1, 2], |_, _| {}), 1, 10).unwrap();
    assert_eq!((page.missing, per_set), (2, 1));
    assert!(survives(&cursor, &in_zones(0), &[3, 4]));
    assert!(!survives(&cursor, &in_zones(0), &[1]));
    assert!(!survives(&cursor, &in_zones(1), &[]), "the partitions may have moved away and back");
    assert!(!survives(&cursor, &roster(&FOUR, &[]), &[]), "partitions are moving");
}

#[test]
fn a_cursor_records_a_new_plan_or_new_epochs_only_after_all_members_confirm_the_other() {
    let mut cursor = Cursor::now(7, &in_zones(0));
    missing_in(&mut cursor, &in_zones(0), &answers(&FOUR, |_, _| {}));
    let (replanned, renewed) = (in_zones_after(1, 0), in_zones_after(0, 1));
    assert_eq!(renewed.digest_for(&cursor), in_zones(0).digest());
    assert_eq!(replanned.digest_for(&cursor), replanned.exact_digest());
    assert_ne!(replanned.exact_digest(), in_zones(1).exact_digest());
    for (roster, page, is_confirmed) in [
        (&replanned, answers(&FOUR, |member, page| page.is_lost = member == 3), true),
        (&replanned, answers(&[1, 2, 3], |_, _| {}), false),
        (&renewed, answers(&FOUR, |member, page| page.is_lost = member == 3), true),
        (&renewed, answers(&[1, 2, 3], |_, _| {}), false),
    ] {
        let mut cursor = cursor.clone();
        assert!(survives(&cursor, roster, &[3, 4]));
        assert!(missing_in(&mut cursor, roster, &page).is_some());
        assert_eq!(cursor.contradicts(&in_zones(1)), !is_confirmed, "{page:?}");
    }
}

#[test]
fn a_cursor_adopts_a_layout_only_at_the_ends_of_all_logs_and_without_a_loss() {
    let mut released = Cursor::now(7, &roster(&FOUR, &[]));
    missing_in(&mut released, &roster(&FOUR, &[]), &answers(&FOUR, |_, _| {}));
    for (page, adopts) in [
        (answers(&FOUR, |_, _| {}), true),
        (answers(&[1, 2, 3], |_, _| {}), false),
        (answers(&FOUR, |member, page| page.more = member == 1), false),
        (answers(&FOUR, |member, page| page.awaits_publication = member == 1), false),
        (answers(&FOUR, |member, page| page.is_lost = member == 3), false),
    ] {
        let mut cursor = released.clone();
        assert!(missing_in(&mut cursor, &in_zones(0), &page).is_some());
        assert_eq!(survives(&cursor, &in_zones(0), &[3, 4]), adopts, "{page:?}");
    }
}
