//! The arguments of `import`, `export` and `verify`.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::builder::{EnumValueParser, PathBufValueParser, PossibleValue, TypedValueParser};
use clap::{Args, ValueEnum};
use dynamo_client::Bucket;
use dynamo_import::import_file::formats::{Dialect, Format};
use dynamo_import::{Origin, RedisUrl, SourceOptions};

use super::{ReadArguments, bucket};

/// `dynamo import`.
#[derive(Debug, Args)]
pub struct ImportArguments {
    /// What to import, and where to.
    #[command(flatten)]
    pub source: SourceArguments,
    /// Writes each key without reading it first. This is faster and needs no majority, but in a plain
    /// bucket any existing values remain as siblings of the imported ones.
    #[arg(long)]
    pub blind: bool,
    /// How many objects to write concurrently.
    #[arg(long, value_name = "COUNT", default_value_t = 256, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
}

/// The bucket and the source of `import` and `verify`.
#[derive(Debug, Args)]
pub struct SourceArguments {
    /// The bucket. Defaults to @redis-N for database N of a Redis server.
    #[arg(value_parser = bucket, required_unless_present = "from")]
    pub bucket: Option<Bucket>,
    /// The file, or `-` for stdin.
    #[arg(required_unless_present = "from")]
    pub file: Option<PathBuf>,
    /// The file's format, or the URL of a Redis server. Omit it for files from `dynamo export`.
    ///
    /// With a format, the whole file is validated first. A URL replaces the file, and has the form
    /// `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`,
    /// with `rediss://` for TLS. The variable REDISCLI_AUTH can hold the password.
    #[arg(long, value_name = "FORMAT|URL", ignore_case = true, value_parser = OriginParser)]
    pub from: Option<Origin>,
    /// The column or field that holds the key; `_id` by default for mongodb. Repeat the option
    /// for a compound key, whose parts are joined by `:`, or by `/` in a grouped bucket.
    #[arg(long, value_name = "FIELD", requires = "from")]
    pub key: Vec<String>,
    /// How a table is written.
    #[command(flatten)]
    pub table: TableArguments,
}

impl SourceArguments {
    pub(crate) fn into_options(self) -> SourceOptions {
        let Self { bucket, file, from, key, table } = self;
        SourceOptions { bucket, file, from, key, dialect: table.dialect() }
    }
}

/// The options of `--from csv`.
#[derive(Debug, Args)]
pub struct TableArguments {
    /// Treats the first CSV row as data. Columns are named column_1, column_2, …, and --key takes
    /// their numbers.
    #[arg(long)]
    pub no_header: bool,
    /// Treats the first CSV row as a header, even if it looks like data.
    #[arg(long, conflicts_with = "no_header")]
    pub header: bool,
    /// Treats quotes as ordinary characters, as many tab-separated files require.
    #[arg(long)]
    pub no_quotes: bool,
    /// Treats quotes as enclosing CSV cells, even if some look misplaced.
    #[arg(long, conflicts_with = "no_quotes")]
    pub quotes: bool,
    /// Decodes escapes such as `\t` and `\\`, and `\N` for null, as MySQL and PostgreSQL write them.
    #[arg(long)]
    pub backslash_escapes: bool,
    /// The CSV separator: one character, or `tab`. By default it is detected.
    #[arg(long, value_name = "CHARACTER", value_parser = separator)]
    pub separator: Option<u8>,
}

impl TableArguments {
    fn dialect(&self) -> Dialect {
        Dialect {
            has_header: (self.header || self.no_header).then_some(self.header),
            has_quotes: (self.quotes || self.no_quotes).then_some(self.quotes),
            has_escapes: self.backslash_escapes,
            separator: self.separator,
        }
    }
}

fn separator(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" | b"\t" => Ok(b'\t'),
        [one] if one.is_ascii_punctuation() && !b"\"\\".contains(one) => Ok(*one),
        _ => Err("expected `tab`, or one punctuation character other than a quote or a backslash"),
    }
}

/// `dynamo export`.
#[derive(Debug, Args)]
pub struct ExportArguments {
    /// The bucket.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// The output file; stdout by default. An existing file is replaced only by a complete export.
    #[arg(value_parser = PathBufValueParser::new().try_map(dynamo_text::local_path_or_stream))]
    pub file: Option<PathBuf>,
    /// Writes the bucket settings as the first line, so that `dynamo import` restores them.
    #[arg(long)]
    pub settings: bool,
    /// Replaces an existing file even if the bucket is empty.
    #[arg(long)]
    pub allow_empty: bool,
    /// How many objects to read concurrently.
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
    /// Options of the requests.
    #[command(flatten)]
    pub read: ReadArguments,
}

/// `dynamo verify`.
#[derive(Debug, Args)]
pub struct VerifyArguments {
    /// What was imported, and where to.
    #[command(flatten)]
    pub source: SourceArguments,
    /// How many objects to check concurrently. Each is read through every node.
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub concurrency: u16,
    /// Skips unreachable nodes instead of failing.
    #[arg(long)]
    pub reachable: bool,
}

/// Accepts a URL, or one of the formats, which help and completions show.
#[derive(Clone)]
struct OriginParser;

impl TypedValueParser for OriginParser {
    type Value = Origin;

    fn parse_ref(
        &self,
        command: &clap::Command,
        argument: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Origin, clap::Error> {
        match RedisUrl::recognise(&value.to_string_lossy()) {
            Some(url) => Ok(Origin::Redis(url)),
            None => EnumValueParser::new().parse_ref(command, argument, value).map(Origin::File),
        }
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(Format::value_variants().iter().filter_map(Format::to_possible_value)))
    }
}
