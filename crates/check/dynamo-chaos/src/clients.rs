//! Runs the clients of a scenario, and stops them between two requests.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

#[derive(Default)]
pub(crate) struct Clients {
    /// The clients end when this is dropped.
    running: watch::Sender<()>,
    tasks: JoinSet<()>,
}

/// Tells a client when to end.
pub(crate) struct Stop(watch::Receiver<()>);

impl Clients {
    pub(crate) fn spawn<F>(&mut self, work: impl FnOnce(Stop) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(work(Stop(self.running.subscribe())));
    }

    /// Waits for the requests in progress.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        self.running = watch::Sender::default();
        while let Some(ended) = self.tasks.join_next().await {
            ended.context("a client broke off")?;
        }
        Ok(())
    }
}

impl Stop {
    /// Pauses. Returns false as soon as the client must end.
    pub(crate) async fn goes_on_after(&mut self, pause: Duration) -> bool {
        timeout(pause, self.0.changed()).await.is_err()
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.0.has_changed().is_err()
    }
}
