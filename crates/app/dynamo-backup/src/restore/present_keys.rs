//! Knows which keys of a backup the cluster does not have, so that they need no read.
//!
//! A backup and a listing are both in the order of the ring. One page of the listing therefore
//! answers for all keys of the backup up to the page's last key, and the end of the listing answers
//! for all the others. An empty bucket costs a single request.

use dynamo_bulk::reading::{listing, next_page};
use dynamo_bulk::writing::Destination;
use dynamo_client::{Key, ListError};
use dynamo_types::Position;

/// Keys of the backup between two pages, at least. If the bucket has many more keys than the
/// backup, reading these objects is cheaper than listing all keys between them.
const KEYS_BETWEEN_PAGES: u32 = 250;

#[derive(Default)]
pub(super) struct PresentKeys {
    page: Vec<Position>,
    /// The answer for all further keys, once no listing can change it.
    settled: Option<bool>,
    previous: Option<Key>,
    keys_until_next_page: u32,
}

impl PresentKeys {
    /// For a bucket of another name, whose keys have other places on the ring.
    pub(super) fn in_another_order(is_empty: bool) -> Self {
        Self { settled: Some(!is_empty), ..Self::default() }
    }

    /// A separate listing, for the keys after `start`.
    pub(super) fn after(&self, start: Option<Key>) -> Self {
        Self { settled: self.settled, previous: start, ..Self::default() }
    }

    /// Whether the bucket may hold this key. Keys must come in the order of the ring.
    pub(super) async fn may_hold(
        &mut self,
        destination: &Destination,
        key: &Key,
    ) -> Result<bool, ListError> {
        if let Some(answer) = self.settled {
            return Ok(answer);
        }
        let Destination { client, bucket, r, patience, .. } = destination;
        let position = Position::of(bucket, key);
        let previous = self.previous.replace(key.clone());
        if self.is_beyond_page(position) && self.keys_until_next_page == 0 {
            let page = next_page(listing(client, bucket, previous, Some(*r)), *patience).await?;
            let Some((keys, _)) = page else {
                // The key would keep its whole part in memory.
                (self.settled, self.previous) = (Some(false), None);
                return Ok(false);
            };
            self.page = keys.iter().map(|key| Position::of(bucket, key)).collect();
            self.keys_until_next_page = KEYS_BETWEEN_PAGES;
        }
        self.keys_until_next_page = self.keys_until_next_page.saturating_sub(1);
        Ok(self.is_beyond_page(position) || self.page.binary_search(&position).is_ok())
    }

    fn is_beyond_page(&self, position: Position) -> bool {
        self.page.last().is_none_or(|last| *last < position)
    }
}
