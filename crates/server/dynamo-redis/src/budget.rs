//! Bounds the work that the listener itself does for one reply.
//!
//! `LCS`, `ZUNION` and the like compute on the node's only thread. Their time grows with the memory that
//! they go through, so the budget counts bytes. All commands of a transaction make one reply, and share it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dynamo_service::problem::ProblemKind;

use crate::error::Error;

/// Enough for several keys of the default size, or for `LCS` of two strings of 2,000 bytes. More would
/// hold up other clients for a noticeable part of `timing.hop_timeout`.
const BYTES_MAX: usize = 8 << 20;
/// After a reply that took this much, the connection lets the node and other clients run.
const BYTES_PER_TURN: usize = 16 << 10;

/// The bytes that a connection has spent on its current reply. The default belongs to no connection, and
/// bounds each command by itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct Budget(Option<Arc<AtomicUsize>>);

impl Budget {
    pub(crate) fn of_connection() -> Self {
        Self(Some(Arc::default()))
    }

    /// Takes the bytes before the work begins. If too few are left, the error gives the `advice`.
    pub(crate) fn spend(self, bytes: usize, advice: &str) -> Result<(), Error> {
        let spent = self.0.unwrap_or_default();
        let add = |before: usize| before.checked_add(bytes).filter(|sum| *sum <= BYTES_MAX);
        spent.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).map(drop).map_err(|_| {
            let detail =
                format!("a command or transaction may work on {BYTES_MAX} bytes at most; {advice}");
            Error::problem(ProblemKind::ValueTooLarge, detail)
        })
    }

    /// Begins the next reply. Returns whether the last one has used up the connection's turn.
    pub(crate) fn renew(&self) -> bool {
        self.0.as_ref().is_some_and(|spent| spent.swap(0, Ordering::Relaxed) > BYTES_PER_TURN)
    }
}
