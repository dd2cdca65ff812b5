//! `import`.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use dynamo_client::{Bucket, BucketSettings, Client, Context, GetError, PutError, Reconciliation};

use super::bucket;
use super::job::{self, Jobs, same_values};
use crate::arguments::ImportArguments;
use crate::import_file::Object;
use crate::import_source::Source;
use crate::output;
use crate::progress::Progress;

/// Keys that are remembered to warn of repetitions, at about 16 bytes each.
const KEYS_REMEMBERED_MAX: usize = 1_000_000;

/// How long to wait after each failed attempt at an object, beyond the retries of the client
/// library. Meanwhile the cluster notices that a node is down.
pub(super) const PAUSES: [Duration; 3] =
    [Duration::from_millis(300), Duration::from_secs(1), Duration::from_secs(3)];

enum Imported {
    Written,
    Unchanged,
}

struct Import {
    client: Client,
    bucket: Bucket,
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
    let mut import = Import {
        client: client.clone(),
        bucket,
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
    let Import { bucket, progress, repeated, with_siblings, unchanged, failed, .. } = import;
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
    type Outcome = anyhow::Result<Imported>;

    async fn settings(&mut self, settings: BucketSettings) -> anyhow::Result<()> {
        if self.client.bucket(&self.bucket).await?.settings != settings {
            let stored = bucket::store(&self.client, &self.bucket, settings).await;
            stored.context("cannot restore the bucket's settings")?;
            self.progress.note(&format!("{} now has the settings of the file", self.bucket));
        }
        Ok(())
    }

    fn bad_line(&mut self, message: &str) {
        self.failed += 1;
        self.progress.problem(message);
    }

    fn job(&self, object: Object) -> impl Future<Output = Self::Outcome> + Send + 'static {
        let (client, bucket, blind) = (self.client.clone(), self.bucket.clone(), self.blind);
        async move { write_with_retries(&client, &bucket, object, blind).await }
    }

    fn ended(&mut self, object: &Object, outcome: Self::Outcome) {
        match outcome {
            Ok(Imported::Written) => {}
            Ok(Imported::Unchanged) => self.unchanged += 1,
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

/// Writes an object, with retries. Each attempt reads the object first, and so notices if an
/// earlier one took effect after all. A blind write cannot notice that, so it has no retries.
async fn write_with_retries(
    client: &Client,
    bucket: &Bucket,
    object: Object,
    blind: bool,
) -> anyhow::Result<Imported> {
    let pauses = if blind { &[] } else { &PAUSES[..] };
    for pause in pauses {
        match write(client, bucket, object.clone(), blind).await {
            Ok(imported) => return Ok(imported),
            Err(error) if is_refusal(&error) => return Err(error),
            Err(_) => tokio::time::sleep(*pause).await,
        }
    }
    write(client, bucket, object, blind).await
}

/// Whether the cluster refused the object as invalid, so that a retry cannot help.
fn is_refusal(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref(), Some(PutError::Invalid { .. }))
        || matches!(error.downcast_ref(), Some(GetError::Invalid { .. }))
}

/// Writes an object so that it holds exactly the values of the file. With `blind`, they are added
/// to the values that the object has already.
async fn write(
    client: &Client,
    bucket: &Bucket,
    object: Object,
    blind: bool,
) -> anyhow::Result<Imported> {
    let mut context: Option<Context> = None;
    if !blind {
        let seen = client.get(bucket, &object.key).await?;
        if same_values(&object.values, &seen.siblings) {
            return Ok(Imported::Unchanged);
        }
        context = Some(seen.context);
    }
    for value in object.values {
        // The first value replaces what was seen, the others stand beside it.
        let put = client.put(bucket, &object.key, value.bytes).content_type(value.content_type);
        match context.take() {
            Some(context) => put.context(context).await?,
            None => put.await?,
        };
    }
    Ok(Imported::Written)
}
