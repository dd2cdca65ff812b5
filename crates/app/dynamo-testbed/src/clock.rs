//! The only module of this crate that reads a clock.

use std::time::Instant;

/// The current monotonic time.
#[expect(clippy::disallowed_methods, reason = "this is the shell's clock")]
pub fn now() -> Instant {
    Instant::now()
}
