//! `list`, and the listings before and after a deletion.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use dynamo_bulk::reading::{listing, next_page};
use dynamo_bulk::retries::SHORT_PATIENCE;
use dynamo_client::{Client, Key, List};

use super::key_lines::KeyLines;
use crate::arguments::ListArguments;
use crate::output;

/// With a low r or w, a listing may ask a replica that is still storing the last deletes.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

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

/// Fails if the listing has a key after a deletion. `deleted` is a count such as `3 keys`, and `writes`
/// says which writes to stop, such as `to carts`.
pub(super) async fn ensure_none_left(
    list: List,
    deleted: &str,
    writes: &str,
) -> anyhow::Result<()> {
    let first = async || {
        let page = next_page(list.clone(), SHORT_PATIENCE).await.with_context(|| {
            format!("deleted {deleted}, but cannot check that none is left; repeat the command")
        })?;
        anyhow::Ok(page.and_then(|(keys, _)| keys.into_iter().next()))
    };
    if first().await?.is_none() {
        return Ok(());
    }
    tokio::time::sleep(RECHECK_PAUSE).await;
    let Some(key) = first().await? else { return Ok(()) };
    bail!(
        "deleted {deleted}, but `{}` has a value; stop all writes {writes}, and repeat the command",
        output::harmless(key.as_bytes())
    )
}
