//! How many steps one connection may have in flight.
//!
//! A deep pipeline can hand the cluster more than it serves within its timeouts, and can ask for more
//! than the node has memory for. So the window follows the time and the size of recent answers, and
//! the client waits where it would otherwise get errors.

use std::time::Duration;

/// Two full updates of a key, so that the next is ready when one ends.
pub(crate) const STEPS_MAX: usize = 512;
/// The window of a new connection.
const FIRST_STEPS: usize = 32;
/// Late answers shrink the window no further: so few steps are not the cause.
const STEPS_MIN: usize = 8;
/// The size of the requests in progress, and of the answers that a connection expects.
pub(crate) const BYTES_MAX: usize = 4 << 20;

/// The window of one connection.
#[derive(Debug)]
pub(crate) struct Window {
    /// Grows by one with each timely answer, and shrinks by one with each late answer.
    steps: usize,
    /// The size of recent answers. It rises at once and falls slowly.
    answer_bytes: usize,
    /// The times of the fastest write and read, which show how far away the replicas are.
    fastest: [Duration; 2],
    /// How much later than that an answer may be.
    slack: Duration,
}

impl Window {
    /// After `hop_timeout`, the node takes a busy replica for a silent one.
    pub(crate) fn new(hop_timeout: Duration) -> Self {
        let (answer_bytes, fastest) = (BYTES_MAX / FIRST_STEPS, [Duration::MAX; 2]);
        Self { steps: FIRST_STEPS, answer_bytes, fastest, slack: hop_timeout / 4 }
    }

    pub(crate) fn steps(&self) -> usize {
        self.steps.min(BYTES_MAX / self.answer_bytes.max(1))
    }

    /// Takes note of an answer. A step that shared its update has no time of its own: more such
    /// steps cost the cluster little.
    pub(crate) fn note(&mut self, bytes: usize, is_read: bool, took: Option<Duration>) {
        self.answer_bytes = bytes.max((3 * self.answer_bytes + bytes) / 4);
        let fastest = &mut self.fastest[usize::from(is_read)];
        if let Some(took) = took {
            // At the smallest window, a slow answer shows the network's time and not a queue's.
            *fastest = if self.steps == STEPS_MIN { took } else { took.min(*fastest) };
        }
        // A forwarded update takes more round trips than one that this node coordinates.
        let is_late = took.is_some_and(|took| took > 2 * *fastest + self.slack);
        self.steps = if is_late { self.steps - 1 } else { STEPS_MAX.min(self.steps + 1) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOP_TIMEOUT: Duration = Duration::from_millis(500);

    /// The windows of 2,000 writes, each of which takes this many milliseconds at a given window.
    fn windows(window: &mut Window, milliseconds: impl Fn(usize) -> usize) -> Vec<usize> {
        let answer = |_| {
            let took = Duration::from_millis(milliseconds(window.steps()) as u64);
            window.note(8, false, Some(took));
            window.steps()
        };
        (0..2000).map(answer).collect()
    }

    #[test]
    fn a_busy_cluster_gets_no_more_than_it_serves_within_the_hop_timeout() {
        let windows = windows(&mut Window::new(HOP_TIMEOUT), |steps| 3 * steps);
        assert!(windows.iter().all(|steps| (FIRST_STEPS..500 / 3).contains(steps)));
    }

    #[test]
    fn a_distant_cluster_gets_the_full_window_even_if_it_was_near_before() {
        let mut window = Window::new(HOP_TIMEOUT);
        for milliseconds in [1, 300] {
            assert_eq!(windows(&mut window, |_| milliseconds).last(), Some(&STEPS_MAX));
        }
    }

    #[test]
    fn one_large_answer_shrinks_the_window_at_once() {
        let mut window = Window::new(HOP_TIMEOUT);
        windows(&mut window, |_| 1);
        window.note(1 << 20, true, None);
        assert_eq!(window.steps(), 4);
    }
}
