//! Cuts text into the rows of a table.
//!
//! `csv-core` accepts any text and gives no sign of quotes, so this module feeds it cell by cell.
//! That way it allows spaces around quotes, bounds a row, and notices a quote that does not close.

use std::io::BufRead;

use anyhow::{anyhow, ensure};
use csv_core::{ReadFieldResult, ReaderBuilder, Terminator};
use dynamo_types::limits::VALUE_BYTES_CEILING;

/// Cells of a row: the columns of an Excel sheet.
const CELLS_MAX: usize = 16_384;

pub(super) struct Rows<R> {
    text: R,
    parser: csv_core::Reader,
    separator: u8,
    line: u64,
}

pub(super) struct Row {
    /// The row's first line, from 1.
    pub(super) line: u64,
    pub(super) cells: anyhow::Result<Vec<Cell>>,
}

pub(super) struct Cell {
    /// Without the spaces around it, unless they are inside the quotes.
    pub(super) text: String,
    pub(super) is_quoted: bool,
}

impl<R: BufRead> Rows<R> {
    /// The lines of `text` end with line feeds.
    pub(super) fn new(text: R, separator: u8) -> Self {
        let parser =
            ReaderBuilder::new().delimiter(separator).terminator(Terminator::Any(b'\n')).build();
        Self { text, parser, separator, line: 1 }
    }

    /// The next row that has any text.
    pub(super) fn next(&mut self) -> anyhow::Result<Option<Row>> {
        while self.skip(b" \n")? {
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
            if written.is_empty() {
                self.skip(b" ")?;
            }
            let input = self.text.fill_buf()?;
            let has_ended = input.is_empty();
            let (result, read, produced) = self.parser.read_field(input, &mut output);
            written.extend_from_slice(&input[..read]);
            parsed.extend_from_slice(&output[..produced]);
            self.text.consume(read);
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
            cells.push(Cell::new(&written, &parsed));
            if ends_row {
                return Ok(Row { line, cells: cells.into_iter().collect() });
            }
            written.clear();
            parsed.clear();
        }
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
    fn new(written: &[u8], parsed: &[u8]) -> anyhow::Result<Self> {
        let (Ok(written), Ok(parsed)) = (str::from_utf8(written), str::from_utf8(parsed)) else {
            return Err(anyhow!(
                "not UTF-8, and the file does not name its encoding; save it as \"CSV UTF-8\", or \
                 convert it with iconv"
            ));
        };
        if !written.starts_with('"') {
            return Ok(Self {
                text: parsed.trim_matches([' ', '\t']).to_owned(),
                is_quoted: false,
            });
        }
        // The parser appends whatever follows the closing quote, which may only be spaces.
        let quoted = written.trim_end_matches(' ');
        let text = parsed.strip_suffix(&written[quoted.len()..]).unwrap_or(parsed);
        ensure!(
            quoted == format!("\"{}\"", text.replace('"', "\"\"")),
            "a quote does not close at the end of its cell; put the whole cell in quotes, and \
             double each quote inside it"
        );
        Ok(Self { text: text.to_owned(), is_quoted: true })
    }
}

/// The number of cells without the empty ones at the end.
pub(super) fn width(cells: &[Cell]) -> usize {
    cells.iter().rposition(|cell| !cell.text.is_empty()).map_or(0, |last| last + 1)
}
