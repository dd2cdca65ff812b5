//! Bounds the bytes that are under way to a peer.
//!
//! The queue of a link's lane is bounded. A lane drops what exceeds its queue, and the sender does
//! not learn of it. A record with many large versions would lose the same pieces at every attempt,
//! so its pieces travel within a window: a piece is sent only when the unanswered ones before it
//! leave room.

use alloc::collections::{BTreeMap, VecDeque};
use core::time::Duration;

use dynamo_types::Instant;

/// Messages to one peer, in order. The answer to each message repeats its key.
#[derive(Debug)]
pub struct SendWindow<K, M> {
    bytes_max: usize,
    /// Sent messages that are not answered yet, with their sizes and the times of sending.
    under_way: BTreeMap<K, (usize, Instant)>,
    under_way_bytes: usize,
    /// Messages that the window has no room for, with their sizes. The owner bounds them.
    waiting: VecDeque<(K, usize, M)>,
    waiting_bytes: usize,
}

impl<K: Ord, M> SendWindow<K, M> {
    /// Creates an empty window for this many bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            under_way: BTreeMap::new(),
            under_way_bytes: 0,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
        }
    }

    /// Adds a message of this many bytes. Call [`poll`](Self::poll) afterwards.
    pub fn push(&mut self, key: K, bytes: usize, message: M) {
        self.waiting_bytes += bytes;
        self.waiting.push_back((key, bytes, message));
    }

    /// The next message to send, if there is room for it. An empty window has room for a message of
    /// any length.
    pub fn poll(&mut self, now: Instant) -> Option<M> {
        let (_, bytes, _) = self.waiting.front()?;
        let has_room = self.under_way_bytes == 0 || self.under_way_bytes + bytes <= self.bytes_max;
        if !has_room {
            return None;
        }
        let (key, bytes, message) = self.waiting.pop_front()?;
        self.waiting_bytes -= bytes;
        self.under_way_bytes += bytes;
        self.under_way.insert(key, (bytes, now));
        Some(message)
    }

    /// The peer has answered a message. Returns whether that message was under way.
    pub fn answered(&mut self, key: &K) -> bool {
        let Some((bytes, _)) = self.under_way.remove(key) else { return false };
        self.under_way_bytes -= bytes;
        true
    }

    /// Stops waiting for answers that take longer than this: they are lost.
    pub fn give_up_after(&mut self, now: Instant, patience: Duration) {
        self.retain_under_way(|_, sent| now.saturating_since(sent) <= patience);
    }

    /// Drops waiting messages that are not wanted any more.
    pub fn retain_waiting(&mut self, mut is_wanted: impl FnMut(&K, &M) -> bool) {
        self.waiting.retain(|(key, bytes, message)| {
            let stays = is_wanted(key, message);
            self.waiting_bytes -= if stays { 0 } else { *bytes };
            stays
        });
    }

    /// Forgets every message whose key is not kept, whether it was sent or not.
    pub fn retain(&mut self, is_kept: impl Fn(&K) -> bool) {
        self.retain_waiting(|key, _| is_kept(key));
        self.retain_under_way(|key, _| is_kept(key));
    }

    fn retain_under_way(&mut self, is_kept: impl Fn(&K, Instant) -> bool) {
        self.under_way.retain(|key, (bytes, sent)| {
            let stays = is_kept(key, *sent);
            self.under_way_bytes -= if stays { 0 } else { *bytes };
            stays
        });
    }

    /// Bytes of messages that wait for room.
    #[must_use]
    pub fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Whether no message waits and none is under way.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.under_way.is_empty() && self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    const NOW: Instant = Instant(5);

    fn window(messages: &[usize]) -> SendWindow<usize, usize> {
        let mut window = SendWindow::new(100);
        for (key, bytes) in messages.iter().enumerate() {
            window.push(key, *bytes, key);
        }
        window
    }

    fn sent(window: &mut SendWindow<usize, usize>) -> Vec<usize> {
        core::iter::from_fn(|| window.poll(NOW)).collect()
    }

    #[test]
    fn answers_make_room_for_the_messages_that_wait() {
        let mut window = window(&[60, 40, 1, 99]);
        assert_eq!(sent(&mut window), [0, 1]);
        assert!(window.answered(&1) && !window.answered(&1), "an answer counts once");
        assert_eq!(sent(&mut window), [2], "the last one is too long for the rest of the window");
        assert_eq!(window.waiting_bytes(), 99);
        assert!(window.answered(&0));
        assert_eq!(sent(&mut window), [3]);
        assert!(window.answered(&2) && window.answered(&3) && window.is_empty());
    }

    #[test]
    fn a_message_beyond_the_window_travels_alone() {
        let mut window = window(&[500, 0, 500]);
        assert_eq!(sent(&mut window), [0]);
        assert!(window.answered(&0));
        assert_eq!(sent(&mut window), [1, 2]);
    }

    #[test]
    fn lost_and_unwanted_messages_do_not_block_later_ones() {
        let mut window = window(&[100, 100, 100, 100]);
        assert_eq!(sent(&mut window), [0]);
        window.retain_waiting(|key, _| *key != 1);
        let patience = Duration::from_secs(5);
        window.give_up_after(NOW + patience, patience);
        assert_eq!(sent(&mut window), [], "it may still be answered");
        window.give_up_after(NOW + patience * 2, patience);
        assert_eq!(sent(&mut window), [2]);
        window.retain(|key| *key == 3);
        assert_eq!(sent(&mut window), [3]);
        assert_eq!(window.waiting_bytes(), 0);
    }
}
