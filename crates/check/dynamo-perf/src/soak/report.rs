//! The samples of a life, and the verdict on them.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

use super::growth;
use super::life::Life;
use super::quantity::Quantity;

pub(super) const HEADING: &str = "quantity|early|middle|late|may rise by|verdict";

/// What was measured in one life.
#[derive(Debug, Default)]
pub(super) struct Samples {
    /// One sample for each round. The idle traffic has another for each rest.
    series: BTreeMap<Quantity, Vec<f64>>,
    /// Quantities that are measured only twice, early and late.
    pairs: BTreeMap<Quantity, [f64; 2]>,
    pub(super) rounds: usize,
    pub(super) requests: u64,
    pub(super) checkpoints: f64,
}

/// The rows of a life's table, and a sentence for each quantity that grows.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) rows: Vec<String>,
    pub(super) failures: Vec<String>,
}

impl Samples {
    pub(super) fn push(&mut self, quantity: Quantity, value: f64) {
        self.series.entry(quantity).or_default().push(value);
    }

    pub(super) fn set_pair(&mut self, quantity: Quantity, early: f64, late: f64) {
        self.pairs.insert(quantity, [early, late]);
    }

    pub(super) fn summary(&self) -> String {
        let Self { rounds, requests, checkpoints, .. } = self;
        format!("{rounds} rounds, {requests} requests, {checkpoints} checkpoints of a node")
    }

    /// Judges every quantity. A series is too short for that only if its life ended with an error.
    pub(super) fn judge(&self, life: Life, pace: u32) -> Report {
        let mut report = Report::default();
        for (quantity, samples) in &self.series {
            let Some(levels) = growth::levels(samples, quantity.level()) else {
                report.rows.push(format!("{}|||||too few samples", quantity.name()));
                continue;
            };
            let tolerance = quantity.tolerance(life, pace);
            let grows = growth::grows(levels, tolerance);
            report.add(*quantity, levels.map(Some), tolerance.above(levels[0]), grows);
        }
        for (quantity, [early, late]) in &self.pairs {
            let allowed = quantity.tolerance(life, pace).above(*early);
            let levels = [Some(*early), None, Some(*late)];
            report.add(*quantity, levels, allowed, late - early > allowed);
        }
        report
    }

    /// Writes one line for each series: its name and its samples, separated by commas.
    pub(super) fn write(&self, path: &Path) -> Result<()> {
        let line = |(quantity, samples): (&Quantity, &Vec<f64>)| {
            let samples: Vec<String> = samples.iter().map(f64::to_string).collect();
            format!("{},{}\n", quantity.name(), samples.join(","))
        };
        let text: String = self.series.iter().map(line).collect();
        Ok(fs_err::write(path, text)?)
    }
}

impl Report {
    fn add(&mut self, quantity: Quantity, levels: [Option<f64>; 3], allowed: f64, grows: bool) {
        let (name, allowed) = (quantity.name(), quantity.show(allowed));
        let [early, middle, late] =
            levels.map(|level| level.map(|level| quantity.show(level)).unwrap_or_default());
        let verdict = if grows { "GROWS" } else { "ok" };
        self.rows.push(format!("{name}|{early}|{middle}|{late}|{allowed}|{verdict}"));
        if grows {
            self.failures
                .push(format!("{name} rose from {early} to {late}; allowed: {allowed} more"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_growing_quantities_fail_and_each_failure_has_its_figures() {
        let mut samples = Samples::default();
        for round in 0..48 {
            samples.push(Quantity::OpenFiles, 30.0);
            samples.push(Quantity::OverlappingDeletes, f64::from(round));
        }
        samples.set_pair(Quantity::StartCpu, 0.1, 0.2);
        samples.set_pair(Quantity::StartMemory, f64::from(40 << 20), f64::from(400 << 20));
        let report = samples.judge(Life::Trickle, 1);
        assert_eq!(report.rows[0], "open files|30|30|30|16|ok");
        assert_eq!(
            report.failures,
            [
                "overlapping range deletes rose from 12 to 36; allowed: 8 more",
                "peak memory of a start rose from 40.0 MiB to 400.0 MiB; allowed: 40.0 MiB more",
            ]
        );
    }
}
