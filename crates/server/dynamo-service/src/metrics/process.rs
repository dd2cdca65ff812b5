//! CPU time and memory of this process, as the operating system reports them.

use std::time::Duration;

use nix::sys::resource::{Usage, UsageWho, getrusage};
use nix::sys::time::TimeVal;

use super::text::TextFormat;

/// User and system time of the calling thread.
#[must_use]
pub fn thread_cpu() -> Option<Duration> {
    let warn = |error: &_| tracing::warn!(%error, "cannot read the CPU time of a thread");
    getrusage(UsageWho::RUSAGE_THREAD).inspect_err(warn).ok().map(|usage| cpu(&usage))
}

pub(super) fn render(page: &mut TextFormat, state_machine_cpu: Option<Duration>) {
    if let Some(time) = state_machine_cpu {
        let help = "User and system time of the thread that runs the state machine.";
        page.counter("dynamo_state_machine_cpu_seconds", help, time.as_secs_f64());
    }
    match getrusage(UsageWho::RUSAGE_SELF) {
        Ok(usage) => {
            let help = "User and system time of the process.";
            page.head("process_cpu_seconds_total", "counter", help);
            page.sample("process_cpu_seconds_total", &[], cpu(&usage).as_secs_f64());
        }
        Err(error) => tracing::warn!(%error, "cannot read the CPU time of the process"),
    }
    if let Some(bytes) = resident_bytes() {
        page.gauge("process_resident_memory_bytes", "Memory of the process.", bytes);
    }
}

fn cpu(usage: &Usage) -> Duration {
    let duration = |time: TimeVal| {
        let seconds = u64::try_from(time.tv_sec()).unwrap_or(0);
        let microseconds = u64::try_from(time.tv_usec()).unwrap_or(0);
        Duration::from_secs(seconds) + Duration::from_micros(microseconds)
    };
    duration(usage.user_time()) + duration(usage.system_time())
}

/// `VmRSS` of `/proc/self/status`, which is in units of 1,024 bytes.
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes = line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?;
    Some(kibibytes * 1024)
}
