//! A place on the ring, as a key.
//!
//! Clients continue a listing after a key, which need not exist. A page without keys has no key to
//! offer, so it makes one up that hashes to about the position that the page has reached.

use alloc::format;

use dynamo_types::{Bucket, Key, Position};

/// Keys to try: a few milliseconds of hashing. A page that is too short to contain one of them has
/// made no progress worth the name, since the listing would take tens of thousands of such pages.
const TRIES_MAX: u32 = 1 << 16;
/// The search ends early at a key that repeats at most this fraction of the page's work.
const REPEATED_PART: u128 = 16;

/// A key whose position is after `after` and at most `reached`, and close to `reached`.
pub(super) fn key_between(
    bucket: &Bucket,
    after: Option<Position>,
    reached: Position,
) -> Option<Key> {
    let span = reached.0.checked_sub(after.map_or(0, |after| after.0)).filter(|span| *span > 0)?;
    let mut best = (after, None);
    for number in 0..TRIES_MAX {
        let key = Key::new(format!("page{number}")).expect("a short key that is not empty");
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
