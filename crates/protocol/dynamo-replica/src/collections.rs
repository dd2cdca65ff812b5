//! What a shell chooses about large sets, hashes and sorted sets.

use alloc::boxed::Box;
use core::fmt::Debug;
use core::panic::{RefUnwindSafe, UnwindSafe};

use bytes::Bytes;

/// The settings of `NodeOptions::collections`.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct CollectionSettings {
    /// About how much memory the collections in use may take.
    pub cache_bytes: usize,
    /// A collection of more than about this many bytes is changed by patches.
    pub patches_above: usize,
    /// Makes an empty buffer that will hold about so many bytes. The default one copies all its bytes
    /// at each append, because only unsafe code can extend bytes that others are reading.
    pub new_buffer: fn(usize) -> Box<dyn GrowingBytes>,
}

impl CollectionSettings {
    /// Collections above 16 KiB get patches. Smaller ones would begin anew every few dozen updates.
    #[must_use]
    pub fn new(cache_bytes: usize) -> Self {
        Self { cache_bytes, patches_above: 16 << 10, new_buffer: |_| Box::new(Bytes::new()) }
    }
}

/// A buffer that grows while others hold its earlier bytes.
pub trait GrowingBytes: Debug + Send + Sync + UnwindSafe + RefUnwindSafe {
    /// Appends these bytes, and returns the whole content.
    fn append(&mut self, bytes: &[u8]) -> Bytes;
}

impl GrowingBytes for Bytes {
    fn append(&mut self, bytes: &[u8]) -> Bytes {
        *self = [self, bytes].concat().into();
        self.clone()
    }
}
