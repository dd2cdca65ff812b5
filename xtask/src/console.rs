//! What people and scripts see: results on standard output, progress on standard error.

use std::io::{self, Write};
use std::{array, iter};

/// Prints one result line to standard output.
///
/// Ends the program quietly if the pipe is closed, as by `… | head`.
pub(crate) fn say(line: &str) {
    if writeln!(io::stdout().lock(), "{line}").is_err() {
        std::process::exit(0);
    }
}

/// Prints one line of progress to standard error, marked so that it stands out among Cargo's.
pub(crate) fn progress(line: &str) {
    complain(&format!("xtask: {line}"));
}

/// Prints one line to standard error.
#[expect(clippy::print_stderr, reason = "a command-line program talks to people")]
pub(crate) fn complain(line: &str) {
    eprintln!("{line}");
}

/// Prints a heading and rows, in columns as wide as their widest cell.
pub(crate) fn table<const N: usize>(
    heading: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) {
    let rows = Vec::from_iter(iter::once(heading.map(str::to_owned)).chain(rows));
    aligned(&rows).iter().for_each(|line| say(line));
}

/// The cell of a value that may be missing.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

fn aligned<const N: usize>(rows: &[[String; N]]) -> Vec<String> {
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).fold(0, usize::max);
    let widths: [usize; N] = array::from_fn(width);
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}"));
        Vec::from_iter(cells).join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::aligned;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows =
            [["node", "state"], ["1", "running"], ["12", ""]].map(|row| row.map(String::from));
        assert_eq!(aligned(&rows), ["node  state", "1     running", "12"]);
    }
}
