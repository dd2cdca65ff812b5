//! Writes the objects of a source into a bucket, and skips those that the bucket already holds.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use dynamo_bulk::comparing::{is_fresh, same_values};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::ndjson::Value;
use dynamo_bulk::progress::Progress;
use dynamo_bulk::retries::{ObjectError, SHORT_PATIENCE};
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_bulk::text::{counted, counted_as, harmless};
use dynamo_bulk::writing::{Destination, Outcome, Version, named_w};
use dynamo_bulk::{bucket_settings, clock, reporter};
use dynamo_client::{Bucket, BucketSettings, Client, Reconciliation, Replication, SiblingReply};

use crate::Running;
use crate::absent_keys::AbsentKeys;
use crate::import_file::Object;
use crate::job::{self, Item, Jobs};
use crate::options::ImportOptions;
use crate::source::Source;

/// Keys that are remembered to warn of repetitions, at about 16 bytes each.
const KEYS_REMEMBERED_MAX: usize = 1_000_000;

struct Import<'a> {
    metadata: &'a Metadata,
    destination: Destination,
    /// The expiry that the bucket gives to new values.
    expiry: Option<Duration>,
    reconciliation: Reconciliation,
    blind: bool,
    /// Whether to [`create`] each key before reading it. This ends with the first key that cannot be created.
    expects_absent_keys: Arc<AtomicBool>,
    /// `None` if every key must be read.
    absent: Option<AbsentKeys>,
    progress: Progress,
    hasher: RandomState,
    key_hashes: BTreeSet<u64>,
    repeated: u64,
    with_siblings: u64,
    unchanged: u64,
    expired: u64,
    skipped: u64,
    failed: u64,
}

/// Imports a source, and reports a summary. Returns the number of records that were unusable or
/// could not be written; the import continues after each of them.
///
/// # Errors
/// The source or the cluster's metadata cannot be read, or the saved settings cannot be applied.
pub fn import(client: &Client, options: ImportOptions) -> Running<'_, u64> {
    Box::pin(run(client, options))
}

async fn run(client: &Client, options: ImportOptions) -> anyhow::Result<u64> {
    let ImportOptions { source, blind, concurrency } = options;
    let (bucket, source) = Source::open(source).await?;
    let (name, unit) = (source.name().to_owned(), source.unit());
    // A blind import compares nothing, so it can do without a majority.
    let metadata = Metadata::discover(client, blind.then_some(1), SHORT_PATIENCE).await?;
    let n = metadata.cluster.replication;
    let settings = metadata.settings(&bucket).await?.settings;
    let BucketSettings { r, w, expiry, reconciliation, .. } = settings;
    let mut import = Import {
        metadata: &metadata,
        expiry,
        reconciliation,
        destination: Destination {
            client: client.clone(),
            bucket: bucket.clone(),
            r: read_quorum(r, n, blind),
            w: named_w(w, n),
            patience: SHORT_PATIENCE,
        },
        blind,
        expects_absent_keys: Arc::new(AtomicBool::new(bucket.is_linearizable() && !blind)),
        absent: None,
        progress: Progress::new("objects", source.count()),
        hasher: RandomState::new(),
        key_hashes: BTreeSet::new(),
        repeated: 0,
        with_siblings: 0,
        unchanged: 0,
        expired: 0,
        skipped: 0,
        failed: 0,
    };
    if !blind && may_skip_reads(&bucket, settings, n) {
        import.absent = AbsentKeys::of(&import.destination).await;
    }
    let read = job::run(source, &bucket, concurrency, &mut import).await;
    let keeps_siblings = import.reconciliation == Reconciliation::Siblings;
    let Import { progress, repeated, with_siblings, unchanged, expired, skipped, failed, .. } =
        import;
    progress.finish();
    let written = counted(progress.done() - unchanged - expired, "object");
    read.with_context(|| format!("the import stopped after writing {written}"))?;
    metadata.ensure_same_replication().await?;
    if progress.done() + skipped + failed == 0 {
        reporter::note(&format!("warning: {name} holds no objects"));
    }
    if repeated > 0 {
        let all_stay = blind && !bucket.is_typed() && !bucket.is_linearizable() && keeps_siblings;
        let effect = if all_stay { "with --blind all values stay" } else { "the last one counts" };
        reporter::note(&format!(
            "warning: {} an earlier key; {effect}",
            counted_as(repeated, "object repeats", "objects repeat")
        ));
    }
    if with_siblings > 0 && !keeps_siblings {
        reporter::note(&format!(
            "warning: {} siblings, but a get in {bucket} returns only one; \
             see `dynamo bucket set --reconciliation siblings`",
            counted_as(with_siblings, "object has", "objects have")
        ));
    }
    let left_out = [(expired, "expired"), (skipped, "skipped")].map(|(count, what)| match count {
        0 => String::new(),
        _ => format!("{count} {what}, "),
    });
    reporter::note(&format!(
        "{written} written, {unchanged} unchanged, {}{} failed, in {:.1} s: \
         {:.0} objects/s",
        left_out.concat(),
        counted(failed, unit),
        progress.elapsed().as_secs_f64(),
        progress.rate(),
    ));
    Ok(failed)
}

/// A single stale replica could make a key look imported already. A blind import compares nothing.
fn read_quorum(r: u8, n: Replication, is_blind: bool) -> u8 {
    if is_blind { r } else { r.max(n.majority()) }
}

/// A listing omits deleted and expired values, and a put without a context does not replace them. Where timestamps
/// decide, a delete could then win. Expired values would pile up, and a get with a low r could miss the delete.
/// A linearizable bucket has [`create`] instead.
fn may_skip_reads(bucket: &Bucket, settings: BucketSettings, n: Replication) -> bool {
    let BucketSettings { r, expiry, reconciliation, .. } = settings;
    let is_safe =
        reconciliation == Reconciliation::Siblings && expiry.is_none() && r >= n.majority();
    !bucket.is_linearizable() && (bucket.is_typed() || is_safe)
}

/// Writes a key of a linearizable bucket only if it is absent, which needs no read.
async fn create(destination: &Destination, item: &Item) -> Result<Outcome, ObjectError> {
    match item {
        Item::Plain(it) => {
            destination.write_linearizable(&it.key, &versions_of(&it.values), true).await
        }
        Item::Typed(it) => destination.write_typed(&it.key, &it.value, true).await,
    }
}

/// The values get the bucket's expiry.
fn versions_of(values: &[Value]) -> Vec<Version> {
    values.iter().map(|value| (value.clone(), None)).collect()
}

impl Jobs for Import<'_> {
    type Outcome = Result<Outcome, ObjectError>;

    async fn settings(&mut self, saved: SavedSettings) -> anyhow::Result<()> {
        let Destination { client, bucket, .. } = &self.destination;
        let n = self.metadata.cluster.replication;
        let fitted = saved.fit_for(bucket, n);
        let before = self.metadata.settings(bucket).await?;
        let restored = bucket_settings::restore(client, &before, &fitted, &self.progress).await;
        let BucketSettings { r, w, expiry, reconciliation, .. } = fitted.settings;
        self.reconciliation = reconciliation;
        self.absent.take_if(|_| !may_skip_reads(bucket, fitted.settings, n));
        self.destination.r = read_quorum(r, n, self.blind);
        (self.destination.w, self.expiry) = (named_w(w, n), expiry);
        restored.context("cannot restore the bucket's settings")
    }

    fn bad_line(&mut self, message: &str) {
        self.failed += 1;
        self.progress.problem(message);
    }

    fn skipped(&mut self, count: u64, message: &str) {
        self.skipped += count;
        self.progress.note(&format!("warning: {message}"));
    }

    fn job(&self, item: Item) -> impl Future<Output = Self::Outcome> + Send + 'static {
        let (destination, blind, expiry) = (self.destination.clone(), self.blind, self.expiry);
        let expects_absent_keys = Arc::clone(&self.expects_absent_keys);
        let is_absent = self.absent.as_ref().is_some_and(|keys| keys.contains(item.key()));
        async move {
            if expects_absent_keys.load(Ordering::Relaxed) {
                match create(&destination, &item).await {
                    Ok(outcome @ (Outcome::Written | Outcome::Expired)) => return Ok(outcome),
                    // The key may need no write at all. If it does, a lasting error recurs below.
                    Ok(Outcome::Unchanged) | Err(_) => {
                        expects_absent_keys.store(false, Ordering::Relaxed);
                    }
                }
            }
            let Object { key, values, .. } = match item {
                Item::Plain(object) => object,
                Item::Typed(object) => {
                    let compares = !blind && !is_absent;
                    return destination.replace_typed(&object.key, &object.value, compares).await;
                }
            };
            let versions = versions_of(&values);
            if blind {
                destination.write(&key, versions, None).await?;
                return Ok(Outcome::Written);
            }
            if is_absent && destination.write_unlisted(&key, versions.clone()).await? {
                return Ok(Outcome::Written);
            }
            let is_equal = |found: &[SiblingReply]| {
                same_values(&values, found)
                    && found.iter().all(|sibling| is_fresh(sibling, expiry, clock::wall()))
            };
            destination.replace(&key, versions, is_equal).await
        }
    }

    fn ended(&mut self, item: &Item, outcome: Self::Outcome) {
        if let Some(keys) = &mut self.absent {
            keys.remove(item.key());
        }
        match outcome.map_err(|error| error.in_bucket(&self.destination.bucket)) {
            Ok(Outcome::Written) => {}
            Ok(Outcome::Unchanged) => self.unchanged += 1,
            Ok(Outcome::Expired) => self.expired += 1,
            Err(error) => {
                let key = || format!("`{}`", harmless(item.key().as_bytes()));
                let place = item.line().map_or_else(key, |line| format!("line {line}"));
                return self.bad_line(&format!("{place}: {error:#}"));
            }
        }
        let hash = self.hasher.hash_one(item.key());
        self.repeated += u64::from(self.key_hashes.contains(&hash));
        if self.key_hashes.len() < KEYS_REMEMBERED_MAX {
            self.key_hashes.insert(hash);
        }
        self.with_siblings +=
            u64::from(matches!(item, Item::Plain(object) if object.values.len() > 1));
        self.progress.step();
    }
}
