//! Ends a command at SIGINT or SIGTERM, also as the first process of a container.
//!
//! The kernel delivers to process 1 only the signals that it handles.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::signal::unix::{self, SignalKind};

/// How long a command that handles the signals may take to clean up.
const CLEAN_UP_TIME_MAX: Duration = Duration::from_secs(5);

static IS_TAKEN_OVER: AtomicBool = AtomicBool::new(false);

pub(crate) struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
}

pub(crate) struct Signal {
    pub(crate) verb: &'static str,
    /// What a shell reports for a process that this signal has ended.
    exit_code: i32,
}

impl Signals {
    /// From now on, the caller must end the command at [`next`](Self::next).
    pub(crate) fn take_over() -> io::Result<Self> {
        IS_TAKEN_OVER.store(true, Ordering::Relaxed);
        Self::listen()
    }

    fn listen() -> io::Result<Self> {
        let interrupt = unix::signal(SignalKind::interrupt())?;
        Ok(Self { interrupt, terminate: unix::signal(SignalKind::terminate())? })
    }

    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => Signal { verb: "interrupted", exit_code: 130 },
            _ = self.terminate.recv() => Signal { verb: "terminated", exit_code: 143 },
        }
    }
}

/// Makes process 1 end like any other. A thread of its own waits, because the command may block on its input.
pub(crate) fn end_first_process_too() -> io::Result<()> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut signals = runtime.block_on(async { Signals::listen() })?;
    let wait = async move {
        let signal = signals.next().await;
        if IS_TAKEN_OVER.load(Ordering::Relaxed) {
            tokio::time::sleep(CLEAN_UP_TIME_MAX).await;
        }
        signal.exit_code
    };
    let end = move || std::process::exit(runtime.block_on(wait));
    std::thread::Builder::new().spawn(end).map(drop)
}
