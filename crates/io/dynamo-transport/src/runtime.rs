//! Tokio as quinn's runtime, with more time for the task that reads the socket.
//!
//! That task stops after 50 µs, and goes on in the runtime's next round. Beside hundreds of busy links a round
//! takes many milliseconds, so a small request would wait in the socket's buffer for a dozen rounds.

use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};

/// So many polls of 50 µs take about a millisecond.
const POLLS_PER_ROUND_MAX: usize = 16;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Serves one endpoint, whose first task reads the socket.
#[derive(Debug, Default)]
pub(crate) struct Runtime {
    has_reader: AtomicBool,
}

impl quinn::Runtime for Runtime {
    fn spawn(&self, task: Task) {
        let is_reader = !self.has_reader.swap(true, Ordering::Relaxed);
        TokioRuntime.spawn(if is_reader { Box::pin(poll_eagerly(task)) } else { task });
    }

    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        TokioRuntime.new_timer(at)
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

/// Polls a task again at once if it was woken during its poll.
fn poll_eagerly(mut task: Task) -> impl Future<Output = ()> + Send {
    let relay = Arc::new(Relay::default());
    let waker = Waker::from(Arc::clone(&relay));
    std::future::poll_fn(move |outer| {
        for _ in 0..POLLS_PER_ROUND_MAX {
            *relay.state() = State::Polled;
            if task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
                return Poll::Ready(());
            }
            let mut state = relay.state();
            if matches!(*state, State::Polled) {
                *state = State::Waiting(outer.waker().clone());
                return Poll::Pending;
            }
        }
        outer.waker().wake_by_ref();
        Poll::Pending
    })
}

/// The waker that the task sees.
#[derive(Default)]
struct Relay(Mutex<State>);

#[derive(Default)]
enum State {
    #[default]
    Woken,
    Polled,
    Waiting(Waker),
}

impl Relay {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        let before = std::mem::take(&mut *self.state());
        if let State::Waiting(outer) = before {
            outer.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[tokio::test]
    async fn a_task_with_more_work_gets_a_bounded_number_of_polls_in_a_round() {
        let polls = Arc::new(AtomicUsize::new(0));
        let (counted, (end, ended)) = (Arc::clone(&polls), tokio::sync::oneshot::channel());
        let busy = std::future::poll_fn(move |cx| {
            if counted.fetch_add(1, Ordering::Relaxed) == 20 {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        });
        let mut task = pin!(poll_eagerly(Box::pin(async {
            busy.await;
            ended.await.unwrap()
        })));
        assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(polls.load(Ordering::Relaxed), POLLS_PER_ROUND_MAX);
        tokio::spawn(async { end.send(()).unwrap() });
        task.await;
        assert_eq!(polls.load(Ordering::Relaxed), 21);
    }
}
