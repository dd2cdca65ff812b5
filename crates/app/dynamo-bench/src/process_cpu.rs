//! The nodes' CPU time, from `/proc/<pid>/stat` or from the nodes' own metrics.

use std::time::Duration;

use crate::http::HttpTarget;

/// Clock ticks per second in `/proc`: 100 on every Linux.
const TICKS_PER_SECOND: u64 = 100;
/// A node that hangs must not keep the benchmark from ending.
const METRICS_TIMEOUT: Duration = Duration::from_secs(5);
/// The metric with a node's CPU time.
const METRIC: &str = "process_cpu_seconds_total";

/// Where to read the nodes' CPU time.
#[derive(Debug)]
pub(crate) enum CpuSource {
    Processes(Vec<u32>),
    Metrics(HttpTarget),
}

impl CpuSource {
    /// The processes that the user named, or else the metrics of the measured cluster's nodes.
    pub(crate) fn new(pids: &[u32], nodes: HttpTarget) -> Self {
        if pids.is_empty() { Self::Metrics(nodes) } else { Self::Processes(pids.to_vec()) }
    }

    /// The CPU time of all nodes together; none if it cannot be read for one of them.
    pub(crate) async fn read(&self) -> Option<Duration> {
        match self {
            Self::Processes(pids) => pids.iter().map(|pid| of_process(&pid.to_string())).sum(),
            Self::Metrics(http) => {
                let texts = tokio::time::timeout(METRICS_TIMEOUT, http.metrics()).await.ok()??;
                texts.iter().map(|text| in_metrics(text)).sum()
            }
        }
    }

    /// The name of the source, for the report.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Processes(_) => "/proc",
            Self::Metrics(_) => "/metrics",
        }
    }
}

/// The CPU time of this process.
pub fn own() -> Option<Duration> {
    of_process("self")
}

/// The CPU time of the process with this id.
pub fn of_process(pid: &str) -> Option<Duration> {
    in_stat(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// The user and system time in a `stat` file. The file's second field is the program's name, which
/// may contain spaces and parentheses.
fn in_stat(stat: &str) -> Option<Duration> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_ascii_whitespace().skip(11);
    let (user, system): (u64, u64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    Some(Duration::from_millis((user + system) * 1000 / TICKS_PER_SECOND))
}

fn in_metrics(text: &str) -> Option<Duration> {
    let value = text.lines().find_map(|line| {
        let rest = line.strip_prefix(METRIC)?;
        let rest = rest.split_once('}').map_or(rest, |(_, value)| value);
        rest.trim().parse().ok()
    })?;
    Duration::try_from_secs_f64(value).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_measured_nodes_are_asked_unless_the_user_names_processes() {
        let source = |pids| CpuSource::new(pids, HttpTarget::new(Vec::new())).name();
        assert_eq!((source(&[]), source(&[7])), ("/metrics", "/proc"));
    }

    #[test]
    fn a_stat_file_is_read_whatever_the_process_is_called() {
        let stat = "42 (a) b (c) S 1 42 42 0 -1 4194304 10 0 0 0 250 50 0 0 20 0 1 0 9 9 9";
        assert_eq!(in_stat(stat), Some(Duration::from_secs(3)));
        assert_eq!(in_stat("nonsense"), None);
    }

    #[test]
    fn proc_reports_the_cpu_time_of_this_process() {
        assert!(own().is_some());
    }

    #[test]
    fn the_metric_is_found_with_and_without_labels() {
        let text = "# TYPE process_cpu_seconds_total counter\nprocess_cpu_seconds_total 1.5\n";
        assert_eq!(in_metrics(text), Some(Duration::from_millis(1500)));
        let text = "process_cpu_seconds_total{node=\"1\"} 2\n";
        assert_eq!(in_metrics(text), Some(Duration::from_secs(2)));
        assert_eq!(in_metrics("other 1"), None);
    }
}
