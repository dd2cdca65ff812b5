//! Tokio as quinn's runtime, with more time for the task that reads the socket, and less for handshakes.
//!
//! The reader stops after 50 µs, and goes on in the runtime's next round. Beside hundreds of busy links a round
//! takes many milliseconds, so a small request would wait in the socket's buffer for a dozen rounds.
//!
//! A connection's task checks the peer's certificate as soon as that arrives. Those of a crowd may arrive
//! together, however slowly the node has begun their handshakes.

use std::future::poll_fn;
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};

use crate::clock;
use crate::rounds::Rounds;

/// So many polls of 50 µs take about a millisecond.
const POLLS_PER_ROUND_MAX: usize = 16;
/// One poll takes far longer than 50 µs if it receives a batch of coalesced packets, which holds up to 2 MiB. Sixteen
/// such polls would give the round tens of milliseconds of decryption and copying.
const READ_TIME_PER_ROUND: Duration = Duration::from_micros(800);

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

tokio::task_local! {
    /// Set while quinn spawns the task of a [`paced`] connection.
    static PACE: Weak<Rounds>;
}

/// Serves one endpoint, whose first task reads the socket.
#[derive(Debug, Default)]
pub(crate) struct Runtime {
    has_reader: AtomicBool,
}

impl quinn::Runtime for Runtime {
    fn spawn(&self, task: Task) {
        TokioRuntime.spawn(if !self.has_reader.swap(true, Ordering::Relaxed) {
            Box::pin(poll_eagerly(task, READ_TIME_PER_ROUND))
        } else if let Ok(pace) = PACE.try_with(Weak::clone) {
            Box::pin(poll_in_rounds(task, pace))
        } else {
            task
        });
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

/// Runs a handshake. Until it ends, each step of the connection that `accept` makes waits for one of the `rounds`.
pub(crate) async fn paced<T, E>(
    rounds: &Rounds,
    accept: impl FnOnce() -> Result<T, E>,
) -> Result<T::Output, E>
where
    T: Future,
{
    let pace = Arc::new(rounds.clone());
    Ok(PACE.sync_scope(Arc::downgrade(&pace), accept)?.await)
}

async fn poll_in_rounds(mut task: Task, pace: Weak<Rounds>) {
    while !poll_until_woken(&mut task).await {
        let Some(rounds) = pace.upgrade().map(Arc::unwrap_or_clone) else { return task.await };
        rounds.admit(1).await;
    }
}

/// Polls a task once. Returns true if it has ended, and else false when it wants another poll.
fn poll_until_woken(task: &mut Task) -> impl Future<Output = bool> {
    let mut was_polled = false;
    poll_fn(move |context| {
        if std::mem::replace(&mut was_polled, true) {
            return Poll::Ready(false);
        }
        task.as_mut().poll(context).map(|()| true)
    })
}

/// Polls a task again immediately if it was woken during its poll, until it has used its time in this round.
fn poll_eagerly(mut task: Task, time_per_round: Duration) -> impl Future<Output = ()> + Send {
    let relay = Arc::new(Relay::default());
    let waker = Waker::from(Arc::clone(&relay));
    poll_fn(move |outer| {
        let began = clock::now();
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
            if clock::now() - began >= time_per_round {
                break;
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

    use tokio::sync::{mpsc, watch};
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_task_with_more_work_gets_a_bounded_number_of_polls_in_a_round() {
        let polls = Arc::new(AtomicUsize::new(0));
        let (counted, (end, ended)) = (Arc::clone(&polls), tokio::sync::oneshot::channel());
        let busy = poll_fn(move |cx| {
            if counted.fetch_add(1, Ordering::Relaxed) == 20 {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        });
        let task = Box::pin(async {
            busy.await;
            ended.await.unwrap()
        });
        let mut task = pin!(poll_eagerly(task, Duration::MAX));
        assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(polls.load(Ordering::Relaxed), POLLS_PER_ROUND_MAX);
        tokio::spawn(async { end.send(()).unwrap() });
        task.await;
        assert_eq!(polls.load(Ordering::Relaxed), 21);
    }

    #[test]
    fn a_task_that_has_used_its_time_gets_no_further_poll_in_the_round() {
        let (polls, polled) = mpsc::unbounded_channel();
        let busy = poll_fn(move |cx| {
            polls.send(()).unwrap();
            cx.waker().wake_by_ref();
            Poll::Pending
        });
        let task = pin!(poll_eagerly(Box::pin(busy), Duration::ZERO));
        assert!(task.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(polled.len(), 1);
    }

    #[tokio::test]
    async fn a_short_task_passes_a_hundred_connections_only_during_their_handshakes() {
        let runtime = Arc::new(Runtime { has_reader: AtomicBool::new(true) });
        let (rounds, steps) = (Rounds::new(2), Arc::new(AtomicUsize::new(0)));
        let (packets, (step, mut stepped)) = (watch::Sender::new(()), mpsc::unbounded_channel());
        let (mut handshakes, end) = (JoinSet::new(), watch::Sender::new(()));
        for _ in 0..100 {
            let (runtime, rounds, mut ended) = (runtime.clone(), rounds.clone(), end.subscribe());
            let (steps, step, mut packets) = (steps.clone(), step.clone(), packets.subscribe());
            let connection = async move {
                while step.send(()).is_ok() && packets.changed().await.is_ok() {
                    steps.fetch_add(1, Ordering::Relaxed);
                }
            };
            let accept = move || {
                quinn::Runtime::spawn(&*runtime, Box::pin(connection));
                Ok::<_, ()>(async move { ended.changed().await.unwrap() })
            };
            handshakes.spawn(async move { paced(&rounds, accept).await.unwrap() });
        }
        let mut steps_before_short_task = async || {
            for _ in 0..100 {
                stepped.recv().await.unwrap();
            }
            steps.store(0, Ordering::Relaxed);
            packets.send_replace(());
            let steps = steps.clone();
            tokio::spawn(async move { steps.load(Ordering::Relaxed) }).await.unwrap()
        };
        assert!(steps_before_short_task().await <= 2);
        end.send_replace(());
        handshakes.join_all().await;
        assert_eq!(steps_before_short_task().await, 100);
    }
}
