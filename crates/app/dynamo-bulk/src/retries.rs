//! Repeats the requests of a long command, beyond the retries of the client library. Meanwhile the
//! cluster notices that a node is down, or the node returns.

use std::time::{Duration, Instant};

use dynamo_client::{
    Bucket, ChangesError, CommandError, DescribeError, GetError, IndexError, ListError, PutError,
    UpdateError,
};
use thiserror::Error;

use crate::clock;

/// How long `import` and `export` repeat a request: enough to notice that a node is down.
pub const SHORT_PATIENCE: Duration = Duration::from_secs(5);
/// How long `backup` and `restore` repeat a request: enough for the restart of a node.
pub const LONG_PATIENCE: Duration = Duration::from_secs(60);

const FIRST_PAUSE: Duration = Duration::from_millis(300);
/// A longer pause would only delay the command after the cluster has recovered.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The error of a request.
pub trait RequestError {
    /// Whether the request is invalid, so that no further attempt would end differently.
    fn is_refusal(&self) -> bool;
}

macro_rules! request_errors {
    ($($error:ty),*) => {$(
        impl RequestError for $error {
            fn is_refusal(&self) -> bool {
                matches!(self, Self::Invalid { .. })
            }
        }
    )*};
}
request_errors!(DescribeError, GetError, ListError, PutError);

impl RequestError for IndexError {
    fn is_refusal(&self) -> bool {
        matches!(self, Self::Invalid { .. } | Self::Exists { .. })
    }
}

impl RequestError for ChangesError {
    fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Invalid { .. }
                | Self::InvalidCursor { .. }
                | Self::Off { .. }
                | Self::Lost { .. }
                | Self::Unsupported { .. }
                | Self::Unexpected
        )
    }
}

impl RequestError for UpdateError {
    fn is_refusal(&self) -> bool {
        match self {
            Self::Read(error) => error.is_refusal(),
            Self::Write(error) => error.is_refusal(),
            Self::Command { error, .. } => *error != CommandError::Unavailable,
            _ => false,
        }
    }
}

/// Why a key of a plain or a typed bucket could not be read or written.
#[derive(Debug, Error)]
pub enum ObjectError {
    /// A get failed.
    #[error(transparent)]
    Get(#[from] GetError),
    /// A put failed.
    #[error(transparent)]
    Put(#[from] PutError),
    /// A request for a typed value failed.
    #[error(transparent)]
    Update(#[from] UpdateError),
    /// Too few replicas of a key in a linearizable bucket answered.
    #[error(
        "a linearizable bucket needs a majority of the key's replicas, and {reached} of the {needed} \
         needed answered; `dynamo cluster health` shows which nodes are missing"
    )]
    NoMajority {
        /// The replicas that answered.
        reached: u8,
        /// The size of a majority.
        needed: u8,
    },
    /// The saved object has this many siblings, but its bucket is linearizable.
    #[error("it has {0} siblings, but a linearizable bucket holds one value; merge them first")]
    Siblings(usize),
    /// Conditional writes kept losing to other clients until the retries ran out.
    #[error("other clients keep changing the key; stop them, and repeat the command")]
    Contended,
}

impl ObjectError {
    /// The error of a put, or of commands that change a typed value.
    pub fn of_write(&self) -> Option<&PutError> {
        match self {
            Self::Put(error) | Self::Update(UpdateError::Write(error)) => Some(error),
            _ => None,
        }
    }

    /// Whether the client's role forbids all writes. The protocol has no error code for this, so the message decides.
    pub fn is_forbidden(&self) -> bool {
        matches!(self.of_write(), Some(PutError::Invalid { detail, .. }) if detail.contains("needs a certificate of role"))
    }

    /// Names the reason if a linearizable bucket lacks replicas, since no lower r or w would help.
    pub fn in_bucket(self, bucket: &Bucket) -> Self {
        match self {
            Self::Get(GetError::NotEnoughReplicas { reached, needed })
            | Self::Put(PutError::NotEnoughReplicas { reached, needed })
            | Self::Update(
                UpdateError::Read(GetError::NotEnoughReplicas { reached, needed })
                | UpdateError::Write(PutError::NotEnoughReplicas { reached, needed }),
            ) if bucket.is_linearizable() => Self::NoMajority { reached, needed },
            other => other,
        }
    }
}

impl RequestError for ObjectError {
    fn is_refusal(&self) -> bool {
        match self {
            Self::Get(error) => error.is_refusal(),
            Self::Put(error) => error.is_refusal(),
            Self::Update(error) => error.is_refusal(),
            Self::Siblings(_) => true,
            Self::NoMajority { .. } | Self::Contended => false,
        }
    }
}

/// The repetitions of one request.
#[derive(Debug)]
pub struct Retries {
    patience: Duration,
    first_failure: Option<Instant>,
    pause: Duration,
}

impl Retries {
    /// No attempt begins later than `patience` after the first failure.
    pub fn new(patience: Duration) -> Self {
        Self { patience, first_failure: None, pause: FIRST_PAUSE }
    }

    /// Waits until the next attempt is due. Returns `error` if there shall be none.
    pub async fn after<E: RequestError>(&mut self, error: E) -> Result<(), E> {
        let now = clock::now();
        let failing_for = now - *self.first_failure.get_or_insert(now);
        if error.is_refusal() || failing_for + self.pause > self.patience {
            return Err(error);
        }
        tokio::time::sleep(self.pause).await;
        self.pause = PAUSE_MAX.min(2 * self.pause);
        Ok(())
    }
}

/// Repeats a request that changes nothing.
pub async fn repeat<T, E: RequestError, F: IntoFuture<Output = Result<T, E>>>(
    patience: Duration,
    mut request: impl FnMut() -> F,
) -> Result<T, E> {
    let mut retries = Retries::new(patience);
    loop {
        match request().await {
            Ok(answer) => return Ok(answer),
            Err(error) => retries.after(error).await?,
        }
    }
}
