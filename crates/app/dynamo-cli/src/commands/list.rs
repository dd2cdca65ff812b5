//! `list`.

use std::process::ExitCode;

use anyhow::Context as _;
use dynamo_bulk::reading::listing;
use dynamo_client::{Client, Key, List};

use super::key_lines::KeyLines;
use crate::arguments::ListArguments;
use crate::output;

pub(super) async fn list(client: &Client, arguments: ListArguments) -> anyhow::Result<ExitCode> {
    let after = arguments.after.clone().map(Key::new).transpose()?;
    let mut list = listing(client, &arguments.bucket, after, arguments.read.r)
        .prefix(arguments.prefix.clone());
    if let Some(order) = arguments.order {
        list = list.order(order);
    }
    if let Some(key) = arguments.from {
        list = list.from(key);
    }
    if let Some(key) = arguments.below {
        list = list.below(key);
    }
    let mut left = arguments.limit.unwrap_or(usize::MAX);
    if let Ok(few) = u32::try_from(left) {
        list = list.page_size(few);
    }
    let mut lines = KeyLines::new(arguments.format);
    while left > 0
        && let Some(mut keys) = list.next_page().await?
    {
        keys.truncate(left);
        left -= keys.len();
        output::bytes(&lines.of(&keys), false)?;
    }
    lines.warn_of_escapes();
    Ok(ExitCode::SUCCESS)
}

/// The size of a listing for a confirmation prompt, such as `3 keys` or `more than 1000 keys`.
pub(super) async fn count_first_page(mut list: List) -> anyhow::Result<String> {
    let listed = list.next_page().await.context("cannot list the keys")?.unwrap_or_default();
    let has_more = list.next_page().await.context("cannot list the keys")?.is_some();
    let keys = output::counted(listed.len(), "key");
    Ok(if has_more { format!("more than {keys}") } else { keys })
}
