//! What is known about a request after several attempts. No IO.
//!
//! An attempt *certainly* failed if its request never left the client, or if the node said that
//! nothing was applied. The outcome is unknown after a timeout, a broken connection, or a reply
//! that says so. Only a later attempt that succeeds can settle it (protocol rule 7).

use std::time::Duration;

use dynamo_messages::{Failure, Invalid};

/// The `retry_after_ms` with which a stopping node refuses requests. No other refusal has this time.
pub(crate) const STOPPING_RETRY_AFTER_MS: u32 = 0;

/// Why one attempt failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AttemptError {
    /// No node that could be asked is connected.
    Unreachable,
    /// The request never left the client, because the connection was gone.
    NotSent,
    /// The connection broke before the reply arrived.
    Lost,
    /// No reply arrived in time.
    TimedOut,
    /// The node replied with a failure.
    Refused(Failure),
    /// The reply does not fit the request, so the node speaks another protocol.
    Unexpected,
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// Give up, because no other node would answer differently.
    GiveUp,
    /// Ask the same coordinator first, because it knows most about the attempt.
    SameFirst,
    /// Ask another node, after at least this long.
    Elsewhere(Duration),
}

impl AttemptError {
    /// The request never left the client, because too many others were ahead of it. The remedy is
    /// the same as for an overloaded node.
    pub(crate) const QUEUE_FULL: Self = Self::Refused(Failure::Overloaded { retry_after_ms: 10 });

    /// Whether this attempt certainly changed nothing, and never will.
    pub(crate) fn is_certain(&self) -> bool {
        match self {
            Self::Unreachable | Self::NotSent => true,
            Self::Lost | Self::TimedOut | Self::Unexpected => false,
            Self::Refused(failure) => !matches!(failure, Failure::OutcomeUnknown { .. }),
        }
    }

    /// What to do next. `is_retry` says whether an earlier attempt may have been applied.
    pub(crate) fn next(&self, is_retry: bool) -> Next {
        match self {
            Self::Lost | Self::TimedOut => Next::SameFirst,
            Self::Unreachable | Self::NotSent => Next::Elsewhere(Duration::ZERO),
            Self::Unexpected => Next::GiveUp,
            Self::Refused(failure) => match failure {
                Failure::Invalid { .. } => Next::GiveUp,
                // This node could not find out what became of the earlier attempt. Another one may.
                Failure::OutcomeUnknown { reached: 0, .. } if is_retry => {
                    Next::Elsewhere(Duration::ZERO)
                }
                Failure::OutcomeUnknown { .. } => Next::SameFirst,
                Failure::Overloaded { retry_after_ms } => {
                    Next::Elsewhere(Duration::from_millis(u64::from(*retry_after_ms)))
                }
                Failure::NotEnoughReplicas { .. }
                | Failure::StorageFull
                | Failure::StorageFailed => Next::Elsewhere(Duration::ZERO),
            },
        }
    }
}

/// What is known once all attempts have failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failed {
    /// The error of the last attempt.
    pub(crate) last: AttemptError,
    /// Whether every attempt certainly changed nothing.
    pub(crate) certain: bool,
    /// The most copies that any attempt is known to have made, with the number that was needed.
    pub(crate) reached: Option<(u8, u8)>,
}

impl Failed {
    /// The state before the first attempt.
    pub(crate) fn none_yet() -> Self {
        Self { last: AttemptError::Unreachable, certain: true, reached: None }
    }

    /// Adds a failed attempt.
    pub(crate) fn add(&mut self, error: AttemptError) {
        self.certain &= error.is_certain();
        if let AttemptError::Refused(Failure::OutcomeUnknown { reached, needed }) = error {
            self.reached = self.reached.max(Some((reached, needed)));
        }
        self.last = error;
    }

    /// What is known if the request repeats an earlier call whose outcome is unknown. The failure
    /// is certain only if the request is invalid, so that the earlier call was refused too.
    pub(crate) fn repeated(mut self) -> Self {
        self.certain &= matches!(
            &self.last,
            AttemptError::Refused(Failure::Invalid { reason, .. })
                if *reason != Invalid::TooManySiblings
        );
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn any_error() -> impl Strategy<Value = AttemptError> {
        prop::sample::select(vec![
            AttemptError::Unreachable,
            AttemptError::NotSent,
            AttemptError::Lost,
            AttemptError::TimedOut,
            AttemptError::Unexpected,
            AttemptError::Refused(Failure::StorageFull),
            AttemptError::Refused(Failure::NotEnoughReplicas { reached: 1, needed: 2 }),
            AttemptError::Refused(Failure::OutcomeUnknown { reached: 1, needed: 2 }),
            AttemptError::Refused(Failure::Overloaded { retry_after_ms: 5 }),
        ])
    }

    proptest! {
        #[test]
        fn a_failure_is_certain_only_if_every_attempt_failed_for_certain(
            errors in prop::collection::vec(any_error(), 1..6),
        ) {
            let mut failed = Failed::none_yet();
            for error in &errors {
                failed.add(error.clone());
            }
            let uncertain = |error: &AttemptError| matches!(
                error,
                AttemptError::Lost
                    | AttemptError::TimedOut
                    | AttemptError::Unexpected
                    | AttemptError::Refused(Failure::OutcomeUnknown { .. })
            );
            prop_assert_eq!(failed.certain, !errors.iter().any(uncertain));
            prop_assert_eq!(Some(&failed.last), errors.last());
            prop_assert!(!failed.repeated().certain, "no error here concerns the content");
        }
    }

    #[test]
    fn a_repeated_call_fails_for_certain_only_by_its_content() {
        let refused = |reason| {
            let mut failed = Failed::none_yet();
            let detail = String::new();
            failed.add(AttemptError::Refused(Failure::Invalid { reason, detail }));
            failed.repeated().certain
        };
        assert!(refused(Invalid::ValueTooLarge));
        assert!(!refused(Invalid::TooManySiblings), "the earlier call may have found room");
    }
}
