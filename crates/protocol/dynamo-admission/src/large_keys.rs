//! The keys that the node has seen to be large.
//!
//! A get does not say how large its object is, so admission goes by earlier reads and writes.

use alloc::collections::BTreeMap;

use dynamo_types::ObjectName;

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

    /// Notes the size of a written version. The object may be larger, because of its siblings.
    pub(crate) fn note_write(&mut self, name: &ObjectName, bytes: usize) {
        if bytes > self.size_of(name) {
            self.note_size(name, bytes);
        }
    }

    /// Notes the size of a whole object, which may have shrunk.
    pub(crate) fn note_size(&mut self, name: &ObjectName, bytes: usize) {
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
