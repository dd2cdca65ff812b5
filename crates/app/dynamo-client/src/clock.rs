//! The only module of this crate that reads a clock.

use tokio::time::Instant;

/// The monotonic time, as tokio's timers see it.
pub(crate) fn now() -> Instant {
    Instant::now()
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
