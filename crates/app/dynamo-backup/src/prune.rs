//! `prune-backups`: applies `--keep` to a series without taking a backup.

use anyhow::Context as _;
use dynamo_bulk::retries::LONG_PATIENCE;
use dynamo_bulk::{clock, reporter};

use crate::files::{prune, series};
use crate::options::PruneOptions;
use crate::status;

/// Removes the expired chains of a series. A dry run reports each backup as a result line instead.
///
/// # Errors
/// The location holds no series, or a backup cannot be read or removed.
pub async fn prune(options: &PruneOptions) -> anyhow::Result<()> {
    status::set_quiet(options.quiet);
    let owned = options.clone();
    let pruned = tokio::task::spawn_blocking(move || prune_series(&owned)).await?;
    pruned.with_context(|| format!("cannot prune {}", options.location))?;
    Ok(())
}

fn prune_series(options: &PruneOptions) -> anyhow::Result<()> {
    let root = &*options.location.folder(options.timeout.unwrap_or(LONG_PATIENCE))?;
    let cluster = series::cluster(root)?
        .context("it holds no backup series; specify the directory of `backup --incremental`")?;
    let (keep, depth) = (options.keep, options.location.default_depth());
    let chains = if options.dry_run {
        let chains = prune::expired(root, &cluster, keep, depth, clock::wall())?.chains;
        for number in chains.iter().flat_map(|chain| &chain.numbers) {
            reporter::result(&format!("would remove {}", series::folder_name(*number)))?;
        }
        chains.len()
    } else {
        prune::prune(root, &cluster, keep, depth, clock::wall())?.chains.len()
    };
    if chains == 0 {
        status::note("nothing to remove");
    }
    Ok(())
}
