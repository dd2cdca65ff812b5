//! `prune-backups`: applies `--keep` to a series without taking a backup.

use std::process::ExitCode;

use anyhow::Context as _;
use dynamo_bulk::retries::LONG_PATIENCE;

use crate::arguments::PruneBackupsArguments;
use crate::backup::{prune, series, status};
use crate::{clock, output};

pub(super) async fn run(arguments: &PruneBackupsArguments) -> anyhow::Result<ExitCode> {
    status::set_quiet(arguments.quiet);
    arguments.keep.warn_if_ambiguous("--keep");
    let owned = arguments.clone();
    let pruned = tokio::task::spawn_blocking(move || prune_series(&owned)).await?;
    pruned.with_context(|| format!("cannot prune {}", arguments.location))?;
    Ok(ExitCode::SUCCESS)
}

fn prune_series(arguments: &PruneBackupsArguments) -> anyhow::Result<()> {
    let root = &*arguments.location.folder(arguments.timeout.unwrap_or(LONG_PATIENCE))?;
    let cluster = series::cluster(root)?
        .context("it holds no backup series; specify the directory of `backup --incremental`")?;
    let (keep, depth) = (arguments.keep.duration, arguments.location.default_depth());
    let chains = if arguments.dry_run {
        let chains = prune::expired(root, &cluster, keep, depth, clock::wall())?;
        for number in chains.iter().flat_map(|chain| &chain.numbers) {
            output::line(&format!("would remove {}", series::folder_name(*number)))?;
        }
        chains.len()
    } else {
        prune::prune(root, &cluster, keep, depth, clock::wall())?
    };
    if chains == 0 {
        status::note("nothing to remove");
    }
    Ok(())
}
