//! The CPU time that a script has left, and the refusal that has ended it.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use crate::limits::{DATA_DEPTH_MAX, Limit, VALUE_BYTES_MAX};
use crate::{Refusal, clock};

/// The steps between two readings of the clock. A step handles about one byte, so these take some
/// microseconds, and the reading adds a hundredth.
const UNCHECKED_STEPS_MAX: usize = 1024;

/// The longest wait for a reading of the CPU time, so that no limit overflows an `Instant`.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A refusal is permanent: every later check fails too. So a script that catches the error ends at
/// its next call, return or loop.
pub(crate) struct Budget {
    /// The thread's CPU time when the script began.
    started: Cell<Duration>,
    time: Cell<Duration>,
    /// CPU time passes no faster than real time, so the budget lasts at least until then.
    safe_until: Cell<Instant>,
    unchecked_steps: Cell<usize>,
    refusal: RefCell<Option<Refusal>>,
}

impl Budget {
    pub(crate) fn new() -> Self {
        Self {
            started: Cell::default(),
            time: Cell::default(),
            safe_until: Cell::new(clock::now()),
            unchecked_steps: Cell::new(0),
            refusal: RefCell::new(None),
        }
    }

    pub(crate) fn reset(&self, started: Duration, time: Duration) {
        self.started.set(started);
        self.time.set(time);
        self.safe_until.set(clock::now() + time.min(WAIT_MAX));
        self.refusal.take();
    }

    /// The time so far does not count.
    pub(crate) fn start_again(&self) {
        self.started.set(clock::cpu_time());
    }

    /// This much of the time so far does not count.
    pub(crate) fn forgive(&self, time: Duration) {
        if !time.is_zero() {
            self.started.set((self.started.get() + time).min(clock::cpu_time()));
        }
    }

    /// Fails if the script is refused or out of time.
    pub(crate) fn check(&self) -> mlua::Result<()> {
        if self.refusal.borrow().is_some() {
            return Err(refused());
        }
        let now = clock::now();
        if now < self.safe_until.get() {
            return Ok(());
        }
        let used = clock::cpu_time().saturating_sub(self.started.get());
        let left = self.time.get().checked_sub(used);
        let left = left.ok_or_else(|| self.refuse(Limit::Time(self.time.get())))?;
        self.safe_until.set(now + left.min(WAIT_MAX));
        Ok(())
    }

    /// Like [`Self::check`], for loops whose steps take less time than a reading of the clock.
    pub(crate) fn spend(&self, steps: usize) -> mlua::Result<()> {
        let steps = self.unchecked_steps.get() + steps;
        if steps < UNCHECKED_STEPS_MAX {
            self.unchecked_steps.set(steps);
            return Ok(());
        }
        self.unchecked_steps.set(0);
        self.check()
    }

    /// Fails if a string, command or reply of this size is too large.
    pub(crate) fn check_size(&self, bytes: usize) -> mlua::Result<()> {
        if bytes > VALUE_BYTES_MAX { Err(self.refuse(Limit::ValueSize)) } else { Ok(()) }
    }

    /// Checks the time, and the depth of an element that lies within `depth` tables.
    pub(crate) fn check_element(&self, depth: usize) -> mlua::Result<()> {
        if depth > DATA_DEPTH_MAX { Err(self.refuse(Limit::DataDepth)) } else { self.check() }
    }

    /// Appends to a string that a library builds, within the limits on size and time.
    pub(crate) fn append(&self, output: &mut Vec<u8>, bytes: &[u8]) -> mlua::Result<()> {
        self.check_size(output.len() + bytes.len())?;
        output.extend_from_slice(bytes);
        self.spend(bytes.len() + 1)
    }

    /// Ends the script, and returns the error that unwinds it. The first refusal stays.
    pub(crate) fn refuse(&self, refusal: impl Into<Refusal>) -> mlua::Error {
        self.refusal.borrow_mut().get_or_insert_with(|| refusal.into());
        refused()
    }

    pub(crate) fn take_refusal(&self) -> Option<Refusal> {
        self.refusal.take()
    }
}

fn refused() -> mlua::Error {
    mlua::Error::RuntimeError("the script is refused".into())
}
