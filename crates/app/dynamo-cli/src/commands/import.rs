//! `import`.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use dynamo_client::{BucketSettings, Client, Reconciliation, SiblingReply};

use super::bucket;
use super::comparing::{is_fresh, same_values};
use super::job::{self, Jobs};
use super::retries::SHORT_PATIENCE;
use super::writing::{Destination, Outcome, WriteError};
use crate::arguments::ImportArguments;
use crate::import_file::Object;
use crate::import_source::Source;
use crate::progress::Progress;
use crate::saved_settings::SavedSettings;
use crate::{clock, output};

/// Keys that are remembered to warn of repetitions, at about 16 bytes each.
const KEYS_REMEMBERED_MAX: usize = 1_000_000;

struct Import {
    destination: Destination,
    /// The expiry that the bucket gives to new values.
    expiry: Option<Duration>,
    blind: bool,
    progress: Progress,
    hasher: RandomState,
    key_hashes: BTreeSet<u64>,
    repeated: u64,
    with_siblings: u64,
    unchanged: u64,
    failed: u64,
}

pub(super) async fn import(
    client: &Client,
    arguments: ImportArguments,
) -> anyhow::Result<ExitCode> {
    let ImportArguments { bucket, file, format, blind, concurrency } = arguments;
    let source = Source::open(&file, format).await?;
    let BucketSettings { r, w, expiry, .. } = client.bucket(&bucket).await?.settings;
    let mut import = Import {
        expiry,
        destination: Destination {
            client: client.clone(),
            bucket: bucket.clone(),
            r,
            w,
            patience: SHORT_PATIENCE,
        },
        blind,
        progress: Progress::new("objects", source.count()),
        hasher: RandomState::new(),
        key_hashes: BTreeSet::new(),
        repeated: 0,
        with_siblings: 0,
        unchanged: 0,
        failed: 0,
    };
    let read = job::run(source, concurrency, &mut import).await;
    let Import { progress, repeated, with_siblings, unchanged, failed, .. } = import;
    progress.finish();
    let written = progress.done() - unchanged;
    read.with_context(|| format!("the import stopped after writing {written} objects"))?;
    if progress.done() + failed == 0 {
        output::note(&format!("warning: {} holds no objects", file.display()));
    }
    if repeated > 0 {
        let effect = if blind { "with --blind all values stay" } else { "the last one counts" };
        output::note(&format!("warning: {repeated} objects repeat an earlier key; {effect}"));
    }
    if with_siblings > 0
        && client.bucket(&bucket).await?.settings.reconciliation != Reconciliation::Siblings
    {
        output::note(&format!(
            "warning: {with_siblings} objects have siblings, but a get in {bucket} returns only one; \
             see `dynamo bucket set --reconciliation siblings`"
        ));
    }
    output::note(&format!(
        "{written} objects written, {unchanged} unchanged, {failed} lines failed, in {:.1} s: \
         {:.0} objects/s",
        progress.elapsed().as_secs_f64(),
        progress.rate(),
    ));
    Ok(ExitCode::from(if failed == 0 { 0 } else { output::FAILED }))
}

impl Jobs for Import {
    type Outcome = Result<Outcome, WriteError>;

    async fn settings(&mut self, saved: SavedSettings) -> anyhow::Result<()> {
        let Destination { client, bucket, .. } = &self.destination;
        let fitted = saved.fit(client.cluster().await?.replication);
        let before = client.bucket_details(bucket).await?;
        let restored = bucket::restore(client, &before, &fitted, &self.progress).await;
        let BucketSettings { r, w, expiry, .. } = fitted.settings;
        (self.destination.r, self.destination.w, self.expiry) = (r, w, expiry);
        restored.context("cannot restore the bucket's settings")
    }

    fn bad_line(&mut self, message: &str) {
        self.failed += 1;
        self.progress.problem(message);
    }

    fn job(&self, object: Object) -> impl Future<Output = Self::Outcome> + Send + 'static {
        let (destination, blind, expiry) = (self.destination.clone(), self.blind, self.expiry);
        let Object { key, values, .. } = object;
        async move {
            let versions = values.iter().map(|value| (value.clone(), None)).collect();
            if blind {
                return destination.add(&key, versions).await;
            }
            let is_equal = |found: &[SiblingReply]| {
                same_values(&values, found)
                    && found.iter().all(|sibling| is_fresh(sibling, expiry, clock::wall()))
            };
            destination.replace(&key, versions, is_equal).await
        }
    }

    fn ended(&mut self, object: &Object, outcome: Self::Outcome) {
        match outcome {
            Ok(Outcome::Written) => {}
            Ok(Outcome::Unchanged) => self.unchanged += 1,
            Err(error) => return self.bad_line(&format!("line {}: {error:#}", object.line)),
        }
        let hash = self.hasher.hash_one(&object.key);
        self.repeated += u64::from(self.key_hashes.contains(&hash));
        if self.key_hashes.len() < KEYS_REMEMBERED_MAX {
            self.key_hashes.insert(hash);
        }
        self.with_siblings += u64::from(object.values.len() > 1);
        self.progress.step();
    }
}
