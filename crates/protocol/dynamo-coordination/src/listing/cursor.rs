//! A place on the ring, as a key.
//!
//! Clients continue a listing after a key, which need not exist. A page without keys has no key to
//! offer, so it makes one up that hashes to about the position that the page has reached.

use alloc::format;
use alloc::string::String;
use core::ops::RangeInclusive;

use dynamo_types::{Bucket, Key, Position};

/// Keys to try: a few milliseconds of hashing. A page that is too short to contain one of them has
/// made no progress worth the name, since the listing would take tens of thousands of such pages.
const TRIES_MAX: u32 = 1 << 16;
/// The search ends early at a key that repeats at most this fraction of the page's work.
const REPEATED_PART: u128 = 16;
/// Group names to try for one place. One name in 65,536 fits, so the search almost never fails.
const GROUP_TRIES_MAX: u32 = 1 << 20;
/// The places of 256 groups. One key in 256 lies in such a span.
const WIDE_SPAN: u128 = 1 << 120;

/// A key whose position is after `after` and at most `reached`, and close to `reached`.
pub(super) fn key_between(
    bucket: &Bucket,
    after: Option<Position>,
    reached: Position,
) -> Option<Key> {
    if Some(reached) <= after {
        return None;
    }
    let search = |prefix: &str| search(bucket, prefix, after, reached);
    if !bucket.is_grouped() {
        return search("");
    }
    // Keys of arbitrary groups hit only a span that covers the places of many groups.
    if reached.0 - after.map_or(0, |after| after.0) > WIDE_SPAN
        && let Some(found) = search("")
    {
        return Some(found);
    }
    // A large group fills many pages within its 65,536th of the ring. Only a key of a group with the same
    // positions can land there. If the page has only just entered a group, the place before it serves.
    let (group, positions) = group_at(bucket, reached)?;
    search(&group).or_else(|| {
        let before = Position(positions.start().0.checked_sub(1)?);
        search(&group_at(bucket, Some(before).filter(|it| Some(*it) > after)?)?.0)
    })
}

/// The prefix of some group whose positions include this one, and those positions.
fn group_at(bucket: &Bucket, position: Position) -> Option<(String, RangeInclusive<Position>)> {
    const LETTERS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    (0..GROUP_TRIES_MAX).find_map(|number| {
        let name = [0, 5, 10, 15].map(|shift| LETTERS[(number >> shift) as usize % LETTERS.len()]);
        let positions = Position::of_group(bucket, &name);
        positions.contains(&position).then(|| (format!("{}/", name.escape_ascii()), positions))
    })
}

fn search(
    bucket: &Bucket,
    prefix: &str,
    after: Option<Position>,
    reached: Position,
) -> Option<Key> {
    let span = reached.0.checked_sub(after.map_or(0, |after| after.0)).filter(|span| *span > 0)?;
    let mut best = (after, None);
    for number in 0..TRIES_MAX {
        let key = Key::new(format!("{prefix}page{number}")).expect("a short key that is not empty");
        let position = Position::of(bucket, &key);
        if Some(position) > best.0 && position <= reached {
            best = (Some(position), Some(key));
            if reached.0 - position.0 <= span / REPEATED_PART {
                break;
            }
        }
    }
    best.1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_lands_within_a_group_or_just_before_it() {
        let bucket = Bucket::parse("+b").unwrap();
        let (Position(first), Position(last)) = Position::of_group(&bucket, b"a").into_inner();
        let part = (last - first) / 1000;
        for (after, reached) in [(first + part, first + 2 * part), (first - part, first + 1)] {
            let (after, reached) = (Position(after), Position(reached));
            let position =
                Position::of(&bucket, &key_between(&bucket, Some(after), reached).unwrap());
            assert!(after < position && position <= reached);
        }
    }
}
