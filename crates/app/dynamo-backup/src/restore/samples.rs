//! The keys that a resumed restore reads back, to see whether a bucket still holds the restored data.
//!
//! A bucket may have been deleted between two runs, or the disks wiped, and the cluster keeps its id in
//! both cases. If a client has deleted a sampled key instead, the false alarm costs only time.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_bulk::clock;
use dynamo_bulk::writing::Destination;
use dynamo_client::{Bucket, Key, WallTime};
use serde::{Deserialize, Serialize};

use crate::files::chain::{ChainedBucket, ring_place};
use crate::files::merge::Merge;
use crate::files::segments::ResumedSegment;

/// A few keys could all have been written again by clients, or spared by an interrupted deletion.
const SPREAD_MAX: usize = 16;

/// Some of the objects that were restored into one bucket.
#[derive(Default, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Samples {
    offered: u64,
    /// `spread` has every `1 << halvings`th of the offered objects, beginning with the first.
    halvings: u8,
    spread: Vec<Sample>,
    /// The most recent of the objects that expire last. Once it has expired, nothing is left to lose.
    longest_lived: Option<Sample>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Sample {
    key_base64: String,
    expires_at: Option<u64>,
}

impl Samples {
    /// Samples the first restored and unexpired objects of a saved bucket that have this prefix. An unfinished
    /// bucket is restored up to the key `last`, and in the `later` segments. This usually reads one part of
    /// each backup in the chain, and blocks.
    pub(crate) fn of_backup(
        (bucket, saved): (&Bucket, &ChainedBucket),
        prefix: &str,
        last: Option<&Key>,
        later: &[ResumedSegment],
    ) -> anyhow::Result<Self> {
        let place = |key: &Key| ring_place(bucket, key.clone());
        let later = later.iter().map(|it| (Some(place(&it.start)), place(&it.done)));
        // The ends are compared by their places, because an increment may have deleted their keys.
        let ranges =
            last.map(|last| Vec::from_iter([(None, place(last))].into_iter().chain(later)));
        let (mut samples, mut merge) = (Self::default(), Merge::new(bucket, saved));
        while samples.offered == 0
            && let Some(objects) = merge.next()?
        {
            let mut objects = objects?;
            while let Some(object) = objects.next()? {
                if let Some(ranges) = &ranges {
                    let here = place(&object.key);
                    match ranges.iter().find(|(_, done)| here <= *done) {
                        None => return Ok(samples),
                        Some((Some(start), _)) if here <= *start => continue,
                        Some(_) => {}
                    }
                }
                if object.key.as_bytes().starts_with(prefix.as_bytes())
                    && object.has_value_at(clock::wall())
                {
                    samples.offer(&object.key, object.expires_at());
                }
            }
        }
        Ok(samples)
    }

    /// Notes that the cluster holds a value for this key.
    pub(super) fn offer(&mut self, key: &Key, expires_at: Option<WallTime>) {
        let expires_at = expires_at.map(|moment| moment.0);
        let sample = || Sample { key_base64: STANDARD.encode(key.as_bytes()), expires_at };
        if self.offered.trailing_zeros() >= u32::from(self.halvings) {
            self.spread.push(sample());
        }
        if self.spread.len() > SPREAD_MAX {
            self.spread = std::mem::take(&mut self.spread).into_iter().step_by(2).collect();
            self.halvings += 1;
        }
        self.offered = self.offered.saturating_add(1);
        let end = |expires_at: Option<u64>| expires_at.unwrap_or(u64::MAX);
        if self.longest_lived.as_ref().is_none_or(|it| end(it.expires_at) <= end(expires_at)) {
            self.longest_lived = Some(sample());
        }
    }

    /// Whether every sampled key that has not expired still has a value.
    pub(super) async fn are_held_by(&self, destination: &Destination) -> anyhow::Result<bool> {
        for Sample { key_base64, expires_at } in self.longest_lived.iter().chain(&self.spread) {
            let key = Key::new(STANDARD.decode(key_base64)?)?;
            let is_absent = if destination.bucket.is_typed() {
                destination.read_typed(&key).await?.is_none()
            } else {
                destination.read(&key).await?.siblings.is_empty()
            };
            if is_absent && expires_at.is_none_or(|moment| moment > clock::wall().0) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u64) -> Key {
        Key::new(number.to_string()).unwrap()
    }

    fn number(sample: &Sample) -> u64 {
        String::from_utf8(STANDARD.decode(&sample.key_base64).unwrap()).unwrap().parse().unwrap()
    }

    #[test]
    fn the_most_recent_object_that_expires_last_is_always_sampled() {
        let mut samples = Samples::default();
        let expiries = [Some(20), Some(10), Some(20), None, Some(30), None];
        for ((offered, expires_at), expected) in (0..).zip(expiries).zip([0, 0, 2, 3, 3, 5]) {
            samples.offer(&key(offered), expires_at.map(WallTime));
            assert_eq!(number(samples.longest_lived.as_ref().unwrap()), expected);
        }
    }

    #[test]
    fn the_other_samples_are_spread_evenly_over_all_restored_objects() {
        let mut samples = Samples::default();
        (0..1000).for_each(|offered| samples.offer(&key(offered), None));
        let spread = Vec::from_iter(samples.spread.iter().map(number));
        assert_eq!(spread, Vec::from_iter((0..1000).step_by(64)));
    }
}
