//! The only module of this crate that reads a clock.

use std::time::SystemTime;

use tokio::time::Instant;

/// The monotonic time, as tokio's timers see it.
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// The wall clock. It serves only to notice that the machine was suspended.
#[expect(clippy::disallowed_methods, reason = "this is the client's clock")]
pub(crate) fn wall() -> SystemTime {
    SystemTime::now()
}

/// The moment from which one client counts time, for the crates without IO.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Origin(Instant);

impl Default for Origin {
    fn default() -> Self {
        Self(now())
    }
}

impl Origin {
    pub(crate) fn until(self, at: Instant) -> dynamo_types::Instant {
        at.saturating_duration_since(self.0).into()
    }
}
