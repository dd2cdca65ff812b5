//! Estimates the size of a native client's next reply, by which admission weighs its pipelined gets.

use std::sync::atomic::{AtomicUsize, Ordering};

use dynamo_service::quota::SMALL_BYTES_MAX;

/// The size of a client's recent replies. It follows a larger reply immediately, and smaller ones slowly.
#[derive(Debug, Default)]
pub(crate) struct ReplySize(AtomicUsize);

impl ReplySize {
    pub(super) fn note(&self, bytes: usize) {
        // 0 means that the client has had no reply yet.
        let faded = self.0.load(Ordering::Relaxed) / 8 * 7;
        self.0.store(bytes.max(faded).max(1), Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> usize {
        match self.0.load(Ordering::Relaxed) {
            0 => SMALL_BYTES_MAX,
            bytes => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_reply_replaces_the_initial_guess_and_large_replies_fade_slowly() {
        let size = ReplySize::default();
        assert_eq!(size.bytes(), SMALL_BYTES_MAX);
        for (reply, estimate) in [(0, 1), (8_000, 8_000), (10, 7_000)] {
            size.note(reply);
            assert_eq!(size.bytes(), estimate);
        }
    }
}
