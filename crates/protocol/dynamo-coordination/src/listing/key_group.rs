//! Finds the listings that lie in one key group, and so need only that group's partition.
//!
//! Only keys with a `/` are adjacent to the rest of their group. The key `a` is in group `a` too, but
//! `a-b` of another group sorts between it and `a/`.

use core::ops::RangeInclusive;

use dynamo_messages::range::{KeyRange, Order};
use dynamo_types::limits::KEY_BYTES_MAX;
use dynamo_types::{Bucket, Key, Position};

const SEPARATOR: u8 = b'/';

/// The positions of the group that contains all keys with this prefix, if there is such a group.
#[must_use]
pub fn of_prefix(bucket: &Bucket, prefix: &[u8]) -> Option<RangeInclusive<Position>> {
    let group = before_separator(prefix).filter(|_| bucket.is_grouped())?;
    Some(Position::of_group(bucket, group))
}

/// The positions of the group that contains the whole range, if there is such a group. The range's
/// cursor counts as a bound.
#[must_use]
pub fn of_range(bucket: &Bucket, range: &KeyRange) -> Option<RangeInclusive<Position>> {
    if !bucket.is_grouped() {
        return None;
    }
    let (lower, upper) = range.bounds()?;
    let group = before_separator(&lower)?;
    // Exactly the keys from `a/` to below `a0` begin with `a/`.
    (upper? <= [group, &[SEPARATOR + 1]].concat()).then(|| Position::of_group(bucket, group))
}

/// The cursor after which a scan of the range continues, if it skips all further keys of this key's
/// group. `None` if the range ends within the group.
#[must_use]
pub fn skip(range: &KeyRange, key: &Key) -> Option<Key> {
    let Some(group) = before_separator(key.as_bytes()) else { return Some(key.clone()) };
    let mut last = [group, &[SEPARATOR]].concat();
    if range.order == Order::Ascending {
        last.resize(KEY_BYTES_MAX, u8::MAX);
    }
    let last = Key::new(last).expect("it has a separator, and is no longer than the longest key");
    range.contains(&last).then_some(last)
}

fn before_separator(bytes: &[u8]) -> Option<&[u8]> {
    Some(&bytes[..bytes.iter().position(|byte| *byte == SEPARATOR)?])
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    fn bucket() -> Bucket {
        Bucket::parse("+b").unwrap()
    }

    fn range(order: Order, prefix: &'static str, bounds: [&'static str; 3]) -> KeyRange {
        let mut range = KeyRange::new(order);
        range.prefix = prefix.into();
        [range.from, range.below, range.after] = bounds.map(|key| Key::new(key).ok());
        range
    }

    #[test]
    fn a_prefix_or_two_bounds_select_a_group_and_a_cursor_is_a_bound() {
        let group = Some(Position::of_group(&bucket(), b"a"));
        for (order, prefix, bounds, is_within) in [
            (Order::Ascending, "a/", ["", "", ""], true),
            (Order::Descending, "a/b/", ["", "", "z"], true),
            (Order::Ascending, "", ["a/", "a/z", ""], true),
            (Order::Ascending, "", ["", "a0", "a/1"], true),
            (Order::Descending, "", ["a/1", "", "a/9"], true),
            (Order::Ascending, "", ["a/1", "", "a/9"], false),
            (Order::Ascending, "a", ["", "", "a/1"], false),
            (Order::Ascending, "", ["a", "a/z", ""], false),
        ] {
            let range = range(order, prefix, bounds);
            assert_eq!(
                of_range(&bucket(), &range),
                group.clone().filter(|_| is_within),
                "{range:?}"
            );
            assert_eq!(of_range(&Bucket::new("b").unwrap(), &range), None);
        }
        assert_eq!([b"a/b", b"a-b"].map(|it| of_prefix(&bucket(), it)), [group, None]);
        assert_eq!(of_prefix(&Bucket::new("b").unwrap(), b"a/"), None);
    }

    #[test]
    fn no_range_loses_a_key_to_its_group_or_to_a_skip() {
        const WORDS: [&str; 10] = ["", "/", "a", "a.", "a/", "a//", "a/b", "a0", "a0/", "ab/"];
        let keys: Vec<Key> = WORDS.iter().filter_map(|word| Key::new(*word).ok()).collect();
        for number in 0..20_000 {
            let [prefix, bounds @ ..] = [1, 10, 100, 1000].map(|unit| WORDS[number / unit % 10]);
            let order = [Order::Ascending, Order::Descending][number / 10_000];
            let range = range(order, prefix, bounds);
            let group = of_range(&bucket(), &range);
            let listed: Vec<&Key> = keys.iter().filter(|key| range.contains(key)).collect();
            for key in &listed {
                let position = Position::of(&bucket(), key);
                assert!(group.as_ref().is_none_or(|it| it.contains(&position)), "{range:?}");
                let cursor = skip(&range, key);
                assert!(cursor.as_ref().is_none_or(|it| order.compare(it, key).is_ge()));
                for later in listed.iter().filter(|it| order.compare(it, key).is_gt()) {
                    let is_skipped =
                        cursor.as_ref().is_none_or(|it| order.compare(later, it).is_le());
                    let is_adjacent = [key, later].iter().all(|it| it.as_bytes().contains(&b'/'));
                    assert_eq!(
                        is_skipped,
                        is_adjacent && later.group() == key.group(),
                        "{range:?}"
                    );
                }
            }
        }
    }
}
