//! Log lines to standard error, and what happens on a panic.

mod repeats;

use std::sync::OnceLock;
use std::time::Duration;

use dynamo_config::settings::{LogFormat, Settings, parse_filter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Registry, fmt, reload};

use repeats::Repeats;

/// The period within which repeated warnings are limited.
const REPEAT_PERIOD: Duration = Duration::from_secs(60);

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();
static REPEATS: Repeats = Repeats::new();

/// Starts logging for the whole process; a second call changes nothing. A line that cannot be
/// written is lost, and the process goes on.
pub fn start(settings: &Settings) {
    let (filter, handle) = reload::Layer::new(filter_of(settings));
    FILTER.get_or_init(|| handle);
    let subscriber = Registry::default().with(filter).with(&REPEATS);
    // The layer would report a failed write with `eprintln!`, which panics when it fails too.
    let lines = fmt::layer().with_writer(std::io::stderr).log_internal_errors(false);
    let started = match settings.log_format {
        LogFormat::Text => subscriber.with(lines.with_ansi(false)).try_init(),
        LogFormat::Json => subscriber.with(lines.json()).try_init(),
    };
    if let Err(error) = started {
        tracing::debug!(%error, "logging was started before");
    }
    std::panic::set_hook(Box::new(|panic| {
        tracing::error!(%panic, "a thread panicked");
    }));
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

fn filter_of(settings: &Settings) -> EnvFilter {
    parse_filter(&settings.log_filter).expect("checked with the settings")
}
