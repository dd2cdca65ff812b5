//! Reads bucket after bucket for a backup, in full or by its changed keys.

use std::time::Duration;

use anyhow::Context as _;
use dynamo_bulk::clock;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::ndjson::Value;
use dynamo_bulk::progress::Progress;
use dynamo_bulk::reading::{Found, NextPage, ReadOptions, Reading, listing};
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_bulk::text::counted;
use dynamo_client::{Bucket, BucketDetails, Client, Key, Replication, SiblingReply};
use tokio::sync::mpsc;

use super::Step;
use super::feed::{self, ChangedKeys};
use crate::files::manifest::Heading;
use crate::files::part::{Draft, SavedObject};
use crate::files::plan::Plan;
use crate::files::writer::Saved;
use crate::status;

/// How often a part records a cursor, for a run that resumes after an interruption. A cursor in every
/// part would fill the manifest of a large cluster.
const CURSOR_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Backup<'a> {
    pub(super) client: &'a Client,
    pub(super) metadata: &'a Metadata,
    pub(super) replication: Replication,
    pub(super) r: Option<u8>,
    pub(super) concurrency: u16,
    pub(super) patience: Duration,
    /// `None` without `--incremental`.
    pub(super) plan: Option<&'a Plan>,
    pub(super) steps: mpsc::Sender<Step>,
    pub(super) progress: Progress,
    /// Whether the backup is known to hold a value.
    pub(super) has_values: bool,
    /// The buckets that this run has not found empty. Those in which it has found a value come first.
    pub(super) maybe_filled: Vec<Bucket>,
}

/// The keys of a bucket that a backup reads.
enum Keys {
    ListedAfter(Option<Key>),
    Changed(Vec<Key>),
}

impl Backup<'_> {
    /// Ends the last bucket of `earlier`, and then saves those that it lacks, also new ones.
    pub(super) async fn save_all(
        &mut self,
        buckets: &[Bucket],
        earlier: Saved,
    ) -> anyhow::Result<()> {
        self.has_values = !earlier.bytes_in_full.is_empty();
        self.maybe_filled.extend(earlier.buckets.iter().cloned());
        if let Some(bucket) = &earlier.bucket {
            let (details, keys) =
                (self.metadata.settings(bucket).await?, Keys::ListedAfter(earlier.key));
            let cursor = earlier.final_cursors.get(&earlier.heading.name).cloned().flatten();
            self.save_objects(&details, keys, cursor).await?;
        }
        let indexes = self.metadata.indexes().await?;
        for bucket in buckets.iter().filter(|bucket| !earlier.buckets.contains(bucket)) {
            let details = self.metadata.settings(bucket).await?;
            let mut heading = Heading::of(bucket);
            heading.settings = (details.version > 0)
                .then(|| SavedSettings::new(details.settings, details.policy, self.replication));
            heading.changes_ms = details.retention.map(|it| it.milliseconds().into());
            let own = indexes.iter().filter(|index| index.bucket == *bucket);
            heading.indexes = Some(own.cloned().map(Into::into).collect());
            let keys = self.choose_keys(&details, &mut heading).await;
            let cursor = heading.cursor.clone();
            self.send(Step::Bucket(heading)).await?;
            self.save_objects(&details, keys, cursor).await?;
        }
        Ok(())
    }

    pub(super) async fn finish(&self) -> anyhow::Result<()> {
        self.send(Step::Finish(self.metadata.revocations().await?.known)).await
    }

    /// Also gives the heading its cursor, and its reason for a fall-back.
    async fn choose_keys(&self, details: &BucketDetails, heading: &mut Heading) -> Keys {
        let (Some(plan), bucket) = (self.plan, &details.bucket) else {
            return Keys::ListedAfter(None);
        };
        let warn = |text: String| self.progress.note(&format!("warning: {text}"));
        match self.changed_keys(plan, details).await {
            Ok(ChangedKeys { keys, cursor, missing }) => {
                if missing > 0 {
                    let logs = counted(missing, "node");
                    warn(format!(
                        "the feed of {bucket} lacks the log of {logs}, so some writes may wait for \
                         the next backup"
                    ));
                }
                heading.cursor = Some(cursor);
                return Keys::Changed(keys);
            }
            Err(reason) if plan.link.parent.is_some() => {
                warn(format!("{bucket} is saved in full: {reason}"));
                heading.full = Some(reason);
            }
            Err(reason) if details.retention.is_none() => {
                warn(format!("every backup will save {bucket} in full: {reason}"));
            }
            Err(_) => {}
        }
        // The cursor comes before the listing, so the next backup has every write that this one misses.
        if details.retention.is_some() {
            match feed::cursor(self.client, bucket, self.patience).await {
                Ok(cursor) => heading.cursor = Some(cursor),
                Err(error) => warn(format!(
                    "the feed of {bucket} gives no cursor, so the next backup saves it in full: {error}"
                )),
            }
        }
        Keys::ListedAfter(None)
    }

    /// Replaces a bucket's final cursor with one that follows all reads so far.
    ///
    /// Reads can return writes that follow the heading's cursor. If the volumes are reverted to a
    /// snapshot from in between, only a later cursor is lost.
    async fn renew_final_cursor(&self, bucket: &Bucket, last: &str) -> Result<String, String> {
        let renewed = feed::cursor(self.client, bucket, self.patience).await;
        let renewed = renewed.map_err(|error| error.to_string())?;
        // The new cursor would hide a revert that has already happened.
        feed::check_cursor(self.client, (bucket, last), self.replication, self.patience).await?;
        Ok(renewed)
    }

    /// The error is the reason to save the bucket in full.
    async fn changed_keys(
        &self,
        plan: &Plan,
        BucketDetails { bucket, retention, .. }: &BucketDetails,
    ) -> Result<ChangedKeys, String> {
        retention.ok_or("it has no feed, which `dynamo bucket set --changes-seconds` turns on")?;
        let cursor = plan.cursors.get(bucket).ok_or("the last backup does not have it")?.clone()?;
        if let Some(last) = plan.final_cursors.get(&bucket.to_string()) {
            let last = last.as_deref().ok_or("the last backup has no cursor of its feed")?;
            feed::check_cursor(self.client, (bucket, last), self.replication, self.patience)
                .await?;
        }
        feed::changed_keys(self.client, (bucket, &cursor), self.replication, self.patience).await
    }

    async fn save_objects(
        &mut self,
        BucketDetails { bucket, settings, .. }: &BucketDetails,
        keys: Keys,
        mut cursor: Option<String>,
    ) -> anyhow::Result<()> {
        // Anything less than a strict majority could come from the stale side of a network partition.
        // A series never settles for less: the feed may stop reporting a write once a majority has it.
        let r = self.r.unwrap_or(settings.r.max(self.replication.majority()));
        let is_strict = r >= self.replication.majority();
        let options = ReadOptions { r, concurrency: self.concurrency, patience: self.patience };
        let is_of_changes = matches!(keys, Keys::Changed(_));
        let reading = match keys {
            Keys::Changed(keys) => Reading::of_keys(self.client, bucket, keys, options),
            Keys::ListedAfter(after) => {
                let list = listing(self.client, bucket, after, Some(r));
                Reading::new(self.client, bucket, NextPage::of(list, self.patience), options)
            }
        };
        let mut reading = if is_strict { reading.strict() } else { reading };
        let is_full = if is_of_changes { Draft::is_full_of_changes } else { Draft::is_full };
        let (mut draft, mut renewed_at) = (Draft::default(), clock::now());
        let mut has_values = false;
        while let Some((key, found)) = reading.next_key().await? {
            has_values |= found.is_some();
            let object = match found {
                Some(Found::Object(siblings)) => Some(saved_object(key, siblings)),
                Some(Found::Typed(snapshot)) => Some(SavedObject::of_typed(key, snapshot)),
                Some(Found::Refused(message)) => {
                    draft.add_missing(key);
                    self.progress.problem(&message);
                    None
                }
                None => is_of_changes.then(|| SavedObject::deleted(key)),
            };
            if let Some(object) = object {
                draft.add(object);
                if !status::is_quiet() {
                    self.progress.step();
                }
            }
            if is_full(&draft) {
                // A failed renewal keeps the last cursor, which the next renewal checks again.
                if let Some(last) = &mut cursor
                    && clock::now() >= renewed_at + CURSOR_INTERVAL
                {
                    if let Ok(renewed) = self.renew_final_cursor(bucket, last).await {
                        last.clone_from(&renewed);
                        self.send(Step::FinalCursor(Some(renewed))).await?;
                    }
                    renewed_at = clock::now();
                }
                self.send(Step::Part(std::mem::take(&mut draft))).await?;
            }
        }
        self.has_values |= has_values;
        if has_values {
            self.maybe_filled.insert(0, bucket.clone());
        } else if is_of_changes {
            // An increment without values may leave older ones in place, or may delete them all.
            self.maybe_filled.push(bucket.clone());
        }
        if let Some(last) = &cursor {
            let renewed = self.renew_final_cursor(bucket, last).await.inspect_err(|reason| {
                self.progress
                    .note(&format!("warning: the next backup saves {bucket} in full: {reason}"));
            });
            self.send(Step::FinalCursor(renewed.ok())).await?;
        }
        self.send(Step::Part(draft)).await
    }

    /// Drops what was read after a change of N. Its gets may have asked too few replicas, and the next
    /// run keeps all that this one has written.
    async fn send(&self, step: Step) -> anyhow::Result<()> {
        self.metadata.ensure_same_replication().await?;
        self.steps.send(step).await.ok().context("writing has stopped")
    }
}

fn saved_object(key: Key, mut siblings: Vec<SiblingReply>) -> SavedObject {
    // A restore writes them in this order, so the newest version stays the newest.
    siblings.sort_by_key(|sibling| sibling.written_at);
    let version = |SiblingReply { value, content_type, expires_at, .. }| {
        (Value { bytes: value, content_type }, expires_at)
    };
    SavedObject { key, versions: siblings.into_iter().map(version).collect() }
}
