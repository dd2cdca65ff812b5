//! The medians, spreads and ratios of a comparison.

use std::fmt;

/// The figures of one turn.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sample {
    pub(super) throughput: f64,
    /// Answered attempts per second, including swaps whose compare failed.
    pub(super) attempts: f64,
    /// The CPU time of all servers per successful operation.
    pub(super) cpu_us: f64,
    /// What all servers have passed to `write` per operation. Only the rows of Redis have it.
    pub(super) written_bytes: f64,
    pub(super) p50_ms: f64,
    /// Only `redis-benchmark` reports it, in place of the next.
    pub(super) p99_ms: f64,
    pub(super) p999_ms: f64,
    pub(super) generator_cpu_us: f64,
    /// The CPU time of one server's main thread per operation of the store.
    pub(super) main_thread_us: f64,
    pub(super) failed: u64,
}

/// A figure's name, its decimal places, and where a sample holds it.
pub(super) type Figure = (&'static str, usize, fn(&Sample) -> f64);

const FIGURES: [Figure; 5] = [
    ("operations/s", 0, |sample| sample.throughput),
    ("CPU per operation, us", 1, |sample| sample.cpu_us),
    ("p99.9, ms", 2, |sample| sample.p999_ms),
    ("p50, ms", 2, |sample| sample.p50_ms),
    ("generator's CPU, us", 1, |sample| sample.generator_cpu_us),
];

/// The other figures of a row of swaps count only those that won.
pub(super) const ATTEMPTS: [Figure; 2] = [
    ("attempts/s", 0, |sample| sample.attempts),
    ("attempts per swap", 2, |sample| sample.attempts / sample.throughput),
];

/// The ceiling is the throughput at which the state machines' threads would never rest.
pub(super) const STATE_MACHINE: [Figure; 3] = [
    ("CPU per operation, us", 1, |sample| sample.main_thread_us),
    ("busy, %", 0, |sample| sample.main_thread_us * sample.throughput / 1e4),
    ("ceiling, operations/s", 0, |sample| 1e6 / sample.main_thread_us),
];

impl fmt::Display for Sample {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { throughput, cpu_us, p999_ms, failed, .. } = self;
        write!(
            formatter,
            "{throughput:>6.0}/s, CPU {cpu_us:>6.1} us, p99.9 {p999_ms:>6.1} ms, {failed} failed"
        )
    }
}

/// The table of one row, with its failures.
pub(super) fn lines(row: &str, stores: &[(&str, &[Sample])]) -> Vec<String> {
    let mut lines = table(row, &FIGURES, stores);
    let failed = |samples: &[Sample]| samples.iter().map(|sample| sample.failed).sum::<u64>();
    let cells = stores.iter().map(|(_, samples)| failed(samples).to_string());
    lines.push(line("  failed, in all rounds", cells.collect()));
    lines
}

/// These figures of one row. Each store has one sample per round, and at least one.
pub(super) fn table(row: &str, figures: &[Figure], stores: &[(&str, &[Sample])]) -> Vec<String> {
    let mut lines = vec![head(row, stores)];
    for &(name, places, of) in figures {
        let cell = |samples: &[Sample]| spread(samples.iter().map(of).collect(), places);
        let mut cells: Vec<String> = stores.iter().map(|(_, samples)| cell(samples)).collect();
        if let [(_, ours), (_, theirs)] = stores {
            // A ratio within one round cancels what slowed the machine in that round.
            let ratios = ours.iter().zip(*theirs).map(|(our, their)| of(our) / of(their));
            cells.push(spread(ratios.collect(), 2));
        }
        lines.push(line(&format!("  {name}"), cells));
    }
    lines
}

/// Like [`table`], for figures that were measured once. Each figure has a name and its decimal places.
pub(super) fn single_table(
    row: &str,
    figures: &[(&str, usize)],
    stores: &[(&str, &[f64])],
) -> Vec<String> {
    let mut lines = vec![head(row, stores)];
    for (index, &(name, places)) in figures.iter().enumerate() {
        let mut cells: Vec<_> =
            stores.iter().map(|(_, all)| format!("{:.places$}", all[index])).collect();
        if let [(_, ours), (_, theirs)] = stores {
            cells.push(format!("{:.2}", ours[index] / theirs[index]));
        }
        lines.push(line(&format!("  {name}"), cells));
    }
    lines
}

pub(super) fn median_throughput(samples: &[Sample]) -> f64 {
    median(&mut samples.iter().map(|sample| sample.throughput).collect::<Vec<_>>())
}

fn head<T>(row: &str, stores: &[(&str, T)]) -> String {
    let mut cells: Vec<String> = stores.iter().map(|(name, _)| (*name).to_owned()).collect();
    if let [(ours, _), (theirs, _)] = stores {
        cells.push(format!("{ours} / {theirs}"));
    }
    line(row, cells)
}

fn line(name: &str, cells: Vec<String>) -> String {
    let cells: String = cells.iter().map(|cell| format!(" {cell:<26}")).collect();
    format!("{name:<24}{cells}").trim_end().to_owned()
}

/// `median (lowest-highest)`.
fn spread(mut values: Vec<f64>, places: usize) -> String {
    let (median, last) = (median(&mut values), values.len() - 1);
    format!("{median:.places$} ({:.places$}-{:.places$})", values[0], values[last])
}

/// Sorts the values, of which there must be at least one, and returns their median.
fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle_value_or_the_mean_of_two() {
        assert_eq!(spread(vec![9.0, 1.0, 2.0], 0), "2 (1-9)");
        assert_eq!(spread(vec![9.0, 1.0, 2.0, 3.0], 1), "2.5 (1.0-9.0)");
        assert_eq!(spread(vec![4.0], 0), "4 (4-4)");
    }

    #[test]
    fn ratios_are_taken_within_each_round_and_failures_are_summed() {
        let sample = |throughput| Sample { throughput, failed: 2, ..Sample::default() };
        let (ours, theirs) = ([10.0, 40.0, 90.0].map(sample), [5.0, 40.0, 30.0].map(sample));
        let lines = lines("put", &[("a", &ours), ("b", &theirs)]);
        let words = |line: &String| line.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(words(&lines[0]), "put a b a / b");
        assert_eq!(words(&lines[1]), "operations/s 40 (10-90) 30 (5-40) 2.00 (1.00-3.00)");
        assert_eq!(words(&lines[6]), "failed, in all rounds 6 6");
    }
}
