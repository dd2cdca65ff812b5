//! `restore`: checks a backup, applies its revocations, and then writes bucket after bucket.

mod indexes;
mod objects;
mod present_keys;
mod resume;
mod revocations;
pub(crate) mod samples;
mod segment_reader;
mod target;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, anyhow, bail, ensure};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::progress::Progress;
use dynamo_bulk::reporter;
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_bulk::text::{counted, harmless};
use dynamo_client::{Bucket, Client, Index};
use dynamo_types::Retention;

use crate::files::chain::{self, Chain, ChainedBucket, Scope};
use crate::files::check::Depth;
use crate::files::part::Damage;
use crate::files::segments::{self, Segment};
use crate::files::series;
use crate::files::survey::Survey;
use crate::options::RestoreOptions;
use objects::{Counts, Restore};
use resume::ResumeFile;

/// With fewer concurrent writes for each segment, more segments would only take memory.
const WRITES_PER_SEGMENT_MIN: usize = 16;

/// What is left to restore of a saved bucket.
struct PlannedBucket {
    bucket: Bucket,
    setup: Setup,
    segments: Vec<Segment>,
}

/// How a saved bucket was set up.
#[derive(Clone, Copy)]
struct Setup {
    /// `None` if the bucket had none of its own.
    settings: Option<SavedSettings>,
    /// `None` if the bucket had no feed, or if an earlier release made the backup.
    retention: Option<Retention>,
    /// False if the bucket is empty, or if an earlier run has restored all its objects.
    has_objects: bool,
}

/// `restore --check`: verifies a backup and its chain, or all backups of a series, and reports what
/// they hold. It needs no cluster.
///
/// # Errors
/// A backup is unreadable, unfinished or damaged.
pub async fn check(options: &RestoreOptions) -> anyhow::Result<()> {
    let chain = open(options, Depth::Checksums).await?;
    reporter::result(&chain.to_string())?;
    chain.fallbacks.iter().try_for_each(|fallback| reporter::result(&harmless(fallback)))?;
    let (name, first) = (&options.location, chain.newest.link.as_ref().map(|link| link.first));
    let damaged = check_earlier_chains(options, first.unwrap_or(u64::MAX)).await?;
    if let Some(defect) = chain.defect() {
        bail!("{name} is not whole: {defect}");
    }
    ensure!(
        damaged == 0,
        "the newest backup in {name} is intact, but damage affects {}",
        counted(damaged, "earlier backup")
    );
    Ok(())
}

/// If the location is a series, checks its backups before the number `end`. Returns how many are damaged.
async fn check_earlier_chains(options: &RestoreOptions, end: u64) -> anyhow::Result<usize> {
    let (location, only) = (options.location.clone(), options.buckets.clone());
    let patience = options.patience();
    let checking = tokio::task::spawn_blocking(move || {
        let root = location.folder(patience)?;
        if series::has_manifest(&*root)? {
            return Ok(Vec::new());
        }
        with_progress(|checked| Survey::new(&only, Depth::Checksums, checked).series(&*root, end))
    });
    let earlier = checking.await?.with_context(|| format!("cannot check {}", options.location))?;
    if !earlier.is_empty() {
        reporter::note(&format!(
            "also checked {} of earlier chains",
            counted(earlier.len(), "backup")
        ));
    }
    let mut damaged = 0;
    for summary in &earlier {
        if let Some(damage) = &summary.damage {
            reporter::note(&format!("{} is damaged: {damage}", summary.backup));
            damaged += 1;
        }
    }
    Ok(damaged)
}

/// Writes a backup into the cluster. Returns the number of objects that the cluster has refused.
///
/// # Errors
/// The backup is unusable, the restore was interrupted, or it has left out more than single objects.
pub async fn restore(client: &Client, options: &RestoreOptions) -> anyhow::Result<u64> {
    check_target(options)?;
    let metadata = Metadata::discover(client, options.w, options.patience()).await?;
    let (name, cluster) = (&options.location, &metadata.cluster);
    let n = cluster.replication.get();
    if let Some(w) = options.w.filter(|w| *w > n) {
        bail!("-w is {w}, but the cluster has only {n} replicas of a key");
    }
    let mut resume_file = options
        .resume
        .as_ref()
        .map(|path| ResumeFile::open(path, &metadata, options))
        .transpose()?;
    let (mut chain, indexes) =
        open_for_writing(client, &metadata, options, resume_file.as_mut()).await?;
    let buckets = plan(std::mem::take(&mut chain.buckets), segments_wanted(&metadata, options))?;
    let objects = buckets.iter().flat_map(|it| &it.segments).map(|it| it.objects).sum();
    if options.salvage && chain.is_increment() {
        reporter::note(
            "warning: where an increment is damaged, older values and deleted keys may return",
        );
    }
    if let Some(saved) = chain.newest.replication.filter(|saved| *saved > n) {
        reporter::note(&format!(
            "warning: the backup was taken with N={saved}, but this cluster has N={n}, so it keeps \
             fewer copies of each key; if that is not intended, join any missing nodes, run \
             `dynamo cluster commit --replication {saved}` and `dynamo cluster wait`, and restore again"
        ));
    }
    let failed_revocations =
        revocations::restore(client, &metadata, &chain.newest, options).await?;

    let mut restore = Restore::new(client, options, &metadata, objects, resume_file);
    let mut restored = restore.run(buckets).await;
    if restored.is_ok() {
        restored = metadata.ensure_same_replication().await;
    }
    let refused_indexes = match restored {
        Ok(()) => indexes::restore(client, &metadata, &indexes, options).await,
        Err(error) => Err(error),
    };
    let Restore { progress, counts, resume_file, .. } = restore;
    progress.finish();
    let next =
        if resume_file.is_some() { "the same command resumes it" } else { "can be repeated" };
    let refused_indexes = refused_indexes
        .map_err(|error| anyhow!("{error:#}; the restore is unfinished, and {next}"))?;
    // Also after refusals: once their cause is fixed, the next run must not skip those objects.
    resume_file.map(ResumeFile::finish).transpose()?;
    summarise(&counts, &progress, options.dry_run)?;
    if counts.selected == 0 && options.prefix.is_none() {
        reporter::note(
            "warning: the backup holds no objects to restore; `dynamo backups` lists the other \
             backups of a series",
        );
    }

    chain.newest.add_damaged_parts(counts.damaged_parts);
    if let Some(defect) = chain.defect() {
        let verb = if options.dry_run { "would be" } else { "was" };
        bail!("only a part of {name} {verb} restored: {defect}");
    }
    if let Some(prefix) = options.prefix.as_ref().filter(|_| counts.selected == 0) {
        bail!("no saved key begins with `{}`; check --prefix", harmless(prefix));
    }
    let has_grouped = match &options.into {
        Some(into) => into.is_grouped(),
        None => counts.refused_buckets.iter().any(|name| name.contains('+')),
    };
    let remedy = if has_grouped {
        ", unless the cluster offers no grouped buckets and they need --into with a name without `+`"
    } else {
        ""
    };
    ensure!(
        counts.refused_buckets.is_empty(),
        "left out {} whose settings were refused; fix that, or restore only the objects with \
         the role write and --keep-settings{remedy}",
        counted(counts.refused_buckets.len(), "bucket")
    );
    ensure!(
        counts.refused_feeds.is_empty(),
        "restored {} without the saved feed",
        counted(counts.refused_feeds.len(), "bucket")
    );
    ensure!(refused_indexes == 0, "the cluster has refused {refused_indexes} of the saved indexes");
    ensure!(
        failed_revocations == 0,
        "the cluster still accepts {}",
        counted(failed_revocations, "revoked certificate")
    );
    Ok(counts.refused)
}

/// Checks the backup, and returns what is left to restore of it, with all its indexes.
async fn open_for_writing(
    client: &Client,
    metadata: &Metadata,
    options: &RestoreOptions,
    resume_file: Option<&mut ResumeFile>,
) -> anyhow::Result<(Chain, Vec<Index>)> {
    let file = resume_file.as_deref();
    let open_intact = async |depth| {
        let chain = open(options, depth).await?;
        if let Some(defect) = chain.defect().filter(|_| !options.salvage) {
            let name = &options.location;
            bail!("nothing was restored from {name}: {defect}; --salvage restores what is intact");
        }
        file.map(|file| file.ensure_belongs_to(&chain.newest)).transpose()?;
        Ok(chain)
    };
    let full_depth =
        if options.check_first { Depth::Checksums } else { options.location.default_depth() };
    let position = file.map(ResumeFile::position).transpose()?.flatten();
    // The first run has checked the backup, and each part is verified again when it is read.
    let depth = if position.is_some() && !options.check_first { Depth::Sizes } else { full_depth };
    let mut chain = open_intact(depth).await?;
    let mut lost = BTreeSet::new();
    if let Some(file) = file {
        let found = file.lost_buckets(&chain, client, metadata, options).await;
        lost = found.context("cannot check what the earlier runs have restored")?;
    }
    if !lost.is_empty() && depth != full_depth {
        chain = open_intact(full_depth).await?;
    }
    reporter::note(&format!("{} {chain}", if options.dry_run { "comparing" } else { "restoring" }));
    let indexes = indexes::saved(&chain, options);
    if let Some(file) = resume_file {
        file.begin(&mut chain, &lost, options).await?;
    }
    Ok((chain, indexes))
}

fn check_target(options: &RestoreOptions) -> anyhow::Result<()> {
    let Some(into) = &options.into else { return Ok(()) };
    let [from] = &options.buckets[..] else { bail!("--into needs exactly one --bucket") };
    ensure!(
        from.is_typed() == into.is_typed(),
        "{from} cannot go into {into}; both names must begin with @, or neither"
    );
    if let Some(warning) = unseen_by_redis(into) {
        reporter::note(&warning);
    }
    Ok(())
}

/// A warning if a name looks like that of a Redis database, but is none.
fn unseen_by_redis(bucket: &Bucket) -> Option<String> {
    let number = bucket.as_str().trim_start_matches(['@', ':', '+']).strip_prefix("redis-")?;
    let number: u32 = number.parse().ok()?;
    let mut databases = (0..=u32::from(u8::MAX)).filter_map(Bucket::of_redis_database);
    let advice = Bucket::of_redis_database(number)
        .map_or(String::new(), |meant| format!("; database {number} is the bucket {meant}"));
    (!databases.any(|it| it == *bucket))
        .then(|| format!("warning: no Redis database shows the bucket {bucket}{advice}"))
}

async fn open(options: &RestoreOptions, depth: Depth) -> anyhow::Result<Chain> {
    let (location, only) = (options.location.clone(), options.buckets.clone());
    let patience = options.patience();
    let scope = if options.check { Scope::Whole } else { Scope::Needed };
    let checking = tokio::task::spawn_blocking(move || {
        let folder = series::newest(location.folder(patience)?)?;
        with_progress(|checked| chain::check(folder, &only, depth, scope, checked))
    });
    checking.await?.with_context(|| format!("cannot use {} as a backup", options.location))
}

/// Runs a check with a callback that counts the files and prints their damage.
fn with_progress<T>(check: impl FnOnce(&mut dyn FnMut(Option<Damage>)) -> T) -> T {
    let mut progress = Progress::new("files checked", None);
    let result = check(&mut |damage| {
        if let Some(error) = damage {
            progress.problem(&format!("{error:#}"));
        }
        progress.step();
    });
    progress.finish();
    result
}

/// How many segments of a bucket are worth restoring concurrently.
fn segments_wanted(metadata: &Metadata, options: &RestoreOptions) -> usize {
    let holders = metadata.cluster.members.iter().filter(|member| member.replicas_held > 0).count();
    let has_one_replica_set = holders <= usize::from(metadata.cluster.replication.get());
    // In a bucket of another name, neighbouring keys are spread over the ring anyway.
    let is_renamed = options.into.as_ref().is_some_and(|into| !options.buckets.contains(into));
    // A salvage would report a damaged part once for each segment that needs it.
    if has_one_replica_set || is_renamed || options.salvage {
        return 1;
    }
    (usize::from(options.concurrency) / WRITES_PER_SEGMENT_MIN).max(1)
}

/// Puts the buckets in the order of the restore, and splits each into segments.
fn plan(
    buckets: BTreeMap<Bucket, ChainedBucket>,
    segments_wanted: usize,
) -> anyhow::Result<Vec<PlannedBucket>> {
    let mut buckets = Vec::from_iter(buckets);
    buckets.sort_by(|(a, _), (b, _)| chain::restore_order(a, b));
    let planned = buckets.into_iter().map(|(bucket, saved)| {
        let retention = saved.heading.changes_ms.map(Retention::of_milliseconds).transpose()?;
        let setup =
            Setup { settings: saved.heading.settings, retention, has_objects: saved.has_parts() };
        let segments = segments::split(&bucket, saved, segments_wanted)?;
        Ok(PlannedBucket { bucket, setup, segments })
    });
    planned.collect()
}

fn summarise(counts: &Counts, progress: &Progress, is_dry_run: bool) -> std::io::Result<()> {
    let Counts { created, replaced, unchanged, expired, refused, .. } = counts;
    if counts.lacking_siblings > 0 {
        let objects = counted(counts.lacking_siblings, "object");
        reporter::note(&format!("warning: saved siblings are missing in {objects}"));
    }
    let rest = format!("{unchanged} unchanged, {expired} expired");
    if is_dry_run {
        reporter::note("a dry run does not show whether the cluster refuses objects or settings");
        return reporter::result(&format!(
            "{} would be created, {replaced} replaced, {rest}",
            counted(*created, "object")
        ));
    }
    let (seconds, rate) = (progress.elapsed().as_secs_f64(), progress.rate());
    let written = counted(created + replaced, "object");
    reporter::note(&format!(
        "{written} written, {rest}, {refused} refused, in {seconds:.1} s: {rate:.0} objects/s"
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_only_looks_like_a_redis_database_gets_a_warning() {
        let warning = |name: &'static str| unseen_by_redis(&Bucket::parse(name).unwrap());
        assert_eq!(["@redis-1", "@:redis-15", "@redis-scripts"].map(warning), [None, None, None]);
        assert!(warning("@redis-101").unwrap().ends_with("database 101 is the bucket @:redis-1"));
        assert!(warning("@+redis-1").unwrap().ends_with("database 1 is the bucket @redis-1"));
        assert!(warning("@redis-16").unwrap().ends_with("shows the bucket @redis-16"));
    }
}
