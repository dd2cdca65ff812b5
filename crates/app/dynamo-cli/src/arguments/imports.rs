//! The arguments of `import`, `export` and `verify`.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::Args;
use clap::builder::{EnumValueParser, PathBufValueParser, PossibleValue, TypedValueParser};
use dynamo_client::Bucket;

use super::{ReadArguments, bucket};
use crate::import_file::formats::Format;
use crate::redis_source::RedisUrl;

/// `dynamo import`.
#[derive(Debug, Args)]
pub struct ImportArguments {
    /// What to import, and where to.
    #[command(flatten)]
    pub source: SourceArguments,
    /// Writes without reading first: faster, but in a plain bucket versions that are there already
    /// stay beside the new ones.
    #[arg(long)]
    pub blind: bool,
    /// Objects to write at once.
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub concurrency: u16,
}

/// The bucket and the source of `import` and `verify`.
#[derive(Debug, Args)]
pub struct SourceArguments {
    /// The bucket. For database N of a Redis server, it is @redis-N by default.
    #[arg(value_parser = bucket, required_unless_present = "from")]
    pub bucket: Option<Bucket>,
    /// The file, or `-` for stdin.
    #[arg(required_unless_present = "from")]
    pub file: Option<PathBuf>,
    /// The format of the file, unless it is that of `dynamo export`. The whole file is checked first.
    ///
    /// Or, in place of a file, a Redis server: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`,
    /// with `rediss://` for TLS. The variable REDISCLI_AUTH can hold the password.
    #[arg(long, value_name = "FORMAT|URL", ignore_case = true, value_parser = OriginParser)]
    pub from: Option<Origin>,
    /// The column or field that holds the key; `_id` by default for mongodb. If it is repeated, the
    /// key is the values of all these fields, joined by `:`.
    #[arg(long, value_name = "FIELD", requires = "from")]
    pub key: Vec<String>,
}

/// The value of `--from`.
#[derive(Debug, Clone)]
pub enum Origin {
    /// A file of this format.
    File(Format),
    /// A running server.
    Redis(RedisUrl),
}

/// `dynamo export`.
#[derive(Debug, Args)]
pub struct ExportArguments {
    /// The bucket.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// The file to write; stdout if it is left out. Only a complete export replaces an existing
    /// file.
    #[arg(value_parser = PathBufValueParser::new().try_map(dynamo_text::local_path_or_stream))]
    pub file: Option<PathBuf>,
    /// Begins with a line that holds the bucket's settings, which `dynamo import` restores.
    #[arg(long)]
    pub settings: bool,
    /// Replaces an existing file even if the bucket is empty.
    #[arg(long)]
    pub allow_empty: bool,
    /// Objects to read at once.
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
    /// Objects to read at once, each from every node.
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub concurrency: u16,
    /// Leaves out nodes that cannot be reached; without it, such a node is an error.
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
        use clap::ValueEnum as _;
        Some(Box::new(Format::value_variants().iter().filter_map(Format::to_possible_value)))
    }
}
