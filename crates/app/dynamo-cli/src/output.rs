//! Prints results to stdout, and everything else to stderr.

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;

use dynamo_text::{PRINTED_ERROR_BYTES_MAX, shortened};
use unicode_width::UnicodeWidthStr as _;

pub(crate) use dynamo_bulk::text::{counted, counted_as, harmless, harmless_json, steers};

/// The exit code of a command that failed.
pub const FAILED: u8 = 1;
/// The exit code of `get` and `renew` for an object with several versions.
pub const SIBLINGS: u8 = 3;
/// The exit code of `get` and `renew` for an object without a value.
pub const ABSENT: u8 = 4;
/// The exit code of a write whose condition failed. `cluster health` has 5 and 6.
pub const CONDITION_FAILED: u8 = 7;
/// The exit code of `changes` if changes since its cursor may be missing.
pub const CHANGES_LOST: u8 = 8;

/// Prints an error with its causes; the process ends with [`FAILED`].
pub fn failure(error: &anyhow::Error) -> ExitCode {
    // If the program that reads the output has ended, there is nobody to tell.
    let pipe_closed = |cause: &(dyn std::error::Error + 'static)| {
        let io = cause.downcast_ref::<io::Error>();
        io.is_some_and(|io| io.kind() == io::ErrorKind::BrokenPipe)
    };
    if !error.chain().any(pipe_closed) {
        note(&format!("error: {error:#}"));
    }
    ExitCode::from(FAILED)
}

/// Prints a line for people, to stderr. A text above 16 KiB loses its middle.
pub fn note(text: &str) {
    let text = shortened(text, PRINTED_ERROR_BYTES_MAX);
    let lines: Vec<String> = text.lines().map(harmless).collect();
    // If stderr is gone, nobody can be told. The command still finishes its work.
    drop(writeln!(io::stderr(), "{}", lines.join("\n")));
}

/// Prints a line of a result, to stdout.
///
/// # Errors
/// stdout cannot be written to.
pub fn line(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        writeln!(out, "{}", harmless_json(text))
    } else {
        writeln!(out, "{text}")
    }
}

/// Prints a document as one line of JSON, to stdout.
pub(crate) fn json(document: &impl serde::Serialize) -> io::Result<()> {
    line(&serde_json::to_string(document)?)
}

/// Prints bytes as they are, to stdout. With `line_end`, they end with a line break on a terminal.
///
/// # Errors
/// stdout cannot be written to.
pub fn bytes(bytes: &[u8], line_end: bool) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    if line_end && out.is_terminal() && !bytes.ends_with(b"\n") {
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Prints a table with a header, to stdout. Columns of numbers are aligned on the right.
///
/// # Errors
/// stdout cannot be written to.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(lay_out(head, rows).as_bytes())
}

fn lay_out(head: &[&str], rows: &[Vec<String>]) -> String {
    let cells = |column: usize| rows.iter().filter_map(move |row| row.get(column));
    let columns: Vec<(usize, bool)> = (head.iter().enumerate())
        .map(|(column, title)| {
            let widest = cells(column).map(|cell| harmless(cell).width()).max().unwrap_or(0);
            let numbers = cells(column).all(|cell| cell.starts_with(|c: char| c.is_ascii_digit()))
                && cells(column).any(|_| true);
            (widest.max(title.width()), numbers)
        })
        .collect();
    let mut text = String::new();
    let head = head.iter().map(|title| (*title).to_owned()).collect();
    for row in std::iter::once(&head).chain(rows) {
        let mut line = String::new();
        for ((width, right), cell) in columns.iter().zip(row) {
            let cell = harmless(cell);
            let padding = " ".repeat(width - cell.width());
            line.push_str(&if *right { padding + &cell } else { cell + &padding });
            line.push_str("  ");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_combining_and_control_characters_shift_no_column() {
        let rows = ["東京", "e\u{301}", "\n"].map(|zone| vec![zone.to_owned(), "x".to_owned()]);
        assert_eq!(lay_out(&["z", "n"], &rows), "z     n\n東京  x\ne\u{301}     x\n\\n    x\n");
    }

    #[test]
    fn no_text_breaks_or_reverses_a_line() {
        let text = "a\nb\u{202e}c\u{9b}é";
        assert_eq!(harmless(text), r"a\nb\u{202e}c\u{9b}é");
        let json = harmless_json(&serde_json::to_string(text).unwrap());
        assert_eq!(json, r#""a\nb\u202ec\u009bé""#);
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }

    #[test]
    fn columns_line_up() {
        let rows =
            [vec!["a".to_owned(), "7".to_owned()], vec!["bcd".to_owned(), "1024".to_owned()]];
        assert_eq!(lay_out(&["name", "n"], &rows), "name     n\na        7\nbcd   1024\n");
    }
}
