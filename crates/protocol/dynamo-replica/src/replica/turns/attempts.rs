//! Gives one of several attempts at a write its place among the other writes of its key (protocol rule 15).
//!
//! In a last-write-wins bucket, two rules keep the order of acknowledgements:
//!
//! 1. Every version of a write has a timestamp between the beginning of the write and its acknowledgement.
//! 2. A version that may be outlived replaces only the writes that lose against all of its twins.

use dynamo_messages::RESENDING_FROM;
use dynamo_versioning::{Hlc, Record, check_object_size};

use super::Turn;
use crate::replica::salts::{salt_at, with_salt};
use crate::replica::{LocalPut, PutRefusal};

/// The longest list of twins that attempts in doubt make. The list travels with each version of its key, and
/// has about 11 KiB then.
const TWINS_MAX: usize = 256;

/// The most versions that late attempts and those in doubt leave in a last-write-wins key. Each put stores all of them again.
const LOSERS_MAX: usize = 256;
/// The same bound for versions that exceed [`LARGE_BYTES`] together.
const LARGE_LOSERS_MAX: usize = 16;
const LARGE_BYTES: usize = 1 << 20;

impl Turn<'_> {
    /// Decides what the attempt replaces, and whether the record lists it as a twin. If the attempt is
    /// late, returns the time at which its version belongs.
    #[inline]
    pub(super) fn order_attempt(
        &self,
        record: &Record,
        job: &mut LocalPut,
    ) -> Result<Option<Hlc>, PutRefusal> {
        let (now, cutoff) = (self.now.monotonic, job.cutoff);
        let late_at = (now >= cutoff.at).then_some(cutoff.timestamp);
        if let Some(time) = late_at {
            if now >= cutoff.refused_from && record.hlc_max().max(job.put.context_hlc) > time {
                return Err(PutRefusal::Overtaken);
            }
            if core::mem::take(&mut job.put.covers_all_held) {
                cover_until(record, job, time);
                if is_full(record, job) {
                    // The next attempt has a later timestamp, and so replaces more.
                    return Err(PutRefusal::Overtaken);
                }
            }
        }
        let has_full_list = job.expects_twin && record.twin_count() >= TWINS_MAX;
        let Some(first_sent) = job.covers_until else {
            // Where siblings are kept, only the list reliably keeps a duplicate from undoing a delete.
            return if has_full_list { Err(PutRefusal::Overloaded) } else { Ok(late_at) };
        };
        // Replicas still connect an unlisted version with its twins, by the request ids that they remember.
        job.expects_twin &= !has_full_list;
        cover_until(record, job, late_at.map_or(first_sent, |time| time.min(first_sent)));
        if is_full(record, job) && self.format >= RESENDING_FROM {
            // With a salt, the version is a new write that no earlier twin outlives. It may therefore
            // replace everything that loses against it.
            let salt = salt_at(late_at.map_or(self.now.wall, Hlc::wall));
            (job.put.digest, job.expects_twin) = (with_salt(job.put.digest, salt), false);
            cover_until(record, job, late_at.unwrap_or(record.hlc_max()));
        }
        Ok(late_at)
    }
}

/// Whether the put would leave too many versions in the record.
fn is_full(record: &Record, job: &LocalPut) -> bool {
    let kept = record.siblings().iter().filter(|it| !job.put.context.contains(it.dot));
    let (count, bytes) =
        kept.fold((0, 0), |(count, bytes), it| (count + 1, bytes + it.value_bytes()));
    let most = if bytes > LARGE_BYTES { LARGE_LOSERS_MAX } else { LOSERS_MAX };
    count >= most || check_object_size(record, &job.put).is_err()
}

/// Lets the put also replace the writes with timestamps up to `until`.
fn cover_until(record: &Record, job: &mut LocalPut, until: Hlc) {
    let losers = record.writes().filter(|write| write.hlc <= until);
    job.put.context.union_with(&losers.map(|write| write.dot).collect());
}
