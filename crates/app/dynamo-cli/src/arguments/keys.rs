//! The arguments of `changes` and `delete-prefix`, and how they and `list` select and print keys.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args};
use dynamo_client::{Bucket, FeedSetting, Key, KeyError, Order, Retention};

use super::{bucket, decode_key, path};

/// How to print keys.
#[derive(Debug, Clone, Copy, Args)]
pub struct KeyFormatArguments {
    /// Prints each key in base64, for keys that are not text.
    #[arg(long)]
    pub key_base64: bool,
    /// Prints a JSON object per key, with the field `key` or `key_base64`.
    #[arg(long)]
    pub json: bool,
    /// Ends each key with a NUL byte instead of a newline, for `xargs -0`.
    #[arg(long, short = '0', conflicts_with = "json")]
    pub null: bool,
}

/// `dynamo changes`.
#[derive(Debug, Args)]
// Without one of these options, the command would begin and end at the same moment, and print nothing.
#[command(group(ArgGroup::new("span").required(true).multiple(true)))]
pub struct ChangesArguments {
    /// The bucket. Enable its change feed first, with `dynamo bucket set --changes-seconds`.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// Keeps waiting for new changes until interrupted, and retries during outages.
    #[arg(long, group = "span")]
    pub follow: bool,
    /// Lists all existing keys first, unless --cursor-file already contains a cursor.
    #[arg(long, group = "span")]
    pub all: bool,
    /// Prints only keys with this prefix. The cursor still advances past all other keys.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub prefix: String,
    /// Resumes from the cursor in this file, and updates the file after each page of keys.
    ///
    /// If the file does not exist, the command starts at the feed's current position. If stdout is a
    /// pipe, the cursor is saved only after the consumer has read the whole page. A consumer that
    /// crashes can still lose keys that it has read but not processed; --exec prevents that.
    #[arg(long, group = "span", value_name = "FILE", value_parser = path())]
    pub cursor_file: Option<PathBuf>,
    /// Runs this shell command for each page of keys, with the keys on its stdin.
    ///
    /// The cursor is saved only if the command exits with 0. Otherwise `dynamo changes` exits with 1,
    /// and the next run with the same --cursor-file delivers those keys again.
    #[arg(long, value_name = "COMMAND", value_parser = shell_command)]
    pub exec: Option<String>,
    /// How to print keys.
    #[command(flatten)]
    pub format: KeyFormatArguments,
}

/// `dynamo delete-prefix`.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct DeletePrefixArguments {
    /// The bucket. Its settings are kept.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// The text with which the keys begin. It is not a pattern, and must not be empty.
    #[arg(value_parser = prefix)]
    pub prefix: String,
    /// Decodes PREFIX from base64, for keys that are not text.
    #[arg(long)]
    pub key_base64: bool,
    /// How many replicas must list and read each key. The default is enough to find every put that w
    /// replicas have stored. With fewer, some keys may not be deleted.
    #[arg(long, short = 'r', value_parser = clap::value_parser!(u8).range(1..))]
    pub r: Option<u8>,
    /// How many replicas must store each delete. Overrides the bucket's w.
    #[arg(long, short = 'w', value_parser = clap::value_parser!(u8).range(1..))]
    pub w: Option<u8>,
    /// Skips the confirmation prompt. Required if stdin is not a terminal.
    #[arg(long)]
    pub yes: bool,
    /// Prints JSON.
    #[arg(long)]
    pub json: bool,
}

impl DeletePrefixArguments {
    /// The prefix as typed or decoded.
    pub(crate) fn decoded_prefix(&self) -> anyhow::Result<Key> {
        decode_key(&self.prefix, self.key_base64, "prefix")
    }
}

/// An unset shell variable gives an empty prefix, which would match every key.
fn prefix(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("an empty prefix matches every key; use `dynamo bucket delete` for that".into());
    }
    Ok(text.to_owned())
}

/// An unset shell variable gives an empty command, which would succeed and discard every key.
fn shell_command(text: &str) -> Result<String, &'static str> {
    if text.trim().is_empty() { Err("the command is empty") } else { Ok(text.to_owned()) }
}

/// Parses `--order`.
pub(super) fn order() -> impl TypedValueParser<Value = Order> {
    PossibleValuesParser::new(["asc", "desc"])
        .map(|name| if name == "asc" { Order::Ascending } else { Order::Descending })
}

/// Parses `--from` and `--below`.
pub(super) fn bound(text: &str) -> Result<Key, KeyError> {
    Key::new(text.to_owned())
}

/// Parses `--changes-seconds`.
pub(super) fn feed_setting(text: &str) -> Result<FeedSetting, String> {
    let setting = text.parse().ok().and_then(|seconds| match seconds {
        0 => Some(None),
        _ => Retention::new(Duration::from_secs(seconds)).ok().map(Some),
    });
    setting.map(FeedSetting::new).ok_or_else(|| {
        format!(
            "give a whole number up to {} (30 days), or 0 for no feed",
            Retention::MAX.as_secs()
        )
    })
}
