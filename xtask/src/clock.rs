//! The one place that reads the clock and sleeps: everything else waits on a condition.

use std::thread;
use std::time::Duration;

pub(crate) use dynamo_testbed::clock::now;

/// The pause between two checks of a condition: short for a person, long for a processor.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Sleeps for one polling interval.
#[expect(clippy::disallowed_methods, reason = "the pause inside every wait on a condition")]
pub(crate) fn pause() {
    thread::sleep(POLL_INTERVAL);
}

/// Polls until there is an answer, and at least once. Returns `None` after the timeout.
pub(crate) fn wait_for<T>(timeout: Duration, mut poll: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = now() + timeout;
    loop {
        if let Some(answer) = poll() {
            return Some(answer);
        }
        if now() >= deadline {
            return None;
        }
        pause();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::wait_for;

    #[test]
    fn a_wait_polls_until_there_is_an_answer() {
        let mut polls = 0;
        let answer = wait_for(Duration::from_secs(60), || {
            polls += 1;
            (polls == 3).then_some("there")
        });
        assert_eq!((answer, polls), (Some("there"), 3));
    }

    #[test]
    fn a_wait_with_a_zero_timeout_polls_once() {
        assert_eq!(wait_for(Duration::ZERO, || Some(1)), Some(1));
        assert_eq!(wait_for(Duration::ZERO, || None::<()>), None);
    }
}
