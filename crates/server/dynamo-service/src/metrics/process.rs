//! Version, start time, CPU time, memory and dropped log lines of this process.

use std::time::Duration;

use dynamo_types::WallTime;
use nix::sys::resource::{Usage, UsageWho, getrusage};
use nix::sys::time::TimeVal;

use super::text::TextFormat;
use crate::log_queue::STANDARD_ERROR;

/// User and system time of the calling thread.
#[must_use]
pub fn thread_cpu() -> Option<Duration> {
    let warn = |error: &_| tracing::warn!(%error, "cannot read the CPU time of a thread");
    getrusage(UsageWho::RUSAGE_THREAD).inspect_err(warn).ok().map(|usage| cpu(&usage))
}

/// The user time and the system time of the process.
#[must_use]
pub fn process_cpu() -> Option<(Duration, Duration)> {
    let warn = |error: &_| tracing::warn!(%error, "cannot read the CPU time of the process");
    let usage = getrusage(UsageWho::RUSAGE_SELF).inspect_err(warn).ok()?;
    Some((duration(usage.user_time()), duration(usage.system_time())))
}

pub(super) fn render(
    page: &mut TextFormat,
    state_machine_cpu: Option<Duration>,
    started_at: Option<WallTime>,
) {
    let help = "Always 1. The label is the release that this node runs.";
    page.family("dynamo_build_info", "gauge", help, "version", [(env!("CARGO_PKG_VERSION"), 1)]);
    if let Some(WallTime(microseconds)) = started_at {
        let help = "When the node started, in seconds since 1970.";
        page.gauge("process_start_time_seconds", help, microseconds / 1_000_000);
    }
    let dropped = STANDARD_ERROR.dropped();
    let samples = [("general", dropped.general), ("audit", dropped.audit)];
    let help = "Log lines dropped because standard error was blocked or failed.";
    page.family("dynamo_log_lines_dropped_total", "counter", help, "log", samples);
    if let Some(time) = state_machine_cpu {
        let help = "User and system time of the thread that runs the state machine.";
        page.counter("dynamo_state_machine_cpu_seconds", help, time.as_secs_f64());
    }
    if let Some((user, system)) = process_cpu() {
        page.head("process_cpu_seconds_total", "counter", "User and system time of the process.");
        page.sample("process_cpu_seconds_total", &[], (user + system).as_secs_f64());
    }
    if let Some(bytes) = resident_bytes() {
        page.gauge("process_resident_memory_bytes", "Memory of the process.", bytes);
    }
}

fn cpu(usage: &Usage) -> Duration {
    duration(usage.user_time()) + duration(usage.system_time())
}

fn duration(time: TimeVal) -> Duration {
    let seconds = u64::try_from(time.tv_sec()).unwrap_or(0);
    let microseconds = u64::try_from(time.tv_usec()).unwrap_or(0);
    Duration::from_secs(seconds) + Duration::from_micros(microseconds)
}

/// The memory of the process: `VmRSS` of `/proc/self/status`. `None` on a system without that file.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes = line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?;
    Some(kibibytes * 1024)
}
