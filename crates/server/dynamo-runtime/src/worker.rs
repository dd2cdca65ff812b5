//! The thread for the long work of the state machine (protocol rule 16).

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};

use dynamo_protocol::{FinishedWork, LongWork};
use tokio::sync::mpsc;

use crate::event_loop::{OnPanic, PanicGuard};

/// Ends its thread when it is dropped. Nothing waits for that, because the work stores nothing.
#[derive(Debug)]
pub(crate) struct Worker(SyncSender<LongWork>);

impl Worker {
    /// The receiver gets the results. The state machine delegates one work at a time, so each queue has one
    /// place.
    pub(crate) fn start(on_panic: OnPanic) -> io::Result<(Self, mpsc::Receiver<FinishedWork>)> {
        let ((sender, works), (results, receiver)) =
            (sync_channel::<LongWork>(1), mpsc::channel(1));
        std::thread::Builder::new().name("long-work".into()).stack_size(STACK_BYTES).spawn(
            move || {
                let _guard = PanicGuard(on_panic);
                for work in works {
                    if results.blocking_send(work.run()).is_err() {
                        tracing::debug!("the event loop ended before its long work");
                    }
                }
            },
        )?;
        Ok((Self(sender), receiver))
    }

    pub(crate) fn submit(&self, work: LongWork) {
        self.0.try_send(work).expect("the worker runs, and has returned the last work");
    }
}

/// As much as the main thread has, because scripts run on both.
const STACK_BYTES: usize = 8 << 20;
