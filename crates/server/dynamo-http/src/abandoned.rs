//! Lets a request run to its end although its client has closed the connection.
//!
//! The HTTP library drops the future of such a request, while the node goes on with it. The request
//! must keep its place until the node is done, and the metrics must count its true outcome and
//! latency: clients give up exactly when the cluster is in trouble.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use tokio::runtime::Handle;

/// Tells whether a connection has ended under its request. It travels as an extension of the request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Abandoned(Arc<AtomicBool>);

impl Abandoned {
    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// A future that goes on in a task of its own if it is dropped early.
///
/// Each request holds a place, of `http.requests_max` or of the followers, which bounds these tasks.
pub(crate) struct RunToEnd<T: Send + 'static> {
    rest: Option<Pin<Box<dyn Future<Output = T> + Send>>>,
    abandoned: Option<Abandoned>,
}

impl<T: Send + 'static> RunToEnd<T> {
    /// Without `abandoned`, a drop ends the request as it ends any other future.
    pub(crate) fn new(
        abandoned: Option<Abandoned>,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Self {
        Self { rest: Some(Box::pin(request)), abandoned }
    }
}

impl<T: Send + 'static> Future for RunToEnd<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // The future is taken out, so that `drop` does not resume it after a panic.
        let mut rest = self.rest.take().expect("a future is not polled after its end");
        let polled = rest.as_mut().poll(context);
        self.rest = polled.is_pending().then_some(rest);
        polled
    }
}

impl<T: Send + 'static> Drop for RunToEnd<T> {
    fn drop(&mut self) {
        // Without a runtime the process is ending, and nobody reads its metrics.
        if let Some(rest) = self.rest.take()
            && let Some(abandoned) = &self.abandoned
            && let Ok(runtime) = Handle::try_current()
        {
            abandoned.0.store(true, Ordering::Relaxed);
            runtime.spawn(rest);
        }
    }
}
