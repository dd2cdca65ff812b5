//! Locks without a lifetime, for the theme of a long life.

use dynamo_checker::history::HostIndex;
use dynamo_messages::Precondition;
use dynamo_types::{ObjectName, PartitionId};

use super::KeyHistory;
use super::requests::{Ask, Guard, Sort, Verb};
use crate::cluster::Cluster;
use crate::run::Failure;

/// What a client does with a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cluster) enum LockUse {
    Read,
    Take,
    Release,
}

impl Cluster {
    /// Locks are numbered in the order of these calls.
    pub(in crate::cluster) fn declare_lock(&mut self, name: ObjectName, partition: PartitionId) {
        let history = KeyHistory { name, partition, sort: Sort::Object, calls: Vec::new() };
        self.linearizable.keys.push(history);
    }

    /// Sends a request, and returns the number of its attempt.
    pub(in crate::cluster) fn use_lock(
        &mut self,
        host: HostIndex,
        lock: usize,
        how: LockUse,
        timeout_ms: Option<u32>,
    ) -> u64 {
        let (verb, guard) = match how {
            LockUse::Read => (Verb::Get, Guard::None),
            LockUse::Take => (Verb::Put(None), Guard::Extra(Precondition::Absent)),
            LockUse::Release => (Verb::Delete, Guard::Extra(Precondition::Present)),
        };
        self.begin_call(None, host, lock, &Ask { verb, guard, timeout_ms })
    }

    /// Returns how many answers the histories of all locks have.
    pub(in crate::cluster) fn judge_locks(&self) -> Result<u64, Failure> {
        let published = self.published_requests();
        self.linearizable.keys.iter().map(|key| self.judge_key(key, &published)).sum()
    }

    /// Begins a new history, because the lock's only copy is gone. No call may be under way.
    pub(in crate::cluster) fn forget_lock(&mut self, lock: usize) {
        self.linearizable.keys[lock].calls.clear();
    }
}
