//! `changes`.

mod consumer;
mod cursor_file;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::reading::{listing, next_page};
use dynamo_bulk::retries::{LONG_PATIENCE, RequestError as _, Retries, SHORT_PATIENCE};
use dynamo_client::{Changes, ChangesError, Client, FeedPage};
use dynamo_text::shell_word;

use crate::arguments::ChangesArguments;
use crate::output::{self, counted_as};
use crate::signals::Signals;
use consumer::{Consumer, closed_stdout};
use cursor_file::CursorFile;

/// How long each page of `--follow` waits for a key. An idle follower saves its cursor and reports
/// missing nodes this often.
const FOLLOW_WAIT: Duration = Duration::from_secs(10);

pub(super) async fn changes(
    client: &Client,
    arguments: &ChangesArguments,
) -> anyhow::Result<ExitCode> {
    // These signals would end the process before it has removed a partial cursor file.
    let mut signals = Signals::take_over()?;
    let mut follower = Follower {
        client,
        arguments,
        file: arguments.cursor_file.as_deref().map(CursorFile::open).transpose()?,
        consumer: Consumer::new(arguments).context("cannot inspect stdout")?,
        missing: 0,
        has_begun: false,
    };
    let ended = tokio::select! {
        ended = follower.run() => ended,
        error = closed_stdout(), if arguments.follow && arguments.exec.is_none() => Err(error.into()),
        signal = signals.next() => {
            wait_for_command(&mut follower.consumer, &mut signals).await?;
            if arguments.follow && follower.has_begun {
                return Ok(ExitCode::SUCCESS);
            }
            bail!("{} before all keys were printed; repeat the command", signal.verb)
        }
    };
    ended.map_or_else(|error| conclude(error, arguments), |()| Ok(ExitCode::SUCCESS))
}

struct Follower<'a> {
    client: &'a Client,
    arguments: &'a ChangesArguments,
    file: Option<CursorFile>,
    consumer: Consumer,
    /// [`FeedPage::missing`] of the last page, so that a lasting outage causes one warning.
    missing: u32,
    /// Whether the first page, and the listing of `--all`, are printed.
    has_begun: bool,
}

impl Follower<'_> {
    async fn run(&mut self) -> anyhow::Result<()> {
        let ChangesArguments { bucket, follow, all, prefix, .. } = self.arguments;
        let mut feed = self.client.changes(bucket).prefix(prefix.clone());
        let saved = self.file.as_ref().and_then(CursorFile::cursor);
        let is_new = saved.is_none();
        if let Some(cursor) = saved {
            feed = feed.after(cursor);
        }
        let mut page = self.next_page(&mut feed).await?;
        // The cursor is taken before the listing, and saved after it. So neither a concurrent write
        // nor an interruption can hide a key.
        if is_new && *all {
            self.list().await.with_context(|| format!("cannot list the keys of {bucket}"))?;
        } else if is_new && !follow {
            output::note(
                "there is no cursor yet; the next run prints the keys that change from now on",
            );
        }
        if *follow {
            feed = feed.wait(FOLLOW_WAIT);
        }
        let mut has_asked_again = false;
        loop {
            self.consumer.deliver(&page.keys).await?;
            self.has_begun = true;
            if let Some(file) = &mut self.file {
                file.save(page.cursor)?;
            }
            if !page.more && !follow {
                // A page with keys may come from a partitioned node. The client then asks another node next.
                let is_doubtful = page.missing > 0 && !page.keys.is_empty();
                if !is_doubtful || std::mem::replace(&mut has_asked_again, true) {
                    return Ok(());
                }
            }
            page = self.next_page(&mut feed).await?;
        }
    }

    async fn next_page(&mut self, feed: &mut Changes) -> Result<FeedPage, ChangesError> {
        let follows = self.arguments.follow;
        let mut retries = Retries::new(if follows { Duration::MAX } else { SHORT_PATIENCE });
        let mut has_warned = false;
        let page = loop {
            let error = match feed.next_page().await {
                Ok(page) => break page,
                // No node will accept this client again.
                Err(error) if self.client.certificate_problem().is_some() => return Err(error),
                Err(error) => error,
            };
            if follows && !error.is_refusal() && !std::mem::replace(&mut has_warned, true) {
                output::note(&format!("warning: cannot read the changes: {error}; still trying"));
            }
            retries.after(error).await?;
        };
        if std::mem::replace(&mut self.missing, page.missing) != page.missing && page.missing > 0 {
            output::note(&format!(
                "warning: {} missing, so some keys may come later; see `dynamo cluster health`",
                counted_as(page.missing, "node's log is", "nodes' logs are")
            ));
        }
        Ok(page)
    }

    /// Prints all keys. The bucket's r may be 1, and only a majority is sure to know the writes before
    /// the cursor.
    async fn list(&mut self) -> anyhow::Result<()> {
        let ChangesArguments { bucket, prefix, .. } = self.arguments;
        let metadata = Metadata::discover(self.client, None, LONG_PATIENCE).await?;
        let r = (!bucket.is_linearizable()).then(|| metadata.cluster.replication.majority());
        let mut list = listing(self.client, bucket, None, r).prefix(prefix.clone());
        while let Some((keys, rest)) = next_page(list, LONG_PATIENCE).await? {
            self.consumer.deliver(&keys).await?;
            list = rest;
        }
        metadata.ensure_same_replication().await
    }
}

/// Exiting now could cut the command's input off in the middle of a key, and let it overlap with the
/// command of the next run.
async fn wait_for_command(consumer: &mut Consumer, signals: &mut Signals) -> anyhow::Result<()> {
    if !consumer.is_command_running() {
        return Ok(());
    }
    output::note("waiting for the --exec command; send the signal again to exit immediately");
    tokio::select! {
        ended = consumer.finish_command() => ended,
        signal = signals.next() => bail!("{} while the --exec command was running", signal.verb),
    }
}

/// Adds the remedy to an error of the feed, and gives lost changes their exit code.
fn conclude(error: anyhow::Error, arguments: &ChangesArguments) -> anyhow::Result<ExitCode> {
    let bucket = &arguments.bucket;
    let remedy = match &arguments.cursor_file {
        Some(path) => format!("remove {}, and begin again with --all", path.display()),
        None => "begin again with --all".to_owned(),
    };
    match error.downcast_ref() {
        Some(ChangesError::Lost { detail }) => {
            output::note(&format!("error: {detail}\nTo do both, {remedy}."));
            Ok(ExitCode::from(output::CHANGES_LOST))
        }
        Some(ChangesError::InvalidCursor { detail }) => {
            Err(anyhow!("{detail}; check the bucket's name, or {remedy}"))
        }
        Some(ChangesError::Off { .. }) => Err(anyhow!(
            "{bucket} has no change feed; turn it on with `dynamo bucket set {} --changes-seconds 86400`",
            shell_word(&bucket.to_string())
        )),
        Some(_) => Err(error.context(format!("cannot read the changes of {bucket}"))),
        None => Err(error),
    }
}
