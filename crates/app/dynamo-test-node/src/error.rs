//! The error of a test node.

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// The step at which a test node failed. [`source`](std::error::Error::source) returns the cause.
#[derive(Debug, thiserror::Error)]
#[error("the Dynamo test node cannot {step}")]
pub struct Error {
    step: &'static str,
    pub(crate) source: Cause,
}

pub(crate) fn cannot<E: Into<Cause>>(step: &'static str) -> impl FnOnce(E) -> Error {
    move |source| Error { step, source: source.into() }
}
