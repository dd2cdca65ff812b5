//! Reads the files of spreadsheets and of other stores, which `--from` names.

mod csv;
mod csv_doubts;
mod csv_rows;
mod document;
mod dynamodb;
mod key_values;
mod mongodb;

use std::io::{BufRead, Read};

use anyhow::{Context as _, ensure};
use dynamo_bulk::ndjson::Value;
use dynamo_client::{Bucket, Key};
use dynamo_types::limits::VALUE_BYTES_CEILING;

use super::records::Records;
use super::{Entry, Object, text};

/// Bytes at the start of a record in which [`suggestion`] looks for a format's own fields.
const SAMPLE_BYTES_MAX: usize = 4096;
/// Names of fields that a message lists, and the characters of each.
const NAMES_SHOWN_MAX: usize = 20;
const NAME_CHARS_MAX: usize = 40;

/// A format other than that of `dynamo export`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[non_exhaustive]
pub enum Format {
    /// CSV, separated by commas, semicolons, tabs or `|`.
    Csv,
    /// JSON objects, one after another or in an array.
    Json,
    /// The output of `mongoexport`.
    Mongodb,
    /// A full export to S3 in DynamoDB JSON, or the output of `aws dynamodb scan`.
    Dynamodb,
    /// The output of `etcdctl get -w json`.
    Etcd,
    /// The output of `consul kv export`.
    Consul,
}

/// Reads files of one format.
#[derive(Debug)]
pub struct Reader {
    format: Format,
    key_fields: Vec<String>,
    /// Stands between the fields of a compound key.
    key_separator: u8,
    dialect: Dialect,
}

/// What the user says about a table. `None` stands for the usual case, which the reader gives up
/// with an error if the table looks otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Dialect {
    /// Whether a row names the columns.
    pub has_header: Option<bool>,
    /// Whether double quotes enclose cells.
    pub has_quotes: Option<bool>,
    /// Whether a backslash begins an escape.
    pub has_escapes: bool,
    /// The character between cells.
    pub separator: Option<u8>,
}

/// What a row or a document becomes.
struct Record {
    key_parts: Vec<Vec<u8>>,
    value: Vec<u8>,
    content_type: &'static str,
}

/// Takes the line of each record, and the record or the reason why it is unusable.
type Take<'a> = &'a mut dyn FnMut(u64, anyhow::Result<Record>) -> anyhow::Result<()>;

impl Reader {
    /// The values of `key_fields` form the key of each record.
    ///
    /// # Errors
    /// The format has no fields to choose from.
    pub fn new(format: Format, mut key_fields: Vec<String>) -> anyhow::Result<Self> {
        ensure!(
            key_fields.is_empty() || !matches!(format, Format::Etcd | Format::Consul),
            "the files of etcd and Consul name their keys; leave out --key"
        );
        if format == Format::Mongodb && key_fields.is_empty() {
            key_fields.push("_id".to_owned());
        }
        Ok(Self { format, key_fields, key_separator: b':', dialect: Dialect::default() })
    }

    /// Makes the first field of a compound key its group, if the bucket is grouped.
    #[must_use]
    pub fn for_bucket(self, bucket: &Bucket) -> Self {
        Self { key_separator: if bucket.is_grouped() { b'/' } else { b':' }, ..self }
    }

    /// Reads tables in this way.
    #[must_use]
    pub fn with_dialect(self, dialect: Dialect) -> Self {
        Self { dialect, ..self }
    }

    /// Passes each entry of a file to `take`, and returns warnings about what the objects lack.
    ///
    /// # Errors
    /// The file has another format, the rest of it cannot be read, or `take` fails.
    pub fn read(
        &self,
        file: impl Read,
        mut take: impl FnMut(Entry) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<String>> {
        let (text, keys) = (text::open(file)?, &self.key_fields[..]);
        let mut cut_group = None;
        let take: Take<'_> = &mut |line, record| {
            if self.key_separator == b'/' && record.as_ref().is_ok_and(Record::has_slash_in_group) {
                cut_group.get_or_insert(line);
            }
            take(match record.and_then(|record| record.into_object(line, self.key_separator)) {
                Ok(object) => Entry::Object(object),
                Err(error) => Entry::Bad(format!("line {line}: {error:#}")),
            })
        };
        let mut warnings = match self.format {
            Format::Csv => csv::read(text, keys, self.dialect, take),
            Format::Json => each(text, take, |json| document::record(json, keys)).map(|()| vec![]),
            Format::Mongodb => {
                each(text, take, |json| mongodb::record(json, keys)).map(|()| vec![])
            }
            Format::Dynamodb => dynamodb::read(text, keys, take),
            Format::Etcd => key_values::read_etcd(text, take),
            Format::Consul => key_values::read_consul(text, take),
        }?;
        warnings.extend(cut_group.map(|line| {
            format!(
                "line {line}: the first field of the key contains `/`, and only the part before it is \
                 the group; all keys of a group share one partition"
            )
        }));
        Ok(warnings)
    }
}

impl Record {
    fn has_slash_in_group(&self) -> bool {
        matches!(&self.key_parts[..], [first, _, ..] if first.contains(&b'/'))
    }

    fn into_object(self, line: u64, key_separator: u8) -> anyhow::Result<Object> {
        let Self { key_parts, value, content_type } = self;
        let key = key_parts.join(&key_separator);
        ensure_fits(value.len())?;
        let value = Value { bytes: value.into(), content_type: content_type.into() };
        Ok(Object { line, key: Key::new(key).context("unusable key")?, values: vec![value] })
    }
}

/// Refuses a value of at least this size if no node would accept it.
fn ensure_fits(bytes: usize) -> anyhow::Result<()> {
    ensure!(bytes <= VALUE_BYTES_CEILING, "the value exceeds {} MiB", VALUE_BYTES_CEILING >> 20);
    Ok(())
}

/// Names the option for a file that begins with this record.
pub(super) fn suggestion(record: &[u8]) -> &'static str {
    let start = record.iter().take(SAMPLE_BYTES_MAX).filter(|byte| !byte.is_ascii_whitespace());
    let start: String = start.copied().map(char::from).collect();
    if !start.starts_with('{') {
        "for a table (CSV), add --from csv --key COLUMN"
    } else if start.starts_with(r#"{"Item":{"#) || start.contains(r#""Items":["#) {
        "for a file of DynamoDB, add --from dynamodb --key ATTRIBUTE"
    } else if start.contains(r#""kvs":["#) || start.contains(r#""header":{"cluster_id":"#) {
        "for a file of etcd, add --from etcd"
    } else if [r#"{"total_rows":"#, r#"{"rows":[{"id":"#].iter().any(|it| start.starts_with(it)) {
        "for CouchDB's `_all_docs?include_docs=true`, extract the documents with \
         `jq -c '.rows[].doc'`, and import them with --from json --key _id"
    } else if [r#"{"docs":["#, r#"{"new_edits":"#].iter().any(|it| start.starts_with(it)) {
        "for a CouchDB dump, extract the documents with `jq -c '.docs[]'`, and import them with \
         --from json --key _id"
    } else if start.contains(r#""_id":"#) && start.contains(r#""_rev":"#) {
        "for CouchDB documents, add --from json --key _id"
    } else if start.contains(r#""_id":"#) {
        "for a file of MongoDB, add --from mongodb"
    } else if start.contains(r#""key":"#) && start.contains(r#""flags":"#) {
        "for a file of Consul, add --from consul"
    } else {
        "for other JSON documents, add --from json --key FIELD"
    }
}

/// Converts each JSON object of a text.
fn each(
    text: impl BufRead,
    take: Take<'_>,
    mut convert: impl FnMut(&[u8]) -> anyhow::Result<Record>,
) -> anyhow::Result<()> {
    let mut records = Records::new(text);
    while let Some((line, json)) = records.next()? {
        take(line, convert(&json))?;
    }
    Ok(())
}

/// The names of fields, for a message.
fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names = names.into_iter().map(|name| {
        format!("`{}`", name.chars().take(NAME_CHARS_MAX).collect::<String>().escape_debug())
    });
    let mut shown: Vec<String> = names.by_ref().take(NAMES_SHOWN_MAX).collect();
    shown.extend(names.next().map(|_| "…".to_owned()));
    if shown.is_empty() { "none".to_owned() } else { shown.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_field_that_is_not_the_whole_group_causes_a_warning() {
        let warnings = |bucket, file: &str| {
            let reader = Reader::new(Format::Csv, vec!["who".into(), "n".into()]).unwrap();
            let reader = reader.for_bucket(&Bucket::parse(bucket).unwrap());
            reader.read(file.as_bytes(), |_| Ok(())).unwrap().concat()
        };
        assert!(warnings("+a", "who,n\nada,a\nusers/1,b\n").starts_with("line 3: the first field"));
        assert_eq!(warnings("+a", "who,n\nada,a/b\n"), "");
        assert_eq!(warnings("a", "who,n\nusers/1,b\n"), "");
    }

    #[test]
    fn the_first_field_of_a_compound_key_is_its_group_in_a_grouped_bucket() {
        let files =
            [(Format::Csv, "who,n\nalice,17\n"), (Format::Json, r#"{"who":"alice","n":17}"#)];
        for (format, file) in files {
            for (bucket, expected) in [("a", "alice:17"), (":+a", "alice/17")] {
                let reader = Reader::new(format, vec!["who".into(), "n".into()]).unwrap();
                let mut keys = Vec::new();
                let take = |entry| {
                    let Entry::Object(object) = entry else { panic!("an unusable record") };
                    keys.push(object.key.to_string());
                    Ok(())
                };
                let reader = reader.for_bucket(&Bucket::parse(bucket).unwrap());
                reader.read(file.as_bytes(), take).unwrap();
                assert_eq!(keys, [expected]);
            }
        }
    }
}
