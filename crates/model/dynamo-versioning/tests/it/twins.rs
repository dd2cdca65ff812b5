//! The versions of one write end together.

use dynamo_types::{ActorId, Reconciliation, RequestId, WallTime};
use dynamo_versioning::{
    BodyDigest, Content, Dot, DotMint, DotSet, Hlc, HybridClock, Put, Record, StoredRecord, View,
    apply_put, shrink,
};
use proptest::prelude::*;

const TWICE: u128 = 1;

/// The message of a put that a new actor coordinates on this row.
fn write(
    row: &Record,
    actor: u64,
    request: u128,
    text: Option<&'static str>,
    seen: &[Dot],
) -> Record {
    let value = |text: &'static str| Content::Value { bytes: text.into(), content_type: "".into() };
    let put = Put {
        context: seen.iter().copied().collect(),
        context_hlc: Hlc::ZERO,
        content: text.map_or(Content::Tombstone, value),
        expires_at: None,
        request: RequestId(request),
        digest: BodyDigest(request),
        covers_all_held: false,
        may_extend: true,
    };
    let mut stored = StoredRecord { record: row.clone(), own: None };
    let (mut mint, mut clock) = (DotMint::new(ActorId(actor)), HybridClock::new());
    apply_put(&mut stored, &mut mint, &mut clock, WallTime(actor), put, 10)
        .expect("there is room")
        .write
}

fn dot(actor: u64) -> Dot {
    Dot::new(ActorId(actor), 1)
}

/// The first attempt's version, and the second's, which expects it.
fn twins() -> [Record; 2] {
    let [first, mut second] =
        [1, 2].map(|actor| write(&Record::new(), actor, TWICE, Some("v"), &[]));
    second.expect_twin(dot(2));
    [first, second]
}

fn merged<'a>(records: impl IntoIterator<Item = &'a Record>) -> Record {
    let mut all = Record::new();
    records.into_iter().for_each(|record| _ = all.merge(record));
    all
}

fn shown(record: &Record, reconciliation: Reconciliation) -> Vec<u128> {
    View::of(record, reconciliation, WallTime(0)).visible.iter().map(|it| it.request.0).collect()
}

proptest! {
    #[test]
    fn a_delete_of_the_second_version_hides_the_first_in_any_order(
        order in Just(vec![0, 1, 2, 3]).prop_shuffle(),
    ) {
        let [first, second] = twins();
        let delete = write(&Record::new(), 3, 2, None, &[dot(2)]);
        let other = write(&Record::new(), 4, 3, Some("other"), &[]);
        let all = [first, second, delete, other];
        let record = merged(order.iter().map(|place| &all[*place]));
        prop_assert_eq!(shown(&record, Reconciliation::Siblings), [3]);
        prop_assert_eq!(record.outlived(|_| false), DotSet::from_iter([dot(1)]));
        prop_assert_eq!(&Record::decode(&record.encode()).unwrap(), &record);
        prop_assert_eq!(record.encode().len(), record.encoded_len());
        prop_assert_eq!(merged(&record.pieces().collect::<Vec<_>>()), record);
    }
}

#[test]
fn a_put_over_either_version_replaces_both() {
    let both = merged(&twins());
    assert_eq!(shown(&both, Reconciliation::Siblings), [TWICE]);
    for seen in [1, 2] {
        let record = merged([&both, &write(&both, 3, 2, Some("next"), &[dot(seen)])]);
        assert_eq!(record.dots().collect::<Vec<_>>(), [dot(3)]);
    }
}

#[test]
fn an_outlived_version_does_not_win_by_its_timestamp() {
    let [first, _] = twins();
    let next = write(&first, 3, 2, Some("next"), &[dot(1)]);
    let mut late = write(&Record::new(), 9, TWICE, Some("v"), &[]);
    late.expect_twin(dot(9));
    let mut record = merged([&next, &late]);
    assert_eq!(shown(&record, Reconciliation::LastWriteWins), [TWICE], "nothing names the first");
    assert!(record.add_twin(dot(9), dot(1)));
    assert_eq!(shown(&record, Reconciliation::LastWriteWins), [2]);
}

#[test]
fn a_version_that_has_replaced_its_own_twin_lives() {
    let [_, second] = twins();
    let record = merged([&second, &write(&Record::new(), 1, TWICE, Some("v"), &[dot(2)])]);
    assert_eq!(shown(&record, Reconciliation::Siblings), [TWICE]);
    assert!(record.outlived(|_| true).is_empty());
}

#[test]
fn the_list_goes_once_it_is_settled_and_no_two_versions_are_held() {
    let [first, second] = twins();
    let (delete, settled) = (write(&second, 3, 2, None, &[dot(2)]), (1..=3).map(dot).collect());
    for mut needed in [merged([&first, &second]), merged([&first, &delete])] {
        assert!(!needed.forget_twins(&settled));
    }
    let mut deleted = delete;
    assert!(!deleted.forget_twins(&DotSet::new()) && !shrink(&mut deleted, &settled));
    assert!(
        deleted.forget_twins(&settled) && !deleted.has_twins() && shrink(&mut deleted, &settled)
    );
}
