//! The work that a shell runs on a thread of its own (protocol rule 16).

use alloc::boxed::Box;

use dynamo_replica::Task;

/// Commands that would hold up the state machine.
#[derive(Debug)]
#[must_use = "the node begins no other long work until this has returned"]
pub struct LongWork(pub(crate) Box<Task>);

/// Pass this to [`Node::finish_long_work`](crate::Node::finish_long_work).
#[derive(Debug)]
#[must_use = "the node begins no other long work until this has returned"]
pub struct FinishedWork(pub(crate) Box<Task>);

impl LongWork {
    /// Computes, on any thread. This does no IO, and may take a second.
    pub fn run(mut self) -> FinishedWork {
        self.0.run();
        FinishedWork(self.0)
    }
}
