//! Sums the sizes of this node's partition copies, from which the overview estimates progress.

use dynamo_overview::fills::{CopySizes, Size};
use dynamo_protocol::Node;

pub(crate) fn of(node: &Node) -> CopySizes {
    let mut sizes = CopySizes::default();
    for (partition, is_complete) in node.own_copies() {
        let (records, bytes) = node.counted(partition);
        let sum = if is_complete { &mut sizes.complete } else { &mut sizes.incomplete };
        *sum = sum.plus(Size { copies: 1, records, bytes });
    }
    sizes
}
