//! Renewals: a value lives longer, and is not written again.
//!
//! A renewal is a sibling without a value that says "version d lives until T". Merges treat it like
//! any other version, and [views](crate::view) give d the latest of its expiries. If a put or a
//! delete replaces d, the renewal names nothing. So it never wins against a concurrent write, and
//! never brings a value back (history 66).
//!
//! A replica that has not received a renewal takes its value for expired. So a store must hold all
//! renewals that were made before the time that it passes to [`collectable`](crate::collectable).

use dynamo_types::WallTime;

use crate::dot::{Dot, DotMint};
use crate::dot_clock::DotClock;
use crate::hybrid_clock::HybridClock;
use crate::put::{Applied, Put, apply_put};
use crate::sibling::Content;
use crate::stored_record::StoredRecord;

/// The later of two expiries. `None` stands for never.
#[must_use]
pub fn later_expiry(one: Option<WallTime>, other: Option<WallTime>) -> Option<WallTime> {
    one.zip(other).map(|(one, other)| one.max(other))
}

/// Lets `version` live until the put's expiry, or longer if the row says so. The row need not hold
/// the version. The caller goes on as after [`apply_put`].
///
/// The put's content is ignored, and its context must be the
/// [`context_of_renewal`](crate::Record::context_of_renewal) of the record in which the caller saw
/// the version. The renewal also replaces the row's outdated renewals, so a record does not grow
/// with their number. `known` is the clock by which the replica judges messages.
pub fn apply_renewal(
    stored: &mut StoredRecord,
    mint: &mut DotMint,
    clock: &mut HybridClock,
    wall: WallTime,
    mut put: Put,
    version: Dot,
    known: &DotClock,
) -> Applied {
    let record = &stored.record;
    // After a context was shortened, only the horizon says that a version was replaced.
    let is_known = |dot| record.covers(dot) || known.includes(dot) && known.horizon.contains(dot);
    put.context.union_with(&record.outdated_renewals(version, is_known));
    let earlier = record.renewals().filter(|(_, of)| *of == version);
    put.expires_at =
        earlier.map(|(renewal, _)| renewal.expires_at).fold(put.expires_at, later_expiry);
    (put.content, put.covers_all_held) = (Content::Tombstone, false);
    // Each value has one renewal per concurrent coordinator at most, so no further limit applies.
    let mut applied = apply_put(stored, mint, clock, wall, put, usize::MAX)
        .expect("no record has that many siblings");
    stored.record.mark_renewal(applied.dot, version);
    applied.write.mark_renewal(applied.dot, version);
    applied
}
