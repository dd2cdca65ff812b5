//! All budgets of a node's memory for requests in progress, in one place.
//!
//! Readers and uploads share one total, but neither can take all of it. The writes that have begun have a
//! total of their own, so no client can crowd them out. The [tenants](crate::tenants) share the budgets of readers and
//! uploads, each of which therefore has a reserve.

use std::sync::Arc;

use dynamo_messages::datatypes::Outcome;
use dynamo_protocol::ResultMemory;
use dynamo_protocol::sharing::SharedLimit;
use dynamo_types::limits::OBJECT_BYTES_MAX;

use crate::quota::{Quota, SMALL_BYTES_MAX};
use crate::slices::Slices;
use crate::turns::Turns;

/// A single get must always fit: at most seven replicas answer, each with the largest object.
const READ_BYTES_MIN: usize = 7 * OBJECT_BYTES_MAX;
/// A single put must always fit: it sends the largest object to at most seven nodes.
const SENDING_BYTES_MIN: usize = 8 * OBJECT_BYTES_MAX;
/// A group has room for its largest single request in each of its budgets, however low the setting is.
const GROUP_BYTES_MIN: usize = 14 * OBJECT_BYTES_MAX;

/// The budgets of one node. Clones draw on the same ones.
///
/// A client's request that finds no room gets `overloaded`, or `outcome-unknown` if its write has happened.
/// The fields describe the other cases.
#[derive(Debug, Clone)]
pub struct Memory {
    /// The total of `replies`, `read_records` and `results`. An unread reply may hold a share of each.
    pub(crate) reading: Quota,
    /// The requests of all clients.
    pub(crate) requests: Quota,
    /// The part of `requests` that batch writes may take, so that they leave room for single writes.
    pub(crate) batches: Quota,
    /// The replies that clients have not read yet.
    pub replies: Quota,
    /// The small replies that wait behind others for a native client, while `replies` is full.
    /// Each link may take 1 MiB, and is closed if even an `overloaded` finds no room.
    pub backlogs: Quota,
    /// The records that reads have loaded or received. Without room, a get first asks another replica.
    pub read_records: Quota,
    /// The lists in the results of commands.
    pub results: Results,
    /// The rows that writes load. Without room, the replica refuses its copy.
    pub loaded_rows: Quota,
    /// The puts that other nodes forward. A put that has begun needs room for its copies, so those are apart.
    /// Without room, the put first goes to another coordinator.
    pub forwarded: Quota,
    /// The copies that other nodes send. Without room, the replica refuses its copy.
    pub copies: Quota,
    /// The frames on their way to nodes. The bounds of the lanes alone would grow with the cluster.
    /// Without room, a message is dropped, as if the network had lost it.
    pub sending: Quota,
    /// The right to parse or build a long text. There is one, which bounds the memory of that work.
    pub(crate) builder: Turns,
    /// The rights to move many bytes on the listeners' threads.
    pub(crate) slices: Slices,
}

impl Memory {
    /// The budgets for this `limits.bytes_in_flight_max`. Together they take three times as much, plus the reserves.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let quarter = bytes_max / 4;
        let group_bytes = bytes_max.saturating_add(quarter).max(GROUP_BYTES_MIN);
        let shared = |bytes| Quota::shared(SharedLimit::of_bytes(bytes));
        let clients = shared(group_bytes.saturating_add(quarter.max(OBJECT_BYTES_MAX)));
        let (reading, writing) = (clients.part(group_bytes), Quota::new(group_bytes));
        let requests = clients.part(bytes_max);
        Self {
            batches: requests.part(bytes_max.div_ceil(2)),
            requests,
            backlogs: shared(quarter),
            replies: reading.part(bytes_max),
            read_records: reading.part(bytes_max.max(READ_BYTES_MIN)),
            results: Results(reading.part((bytes_max / 2).max(2 * OBJECT_BYTES_MAX))),
            // Such a row is copied three times on its way back to the disk.
            loaded_rows: writing.part((bytes_max / 4).max(OBJECT_BYTES_MAX)),
            // Such a put is copied for the disk and for each replica.
            forwarded: writing.part((bytes_max / 8).max(OBJECT_BYTES_MAX)),
            copies: writing.part(bytes_max),
            sending: writing.part(bytes_max.max(SENDING_BYTES_MIN)),
            builder: Turns::new(1),
            slices: Slices::default(),
            reading,
        }
    }
}

/// The budget for the lists in results, from the run of their commands until they are encoded.
#[derive(Debug, Clone)]
pub struct Results(pub(crate) Quota);

impl ResultMemory for Results {
    fn hold(&self, outcomes: &mut [Outcome]) -> bool {
        let bytes = outcomes.iter().map(Outcome::list_memory).sum();
        if bytes <= SMALL_BYTES_MAX {
            return true;
        }
        let Some(share) = self.0.take(bytes).map(Arc::new) else {
            let taken = outcomes.iter_mut().map(|it| std::mem::replace(it, Outcome::Flag(false)));
            discard(Vec::from_iter(taken));
            return false;
        };
        outcomes.iter_mut().for_each(|outcome| outcome.tie(Arc::clone(&share)));
        true
    }
}

/// Frees something large on another thread. A million short values take a twentieth of a second.
pub fn discard(value: impl Send + 'static) {
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        runtime.spawn_blocking(|| drop(value));
    }
}

/// [Discards](discard) outcomes if their lists are long, and else drops them.
pub fn discard_outcomes(outcomes: Vec<Outcome>) {
    if outcomes.iter().map(Outcome::list_memory).sum::<usize>() > SMALL_BYTES_MAX {
        discard(outcomes);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn readers_and_uploads_share_a_total_of_which_each_leaves_room_for_the_other() {
        const MIB: usize = 1 << 20;
        let memory = Memory::new(256 * MIB);
        let uploads = memory.requests.take(256 * MIB).unwrap();
        let read = memory.read_records.take(READ_BYTES_MIN).unwrap();
        assert!(memory.replies.take(10 * MIB).is_none());
        drop((uploads, read));
        let _reads = [memory.replies.take(256 * MIB), memory.read_records.take(64 * MIB)];
        assert!(memory.requests.take(65 * MIB).is_none());
        let _upload = memory.requests.take(64 * MIB).unwrap();
        assert!(memory.copies.take(256 * MIB).is_some() && memory.backlogs.take(MIB).is_some());
    }

    #[test]
    fn a_tenant_can_read_and_upload_while_another_holds_all_that_it_may() {
        use crate::tenants::{Tenant, within};
        const MIB: usize = 1 << 20;
        let memory = Memory::new(256 * MIB);
        // The state machine loads a record outside the tenant's scope, and an unread reply keeps both shares.
        let read = |tenant| {
            let record = memory.read_records.take(MIB)?;
            Some((record, within(Tenant::new(tenant), || memory.replies.take(MIB))?))
        };
        let upload = |tenant| within(Tenant::new(tenant), || memory.requests.take(MIB));
        let reads = Vec::from_iter(std::iter::from_fn(|| read(1)));
        let uploads = Vec::from_iter(std::iter::from_fn(|| upload(1)));
        assert_eq!((reads.len(), uploads.len()), (160, 64));
        assert!(read(2).zip(upload(2)).is_some());
    }

    #[test]
    fn a_list_counts_at_its_size_in_memory_until_it_is_dropped() {
        let results = Results(Quota::new(500_000));
        let list = || vec![Outcome::Members(vec![Bytes::new(); 10_000])];
        let mut first = list();
        assert!(results.hold(&mut first) && !results.hold(&mut list()));
        assert_eq!((results.0.taken(), &first), (10_000 * size_of::<Bytes>(), &list()));
        drop(first);
        assert!(results.hold(&mut list()));
    }
}
