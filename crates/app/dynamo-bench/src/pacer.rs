//! The timing of an open loop.

use std::time::Instant;

use tokio::sync::mpsc;

use crate::clock;

/// The most operations that are due and not begun. Beyond this the pacer waits, but latency still
/// counts from the moment when an operation was due.
const DUE_MAX: usize = 1 << 16;

/// Announces the moments at which operations are due.
///
/// It has its own thread, because the runtime's timers are too coarse. After the pacer is dropped,
/// the thread ends at the next moment.
#[derive(Debug)]
pub struct Pacer(mpsc::Receiver<Instant>);

impl Pacer {
    /// Starts a pacer for these moments, which must be in ascending order.
    pub fn start(moments: impl Iterator<Item = Instant> + Send + 'static) -> Self {
        let (due, receiver) = mpsc::channel(DUE_MAX);
        std::thread::spawn(move || {
            for moment in moments {
                while let Some(rest) = moment.checked_duration_since(clock::now()) {
                    std::thread::park_timeout(rest);
                }
                if due.blocking_send(moment).is_err() {
                    break;
                }
            }
        });
        Self(receiver)
    }

    /// Waits until the next moment has come, and returns it; `None` after the last one.
    pub async fn due(&mut self) -> Option<Instant> {
        self.0.recv().await
    }
}
