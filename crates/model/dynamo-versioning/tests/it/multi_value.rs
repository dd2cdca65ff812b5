//! `Versions` against true causality, and the mistakes that a new user can make.

use std::collections::BTreeSet;

use dynamo_versioning::{
    ActorId, BodyDigest, DotSet, Reconciliation, Record, RequestId, Sibling, Versions, View,
    WallTime, WriteVersionError,
};
use proptest::prelude::*;

/// A copy, with the numbers of the writes that it knows and of those that were replaced.
#[derive(Clone, Default)]
struct Replica {
    versions: Versions,
    known: BTreeSet<u8>,
    replaced: BTreeSet<u8>,
}

fn written(writer: u64, value: &'static str) -> Versions {
    let mut versions = Versions::new();
    versions.put(writer, value, &DotSet::new()).expect("the first put is accepted");
    versions
}

proptest! {
    #[test]
    fn a_copy_shows_exactly_the_puts_that_no_known_write_has_seen(
        steps in prop::collection::vec((0..7, 0..3_usize, 0..3_usize), 0..80),
    ) {
        let mut replicas: [Replica; 3] = Default::default();
        let mut clients: [(DotSet, BTreeSet<u8>); 3] = Default::default();
        let mut deletes = BTreeSet::new();
        for (number, (kind, at, other)) in (0_u8..).zip(steps) {
            let sender = replicas[other].clone();
            let (replica, (context, seen)) = (&mut replicas[at], &mut clients[other]);
            match kind {
                0..3 => {
                    *context = if kind == 0 {
                        deletes.insert(number);
                        replica.versions.delete(at as u64, context)?
                    } else {
                        replica.versions.put(at as u64, vec![number], context)?
                    };
                    replica.replaced.extend(&*seen);
                    seen.insert(number);
                    replica.known.extend(&*seen);
                }
                3..5 => (*context, *seen) = (replica.versions.context(), replica.known.clone()),
                _ => {
                    replica.versions.merge(&sender.versions)?;
                    prop_assert!(!replica.versions.merge(&sender.versions)?);
                    replica.known.extend(sender.known);
                    replica.replaced.extend(sender.replaced);
                }
            }
            let shown: BTreeSet<u8> = replica.versions.values().map(|value| value[0]).collect();
            prop_assert_eq!(shown, &(&replica.known - &replica.replaced) - &deletes);
            let restored = Versions::from_bytes(&replica.versions.to_bytes())?;
            prop_assert_eq!(&restored, &replica.versions);
        }
    }
}

#[test]
fn a_thousand_puts_and_restarts_add_only_the_digits_of_the_counter() {
    let first = written(1, "value").to_bytes();
    let mut disk = first.clone();
    for _ in 0..1000 {
        let mut versions = Versions::from_bytes(&disk).unwrap();
        versions.put(1, "value", &versions.context()).unwrap();
        disk = versions.to_bytes();
    }
    assert_eq!(disk.len(), first.len() + 2);
}

#[test]
fn a_reused_writer_is_reported_and_a_new_one_recovers() {
    let (mut old, mut new) = (written(1, "old"), written(1, "new"));
    let refused = Versions::new().put(1, "new", &old.context());
    assert!(matches!(refused, Err(WriteVersionError::WriterReused(_))));
    assert_eq!(old.merge(&new).unwrap_err().writer, 1);
    assert_eq!(old, written(1, "old"));

    new.put(2, "both", &old.context()).unwrap();
    assert_eq!(old.merge(&new), Ok(true));
    assert!(old.values().eq(["both"]));
}

#[test]
fn puts_without_a_context_end_at_the_bound() {
    let mut versions = Versions::new();
    let refused = (0..1000).find_map(|_| versions.put(1, "value", &DotSet::new()).err());
    assert!(matches!(refused, Some(WriteVersionError::TooManySiblings(_))));
    assert_eq!(versions.values().count(), Versions::SIBLINGS_MAX);
}

#[test]
fn the_greatest_counter_is_an_error() {
    let (mut versions, mut all) = (Versions::new(), DotSet::new());
    all.insert_interval(ActorId(1), 0, u64::MAX);
    versions.put(2, "value", &all).unwrap();
    assert_eq!(versions.delete(1, &all), Err(WriteVersionError::CounterExhausted(1)));
}

#[test]
fn made_up_request_ids_and_digests_hide_no_value() {
    let mut both = written(1, "milk");
    both.merge(&written(2, "bread")).unwrap();
    let zeroed =
        |s: &Sibling| Sibling { request: RequestId(0), digest: BodyDigest(0), ..s.clone() };
    let siblings = both.record().siblings().iter().map(zeroed).collect();
    let record = Record::from_parts(both.context(), both.record().hlc_max(), siblings).unwrap();
    assert_eq!(View::of(&record, Reconciliation::Siblings, WallTime(0)).visible.len(), 2);
}
