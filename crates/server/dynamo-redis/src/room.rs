//! Charges a buffer that grows and shrinks to the memory of the door.

use dynamo_service::Door;
use dynamo_service::quota::{SMALL_BYTES_MAX, Share};

/// Memory is reserved in steps, so that most changes of a buffer need no new share.
const STEP_BYTES: usize = 2 * SMALL_BYTES_MAX;

/// The memory of one buffer. A small buffer always fits.
#[derive(Debug)]
pub(crate) struct Room {
    resize: fn(&Door, &mut Share, usize) -> bool,
    reserved: usize,
    share: Share,
}

impl Room {
    pub(crate) fn for_requests() -> Self {
        Self { resize: Door::resize_request, reserved: 0, share: Share::default() }
    }

    pub(crate) fn for_replies() -> Self {
        Self { resize: Door::resize_reply, reserved: 0, share: Share::default() }
    }

    /// Whether the buffer holds any of the door's memory.
    pub(crate) fn has_share(&self) -> bool {
        self.reserved > 0
    }

    /// Grows or shrinks to this size. If the door has no room, the size stays as it is.
    pub(crate) fn fit(&mut self, door: &Door, bytes: usize) -> bool {
        let wanted = if bytes <= SMALL_BYTES_MAX { 0 } else { bytes.next_multiple_of(STEP_BYTES) };
        if wanted != self.reserved && (self.resize)(door, &mut self.share, wanted) {
            self.reserved = wanted;
        }
        self.reserved == wanted
    }
}
