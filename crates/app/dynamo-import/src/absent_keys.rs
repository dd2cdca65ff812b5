//! Knows which keys need no read, because the bucket was empty and the import has not written them yet.

use std::time::Duration;

use dynamo_bulk::reading::listing;
use dynamo_bulk::writing::Destination;
use dynamo_client::{Bucket, Key};
use dynamo_types::Position;

/// 16 MiB. After ten million keys, 7 % of the new keys share a bit with a written one, and are read needlessly.
const BITS: usize = 1 << 27;
/// A listing passes over deleted keys. If it takes longer than this, a small import would not repay it.
const LISTING_TIME_MAX: Duration = Duration::from_secs(3);

/// A Bloom filter of the written keys, with one hash function.
pub(crate) struct AbsentKeys {
    bucket: Bucket,
    written: Vec<u8>,
}

impl AbsentKeys {
    /// Returns `None` unless a listing shows that the bucket is empty. A failed listing need not fail the import:
    /// it needs every partition, and the reads that replace it report their own errors.
    pub(crate) async fn of(Destination { client, bucket, r, .. }: &Destination) -> Option<Self> {
        let mut list = listing(client, bucket, None, Some(*r)).page_size(1);
        let page = tokio::time::timeout(LISTING_TIME_MAX, list.next_page()).await;
        matches!(page, Ok(Ok(None))).then(|| Self::all_of(bucket))
    }

    fn all_of(bucket: &Bucket) -> Self {
        Self { bucket: bucket.clone(), written: vec![0; BITS / 8] }
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        let (byte, mask) = self.bit_of(key);
        self.written[byte] & mask == 0
    }

    /// Must also follow a failed write, which may have been applied.
    pub(crate) fn remove(&mut self, key: &Key) {
        let (byte, mask) = self.bit_of(key);
        self.written[byte] |= mask;
    }

    fn bit_of(&self, key: &Key) -> (usize, u8) {
        let bit = Position::of(&self.bucket, key).0 % BITS as u128;
        (usize::try_from(bit / 8).expect("less than BITS"), 1 << (bit % 8))
    }
}
