//! The threads that serve requests (decision 5).
//!
//! With one thread, the event loop shares it with all tasks. With more, the event loop has the
//! calling thread to itself, and the tasks of all sockets share the others.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, ThreadId};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

/// Tasks that a listener thread runs before it wakes the event loop, unless it runs out of tasks
/// earlier. A wake-up costs half as much as a task, and this many take a fifth of a millisecond.
const TASKS_PER_WAKE_UP: u32 = 16;

/// How long a stopped node waits for threads that resolve names. They cannot be interrupted, and
/// may take minutes if DNS does not answer.
const BLOCKED_THREADS_WAIT: Duration = Duration::from_millis(100);

/// The threads of one node, apart from those of the storage.
#[derive(Debug)]
pub struct Threads {
    /// Runs the sockets and all spawned tasks.
    listeners: Runtime,
    /// Runs the event loop and its timers. `None` if there is only one thread.
    event_loop: Option<Runtime>,
}

impl Threads {
    /// Starts so many threads that there are `count`, the calling one included.
    ///
    /// # Errors
    /// The system refuses a thread or a file descriptor.
    pub fn start(count: usize) -> io::Result<Self> {
        if count <= 1 {
            let listeners = Builder::new_current_thread().enable_all().build()?;
            return Ok(Self { listeners, event_loop: None });
        }
        let listeners = Builder::new_multi_thread()
            .worker_threads(count - 1)
            .thread_name("listener")
            .event_interval(TASKS_PER_WAKE_UP)
            .enable_all()
            .build()?;
        // Without sockets, this thread needs no system call to look for work.
        let event_loop = Builder::new_current_thread().enable_time().build()?;
        Ok(Self { listeners, event_loop: Some(event_loop) })
    }

    /// The number of threads, that of the event loop included.
    #[must_use]
    pub fn count(&self) -> usize {
        self.listeners.metrics().num_workers() + usize::from(self.event_loop.is_some())
    }

    /// Runs `work` on the calling thread. The sockets and tasks that it creates belong to the
    /// listener threads.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.listeners.block_on(work)
    }

    /// Runs the event loop, within [`block_on`](Self::block_on). The tasks that it spawns stay on
    /// its thread, so they never run in the middle of an iteration.
    pub async fn run_event_loop<T>(&self, work: impl Future<Output = T>) -> T {
        let Some(runtime) = &self.event_loop else { return work.await };
        let (mut work, mut waker) = (pin!(work), None);
        let batched = poll_fn(|cx| {
            // The waker of `block_on` is the same at every poll.
            let waker = waker.get_or_insert_with(|| BatchingWaker::around(cx.waker()));
            work.as_mut().poll(&mut Context::from_waker(waker))
        });
        tokio::task::block_in_place(|| runtime.block_on(batched))
    }

    /// Drops all tasks and ends the threads.
    pub fn stop(self) {
        for runtime in self.event_loop.into_iter().chain([self.listeners]) {
            runtime.shutdown_timeout(BLOCKED_THREADS_WAIT);
        }
    }
}

/// Waits until all tasks that are ready on this thread have run. With one thread, the sockets are polled too.
///
/// A yield does not suffice for the event loop: `block_on` polls its future again after 61 tasks. Behind 600 ready
/// tasks, each step of a small request would then wait for ten iterations.
pub(crate) async fn pass_round() {
    let behind_all = tokio::spawn(async {});
    tokio::task::yield_now().await;
    // The task fails only if the runtime ends.
    let _passed = behind_all.await;
}

/// Wakes the event loop once for all requests and frames that a listener thread has ready.
struct BatchingWaker {
    event_loop: Waker,
    thread: ThreadId,
}

impl BatchingWaker {
    fn around(event_loop: &Waker) -> Waker {
        Arc::new(Self { event_loop: event_loop.clone(), thread: thread::current().id() }).into()
    }
}

impl Wake for BatchingWaker {
    fn wake(self: Arc<Self>) {
        if thread::current().id() == self.thread {
            return self.event_loop.wake_by_ref();
        }
        // Yield in the event loop's name. A listener thread then wakes it after the other ready
        // tasks, and a storage thread, which has no tasks, at once.
        let mut context = Context::from_waker(&self.event_loop);
        let _pending = pin!(tokio::task::yield_now()).poll(&mut context);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[test]
    fn tasks_leave_the_thread_of_the_event_loop_only_if_there_is_another() {
        for count in [1, 2, 4] {
            let (threads, own) = (Threads::start(count).unwrap(), thread::current().id());
            assert_eq!(threads.count(), count);
            let spawn = || tokio::spawn(async { thread::current().id() });
            threads.block_on(async {
                assert_eq!(spawn().await.unwrap() == own, count == 1);
                let of_event_loop = threads.run_event_loop(async { spawn().await.unwrap() });
                assert_eq!(of_event_loop.await, own);
            });
            threads.stop();
        }
    }

    #[test]
    fn a_listener_thread_that_never_runs_out_of_work_still_wakes_the_event_loop() {
        let threads = Threads::start(2).unwrap();
        let (requests, mut queue) = mpsc::channel(1);
        let listener = async move {
            for _ in 0..100 {
                let is_answered = Arc::new(AtomicBool::new(false));
                requests.send(Arc::clone(&is_answered)).await.unwrap();
                // Unlike a yield, this keeps the task ready all the time.
                let busy = poll_fn(|cx| {
                    cx.waker().wake_by_ref();
                    let is_answered = is_answered.load(Ordering::Relaxed);
                    if is_answered { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
                });
                busy.await;
            }
        };
        let event_loop = async {
            let mut answered = 0;
            while let Some(is_answered) = queue.recv().await {
                is_answered.store(true, Ordering::Relaxed);
                answered += 1;
                tokio::task::yield_now().await;
            }
            answered
        };
        let answered = threads.block_on(async {
            tokio::spawn(listener);
            threads.run_event_loop(event_loop).await
        });
        assert_eq!(answered, 100);
    }

    #[test]
    fn a_round_has_all_ready_tasks_and_a_yield_only_some() {
        let threads = Threads::start(1).unwrap();
        threads.block_on(threads.run_event_loop(async {
            let tasks = Vec::from_iter((0..600).map(|_| tokio::spawn(async {})));
            tokio::task::yield_now().await;
            assert!(!tasks[599].is_finished());
            pass_round().await;
            assert!(tasks.iter().all(tokio::task::JoinHandle::is_finished));
        }));
        threads.stop();
    }

    #[test]
    fn a_thread_that_waits_for_dns_does_not_keep_the_process_alive() {
        for count in [1, 2] {
            let (answer, waiting) = std::sync::mpsc::channel::<()>();
            let (begin, begun) = oneshot::channel();
            let resolve = move || {
                begin.send(()).unwrap();
                waiting.recv_timeout(Duration::from_secs(60))
            };
            let threads = Threads::start(count).unwrap();
            threads.block_on(threads.run_event_loop(async {
                tokio::task::spawn_blocking(resolve);
                begun.await.unwrap();
            }));
            threads.stop();
            answer.send(()).expect("the thread still waits");
        }
    }
}
