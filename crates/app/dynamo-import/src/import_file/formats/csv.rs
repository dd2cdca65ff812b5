//! Reads a table: each row becomes a JSON object of strings, named by the header in lower case.
//!
//! The key's column identifies both the header and the separator: only the right separator makes
//! its name a whole cell. Rows above the header are titles. Without a header, only the right
//! separator gives all rows the same number of cells.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Cursor, Read as _};

use anyhow::{bail, ensure};
use dynamo_bulk::ndjson::JSON;

use super::csv_doubts::Doubts;
use super::csv_rows::{Cell, Row, Rows, width};
use super::{Dialect, Record, Take, listed};

pub(super) const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header is among this many rows and bytes at the start. No title is as long.
const START_ROWS_MAX: usize = 100;
const START_BYTES_MAX: u64 = 1 << 20;
/// What spreadsheets write into the first cell of a row of sums.
const TOTAL_LABELS: [&str; 5] = ["total", "totals", "grand total", "subtotal", "sum"];

pub(super) fn read(
    mut text: impl BufRead,
    key_fields: &[String],
    mut dialect: Dialect,
    take: Take<'_>,
) -> anyhow::Result<Vec<String>> {
    let mut start = Vec::new();
    text.by_ref().take(START_BYTES_MAX).read_to_end(&mut start)?;
    if start.trim_ascii().is_empty() && text.fill_buf()?.is_empty() {
        return Ok(Vec::new());
    }
    // Excel's line that names the separator. Above a header, it is a title like any other.
    if let (Some(false), &[b's', b'e', b'p', b'=', separator, b'\n', ..]) =
        (dialect.has_header, &start[..])
    {
        dialect.separator.get_or_insert(separator);
        start.drain(.."sep=;".len());
    }
    let separators = dialect.separator.map_or(SEPARATORS.to_vec(), |separator| vec![separator]);
    let is_whole = (start.len() as u64) < START_BYTES_MAX;
    let tables: Tables =
        separators.into_iter().map(|it| (it, first_rows(&start, is_whole, it, dialect))).collect();
    let unnamed = advice_on_row_names(&tables);
    let header = match dialect.has_header {
        Some(false) => Header::numbered(tables, key_fields)?,
        Some(true) | None => Header::find(tables, key_fields)?,
    };
    let mut doubts = Doubts::new(header.separator, dialect);
    let key_names = header.key_columns.iter().map(|it| &*header.names[*it]);
    doubts.check_names(header.line, key_names).map_err(|error| match unnamed {
        // `--key 1` has matched the number of a row.
        Some((line, advice)) if line < header.line => anyhow::anyhow!(advice),
        _ => error,
    })?;
    let mut rows = Rows::new(Cursor::new(start).chain(text), header.separator, dialect);
    let (mut titles, mut total_line) = (0, None);
    while let Some(Row { line, cells }) = rows.next()? {
        if line < header.line {
            titles += 1;
        } else if !cells.as_ref().is_ok_and(|cells| header.is_repeated_by(cells)) {
            total_line = cells.as_ref().is_ok_and(|cells| header.is_total(cells)).then_some(line);
            let record = cells.and_then(|cells| {
                let record = header.record(&cells)?;
                header
                    .key_columns
                    .iter()
                    .try_for_each(|column| doubts.check_key(&cells[*column]))?;
                doubts.check_row(line, &cells, &record.key_parts.join(&b':')).map(|()| record)
            });
            take(line, record)?;
        }
    }
    if let Some(line) = total_line {
        bail!("line {line}: the last row looks like a total; remove it, or put its key in quotes");
    }
    let skipped = format!("skipped {titles} rows above the header in line {}", header.line);
    Ok((titles > 0).then_some(skipped).into_iter().chain(doubts.warnings()).collect())
}

/// The first rows of the text, for each separator that it may have.
type Tables = Vec<(u8, Vec<Row>)>;

struct Header {
    /// 0 if the table has none.
    line: u64,
    separator: u8,
    names: Vec<String>,
    key_columns: Vec<usize>,
}

impl Header {
    /// Names the columns of a table without a header by their numbers.
    fn numbered(tables: Tables, key_fields: &[String]) -> anyhow::Result<Self> {
        let columns = |row: &Row| row.cells.as_ref().map_or(0, Vec::len);
        // A separator that divides the first row is a candidate. An even table proves it.
        let candidates: Vec<(u8, usize, bool)> = (tables.iter())
            .filter_map(|(separator, rows)| {
                let first = rows.first().map(columns).filter(|first| *first > 1)?;
                Some((*separator, first, rows.iter().all(|row| columns(row) == first)))
            })
            .collect();
        let even: Vec<_> = candidates.iter().copied().filter(|(.., is_even)| *is_even).collect();
        let (separator, columns) = match (&even[..], &candidates[..]) {
            ([(separator, columns, _)], _) | ([], [(separator, columns, _)]) => {
                (*separator, *columns)
            }
            ([], []) => match tables[0].1.first() {
                Some(Row { line, cells: Err(error) }) => bail!("line {line}: {error}"),
                _ => (tables[0].0, 1),
            },
            ([one, other, ..], _) | ([], [one, other, ..]) => {
                let [one, other] = [one.0, other.0].map(char::from);
                bail!("the separator may be {one:?} or {other:?}; name it with --separator")
            }
        };
        let column = |field: &String| {
            let number = name(field).trim_start_matches("column_").parse::<usize>().ok();
            number.filter(|number| (1..=columns).contains(number)).map(|number| number - 1)
        };
        let key_columns = key_fields.iter().map(column).collect::<Option<Vec<_>>>();
        let Some(key_columns) = key_columns.filter(|key_columns| !key_columns.is_empty()) else {
            bail!("without a header, --key takes the number of a column, from 1 to {columns}")
        };
        let names = (1..=columns).map(|number| format!("column_{number}")).collect();
        Ok(Self { line: 0, separator, names, key_columns })
    }

    fn find(tables: Tables, key_fields: &[String]) -> anyhow::Result<Self> {
        let mut found: Vec<Self> = (tables.iter())
            .filter_map(|(separator, rows)| Self::among(rows, *separator, key_fields))
            .collect();
        found.sort_by_key(|header| std::cmp::Reverse(header.names.len()));
        let mut found = found.into_iter();
        let Some(header) = found.next() else {
            return Err(missing_header(&tables, key_fields));
        };
        let (line, columns) = (header.line, header.names.len());
        if let Some(other) = found.find(|other| columns > 1 && other.names.len() == columns) {
            let [one, other] = [header.separator, other.separator].map(char::from);
            bail!(
                "line {line}: the separator may be {one:?} or {other:?}; name it with --separator"
            );
        }
        let mut seen = BTreeSet::new();
        if let Some(name) = header.names.iter().find(|name| !seen.insert(*name)) {
            bail!("line {line}: two columns are named {}; rename one", listed([name]));
        }
        Ok(header)
    }

    /// The first row that names the key's columns. A title may name them too, so a wider row takes
    /// its place if the row below the title is not of the title's width.
    fn among(rows: &[Row], separator: u8, key_fields: &[String]) -> Option<Self> {
        let mut candidates = rows.iter().enumerate().filter_map(|(index, row)| {
            let cells = row.cells.as_ref().ok()?;
            let names = names(cells);
            let column = |field: &String| names.iter().position(|other| *other == name(field));
            let key_columns: Vec<usize> = key_fields.iter().map(column).collect::<Option<_>>()?;
            // An empty cell below an equally wide row is a missing key, not an unnamed column.
            let mut above = rows[..index].iter().filter_map(|row| row.cells.as_ref().ok());
            if key_columns.iter().any(|column| name(&cells[*column].text).is_empty())
                && above.any(|cells| width(cells) >= names.len())
            {
                return None;
            }
            let header = Self { line: row.line, separator, names, key_columns };
            let below = rows.get(index + 1).and_then(|row| row.cells.as_ref().ok());
            let fits = below.is_none_or(|cells| header.fits(cells));
            (!key_fields.is_empty()).then_some((header, fits))
        });
        let (first, fits) = candidates.next()?;
        let wider = candidates.find(|(other, fits)| *fits && other.names.len() > first.names.len());
        Some(wider.filter(|_| !fits).map_or(first, |(wider, _)| wider))
    }

    fn fits(&self, cells: &[Cell]) -> bool {
        (width(cells)..=cells.len()).contains(&self.names.len())
    }

    /// Whether a row is the header, which files that were joined have several times.
    fn is_repeated_by(&self, cells: &[Cell]) -> bool {
        let is_name = |&column: &usize| {
            cells.get(column).is_some_and(|cell| column_name(column, cell) == self.names[column])
        };
        self.line > 0 && self.key_columns.iter().all(is_name) && names(cells) == self.names
    }

    fn is_total(&self, cells: &[Cell]) -> bool {
        self.key_columns.iter().filter_map(|column| cells.get(*column)).any(|cell| {
            let label = cell.text.trim_end_matches(':');
            !cell.is_quoted && TOTAL_LABELS.iter().any(|total| label.eq_ignore_ascii_case(total))
        })
    }

    fn record(&self, cells: &[Cell]) -> anyhow::Result<Record> {
        if !self.fits(cells) {
            let model = match self.line {
                0 => "the first row".to_owned(),
                line => format!("the header in line {line}"),
            };
            bail!(
                "{} cells, but {model} has {}; give each column one cell, in quotes if it contains \
                 {:?}, or add --no-quotes or --backslash-escapes",
                cells.len(),
                self.names.len(),
                char::from(self.separator),
            );
        }
        let mut key_parts = Vec::new();
        for &column in &self.key_columns {
            let (name, cell) = (&self.names[column], &cells[column]);
            ensure!(
                !cell.content().is_empty(),
                "the key `{name}` is empty; fill or remove the row"
            );
            ensure!(
                cell.is_quoted || !is_rounded(&cell.text),
                "a spreadsheet seems to have rounded the key to {}; export the column as text, or \
                 put the key in quotes if it is right",
                cell.text
            );
            key_parts.push(cell.content().into());
        }
        let values = cells.iter().map(|cell| (!cell.is_null).then(|| cell.content()));
        let row: BTreeMap<&String, Option<&str>> = self.names.iter().zip(values).collect();
        Ok(Record { key_parts, value: serde_json::to_vec(&row)?, content_type: JSON })
    }
}

fn first_rows(start: &[u8], is_whole: bool, separator: u8, dialect: Dialect) -> Vec<Row> {
    let mut rows = Rows::new(start, separator, dialect);
    // A row past the limits ends the search. The separator may just be the wrong one.
    let rows = std::iter::from_fn(|| rows.next().ok().flatten());
    let mut rows: Vec<Row> = rows.take(START_ROWS_MAX).collect();
    // The last row may be cut off.
    rows.truncate(if is_whole { rows.len() } else { rows.len().saturating_sub(1).max(1) });
    rows
}

/// The error for a table without the key's columns. It shows the row that looks most like a header.
fn missing_header(tables: &Tables, key_fields: &[String]) -> anyhow::Error {
    let problem = match key_fields {
        [] => "name the key with --key COLUMN".to_owned(),
        fields => format!("found no header with {} for --key", listed(fields)),
    };
    let rows: Vec<&Row> = tables.iter().flat_map(|(_, rows)| rows).collect();
    let widest = widest_row(tables).map(|(line, cells, _)| (line, cells));
    // The header itself may be unreadable. It is then so with every separator.
    let is_unreadable = |line| rows.iter().all(|row| row.line != line || row.cells.is_err());
    let above = |row: &&Row| widest.is_none_or(|(line, _)| row.line < line);
    match (rows.iter().copied().filter(above).find(|row| is_unreadable(row.line)), widest) {
        (Some(Row { line, cells: Err(error) }), _) => anyhow::anyhow!("line {line}: {error}"),
        (_, Some((line, cells))) => {
            let columns = listed(&names(cells));
            let advice = advice_on_row_names(tables).map_or_else(
                || "if that is data, add --no-header".to_owned(),
                |(_, advice)| advice,
            );
            anyhow::anyhow!("{problem}; line {line} has the columns {columns}; {advice}")
        }
        (_, None) => anyhow::anyhow!(problem),
    }
}

/// The first of the widest rows under any separator: its line, its cells, and the row above it.
fn widest_row(tables: &Tables) -> Option<(u64, &[Cell], Option<&Row>)> {
    let rows = tables
        .iter()
        .flat_map(|(_, rows)| rows.iter().zip([None].into_iter().chain(rows.iter().map(Some))));
    let readable =
        rows.filter_map(|(row, above)| Some((row.line, &row.cells.as_ref().ok()?[..], above)));
    readable.min_by_key(|(line, cells, _)| (std::cmp::Reverse(width(cells)), *line))
}

/// The header's line and how to select the first column, if that column seems to have no name. pandas
/// and R write the row names there. R's `write.table` even omits the header's cell.
fn advice_on_row_names(tables: &Tables) -> Option<(u64, String)> {
    let (line, cells, above) = widest_row(tables)?;
    if name(&cells.first()?.text).is_empty() {
        let advice =
            format!("the first column has no name in line {line}; select it with --key column_1");
        return Some((line, advice));
    }
    let Row { line, cells: Ok(above) } = above? else { return None };
    let advice = format!(
        "if line {line} is a header that omits the first column, begin it with a separator and use \
         --key column_1; if there is no header, add --no-header"
    );
    (width(above) > 1 && width(above) + 1 == width(cells)).then_some((*line, advice))
}

/// The names that a row gives its columns.
fn names(cells: &[Cell]) -> Vec<String> {
    cells[..width(cells)]
        .iter()
        .enumerate()
        .map(|(column, cell)| column_name(column, cell))
        .collect()
}

/// A column without a name is named by its number, from 1.
fn column_name(column: usize, cell: &Cell) -> String {
    match name(&cell.text) {
        name if name.is_empty() => format!("column_{}", column + 1),
        name => name,
    }
}

fn name(text: &str) -> String {
    // A file that was appended may bring a byte order mark, which also hides a quote from the parser.
    let text = text.strip_prefix('\u{feff}').map_or(text, |rest| rest.trim_matches('"'));
    text.trim().to_lowercase()
}

/// Whether a text is like `1.23457E+18`, which is how spreadsheets save a long id.
fn is_rounded(text: &str) -> bool {
    text.contains("E+") && text.replace(',', ".").parse::<f64>().is_ok()
}
