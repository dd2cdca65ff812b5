//! Splits a saved bucket into segments of the ring, which a restore writes concurrently.
//!
//! Neighbouring keys have the same replicas, so a single pass over the ring would keep only one replica
//! set busy. A segment covers its keys in all backups of the chain, so the order between segments does not matter.

use std::ops::Bound::{Excluded, Included, Unbounded};

use anyhow::ensure;
use dynamo_client::{Bucket, Key};

use super::chain::{ChainedBucket, Layer, RingPlace, ring_place};
use super::part::Part;

/// At the default concurrency, each segment still has 32 writes that can share a sync.
pub(crate) const SEGMENTS_MAX: usize = 8;
/// The memory for the parts of all segments. A single segment may exceed it.
const MEMORY_MIB_MAX: usize = 256;
/// A segment holds the part that is being written, the next part, and the source of the next part.
/// Each backup of the chain adds at least 1 MiB.
const SEGMENT_MIB: usize = 30;

/// A segment other than the first, as an interrupted restore has left it.
#[derive(Debug, Clone)]
pub(crate) struct ResumedSegment {
    pub(crate) start: Key,
    /// The last finished key, or `start` if there is none.
    pub(crate) done: Key,
}

/// The keys after `start`, up to and including `end`. Both are last keys of parts, or `None` at the ends of the ring.
pub(crate) struct Segment {
    pub(crate) start: Option<Key>,
    pub(crate) end: Option<Key>,
    /// No key of the segment up to this one is left to restore.
    pub(crate) done: Option<Key>,
    /// A merge of this yields the remaining objects.
    pub(crate) saved: ChainedBucket,
    /// About how many objects remain. A key counts once for each backup that has it.
    pub(crate) objects: u64,
}

/// Returns between one and `wanted` segments of about equal size, in the order of the ring. A resumed
/// bucket keeps the segments of the earlier run.
pub(crate) fn split(
    bucket: &Bucket,
    mut saved: ChainedBucket,
    wanted: usize,
) -> anyhow::Result<Vec<Segment>> {
    let place = |key: &Key| ring_place(bucket, key.clone());
    let layers = std::mem::take(&mut saved.layers);
    let ends_of = |layer: &Layer| -> anyhow::Result<Vec<RingPlace>> {
        layer.parts.iter().map(|part| Ok(ring_place(bucket, part.last_key()?))).collect()
    };
    let part_ends = layers.iter().map(ends_of).collect::<anyhow::Result<Vec<_>>>()?;
    let mut later = std::mem::take(&mut saved.resumed_segments);
    if later.is_empty() {
        later = equal_segments(&layers, &part_ends, wanted);
    }
    let keys = saved.skips_through.iter().chain(later.iter().flat_map(|it| [&it.start, &it.done]));
    let is_ordered = keys.map(place).is_sorted();
    let ends_a_part = |key: &Key| part_ends.iter().flatten().any(|(_, last)| last == key);
    ensure!(
        later.len() < SEGMENTS_MAX && is_ordered && later.iter().all(|it| ends_a_part(&it.start)),
        "the positions in {bucket} do not fit the backup; delete the --resume file"
    );

    let ends = later.iter().map(|it| Some(it.start.clone())).chain([None]);
    let starts = later.iter().map(|it| (Some(it.start.clone()), Some(it.done.clone())));
    let starts = [(None, saved.skips_through.take())].into_iter().chain(starts);
    let segments = starts.zip(ends).map(|((start, done), end)| {
        let mut segment = Segment { start, end, done, saved: saved.clone(), objects: 0 };
        if segment.end.is_none() || segment.done != segment.end {
            segment.select_parts(bucket, &layers, &part_ends);
        }
        segment
    });
    Ok(segments.collect())
}

/// Divides the parts of the largest backup of the chain. Returns all segments but the first.
fn equal_segments(
    layers: &[Layer],
    part_ends: &[Vec<RingPlace>],
    wanted: usize,
) -> Vec<ResumedSegment> {
    let objects = |layer: &Layer| layer.parts.iter().map(|part| part.objects).sum::<u64>();
    let largest = layers.iter().zip(part_ends).max_by_key(|(layer, _)| objects(layer));
    // Parts are assigned to segments by binary search, which would miss a part that is out of order.
    let is_ordered = part_ends.iter().all(|ends| ends.is_sorted());
    let Some((divided, ends)) = largest.filter(|_| is_ordered) else { return Vec::new() };
    // A part ends after the value that fills it, so large values make it larger than usual.
    let part_mib = |layer: &Layer| {
        let bytes = layer.parts.iter().map(Part::memory_bytes).max()?;
        Some(usize::try_from(bytes >> 20).unwrap_or(usize::MAX).clamp(1, MEMORY_MIB_MAX))
    };
    let divided_mib = part_mib(divided).unwrap_or(1);
    let others_mib = layers.iter().filter_map(part_mib).sum::<usize>().saturating_sub(divided_mib);
    let affordable = MEMORY_MIB_MAX / (SEGMENT_MIB.max(3 * divided_mib) + 1 + others_mib);
    let count = wanted.min(SEGMENTS_MAX).min(affordable).min(ends.len());
    let starts = (1..count).map(|index| &ends[index * ends.len() / count - 1].1);
    starts.map(|start| ResumedSegment { start: start.clone(), done: start.clone() }).collect()
}

impl Segment {
    /// Takes the parts that may hold a remaining key. A part of another backup than the divided one
    /// may reach into several segments.
    fn select_parts(&mut self, bucket: &Bucket, layers: &[Layer], part_ends: &[Vec<RingPlace>]) {
        let [start, done, end] = [&self.start, &self.done, &self.end]
            .map(|key| key.clone().map(|key| ring_place(bucket, key)));
        for (Layer { folder, parts }, ends) in layers.iter().zip(part_ends) {
            let first =
                ends.partition_point(|it| Some(it) <= start.as_ref() || Some(it) < done.as_ref());
            let inside = ends.partition_point(|it| end.as_ref().is_none_or(|end| it <= end));
            let before_end = ends.partition_point(|it| end.as_ref().is_none_or(|end| it < end));
            self.objects += parts[first..inside].iter().map(|part| part.objects).sum::<u64>();
            let parts = parts[first..parts.len().min(before_end + 1)].to_vec();
            self.saved.layers.push(Layer { folder: folder.clone(), parts });
        }
        self.saved.skips_through = self.done.clone().filter(|_| self.done != self.start);
        self.saved.range = (start.map_or(Unbounded, Excluded), end.map_or(Unbounded, Included));
    }
}
