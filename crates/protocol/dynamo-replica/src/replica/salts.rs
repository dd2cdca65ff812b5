//! Tells apart the times that an application has sent one put or delete (protocol rule 15).
//!
//! In a last-write-wins bucket, a possible retry carries the time of its arrival as a *salt* in its body
//! digest. Replicas recognise a retry regardless of the salt. If none does, the retry is a new write,
//! which outlives the original. The original still ends when the retry's version is replaced.

use dynamo_types::WallTime;
use dynamo_versioning::BodyDigest;

/// Bits 32 to 63 of a salted digest. The salt is below them, and the upper half is the body's.
const MARK: u32 = u32::from_be_bytes(*b"salt");

/// Milliseconds, which wrap around after 49 days.
#[inline]
pub fn salt_at(time: WallTime) -> u32 {
    (time.0 / 1000) as u32
}

/// Keeps the upper 64 bits of a digest, and replaces the others with a marker and the salt.
#[inline]
pub fn with_salt(body: BodyDigest, salt: u32) -> BodyDigest {
    BodyDigest(body.0 >> 64 << 64 | u128::from(MARK) << 32 | u128::from(salt))
}

/// Whether a digest has a salt. A record's list of twins does not connect such a version with its original,
/// because their digests differ.
#[inline]
pub fn is_salted(digest: BodyDigest) -> bool {
    salt_of(digest).is_some()
}

pub(super) fn is_same_body(a: BodyDigest, b: BodyDigest) -> bool {
    a == b || a.0 >> 64 == b.0 >> 64 && salt_of(a).or(salt_of(b)).is_some()
}

/// Whether a version ends when another version of the same request is replaced. It does unless the
/// application has sent it later.
pub(super) fn ends_with(version: BodyDigest, other: BodyDigest) -> bool {
    let is_later = match (salt_of(version), salt_of(other)) {
        (Some(own), Some(other)) => own.wrapping_sub(other).cast_signed() > 0,
        (own, _) => own.is_some(),
    };
    is_same_body(version, other) && !is_later
}

fn salt_of(digest: BodyDigest) -> Option<u32> {
    ((digest.0 >> 32) as u32 == MARK).then_some(digest.0 as u32)
}
