//! The keys that the node has seen to be large.
//!
//! A get does not say how large its object is, so admission goes by earlier reads and writes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use dynamo_messages::{Request, Snapshot};
use dynamo_types::hashing::hash_parts;
use dynamo_types::limits::OBJECT_BYTES_MAX;
use dynamo_types::{Bucket, Key, ObjectName};

use crate::limits::Limits;

/// The last known size of each large object.
#[derive(Debug)]
pub(crate) struct LargeKeys {
    limits: Limits,
    sizes: BTreeMap<ObjectName, usize>,
}

impl LargeKeys {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, sizes: BTreeMap::new() }
    }

    /// The size of an object that is known to be large; else 0.
    pub(crate) fn size_of(&self, name: &ObjectName) -> usize {
        self.sizes.get(name).copied().unwrap_or(0)
    }

    /// The known sizes of several objects. The total is capped, so that every queue can start its request.
    pub(crate) fn total_of<'a>(&self, names: impl IntoIterator<Item = &'a ObjectName>) -> usize {
        names.into_iter().map(|name| self.size_of(name)).sum::<usize>().min(OBJECT_BYTES_MAX)
    }

    /// What a get, an update or a snapshot is expected to read; 0 unless that is known to be large.
    pub(crate) fn size_of_read(&self, request: &Request) -> usize {
        match request.plain() {
            Request::Snapshot(it) => self.size_of(&name_of(it)).max(self.total_of(&it.names)),
            _ => request.object().map_or(0, |name| self.size_of(name)),
        }
    }

    /// Notes how much a get, an update or a snapshot has read.
    pub(crate) fn note_read(&mut self, request: &Request, bytes: usize) {
        if let Request::Snapshot(snapshot) = request.plain() {
            self.note_size(&name_of(snapshot), bytes);
        } else if let Some(name) = request.object() {
            self.note_size(name, bytes);
        }
    }

    /// Notes the sizes of the versions that a request writes. `bytes` counts unless it is a transaction.
    pub(crate) fn note_request(&mut self, request: &Request, bytes: usize) {
        match request.plain() {
            Request::Commit(commit) => {
                commit.operations.iter().for_each(|it| self.note_write(&it.name, it.value_bytes()));
            }
            Request::Snapshot(_) => {}
            _ => request.object().into_iter().for_each(|name| self.note_write(name, bytes)),
        }
    }

    /// Notes the size of a written version. The object may be larger, because of its siblings.
    pub(crate) fn note_write(&mut self, name: &ObjectName, bytes: usize) {
        if bytes > self.size_of(name) {
            self.note_size(name, bytes);
        }
    }

    /// Notes the size of a whole object, which may have shrunk.
    fn note_size(&mut self, name: &ObjectName, bytes: usize) {
        if bytes <= self.limits.small_object_bytes_max {
            self.sizes.remove(name);
            return;
        }
        if self.sizes.len() >= self.limits.large_keys_max {
            self.sizes.pop_first();
        }
        self.sizes.insert(name.detached(), bytes);
    }

    pub(crate) fn check_invariants(&self) {
        assert!(self.sizes.len() <= self.limits.large_keys_max, "too many large keys");
    }
}

/// The name under which the table keeps the size of a whole snapshot. Clients cannot use its bucket.
fn name_of(snapshot: &Snapshot) -> ObjectName {
    let bucket = snapshot.names.first().map(|name| name.bucket.as_bytes());
    let parts = bucket.into_iter().chain(snapshot.names.iter().map(|name| name.key.as_bytes()));
    let hash = hash_parts(None, &Vec::from_iter(parts.map(|part| &part[..])));
    let key = Key::new(hash.as_bytes().to_vec()).expect("a hash is a valid key");
    ObjectName { bucket: Bucket::ledgers(), key }
}
