//! Notices a table that is valid in the dialect in which it is read, but was written in another.
//!
//! A sign that rows or values would be lost is an error, and names the option that settles it. A weaker
//! sign is a warning.

use anyhow::{bail, ensure};

use super::Dialect;
use super::csv::SEPARATORS;
use super::csv_rows::Cell;

const SWALLOWED_ROWS: &str =
    "a quote seems to swallow the next rows; add --no-quotes, or --quotes if they are one cell";

pub(super) struct Doubts {
    separator: u8,
    dialect: Dialect,
    has_quoted_cell: bool,
    /// The first lines with a quote, and with something like an escape, in a cell without quotes.
    bare_quote: Option<u64>,
    escape: Option<u64>,
    swallowing_quote: Option<u64>,
    rows: u64,
    numeric_keys: u64,
    is_first_key_numeric: bool,
}

impl Doubts {
    pub(super) fn new(separator: u8, dialect: Dialect) -> Self {
        Self {
            separator,
            dialect,
            has_quoted_cell: false,
            bare_quote: None,
            escape: None,
            swallowing_quote: None,
            rows: 0,
            numeric_keys: 0,
            is_first_key_numeric: false,
        }
    }

    /// Users write `--key 1` for the first column, and a row of data often has the id 1 there.
    pub(super) fn check_names<'a>(
        &self,
        line: u64,
        mut key_names: impl Iterator<Item = &'a str>,
    ) -> anyhow::Result<()> {
        match key_names.find(|name| is_numeric(name.as_bytes())) {
            Some(name) if self.dialect.has_header.is_none() => bail!(
                "line {line}: the header looks like data, because it names a column `{name}`; add \
                 --no-header, or --header if it is one"
            ),
            _ => Ok(()),
        }
    }

    /// Without a header, one title or short row can make a wrong separator seem right.
    pub(super) fn check_key(&self, key: &Cell) -> anyhow::Result<()> {
        let is_guessed = self.dialect.has_header == Some(false) && self.dialect.separator.is_none();
        match key.text.bytes().find(|byte| SEPARATORS.contains(byte) && *byte != self.separator) {
            Some(other) if is_guessed && !key.is_quoted => bail!(
                "the key contains {:?}, which may be the separator; name that with --separator",
                char::from(other)
            ),
            _ => Ok(()),
        }
    }

    pub(super) fn check_row(
        &mut self,
        line: u64,
        cells: &[Cell],
        key: &[u8],
    ) -> anyhow::Result<()> {
        self.is_first_key_numeric |= self.rows == 0 && is_numeric(key);
        self.numeric_keys += u64::from(is_numeric(key));
        self.rows += 1;
        for Cell { text, is_quoted, .. } in cells {
            self.has_quoted_cell |= is_quoted;
            if *is_quoted {
                continue;
            }
            if text.contains('"') && !text.starts_with("=\"") {
                self.bare_quote.get_or_insert(line);
            }
            if !self.dialect.has_escapes && text.contains('\\') {
                ensure!(
                    text != r"\N",
                    r"`\N` looks like the null of a database; add --backslash-escapes"
                );
                if [r"\t", r"\n", r"\r", r"\\"].iter().any(|escape| text.contains(escape)) {
                    self.escape.get_or_insert(line);
                }
            }
        }
        let separator = char::from(self.separator);
        let spans_rows = |cell: &Cell| {
            cell.is_quoted && cell.text.contains('\n') && cell.text.contains(separator)
        };
        if self.dialect.has_quotes.is_none() && cells.iter().any(spans_rows) {
            // Programs that write commas or semicolons follow the rules of CSV, and an address of two
            // lines can look like two rows.
            ensure!(matches!(separator, ',' | ';'), SWALLOWED_ROWS);
            if self.are_whole_rows(cells) {
                self.swallowing_quote.get_or_insert(line);
            }
        }
        Ok(())
    }

    /// Whether each line of a row would be a whole row without the quotes.
    fn are_whole_rows(&self, cells: &[Cell]) -> bool {
        let separator = char::from(self.separator).to_string();
        let texts: Vec<&str> = cells.iter().map(|cell| &*cell.text).collect();
        let text = texts.join(&separator);
        let widths =
            text.lines().filter(|it| !it.is_empty()).map(|it| it.split(&separator).count());
        let widths: Vec<usize> = widths.collect();
        widths.len() > 1 && widths.iter().all(|width| *width == cells.len())
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        warnings.extend(self.swallowing_quote.map(|line| format!("line {line}: {SWALLOWED_ROWS}")));
        // Files with commas follow the rules of CSV, but those with tabs follow any.
        if self.separator == b'\t' {
            let is_mixed = self.has_quoted_cell && self.dialect.has_quotes.is_none();
            warnings.extend(self.bare_quote.filter(|_| is_mixed).map(|line| {
                format!(
                    "line {line} keeps a quote, but other cells lose theirs; --no-quotes keeps all"
                )
            }));
            warnings.extend(self.escape.map(|line| {
                format!("line {line} keeps a backslash; --backslash-escapes reads it as an escape")
            }));
        }
        let is_odd_one = !self.is_first_key_numeric && self.numeric_keys + 1 == self.rows;
        if self.dialect.has_header == Some(false) && is_odd_one && self.rows > 2 {
            warnings
                .push("the first row looks like a header, but --no-header makes it data".into());
        }
        warnings
    }
}

fn is_numeric(text: &[u8]) -> bool {
    !text.is_empty() && text.iter().all(u8::is_ascii_digit)
}
