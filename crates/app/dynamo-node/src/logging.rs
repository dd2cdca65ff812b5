//! Log lines to standard error, and what happens on a panic.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use dynamo_config::settings::{AUDIT_TARGET, LogFormat, Settings, parse_filter};
use dynamo_service::log_queue::{LogKind, STANDARD_ERROR};
use dynamo_service::log_repeats::Repeats;
use tracing::Metadata;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

/// The period within which repeated warnings are limited.
const REPEAT_PERIOD: Duration = Duration::from_secs(60);

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();
static REPEATS: Repeats = Repeats::new();
/// Whether the thread that writes to standard error could be started.
static WRITER_THREAD: OnceLock<io::Result<()>> = OnceLock::new();

/// Starts logging for the whole process; a second call changes nothing. A background thread writes
/// the lines, so call [`flush`] before exiting. Lines that it cannot write are dropped and counted.
pub fn start(settings: &Settings) {
    let writer_thread = WRITER_THREAD.get_or_init(|| {
        let builder = thread::Builder::new().name("log-writer".to_owned());
        builder.spawn(|| STANDARD_ERROR.write_forever(io::stderr())).map(drop)
    });
    let (filter, handle) = reload::Layer::new(filter_of(settings));
    FILTER.get_or_init(|| handle);
    let subscriber = Registry::default().with(filter).with(&REPEATS);
    // The layer would report a failed write with `eprintln!`, which panics when it fails too.
    let lines = fmt::layer().with_writer(Output).log_internal_errors(false);
    let started = match settings.log_format {
        LogFormat::Text => subscriber.with(lines.with_ansi(false)).try_init(),
        LogFormat::Json => subscriber.with(lines.json()).try_init(),
    };
    if let Err(error) = started {
        tracing::debug!(%error, "logging was started before");
    }
    if let Err(error) = writer_thread {
        tracing::warn!(%error, "cannot start the log thread, so logging may block; raise the thread limit");
    }
    std::panic::set_hook(Box::new(|panic| {
        tracing::error!(%panic, "a thread panicked");
        // The panic may end the process.
        flush();
    }));
}

/// Waits up to a second for queued lines to reach standard error.
pub fn flush() {
    STANDARD_ERROR.flush();
}

/// Prints a plain line to standard error, after the queued log lines. Once logging has started, this
/// waits no longer than [`flush`].
///
/// # Errors
/// Logging has not started, and standard error cannot be written.
pub fn print_line(text: &str) -> io::Result<()> {
    LineWriter(LogKind::General).write_all(format!("{text}\n").as_bytes())?;
    flush();
    Ok(())
}

pub(crate) fn replace_filter(settings: &Settings) {
    if let Some(Err(error)) = FILTER.get().map(|handle| handle.reload(filter_of(settings))) {
        tracing::warn!(%error, "cannot replace the log filter");
    }
}

/// Begins a new period for repeated warnings once a minute, until the future is dropped.
pub(crate) async fn keep_reporting_repeats() {
    loop {
        tokio::time::sleep(REPEAT_PERIOD).await;
        report_repeats();
    }
}

/// Logs how many lines were suppressed, and begins a new period.
pub(crate) fn report_repeats() {
    for (line, count) in REPEATS.take_suppressed() {
        tracing::warn!(line, count, "suppressed repetitions of a log line");
    }
}

/// Separates audit events from all others.
struct Output;

impl MakeWriter<'_> for Output {
    type Writer = LineWriter;

    fn make_writer(&self) -> LineWriter {
        LineWriter(LogKind::General)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> LineWriter {
        LineWriter(if event.target() == AUDIT_TARGET { LogKind::Audit } else { LogKind::General })
    }
}

/// Treats each write as one line, which is how the formatter passes events.
struct LineWriter(LogKind);

impl Write for LineWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match WRITER_THREAD.get() {
            Some(Ok(())) => STANDARD_ERROR.push(self.0, line),
            Some(Err(_)) | None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn filter_of(settings: &Settings) -> EnvFilter {
    parse_filter(&settings.log_filter).expect("checked with the settings")
}
