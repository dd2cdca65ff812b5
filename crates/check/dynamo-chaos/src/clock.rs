//! The only module of this crate that reads a clock or waits.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;

/// How long to pause between two checks of a condition: short for a person, long for a processor.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The current monotonic time.
#[must_use]
pub fn now() -> Instant {
    Instant::now()
}

/// The seconds that have passed since a moment.
pub fn seconds_since(moment: Instant) -> f64 {
    (now() - moment).as_secs_f64()
}

/// The time of day in UTC, as in the nodes' logs.
#[expect(clippy::disallowed_methods, reason = "this is the crate's clock")]
pub fn time_of_day() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now()).to_string()[11..19].to_owned()
}

/// The moment of a past time of the system's clock, such as that of a file's last change.
#[expect(clippy::disallowed_methods, reason = "this is the crate's clock")]
pub(crate) fn moment_of(time: SystemTime) -> Instant {
    let (now, age) = (now(), SystemTime::now().duration_since(time).unwrap_or_default());
    now.checked_sub(age).unwrap_or(now)
}

/// Waits for the duration of a fault or of a client's pause.
pub async fn pass(time: Duration) {
    tokio::time::sleep(time).await;
}

/// Pauses briefly before a condition is checked again.
pub async fn pause() {
    pass(POLL_INTERVAL).await;
}

/// The time since the beginning of a run, as histories record it.
#[derive(Debug, Clone, Copy)]
pub struct RunClock {
    began: Instant,
}

impl RunClock {
    /// A clock that begins now.
    #[must_use]
    pub fn start() -> Self {
        Self { began: now() }
    }

    /// The time since the beginning.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        self.at(now())
    }

    /// The time from the beginning to a moment.
    pub(crate) fn at(&self, moment: Instant) -> Duration {
        moment - self.began
    }

    /// The time since the beginning, as an instant for histories.
    #[must_use]
    pub fn moment(&self) -> dynamo_types::Instant {
        dynamo_types::Instant::ZERO + self.elapsed()
    }
}
