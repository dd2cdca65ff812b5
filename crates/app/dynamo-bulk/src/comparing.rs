//! Compares what a get returns with what a file holds.

use std::time::Duration;

use dynamo_client::{SiblingReply, WallTime};

use crate::ndjson::Value;

/// A version's write time and expiry time come from two clocks, which may differ by this much.
const CLOCKS_APART: Duration = Duration::from_secs(1);
/// Lifetimes count as equal if they differ by less than one part in this many.
const LIFETIME_PARTS: u32 = 100;

/// Whether an object has exactly these values, in any order.
pub fn same_values(expected: &[Value], found: &[SiblingReply]) -> bool {
    is_permutation(
        expected.iter().map(|value| (&value.bytes, &value.content_type)),
        found.iter().map(|sibling| (&sibling.value, &sibling.content_type)),
    )
}

/// Whether an object has exactly these values with these expiry times, in any order.
pub fn same_versions(expected: &[(Value, Option<WallTime>)], found: &[SiblingReply]) -> bool {
    is_permutation(
        expected.iter().map(|(value, expires_at)| (&value.bytes, &value.content_type, *expires_at)),
        found.iter().map(|sibling| (&sibling.value, &sibling.content_type, sibling.expires_at)),
    )
}

/// Whether a version has the lifetime that a bucket with this expiry gives it.
pub fn follows_expiry(sibling: &SiblingReply, expiry: Option<Duration>) -> bool {
    match (time_left(sibling, sibling.written_at), expiry) {
        (Some(lifetime), Some(expiry)) => {
            lifetime.abs_diff(expiry) <= CLOCKS_APART + expiry / LIFETIME_PARTS
        }
        (lifetime, expiry) => lifetime == expiry,
    }
}

/// Whether a version expires about when it would if it were written `now`.
pub fn is_fresh(sibling: &SiblingReply, expiry: Option<Duration>, now: WallTime) -> bool {
    let least = expiry.map(|expiry| expiry - expiry / LIFETIME_PARTS);
    follows_expiry(sibling, expiry) && time_left(sibling, now) >= least
}

fn time_left(sibling: &SiblingReply, at: WallTime) -> Option<Duration> {
    sibling.expires_at.map(|moment| Duration::from_micros(moment.0.saturating_sub(at.0)))
}

fn is_permutation<T: Ord>(one: impl Iterator<Item = T>, other: impl Iterator<Item = T>) -> bool {
    let (mut one, mut other): (Vec<T>, Vec<T>) = (one.collect(), other.collect());
    one.sort_unstable();
    other.sort_unstable();
    one == other
}

#[cfg(test)]
mod tests {
    use dynamo_client::{ActorId, Dot};

    use super::*;

    #[test]
    fn a_version_is_fresh_only_with_the_buckets_expiry_and_nearly_all_of_it_left() {
        let at = |seconds: u64| WallTime(seconds * 1_000_000);
        for (expires_at, expiry, now, follows, fresh) in [
            (None, None, 9999, true, true),
            (Some(1000), None, 0, false, false),
            (None, Some(1000), 0, false, false),
            (Some(1000), Some(1000), 10, true, true),
            (Some(1000), Some(1000), 11, true, false),
            (Some(2000), Some(1000), 1000, false, false),
        ] {
            let sibling = SiblingReply {
                value: "".into(),
                content_type: "".into(),
                dot: Dot::new(ActorId(1), 1),
                written_at: at(0),
                expires_at: expires_at.map(at),
            };
            let expiry = expiry.map(Duration::from_secs);
            assert_eq!(follows_expiry(&sibling, expiry), follows, "{expires_at:?} {expiry:?}");
            assert_eq!(is_fresh(&sibling, expiry, at(now)), fresh, "{expires_at:?} at {now}");
        }
    }
}
