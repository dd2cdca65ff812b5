//! Bounds the work that the listener itself does for one reply.
//!
//! `LCS`, `ZUNION` and the like compute beside the node's thread, one at a time. Their time grows with the
//! memory that they go through, so the budget counts bytes. All commands of a transaction make one reply,
//! and share it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dynamo_service::problem::ProblemKind;

use crate::error::Error;

/// Enough for several keys of the default size, or for `LCS` of two strings of 2,000 bytes. More would
/// hold up the long replies of other clients.
pub(crate) const BYTES_MAX: usize = 8 << 20;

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
        let added = spent.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        added.map(drop).map_err(|_| too_much_work(BYTES_MAX, advice))
    }

    /// Begins the next reply.
    pub(crate) fn renew(&self) {
        self.0.iter().for_each(|spent| spent.store(0, Ordering::Relaxed));
    }
}

/// What the listener does with the outcomes of a step.
#[derive(Debug, Clone, Default)]
pub(crate) enum ReplyWork {
    /// Work in proportion to their elements.
    #[default]
    Lists,
    /// It combines them with those of the command's other keys.
    Combines(Arc<Inputs>),
    /// Work that their size does not tell.
    Computes,
}

impl ReplyWork {
    /// The work for a step that serves two commands. The limit of one must not cancel it.
    pub(crate) fn joined(&self, other: &Self) -> Self {
        if matches!((self, other), (Self::Lists, Self::Lists)) {
            Self::Lists
        } else {
            Self::Computes
        }
    }
}

/// What the keys of one command may have together. Once they have more, no further one is read.
#[derive(Debug)]
pub(crate) struct Inputs {
    bytes: AtomicUsize,
    bytes_max: usize,
}

impl Inputs {
    /// What a client can do if the keys have too much.
    pub(crate) const ADVICE: &str = "combine fewer or smaller keys";

    pub(crate) fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicUsize::new(0), bytes_max })
    }

    /// Counts the size of a key's outcomes.
    pub(crate) fn add(&self, bytes: usize) -> Result<(), Error> {
        let sum = self.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if sum > self.bytes_max { Err(too_much_work(self.bytes_max, Self::ADVICE)) } else { Ok(()) }
    }
}

fn too_much_work(bytes_max: usize, advice: &str) -> Error {
    let detail =
        format!("a command or transaction may work on {bytes_max} bytes at most; {advice}");
    Error::problem(ProblemKind::ValueTooLarge, detail)
}
