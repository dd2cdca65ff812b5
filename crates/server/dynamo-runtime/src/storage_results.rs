//! The queues that carry results from the storage threads to the event loop.

use dynamo_protocol::Event;
use tokio::sync::mpsc;

/// The results of the storage threads.
pub(crate) struct Results {
    /// Scan results have a queue of their own, so that the loads and stores of small requests pass them.
    pub(crate) of_scans: mpsc::Receiver<Vec<Event>>,
    /// Large rows for reads, and long replies. An iteration handles only a few, so a small request must not
    /// queue behind them.
    pub(crate) large: mpsc::Receiver<Vec<Event>>,
    pub(crate) others: mpsc::Receiver<Vec<Event>>,
}

/// Sends events from a storage thread to the event loop, and blocks while the queue is full.
pub(crate) fn report(results: &mpsc::Sender<Vec<Event>>, events: Vec<Event>) {
    if results.blocking_send(events).is_err() {
        tracing::debug!("the event loop ended before a result of the disk arrived");
    }
}
