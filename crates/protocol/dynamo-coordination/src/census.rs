//! Combines what the nodes hold of each bucket into a page of sizes for the whole cluster.
//!
//! Every node counts its own partitions, so each key is counted once for each replica that answers.
//! A bucket is on the page if any replica may have a value of it.

pub mod sample;
pub mod tally;

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use dynamo_messages::listing::BUCKET_SIZES_MAX;
use dynamo_messages::{BucketSize, CensusReply};
use dynamo_types::{Bucket, PartitionCount, PartitionId};

/// The sum of the answers so far.
#[derive(Debug)]
pub struct Census {
    /// How many nodes have counted each partition.
    copies: Vec<u8>,
    /// The first buckets by name, at most a page.
    sums: BTreeMap<Bucket, BucketSize>,
    /// The last bucket that all answers cover, if some have stopped before the end.
    last: Option<Bucket>,
}

impl Census {
    /// A census without answers.
    #[must_use]
    pub fn new(count: PartitionCount) -> Self {
        Self { copies: vec![0; count.get() as usize], sums: BTreeMap::new(), last: None }
    }

    /// Adds the answer of one node.
    pub fn add(&mut self, reply: CensusReply) {
        for partition in reply.partitions {
            if let Some(copies) = self.copies.get_mut(usize::from(partition.0)) {
                *copies = copies.saturating_add(1);
            }
        }
        let stop = reply.sizes.last().filter(|_| reply.more).map(|size| size.bucket.clone());
        for size in reply.sizes {
            let empty = BucketSize { keys: 0, bytes: 0, ..size.clone() };
            let sum = self.sums.entry(size.bucket).or_insert(empty);
            sum.keys = sum.keys.saturating_add(size.keys);
            sum.bytes = sum.bytes.saturating_add(size.bytes);
            sum.is_exact &= size.is_exact;
        }
        let is_overfull = self.sums.len() > BUCKET_SIZES_MAX;
        let page_end = self.sums.keys().nth(BUCKET_SIZES_MAX - 1).filter(|_| is_overfull).cloned();
        self.last = [self.last.take(), stop, page_end].into_iter().flatten().min();
        if let Some(last) = &self.last {
            self.sums.retain(|bucket, _| bucket <= last);
        }
    }

    /// The number of answers for the partition that has the fewest.
    #[must_use]
    pub fn fewest_copies(&self) -> u8 {
        self.copies.iter().copied().min().unwrap_or(0)
    }

    /// The answers and the r of the partition that is furthest from its r, if any partition lacks answers.
    #[must_use]
    pub fn shortfall(&self, r: impl Fn(PartitionId) -> u8) -> Option<(u8, u8)> {
        let all =
            (0..=u16::MAX).zip(&self.copies).map(|(id, copies)| (*copies, r(PartitionId(id))));
        all.filter(|(copies, r)| copies < r).max_by_key(|(copies, r)| r - copies)
    }

    /// The sizes by name, and the bucket after which the next page begins.
    #[must_use]
    pub fn page(self) -> (Vec<BucketSize>, Option<Bucket>) {
        let fewest = self.fewest_copies();
        let is_even = self.copies.iter().all(|copies| *copies == fewest);
        let partitions = self.copies.len() as u128;
        let copies = self.copies.iter().map(|copies| u128::from(*copies)).sum::<u128>().max(1);
        // Divides by the mean number of copies. A value that only one replica has still shows.
        // A grouped bucket may lie in only the partitions with the most copies, and its size must not be too high.
        let most = self.copies.iter().copied().max().unwrap_or(0).max(1);
        let once = |sum: u64, bucket: &Bucket| {
            let copies = if bucket.is_grouped() { u128::from(most) * partitions } else { copies };
            let rounded = (u128::from(sum) * partitions + copies / 2) / copies;
            u64::try_from(rounded).unwrap_or(u64::MAX).max(sum.min(1))
        };
        let held = self.sums.into_values().filter(|sum| sum.keys > 0 || !sum.is_exact);
        let sizes = held.map(|sum| BucketSize {
            keys: once(sum.keys, &sum.bucket),
            bytes: once(sum.bytes, &sum.bucket),
            is_exact: sum.is_exact && is_even && sum.keys.is_multiple_of(fewest.into()),
            bucket: sum.bucket,
        });
        (sizes.collect(), self.last)
    }
}

#[cfg(test)]
mod tests {
    use dynamo_messages::OperationId;
    use dynamo_types::PartitionId;

    use super::*;

    fn size(name: &'static str, keys: u64, is_exact: bool) -> BucketSize {
        BucketSize { bucket: Bucket::new(name).unwrap(), keys, bytes: keys * 30, is_exact }
    }

    fn census(answers: &[(&[u16], &[BucketSize], bool)]) -> Census {
        let mut census = Census::new(PartitionCount::new(2).unwrap());
        for &(partitions, sizes, more) in answers {
            let partitions = partitions.iter().copied().map(PartitionId).collect();
            let sizes = sizes.to_vec();
            census.add(CensusReply { operation: OperationId(0), partitions, sizes, more });
        }
        census
    }

    #[test]
    fn replicas_count_once_and_a_bucket_of_tombstones_is_left_out() {
        let sizes = [size("a", 5, true), size("deleted", 0, true), size("sampled", 0, false)];
        let page = census(&[(&[0, 1], &sizes, false), (&[0, 1], &sizes, false)]).page();
        assert_eq!(page, (vec![size("a", 5, true), size("sampled", 0, false)], None));
    }

    #[test]
    fn a_value_on_one_replica_shows_as_an_estimate() {
        let none = (&[0, 1][..], &[][..], false);
        let (sizes, _) = census(&[(&[0, 1], &[size("a", 1, true)], false), none, none]).page();
        assert_eq!(sizes, [BucketSize { bytes: 10, ..size("a", 1, false) }]);
    }

    #[test]
    fn the_page_ends_where_the_first_node_stopped() {
        let (a, b) = (size("a", 1, true), size("b", 1, true));
        let census =
            census(&[(&[0], &[a.clone(), b], false), (&[1], core::slice::from_ref(&a), true)]);
        assert_eq!(census.fewest_copies(), 1);
        assert_eq!(census.page(), (vec![size("a", 2, true)], Some(a.bucket)));
    }
}
