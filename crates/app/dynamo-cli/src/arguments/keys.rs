//! The arguments of `changes`, and how it and `list` print keys.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};
use dynamo_client::{Bucket, FeedSetting, Retention};

use super::{bucket, path};

/// How to print keys.
#[derive(Debug, Clone, Copy, Args)]
pub struct KeyFormatArguments {
    /// Prints each key in base64, for keys that are not text.
    #[arg(long)]
    pub key_base64: bool,
    /// Prints a JSON object per key, with the field `key` or `key_base64`.
    #[arg(long)]
    pub json: bool,
    /// Ends each key with a zero byte instead of a line feed, for `xargs -0`.
    #[arg(long, short = '0', conflicts_with = "json")]
    pub null: bool,
}

/// `dynamo changes`.
#[derive(Debug, Args)]
// Without one of these options, the command would begin and end at the same moment, and print nothing.
#[command(group(ArgGroup::new("span").required(true).multiple(true)))]
pub struct ChangesArguments {
    /// The bucket, which needs a feed: see `dynamo bucket set --changes-seconds`.
    #[arg(value_parser = bucket)]
    pub bucket: Bucket,
    /// Waits for further changes until it is interrupted, also while nodes are down.
    #[arg(long, group = "span")]
    pub follow: bool,
    /// Prints all keys of the bucket first, unless --cursor-file holds a cursor.
    #[arg(long, group = "span")]
    pub all: bool,
    /// Prints only keys that begin with this text. The cursor moves past all other keys.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub prefix: String,
    /// Continues from the cursor in this file, and replaces it after each page of keys is printed.
    /// If the file does not exist, the command begins now and creates it.
    #[arg(long, group = "span", value_name = "FILE", value_parser = path())]
    pub cursor_file: Option<PathBuf>,
    /// How to print keys.
    #[command(flatten)]
    pub format: KeyFormatArguments,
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
