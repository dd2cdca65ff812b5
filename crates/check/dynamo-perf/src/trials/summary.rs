//! The figures of a trial, with their medians, spreads and ratios.

use super::options::Options;
use super::rows::Row;
use crate::table;

/// The only figure whose rounds are summed.
pub(super) const FAILED: &str = "failed, in all rounds";

/// A figure's name, its decimal places, and its value in one round.
pub(super) type Figure = (&'static str, usize, f64);

/// The figures of one or two stores. In rounds, the first figure of each row is its throughput.
pub(super) struct Summary {
    stores: Vec<&'static str>,
    series: Vec<Series>,
}

/// One figure of one row.
struct Series {
    row: String,
    name: &'static str,
    places: usize,
    /// For each store, one value per round.
    values: Vec<Vec<f64>>,
}

impl Summary {
    fn new(stores: impl IntoIterator<Item = &'static str>) -> Self {
        Self { stores: stores.into_iter().collect(), series: Vec::new() }
    }

    pub(super) fn of(options: &Options) -> Self {
        Self::new(options.sides().iter().map(|side| side.name))
    }

    /// Adds the next round of a row, for the store in this column.
    pub(super) fn add(&mut self, row: &str, column: usize, figures: &[Figure]) {
        for &(name, places, value) in figures {
            let known = self.series.iter().position(|it| it.row == row && it.name == name);
            let at = known.unwrap_or_else(|| {
                let values = vec![Vec::new(); self.stores.len()];
                self.series.push(Series { row: row.to_owned(), name, places, values });
                self.series.len() - 1
            });
            self.series[at].values[column].push(value);
        }
    }

    /// One store's throughput in each round so far.
    pub(super) fn throughputs(&self, row: &str, column: usize) -> &[f64] {
        self.series.iter().find(|it| it.row == row).map_or(&[], |it| &it.values[column])
    }

    /// The median throughput of each store, which must have been measured.
    pub(super) fn median_throughputs(&self, row: &str) -> Vec<f64> {
        (0..self.stores.len()).map(|it| median(&mut self.throughputs(row, it).to_vec())).collect()
    }

    /// The line for the README's chart, or `None` if the chart does not show the row.
    pub(super) fn chart_line(&self, row: Row) -> Option<String> {
        let (operation, variant) = match row.id {
            "put" | "redis-set" => ("put", ""),
            "redis-safe-set" => ("put", " + WAITAOF"),
            "get" | "redis-get" => ("get", ""),
            _ => return None,
        };
        let [ours, theirs] = self.median_throughputs(row.name)[..] else { return None };
        Some(format!("{operation},{}{variant},{ours:.0},{theirs:.0}", self.stores[1]))
    }

    pub(super) fn print(&self, row: &str) {
        table::print(&self.lines(row));
    }

    fn lines(&self, row: &str) -> Vec<String> {
        let mut lines = vec![format!("{row}|{}", self.stores.join("|"))];
        if let [ours, theirs] = self.stores[..] {
            lines[0] += &format!("|{ours} / {theirs}");
        }
        for Series { name, places, values, .. } in self.series.iter().filter(|it| it.row == row) {
            let mut cells: Vec<_> = values.iter().map(|it| spread(it.clone(), *places)).collect();
            if *name == FAILED {
                cells = values.iter().map(|it| it.iter().sum::<f64>().to_string()).collect();
            } else if let [ours, theirs] = &values[..] {
                // A ratio within one round cancels what slowed the machine in that round.
                let ratios = ours.iter().zip(theirs).map(|(our, their)| our / their);
                cells.push(spread(ratios.collect(), 2));
            }
            lines.push(format!("  {name}|{}", cells.join("|")));
        }
        lines
    }
}

/// `median (lowest-highest)`, or the only value. A store that broke down has no value.
fn spread(mut values: Vec<f64>, places: usize) -> String {
    match values[..] {
        [only] if only.is_finite() => format!("{only:.places$}"),
        [] | [_] => "-".to_owned(),
        _ => {
            let (median, last) = (median(&mut values), values.len() - 1);
            format!("{median:.places$} ({:.places$}-{:.places$})", values[0], values[last])
        }
    }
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
        assert_eq!([vec![4.0], vec![]].map(|values| spread(values, 0)), ["4", "-"]);
    }

    #[test]
    fn ratios_are_taken_within_each_round_and_failures_are_summed() {
        let (put, mut summary) = (Row::named("put"), Summary::new(["a", "b"]));
        for (column, rate) in [(0, 10.0), (1, 5.0), (0, 40.0), (1, 40.0), (0, 90.0), (1, 30.0)] {
            summary.add(put.name, column, &[("operations/s", 0, rate), (FAILED, 0, 2.0)]);
        }
        let rates = "  operations/s|40 (10-90)|30 (5-40)|2.00 (1.00-3.00)";
        let expected = ["put, native|a|b|a / b", rates, "  failed, in all rounds|6|6"];
        assert_eq!(summary.lines(put.name), expected);
        assert_eq!(summary.chart_line(put).unwrap(), "put,b,40,30");
        assert_eq!(summary.chart_line(Row::named("http-put")), None);
    }
}
