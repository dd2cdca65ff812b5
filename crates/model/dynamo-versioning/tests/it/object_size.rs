//! The limit on the bytes of an object.

use dynamo_types::ActorId;
use dynamo_types::limits::{OBJECT_BYTES_MAX, VALUE_BYTES_CEILING};
use dynamo_versioning::testing::put;
use dynamo_versioning::{
    Content, Dot, DotSet, Hlc, ObjectTooLarge, Put, Record, Sibling, check_object_size,
};

const MIB: usize = 1 << 20;

fn value(bytes: usize) -> Content {
    Content::Value { bytes: vec![7; bytes].into(), content_type: "text/plain".into() }
}

fn dot(counter: u64) -> Dot {
    Dot::new(ActorId(1), counter)
}

/// A record whose versions have values of these lengths.
fn record(lengths: &[usize]) -> Record {
    let sibling = |(counter, bytes): (u64, &usize)| {
        let Put { request, digest, content, .. } = blind(*bytes);
        let (dot, hlc) = (dot(counter), Hlc(counter));
        Sibling { dot, hlc, content, expires_at: None, request, digest }
    };
    let siblings: Vec<Sibling> = (1..).zip(lengths).map(sibling).collect();
    let context = siblings.iter().map(|sibling| sibling.dot).collect();
    Record::from_parts(context, Hlc(99), siblings).expect("all parts agree")
}

fn blind(bytes: usize) -> Put {
    put(value(bytes), &DotSet::new(), Hlc::ZERO, 1)
}

fn replacing(bytes: usize, counters: &[u64]) -> Put {
    let context = counters.iter().map(|counter| dot(*counter)).collect();
    put(value(bytes), &context, Hlc::ZERO, 1)
}

#[test]
fn a_put_that_makes_its_object_too_large_is_refused() {
    let held = record(&[MIB; 16]);
    assert_eq!(check_object_size(&held, &blind(MIB / 2)), Ok(()));
    let refused = check_object_size(&held, &blind(MIB)).unwrap_err();
    let ObjectTooLarge { kept, wanted, max } = refused;
    assert!(kept >= 16 * MIB && wanted > max && max == OBJECT_BYTES_MAX, "{refused:?}");
    let said = refused.to_string();
    assert!(said.contains(&format!("{max} are allowed")), "{said}");
}

#[test]
fn an_object_above_the_limit_can_always_become_smaller() {
    // Replicas cut off from each other took these versions, or an older release did.
    let held = record(&[MIB; 40]);
    assert_eq!(check_object_size(&held, &replacing(MIB, &[3])), Ok(()), "no larger than before");
    assert!(check_object_size(&held, &replacing(MIB + 1, &[3])).is_err());
    let all: Vec<u64> = (1..=40).collect();
    assert_eq!(check_object_size(&held, &replacing(VALUE_BYTES_CEILING, &all)), Ok(()));
    let newest_wins = Put { covers_all_held: true, ..blind(VALUE_BYTES_CEILING) };
    assert_eq!(check_object_size(&held, &newest_wins), Ok(()));
    let delete = Put { content: Content::Tombstone, ..blind(0) };
    assert_eq!(check_object_size(&held, &delete), Ok(()));
}
