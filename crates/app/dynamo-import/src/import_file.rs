//! Reads an import file of any size as a stream of objects.
//!
//! `text` decodes the text, `records` cuts it into JSON objects, [`ndjson`] parses each of
//! them, and `siblings` gathers the versions of each key. [`formats`] reads the files of other
//! programs.

pub mod formats;
mod records;
mod siblings;
mod text;

use std::io::Read;

use anyhow::bail;
use dynamo_bulk::ndjson::{self, LineError, Value};
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_bulk::text::harmless;
use dynamo_bulk::typed_value::TypedValue;
use dynamo_client::Key;

use records::{RECORD_BYTES_MAX, Records};
use siblings::Siblings;
pub(crate) use text::GZIP_SIGNATURE;

/// A file that begins with this many unusable records has another format: no preamble is as long.
const BAD_AT_START_MAX: usize = 1000;
/// Characters of a parser's message, which may quote a whole value.
const MESSAGE_CHARS_MAX: usize = 300;

/// An object of the file, with one value or several siblings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The number of the object's first line, from 1.
    pub line: u64,
    /// A later object with the same key replaces this one.
    pub key: Key,
    /// At least one value.
    pub values: Vec<Value>,
}

impl Object {
    pub(crate) fn value_bytes(&self) -> usize {
        self.values.iter().map(|value| value.bytes.len() + value.content_type.len()).sum()
    }
}

/// A string, set, hash or sorted set for a typed bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TypedObject {
    /// The number of its line, unless it comes from a server.
    pub line: Option<u64>,
    /// A later object with the same key replaces this one.
    pub key: Key,
    /// Its contents and its deadline.
    pub value: TypedValue,
}

/// What a source holds next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The settings of the exported bucket.
    Settings(SavedSettings),
    /// An object with all its values.
    Object(Object),
    /// An unusable record. The message names its line and the cause.
    Bad(String),
    /// A typed value.
    Typed(TypedObject),
    /// Keys of a type that Dynamo does not have.
    Skipped {
        /// How many there are.
        count: u64,
        /// Names their type and some of them.
        message: String,
    },
}

/// Passes each entry of a file to `take`. Objects with siblings come last, because their lines may
/// be anywhere in the file.
///
/// # Errors
/// The file has another format, the rest of it cannot be read, or `take` fails.
pub fn read(
    file: impl Read,
    mut take: impl FnMut(Entry) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut records = Records::new(text::open(file)?);
    let mut siblings = Siblings::new(siblings::HELD_BYTES_MAX);
    // Entries wait here until one record is usable, so that a file of another format causes one
    // message instead of one per line.
    let (mut entries, mut is_recognised) = (Vec::new(), false);
    let mut suggestion = None;
    while is_recognised || entries.len() < BAD_AT_START_MAX {
        let (line, text) = match records.next() {
            Ok(Some(record)) => record,
            Ok(None) => break,
            Err(error) => {
                // The readable part of a damaged backup is worth restoring.
                let mut held = Vec::new();
                siblings.finish(&mut held);
                return held.into_iter().try_for_each(take).and(Err(error));
            }
        };
        suggestion.get_or_insert_with(|| formats::suggestion(&text));
        let bad = |cause: &str| Entry::Bad(format!("line {line}: {cause}"));
        if text.len() > RECORD_BYTES_MAX {
            entries
                .push(bad(&format!("longer than {} MiB; split the value", RECORD_BYTES_MAX >> 20)));
        } else {
            match ndjson::read_line(&text) {
                Ok(parsed) => {
                    siblings.add(line, parsed, &mut entries);
                    is_recognised = true;
                }
                Err(error) => match SavedSettings::read(&text) {
                    Some(Ok(saved)) => {
                        entries.push(Entry::Settings(saved));
                        is_recognised = true;
                    }
                    Some(Err(error)) => {
                        bail!("line {line}: unusable settings: {}", shortened(&error))
                    }
                    None => match ndjson::typed::read_line(&text) {
                        Some(Ok((key, snapshot))) => {
                            let (line, value) = (Some(line), snapshot.into());
                            entries.push(Entry::Typed(TypedObject { line, key, value }));
                            is_recognised = true;
                        }
                        Some(Err(error)) => entries.push(bad(&shortened(&format!("{error:#}")))),
                        None => entries.push(bad(&cause(&text, error))),
                    },
                },
            }
        }
        if is_recognised {
            entries.drain(..).try_for_each(&mut take)?;
        }
    }
    if let (Some(Entry::Bad(first)), Some(suggestion)) = (entries.first(), suggestion) {
        bail!("found no usable record; {first}; {suggestion}");
    }
    siblings.finish(&mut entries);
    entries.into_iter().try_for_each(take)
}

/// Why a record is unusable.
fn cause(text: &[u8], error: LineError) -> String {
    const EXAMPLE: &str = r#"{"key":"k","value":"v"}"#;
    if !text.starts_with(b"{") {
        return format!("not a JSON object such as {EXAMPLE}");
    }
    if str::from_utf8(text).is_err() {
        return "not UTF-8; save the file as UTF-8, or convert it with iconv".to_owned();
    }
    let LineError::Json(error) = error else { return format!("{:#}", anyhow::Error::from(error)) };
    let message = shortened(&error);
    if error.is_eof() {
        "the JSON object is cut off".to_owned()
    } else if error.is_syntax() {
        format!("not valid JSON: {message}")
    } else {
        message
    }
}

fn shortened(error: &impl ToString) -> String {
    let message: String = error.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
    // The parser counts lines from the start of the record.
    let message = message.replace(" at line 1 column", " at column");
    harmless(message.replace(" at line ", " at its line "))
}
