//! What a shell needs to run long work on a thread of its own (protocol rule 16).

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::fmt::Debug;
use core::panic::RefUnwindSafe;

use dynamo_datatypes::Outcome;

/// What one piece of work may take on the state machine's thread: about 3 ms.
pub const SHORT_STEPS_MAX: usize = 200_000;

/// The settings of `NodeOptions::long_work`, in the steps of a
/// [`Budget`](dynamo_datatypes::Budget).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LongWorkSettings {
    /// What the commands of all requests may take in one turn. Further ones wait for the next.
    pub turn_steps: usize,
    /// A request that needs more is long work.
    pub request_steps: usize,
    /// A request that needs no more never waits.
    pub free_steps: usize,
    /// Bounds the memory of results. Without it, every result has room.
    pub memory: Option<Arc<dyn ResultMemory>>,
    /// Frees collections that leave the cache, and gets their size in bytes. The largest one takes over 30 ms,
    /// which a shell should spend on another thread.
    pub discard: fn(Box<dyn Send>, usize),
}

/// Turns of about 6 ms, requests of 3 ms, and 100 µs that are free.
impl Default for LongWorkSettings {
    fn default() -> Self {
        Self {
            turn_steps: 400_000,
            request_steps: SHORT_STEPS_MAX,
            free_steps: 6_000,
            memory: None,
            discard: |collection, _| drop(collection),
        }
    }
}

/// The shell's memory for the results of commands.
pub trait ResultMemory: Debug + Send + Sync + RefUnwindSafe {
    /// Counts these outcomes until they are [dropped](Outcome::tie). Returns false if there is no room. The
    /// node then refuses their request as overloaded, and changes nothing. It ignores the outcomes then.
    fn hold(&self, outcomes: &mut [Outcome]) -> bool;
}
