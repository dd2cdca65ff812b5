//! The retry budgets, and the pauses between attempts. No IO.

use std::time::Duration;

use dynamo_messages::Failure;

use crate::outcome::{AttemptError, STOPPING_RETRY_AFTER_MS};

/// The tokens that each request earns: a tenth of the cost of a retry. The retries of one
/// budget therefore add only a tenth to the load.
const TOKENS_PER_REQUEST: u32 = 10;
/// The tokens that a retry costs.
const TOKENS_PER_RETRY: u32 = 100;
/// The largest number of saved tokens. It covers a moment in which a node refuses a hundred
/// requests.
const TOKENS_MAX: u32 = BURST * TOKENS_PER_RETRY;
const BURST: u32 = 128;

/// Decides which failed attempts may be repeated.
#[derive(Debug, Default)]
pub(crate) struct RetryBudgets {
    /// Requests for keys without a quorum fail at every node, and would use up a shared budget.
    no_quorum: RetryBudget,
    others: RetryBudget,
}

impl RetryBudgets {
    /// Adds the tokens of a new request.
    pub(crate) fn earn(&mut self) {
        self.no_quorum.earn();
        self.others.earn();
    }

    /// Pays for the retry after an error, and returns whether it may go ahead. `was_silent` says
    /// that the node replied to no request at all during the attempt.
    pub(crate) fn spend(&mut self, error: &AttemptError, was_silent: bool) -> bool {
        match error {
            // The node is gone, so the retry moves the request's load and does not add to it.
            AttemptError::NotSent
            | AttemptError::Lost
            | AttemptError::Refused(Failure::Overloaded {
                retry_after_ms: STOPPING_RETRY_AFTER_MS,
            }) => true,
            AttemptError::TimedOut if was_silent => true,
            AttemptError::Refused(Failure::NotEnoughReplicas { .. }) => self.no_quorum.spend(),
            _ => self.others.spend(),
        }
    }
}

/// Limits retries to a share of all requests.
#[derive(Debug)]
struct RetryBudget {
    tokens: u32,
}

impl Default for RetryBudget {
    fn default() -> Self {
        Self { tokens: TOKENS_MAX }
    }
}

impl RetryBudget {
    fn earn(&mut self) {
        self.tokens = (self.tokens + TOKENS_PER_REQUEST).min(TOKENS_MAX);
    }

    /// Pays for one retry. Returns `false` if the tokens do not suffice.
    fn spend(&mut self) -> bool {
        let enough = self.tokens >= TOKENS_PER_RETRY;
        if enough {
            self.tokens -= TOKENS_PER_RETRY;
        }
        enough
    }
}

/// The pause after the first failed attempt.
const PAUSE: Duration = Duration::from_millis(10);
/// The longest pause. Beyond it, another attempt is a better use of the request's time.
const PAUSE_MAX: Duration = Duration::from_millis(320);

/// How long to wait after `failed` attempts, and at least `at_least`. `random` is from 0 to 1 and
/// shortens the pause by up to a half, so that clients that failed together do not return together.
pub(crate) fn pause(failed: u32, at_least: Duration, random: f64) -> Duration {
    let doubled = PAUSE.saturating_mul(2u32.saturating_pow(failed.saturating_sub(1)));
    let whole = doubled.min(PAUSE_MAX);
    whole.mul_f64(1.0 - random / 2.0).max(at_least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_a_tenth_of_the_requests_beyond_the_first_burst() {
        let mut budget = RetryBudget::default();
        let mut retries = 0;
        for _ in 0..10_000 {
            budget.earn();
            while budget.spend() {
                retries += 1;
            }
        }
        assert_eq!(retries, BURST + 999, "the burst, and a tenth");
    }

    #[test]
    fn timeouts_at_a_node_that_still_replies_draw_on_the_budget() {
        let mut budgets = RetryBudgets::default();
        let allowed = (0..1000).filter(|_| budgets.spend(&AttemptError::TimedOut, false)).count();
        assert_eq!(allowed, BURST as usize);
        assert!(budgets.spend(&AttemptError::TimedOut, true));
    }

    #[test]
    fn pauses_double_up_to_a_bound_and_honour_the_node() {
        assert_eq!(pause(1, Duration::ZERO, 0.0), PAUSE);
        assert_eq!(pause(2, Duration::ZERO, 0.0), PAUSE * 2);
        assert_eq!(pause(2, Duration::ZERO, 1.0), PAUSE);
        assert_eq!(pause(40, Duration::ZERO, 0.0), PAUSE_MAX);
        assert_eq!(pause(1, Duration::from_secs(1), 0.5), Duration::from_secs(1));
    }
}
