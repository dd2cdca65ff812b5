//! Limits repeated warnings and errors, so that a fault that hits every request fills no disk.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Mutex, PoisonError};

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Lines that one statement may log in a period: one for each peer of a large cluster.
const LINES_MAX: u64 = 30;

/// The message and the number of events of each statement in this period. The program's statements
/// bound the map.
#[derive(Debug, Default)]
pub struct Repeats(Mutex<BTreeMap<&'static str, (String, u64)>>);

impl Repeats {
    /// A layer that has counted nothing yet.
    #[must_use]
    pub const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Ends the period. Returns the messages that were suppressed, and how often.
    pub fn take_suppressed(&self) -> Vec<(String, u64)> {
        let counts = std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        let repeated = counts.into_values().filter(|(_, count)| *count > LINES_MAX);
        repeated.map(|(message, count)| (message, count - LINES_MAX)).collect()
    }
}

impl<S: Subscriber> Layer<S> for &'static Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if !matches!(*event.metadata().level(), Level::WARN | Level::ERROR) {
            return true;
        }
        // Format before locking: if formatting panics, the panic hook logs too.
        let mut message = String::new();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            if field.name() == "message" {
                message = format!("{value:?}");
            }
        });
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The name of an event is the file and line of its statement.
        let (_, count) = counts.entry(event.metadata().name()).or_insert((message, 0));
        *count += 1;
        *count <= LINES_MAX
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn a_flood_is_counted_and_hides_neither_other_lines_nor_the_next_period() {
        static REPEATS: Repeats = Repeats::new();
        let log = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt::layer().with_writer(log.reopen().unwrap());
        let subscriber = tracing_subscriber::registry().with(&REPEATS).with(lines);
        let flood = |count| (0..count).for_each(|number| tracing::warn!(number, "flooding"));
        tracing::subscriber::with_default(subscriber, || {
            flood(100);
            tracing::warn!("different");
            assert_eq!(REPEATS.take_suppressed(), [("flooding".to_owned(), 70)]);
            flood(1);
        });
        let text = std::fs::read_to_string(log.path()).unwrap();
        assert_eq!(["flooding", "different"].map(|word| text.matches(word).count()), [31, 1]);
    }
}
