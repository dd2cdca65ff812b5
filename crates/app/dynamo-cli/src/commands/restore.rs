//! `restore`: checks a backup, applies its revocations, and then writes bucket after bucket.

mod objects;
mod present_keys;
mod revocations;
mod target;

use std::collections::BTreeMap;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail, ensure};
use dynamo_client::{Bucket, Client};
use tokio::sync::mpsc;

use crate::arguments::RestoreArguments;
use crate::backup::check::{self, Report, SavedBucket};
use crate::backup::folder::Folder;
use crate::backup::part::Objects;
use crate::output;
use crate::progress::Progress;
use crate::saved_settings::SavedSettings;
use objects::{Counts, Restore};

/// Steps that are read ahead. One is enough to read and to write at the same time.
const WAITING_STEPS_MAX: usize = 1;

/// What the thread that reads the backup hands over.
enum Step {
    Bucket(Bucket, Option<SavedSettings>),
    Objects(Objects),
}

/// `restore --check`.
pub(super) async fn check(arguments: &RestoreArguments) -> anyhow::Result<ExitCode> {
    let (_, report) = open(arguments).await?;
    output::line(&report.to_string())?;
    match report.defect() {
        None => Ok(ExitCode::SUCCESS),
        Some(defect) => bail!("{} is not whole: {defect}", arguments.location),
    }
}

pub(super) async fn restore(
    client: &Client,
    arguments: &RestoreArguments,
) -> anyhow::Result<ExitCode> {
    check_target(arguments)?;
    let (name, cluster) = (&arguments.location, client.cluster().await?);
    let n = cluster.replication.get();
    if let Some(w) = arguments.w.filter(|w| *w > n) {
        bail!("-w is {w}, but the cluster has only {n} replicas of a key");
    }
    let (folder, report) = open(arguments).await?;
    let (defect, objects) = (report.defect(), report.objects());
    if let Some(defect) = defect.as_ref().filter(|_| !arguments.salvage) {
        bail!("nothing was restored from {name}: {defect}; --salvage restores what is intact");
    }
    output::note(&format!(
        "{} {report}",
        if arguments.dry_run { "comparing" } else { "restoring" }
    ));
    let failed_revocations =
        revocations::restore(client, cluster.cluster, &report, arguments).await?;

    let (steps, waiting) = mpsc::channel(WAITING_STEPS_MAX);
    let reading = tokio::task::spawn_blocking(move || read(&*folder, report.buckets, &steps));
    let mut restore = Restore::new(client, arguments, cluster.replication, objects);
    let restored = restore.run(waiting).await;
    let Restore { progress, counts, .. } = restore;
    progress.finish();
    restored
        .and(reading.await?)
        .map_err(|error| anyhow!("{error:#}; the restore is unfinished, and can be repeated"))?;
    summarise(&counts, &progress, arguments.dry_run)?;

    if let Some(defect) = defect {
        let verb = if arguments.dry_run { "would be" } else { "was" };
        bail!("only a part of {name} {verb} restored: {defect}");
    }
    if let Some(prefix) = arguments.prefix.as_ref().filter(|_| counts.selected == 0) {
        bail!("no saved key begins with `{}`; check --prefix", output::harmless(prefix));
    }
    ensure!(
        counts.refused_buckets == 0,
        "{} buckets were left out, because their settings were refused; --keep-settings restores \
         their objects",
        counts.refused_buckets
    );
    ensure!(
        failed_revocations == 0,
        "{failed_revocations} revoked certificates are still accepted"
    );
    Ok(ExitCode::from(if counts.refused == 0 { 0 } else { output::FAILED }))
}

fn check_target(arguments: &RestoreArguments) -> anyhow::Result<()> {
    let Some(into) = &arguments.into else { return Ok(()) };
    let [from] = &arguments.buckets[..] else { bail!("--into needs exactly one --bucket") };
    ensure!(
        from.is_typed() == into.is_typed(),
        "{from} cannot go into {into}; both names must begin with @, or neither"
    );
    Ok(())
}

async fn open(arguments: &RestoreArguments) -> anyhow::Result<(Box<dyn Folder>, Report)> {
    let (location, only) = (arguments.location.clone(), arguments.buckets.clone());
    let patience = arguments.patience();
    let checking = tokio::task::spawn_blocking(move || {
        let folder = location.folder(patience)?;
        let mut progress = Progress::new("files checked", None);
        let report = check::check(&*folder, &only, |damage| {
            if let Some(error) = damage {
                progress.problem(&format!("{error:#}"));
            }
            progress.step();
        });
        progress.finish();
        report.map(|report| (folder, report))
    });
    checking.await?.with_context(|| format!("cannot use {} as a backup", arguments.location))
}

/// Reads the parts that the check has found intact, until their end or until the restore stops.
fn read(
    folder: &dyn Folder,
    buckets: BTreeMap<Bucket, SavedBucket>,
    steps: &mpsc::Sender<Step>,
) -> anyhow::Result<()> {
    // A cluster without a majority, or of an older format, can still take all other buckets.
    let mut buckets = Vec::from_iter(buckets);
    buckets.sort_by_key(|(bucket, _)| bucket.is_linearizable());
    for (bucket, SavedBucket { settings, parts }) in buckets {
        let objects = parts.values().map(|part| part.objects(folder).map(Step::Objects));
        for step in [Ok(Step::Bucket(bucket, settings))].into_iter().chain(objects) {
            if steps.blocking_send(step?).is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn summarise(counts: &Counts, progress: &Progress, is_dry_run: bool) -> std::io::Result<()> {
    let Counts { created, replaced, unchanged, expired, refused, .. } = counts;
    if counts.lacking_siblings > 0 {
        output::note(&format!("warning: {} objects lack saved siblings", counts.lacking_siblings));
    }
    let rest = format!("{unchanged} unchanged, {expired} expired");
    if is_dry_run {
        output::note("a dry run does not show whether the cluster refuses objects or settings");
        return output::line(&format!(
            "{created} objects would be created, {replaced} replaced, {rest}"
        ));
    }
    let (seconds, rate) = (progress.elapsed().as_secs_f64(), progress.rate());
    let written = created + replaced;
    output::note(&format!(
        "{written} objects written, {rest}, {refused} refused, in {seconds:.1} s: {rate:.0} objects/s"
    ));
    Ok(())
}
