//! What a client has sent, and how it ended.

use std::fmt;
use std::time::Duration;

use dynamo_checker::history::HostIndex;

/// The problems that promise that nothing was applied: docs/use/redis.md.
const REFUSALS: [&str; 4] = ["not-enough-replicas", "overloaded", "not-ready", "stopping"];

/// Why a call has no answer. Only a refusal rules out that the request was applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// There was no connection, or the node promises that nothing was applied.
    #[error("{0}")]
    Refused(String),
    /// The node says that it does not know the outcome.
    #[error("{0}")]
    Unknown(String),
    /// The connection broke, or the node stayed silent.
    #[error("{0}")]
    Lost(String),
    /// The manual does not allow this answer.
    #[error("unexpected answer: {0}")]
    Odd(String),
}

impl Failure {
    /// Classifies an error whose text begins with the name of its problem.
    pub(crate) fn of_problem(text: String) -> Self {
        if REFUSALS.iter().any(|refusal| text.starts_with(refusal)) {
            Self::Refused(text)
        } else if text.starts_with("outcome-unknown") {
            Self::Unknown(text)
        } else {
            Self::Odd(text)
        }
    }
}

/// One request, which was sent once.
#[derive(Debug, Clone)]
pub(crate) struct Call<Request, Answer> {
    pub(crate) request: Request,
    pub(crate) node: HostIndex,
    /// Times since the beginning of the run.
    pub(crate) began: Duration,
    pub(crate) ended: Duration,
    pub(crate) outcome: Result<Answer, Failure>,
}

impl<Request, Answer> Call<Request, Answer> {
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.outcome.is_ok()
    }

    pub(crate) fn is_refused(&self) -> bool {
        matches!(self.outcome, Err(Failure::Refused(_)))
    }

    /// Whether the request may or may not have been applied.
    pub(crate) fn is_doubtful(&self) -> bool {
        !self.is_acknowledged() && !self.is_refused()
    }
}

impl<Request: fmt::Debug, Answer: fmt::Debug> fmt::Display for Call<Request, Answer> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { request, node, began, ended, outcome } = self;
        let [began, ended] = [began, ended].map(Duration::as_secs_f64);
        write!(f, "{began:>8.3} to {ended:>8.3} s at {node}: {request:?}: {outcome:?}")
    }
}

/// Adds an outcome to the counts of answered, refused and doubtful requests.
pub(crate) fn count<Answer>(requests: &mut [u64; 3], outcome: &Result<Answer, Failure>) {
    requests[match outcome {
        Ok(_) => 0,
        Err(Failure::Refused(_)) => 1,
        Err(Failure::Unknown(_) | Failure::Lost(_) | Failure::Odd(_)) => 2,
    }] += 1;
}
