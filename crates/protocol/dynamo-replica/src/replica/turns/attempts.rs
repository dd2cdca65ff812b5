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

/// The most versions that attempts in doubt leave in a last-write-wins key. Each put stores all of them again.
const LOSERS_MAX: usize = 256;

impl Turn<'_> {
    /// Decides what the attempt replaces, and whether the record lists it as a twin. If the attempt is
    /// late, returns the time at which its version belongs.
    #[inline]
    pub(super) fn order_attempt(
        &self,
        record: &Record,
        job: &mut LocalPut,
    ) -> Result<Option<Hlc>, PutRefusal> {
        let passed = job.cutoff.filter(|cutoff| self.now.monotonic >= cutoff.at);
        if let Some(cutoff) = passed
            && cutoff.is_first_attempt
            && record.hlc_max().max(job.put.context_hlc) > cutoff.timestamp
        {
            return Err(PutRefusal::Overtaken);
        }
        let late_at = passed.map(|cutoff| cutoff.timestamp);
        let has_full_list = job.expects_twin && record.twin_count() >= TWINS_MAX;
        let Some(first_sent) = job.covers_until else {
            // Where siblings are kept, only the list reliably keeps a duplicate from undoing a delete.
            return if has_full_list { Err(PutRefusal::Overloaded) } else { Ok(late_at) };
        };
        // Replicas still connect an unlisted version with its twins, by the request ids that they remember.
        job.expects_twin &= !has_full_list;
        cover_until(record, job, late_at.map_or(first_sent, |time| time.min(first_sent)));
        let is_full =
            record.siblings().len() >= LOSERS_MAX || check_object_size(record, &job.put).is_err();
        if is_full && self.format >= RESENDING_FROM {
            // With a salt, the version is a new write that no earlier twin outlives. It may therefore
            // replace everything that loses against it.
            let salt = salt_at(late_at.map_or(self.now.wall, Hlc::wall));
            (job.put.digest, job.expects_twin) = (with_salt(job.put.digest, salt), false);
            cover_until(record, job, late_at.unwrap_or(record.hlc_max()));
        }
        Ok(late_at)
    }
}

/// Lets the put also replace the writes with timestamps up to `until`.
fn cover_until(record: &Record, job: &mut LocalPut, until: Hlc) {
    let losers = record.writes().filter(|write| write.hlc <= until);
    job.put.context.union_with(&losers.map(|write| write.dot).collect());
}
