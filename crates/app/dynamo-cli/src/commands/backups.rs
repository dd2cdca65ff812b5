//! `backup`, `restore`, `backups` and `prune-backups`, which `dynamo-backup` carries out.

use std::ffi::OsString;
use std::process::ExitCode;

use dynamo_backup::{BackupOptions, Location, PruneOptions, RestoreOptions, Summary};
use dynamo_client::Client;
use indicatif::HumanBytes;

use crate::arguments::{
    BackupArguments, BackupsArguments, PruneBackupsArguments, RestoreArguments,
};
use crate::output;

/// The steps of `backup` that must run even if the cluster is unreachable.
pub(super) fn prepare(arguments: &BackupArguments) -> anyhow::Result<()> {
    arguments.full_every.warn_if_ambiguous("--full-every");
    if let Some(keep) = arguments.keep {
        keep.warn_if_ambiguous("--keep");
    }
    dynamo_backup::prepare_backup(&backup_options(arguments))
}

/// Creates the missing metrics file of a `backup` whose command line was rejected, so that a schedule
/// with a mistake in its options raises the alert.
pub(crate) fn record_usage_error(words: impl Iterator<Item = OsString>) {
    let words = Vec::from_iter(words.skip_while(|word| word != "backup"));
    let word = |index: usize| words.get(index)?.to_str();
    let file =
        (0..words.len()).find_map(|index| match word(index)?.strip_prefix("--metrics-file")? {
            "" => word(index + 1),
            rest => rest.strip_prefix('='),
        });
    let Some(file) = file.filter(|file| !file.is_empty() && !file.starts_with('-')) else { return };
    // A rejected URL may hold a password.
    let location = word(1).filter(|it| !it.starts_with('-')).map(|it| Location::parse(it.into()));
    let destination = location.and_then(Result::ok).map(|it| it.to_string()).unwrap_or_default();
    if let Err(error) = dynamo_backup::initialize_metrics_file(file.as_ref(), &destination) {
        output::note(&format!("warning: {error:#}"));
    }
}

pub(super) async fn backup(
    client: &Client,
    arguments: &BackupArguments,
) -> anyhow::Result<ExitCode> {
    dynamo_backup::backup(client, backup_options(arguments)).await?;
    Ok(ExitCode::SUCCESS)
}

fn backup_options(arguments: &BackupArguments) -> BackupOptions {
    BackupOptions {
        location: arguments.location.clone(),
        buckets: arguments.buckets.clone(),
        incremental: arguments.incremental,
        full_every: arguments.full_every.duration,
        keep: arguments.keep.map(|keep| keep.duration),
        allow_empty: arguments.allow_empty,
        require_series: arguments.require_series,
        check_environment: arguments.check_environment.clone(),
        quiet: arguments.quiet,
        metrics_file: arguments.metrics_file.clone(),
        concurrency: arguments.concurrency,
        r: arguments.read.r,
        timeout: arguments.read.timeout,
    }
}

pub(super) async fn restore(
    client: &Client,
    arguments: &RestoreArguments,
) -> anyhow::Result<ExitCode> {
    let refused = dynamo_backup::restore(client, &restore_options(arguments)).await?;
    Ok(ExitCode::from(if refused == 0 { 0 } else { output::FAILED }))
}

/// `restore --check`.
pub(super) async fn check(arguments: &RestoreArguments) -> anyhow::Result<ExitCode> {
    dynamo_backup::check(&restore_options(arguments)).await?;
    Ok(ExitCode::SUCCESS)
}

fn restore_options(arguments: &RestoreArguments) -> RestoreOptions {
    RestoreOptions {
        location: arguments.location.clone(),
        buckets: arguments.buckets.clone(),
        prefix: arguments.prefix.clone(),
        missing: arguments.missing,
        into: arguments.into.clone(),
        dry_run: arguments.dry_run,
        check: arguments.check,
        check_first: arguments.check_first,
        salvage: arguments.salvage,
        keep_settings: arguments.keep_settings,
        resume: arguments.resume.clone(),
        w: arguments.w,
        concurrency: arguments.concurrency,
        timeout: arguments.timeout,
    }
}

pub(super) async fn prune(arguments: &PruneBackupsArguments) -> anyhow::Result<ExitCode> {
    arguments.keep.warn_if_ambiguous("--keep");
    let options = PruneOptions {
        location: arguments.location.clone(),
        keep: arguments.keep.duration,
        dry_run: arguments.dry_run,
        quiet: arguments.quiet,
        timeout: arguments.timeout,
    };
    dynamo_backup::prune(&options).await?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn list(arguments: &BackupsArguments) -> anyhow::Result<ExitCode> {
    let rows = dynamo_backup::list(&arguments.location, arguments.timeout).await?;
    let damaged = rows.iter().filter(|row| row.damage.is_some()).count();
    if arguments.json {
        rows.iter().try_for_each(output::json)?;
    } else {
        let head = ["backup", "kind", "state", "began", "objects", "size"];
        output::table(&head, &Vec::from_iter(rows.into_iter().map(cells)))?;
    }
    if damaged > 0 {
        output::note(&format!(
            "warning: damage affects {}; `dynamo restore --check` shows the details",
            output::counted(damaged, "backup")
        ));
    }
    Ok(ExitCode::SUCCESS)
}

fn cells(row: Summary) -> Vec<String> {
    vec![
        row.backup,
        row.kind.unwrap_or("-").to_owned(),
        row.state.to_owned(),
        row.began.unwrap_or_else(|| "-".to_owned()),
        row.objects.to_string(),
        HumanBytes(row.bytes).to_string(),
    ]
}
