//! Numbers the node's reads of the disk, and records who waits for each load.

use alloc::sync::Arc;

use dynamo_types::id_map::IdMap;

use super::slots::SlotKey;
use crate::disk::{LoadId, ScanId};

/// The part of the node that waits for the row of a load.
#[derive(Debug)]
pub enum LoadOwner {
    /// `holder` reads a key for a coordinator.
    Read,
    /// `holder` reads a record for a listing or a census.
    Walk,
    /// Anti-entropy reads a record for a peer.
    AntiEntropy,
    /// A slot needs its record. Pass the row to [`slot_loaded`](crate::Replica::slot_loaded).
    Slot(Arc<SlotKey>),
    /// The scrub looks a record up in the index of names.
    IndexCheck,
}

/// The loads under way. Each owner bounds its own.
///
/// Ids only grow, so the cache can tell whether a load began before a store ended.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    owners: IdMap<LoadId, LoadOwner>,
    last: u64,
}

impl Loads {
    /// The id of a new load. The caller asks the cache or the shell for the row.
    #[inline]
    pub(crate) fn begin(&mut self, owner: LoadOwner) -> LoadId {
        self.last += 1;
        self.owners.insert(LoadId(self.last), owner);
        LoadId(self.last)
    }

    /// The owner of a load that has ended; `None` if no such load is under way.
    #[inline]
    pub(crate) fn ended(&mut self, load: LoadId) -> Option<LoadOwner> {
        self.owners.remove(&load)
    }

    #[inline]
    pub(crate) fn owner(&self, load: LoadId) -> Option<&LoadOwner> {
        self.owners.get(&load)
    }

    /// The id of a new scan, which no load shares. `Base` records its owner.
    pub(crate) fn next_scan(&mut self) -> ScanId {
        self.last += 1;
        ScanId(self.last)
    }

    /// No load under way has a greater id, and every later one has.
    pub(super) fn last(&self) -> LoadId {
        LoadId(self.last)
    }

    /// The number of loads that slots wait for.
    pub(super) fn slot_count(&self) -> usize {
        self.owners.count(|owner| matches!(owner, LoadOwner::Slot(_)))
    }
}
