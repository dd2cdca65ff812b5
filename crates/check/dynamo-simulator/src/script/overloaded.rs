//! A cluster whose nodes have no time to spare.

use core::time::Duration;

use dynamo_types::PartitionCount;

use super::{Script, calm};

impl Script {
    /// Three members and one spare node, with hash trees as deep as those of real nodes. Their
    /// share of background work stays at its minimum, as if requests were always slow.
    ///
    /// # Panics
    /// If `partitions` is not a power of two.
    #[must_use]
    pub fn overloaded(partitions: u32) -> Self {
        let mut options = calm(4);
        options.founders = 3;
        options.partitions = PartitionCount::new(partitions).expect("a power of two");
        options.tree_depth = 2;
        options.background.start = 1;
        options.background.window = Duration::MAX;
        Self::of(options)
    }
}
