//! Cuts text into the rows of a table.
//!
//! `csv-core` accepts any text and gives no sign of quotes, so this module feeds it cell by cell.
//! That way it allows spaces around quotes, bounds a row, and notices a quote that does not close.

use std::io::BufRead;

use anyhow::{anyhow, bail, ensure};
use csv_core::{ReadFieldResult, ReaderBuilder, Terminator};
use dynamo_types::limits::VALUE_BYTES_CEILING;

use super::Dialect;

/// Cells of a row: the columns of an Excel sheet.
const CELLS_MAX: usize = 16_384;

pub(super) struct Rows<R> {
    text: R,
    parser: csv_core::Reader,
    separator: u8,
    dialect: Dialect,
    line: u64,
}

pub(super) struct Row {
    /// The row's first line, from 1.
    pub(super) line: u64,
    pub(super) cells: anyhow::Result<Vec<Cell>>,
}

pub(super) struct Cell {
    /// Without the spaces around it, unless they are inside the quotes or in a dump.
    pub(super) text: String,
    pub(super) is_quoted: bool,
    /// The cell is the escape `\N`. Its text is empty.
    pub(super) is_null: bool,
    may_be_formula: bool,
}

impl<R: BufRead> Rows<R> {
    /// The lines of `text` end with line feeds.
    pub(super) fn new(text: R, separator: u8, mut dialect: Dialect) -> Self {
        // Databases dump text with tabs and escapes, and every quote in it is data.
        if dialect.has_escapes && separator == b'\t' {
            dialect.has_quotes.get_or_insert(false);
        }
        let parser = ReaderBuilder::new()
            .delimiter(separator)
            .terminator(Terminator::Any(b'\n'))
            .quoting(dialect.has_quotes != Some(false))
            .build();
        Self { text, parser, separator, dialect, line: 1 }
    }

    /// The next row that has any text.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<Row>> {
        while self.skip(if is_dump(self.dialect) { b"\n" } else { b" \n" })? {
            let row = self.read_row()?;
            if !row.cells.as_ref().is_ok_and(|cells| width(cells) == 0) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn read_row(&mut self) -> anyhow::Result<Row> {
        let (line, mut cells, mut row_bytes) = (self.line, Vec::new(), 0);
        let (mut written, mut parsed, mut output) = (Vec::new(), Vec::new(), [0; 1024]);
        loop {
            if written.is_empty() && !is_dump(self.dialect) {
                self.skip(b" ")?;
            }
            let escape = self.take_escape()?;
            let input = match &escape {
                Some(escape) => escape,
                None => {
                    let buffer = self.text.fill_buf()?;
                    let mut window = buffer.iter().take(output.len());
                    let end = window.position(|byte| self.dialect.has_escapes && *byte == b'\\');
                    &buffer[..end.unwrap_or(buffer.len().min(output.len()))]
                }
            };
            let has_ended = input.is_empty();
            let (result, read, produced) = self.parser.read_field(input, &mut output);
            written.extend_from_slice(&input[..read]);
            parsed.extend_from_slice(&output[..produced]);
            self.text.consume(if escape.is_some() { 0 } else { read });
            row_bytes += read;
            ensure!(
                row_bytes <= VALUE_BYTES_CEILING && cells.len() < CELLS_MAX,
                "line {line}: the row exceeds {} MiB or {CELLS_MAX} cells; look for a quote that \
                 does not close",
                VALUE_BYTES_CEILING >> 20
            );
            let ends_row = match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => continue,
                ReadFieldResult::Field { record_end } => record_end,
                ReadFieldResult::End => true,
            };
            self.line += written.iter().filter(|byte| **byte == b'\n').count() as u64;
            if !has_ended {
                written.pop_if(|end| *end == self.separator || *end == b'\n');
            }
            cells.push(Cell::new(&written, &parsed, self.dialect));
            if ends_row {
                return Ok(Row { line, cells: cells.into_iter().collect() });
            }
            written.clear();
            parsed.clear();
        }
    }

    /// Takes an escape out of the text. The parser knows escapes only inside quotes, so it gets a
    /// spelling in which it sees no separator, quote or line feed.
    fn take_escape(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        if !self.dialect.has_escapes || !self.text.fill_buf()?.starts_with(b"\\") {
            return Ok(None);
        }
        self.text.consume(1);
        let Some(&next) = self.text.fill_buf()?.first().filter(|next| next.is_ascii()) else {
            return Ok(Some(br"\x5c".to_vec()));
        };
        self.text.consume(1);
        self.line += u64::from(next == b'\n');
        let is_plain = next.is_ascii_alphanumeric();
        Ok(Some(if is_plain { vec![b'\\', next] } else { format!(r"\x{next:02x}").into() }))
    }

    /// Skips these bytes, and returns whether the text goes on.
    fn skip(&mut self, bytes: &[u8]) -> anyhow::Result<bool> {
        while let Some(&next) = self.text.fill_buf()?.first() {
            if !bytes.contains(&next) {
                return Ok(true);
            }
            self.line += u64::from(next == b'\n');
            self.text.consume(1);
        }
        Ok(false)
    }
}

impl Cell {
    /// `written` is the cell as the file has it, and `parsed` is what the parser made of it.
    fn new(written: &[u8], parsed: &[u8], dialect: Dialect) -> anyhow::Result<Self> {
        let (Ok(written), Ok(parsed)) = (str::from_utf8(written), str::from_utf8(parsed)) else {
            return Err(anyhow!(
                "not UTF-8, and the file does not name its encoding; save it as \"CSV UTF-8\", or \
                 convert it with iconv"
            ));
        };
        let is_quoted = dialect.has_quotes != Some(false) && written.starts_with('"');
        let text = if is_quoted {
            // The parser appends whatever follows the closing quote, which may only be spaces.
            let quoted = written.trim_end_matches(' ');
            let text = parsed.strip_suffix(&written[quoted.len()..]).unwrap_or(parsed);
            ensure!(
                quoted == format!("\"{}\"", text.replace('"', "\"\"")),
                "a quote does not close at the end of its cell; put the whole cell in quotes and \
                 double each quote inside it, or add --no-quotes or --backslash-escapes"
            );
            text
        } else if is_dump(dialect) {
            parsed
        } else {
            parsed.trim_matches([' ', '\t'])
        };
        let is_null = dialect.has_escapes && !is_quoted && text == r"\N";
        let text = match text {
            _ if is_null => String::new(),
            _ if dialect.has_escapes => unescape(text)?,
            _ => text.to_owned(),
        };
        Ok(Self { text, is_quoted, is_null, may_be_formula: dialect.has_quotes != Some(false) })
    }

    /// Programs write `="007"` to keep a spreadsheet from dropping the zeros.
    pub(super) fn content(&self) -> &str {
        let inner = self.text.strip_prefix("=\"").and_then(|rest| rest.strip_suffix('"'));
        inner.filter(|inner| self.may_be_formula && !inner.contains('"')).unwrap_or(&self.text)
    }
}

/// Whether a database has written the table, so that every space is data.
fn is_dump(dialect: Dialect) -> bool {
    dialect.has_escapes && dialect.has_quotes == Some(false)
}

/// Resolves the escapes that MySQL and PostgreSQL write, and those of [`Rows::take_escape`].
fn unescape(text: &str) -> anyhow::Result<String> {
    let mut pieces = text.split('\\');
    let mut plain = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let code = piece.get(1..3).and_then(|hex| u8::from_str_radix(hex, 16).ok());
        let (character, length) = match (piece.bytes().next(), code) {
            (Some(b'x'), Some(code @ ..0x80)) => (code, 3),
            (Some(b'0'), _) => (0, 1),
            (Some(b'b'), _) => (8, 1),
            (Some(b't'), _) => (b'\t', 1),
            (Some(b'n'), _) => (b'\n', 1),
            (Some(b'v'), _) => (11, 1),
            (Some(b'f'), _) => (12, 1),
            (Some(b'r'), _) => (b'\r', 1),
            (Some(b'Z'), _) => (26, 1),
            (other, _) => bail!(
                "unknown escape `\\{}`; double the backslash, or leave out --backslash-escapes",
                other.map_or(' ', char::from)
            ),
        };
        plain.push(char::from(character));
        plain.push_str(&piece[length..]);
    }
    Ok(plain)
}

/// The number of cells without the empty ones at the end.
pub(super) fn width(cells: &[Cell]) -> usize {
    cells.iter().rposition(|cell| !cell.text.is_empty()).map_or(0, |last| last + 1)
}
