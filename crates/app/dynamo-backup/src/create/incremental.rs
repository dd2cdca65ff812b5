//! `backup --incremental`: adds a backup to a series, and prunes the series.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::{clock, reporter};
use dynamo_client::Client;
use tokio::task::spawn_blocking;

use super::{Unfinished, failure, save};
use crate::files::check::Depth;
use crate::files::folder::{Folder, Location};
use crate::files::writer::Saved;
use crate::files::{plan, prune, series};
use crate::options::BackupOptions;
use crate::status;

pub(super) struct Series<'a> {
    pub(super) client: &'a Client,
    pub(super) options: &'a BackupOptions,
    pub(super) metadata: &'a Metadata,
    pub(super) root: Arc<dyn Folder>,
}

impl Series<'_> {
    /// On success, the newest backup has every write that was acknowledged before this call.
    pub(super) async fn update(&self) -> anyhow::Result<()> {
        let majority = self.metadata.cluster.replication.majority();
        if let Some(r) = self.options.r.filter(|r| *r < majority) {
            bail!(
                "-r is {r}, but an incremental backup must read a majority of {majority} replicas; \
                 leave out -r, or back up to another directory without --incremental"
            );
        }
        retry_if_disk_full(|| self.catch_up_or_discard(), || self.prune(Depth::Checksums)).await?;
        self.prune_after_backup().await
    }

    async fn prune_after_backup(&self) -> anyhow::Result<()> {
        let pruned = self.prune(self.options.location.default_depth()).await;
        pruned.map(drop).context("the backup is complete, but --keep cannot remove old backups")
    }

    /// Leaves no unfinished backup on a full disk. Finishing it later would need room for a catch-up
    /// increment too, which is a second copy of every bucket without a change feed.
    async fn catch_up_or_discard(&self) -> anyhow::Result<()> {
        let error = match self.catch_up().await {
            Err(error) if is_disk_full(&error) => error,
            other => return other,
        };
        let error = error.downcast().map_or_else(|error| error, |Unfinished(cause)| cause);
        // The series does not exist if the disk had no room for its directory.
        if matches!(&self.options.location, Location::Directory(path) if path.exists()) {
            let root = Arc::clone(&self.root);
            let discarded = spawn_blocking(move || prune::discard_unfinished(&*root)).await?;
            if let Err(failure) = discarded {
                reporter::note(&format!(
                    "warning: cannot remove the unfinished backup: {failure:#}"
                ));
            }
        }
        Err(error)
    }

    async fn catch_up(&self) -> anyhow::Result<()> {
        // Restarting an interrupted backup would also give current data, but then a large backup
        // that is interrupted regularly would never finish.
        if self.add(self.options.full_every).await?.resumed_from.is_some() {
            // Prune now, because a schedule with a deadline may never let the second backup finish.
            if let Err(error) = self.prune_after_backup().await {
                reporter::note(&format!("warning: {error:#}"));
            }
            status::note("saving the changes since the interrupted run");
            self.add(Duration::MAX).await?;
        }
        Ok(())
    }

    /// Writes the next backup, or finishes an interrupted one.
    async fn add(&self, full_every: Duration) -> anyhow::Result<Saved> {
        let Self { client, options, metadata, root } = self;
        let (shared, id, only) =
            (Arc::clone(root), metadata.cluster.cluster, options.buckets.clone());
        let plan =
            spawn_blocking(move || plan::plan(&*shared, id, &only, full_every, clock::wall()));
        let plan = plan.await?.with_context(|| failure(&options.location))?;
        let folder = series::folder_name(plan.link.number);
        let name = root.name_of(&folder);
        let kind = if plan.link.parent.is_some() { "an increment" } else { "a full backup" };
        status::note(&format!("writing {kind} to {name}"));
        let destination = (root.inside(&folder), name.clone());
        let saved = save(client, options, metadata, destination, Some(&plan)).await?;

        let root = Arc::clone(root);
        let linked = spawn_blocking(move || plan::ensure_still_linked(&*root, &plan.link)).await?;
        linked.with_context(|| format!("cannot rely on {name}"))?;
        Ok(saved)
    }

    /// Returns the number of removed chains.
    async fn prune(&self, depth: Depth) -> anyhow::Result<usize> {
        let Some(keep) = self.options.keep else { return Ok(0) };
        let (root, id) = (Arc::clone(&self.root), self.metadata.cluster.cluster.to_string());
        spawn_blocking(move || prune::prune(&*root, &id, keep, depth, clock::wall())).await?
    }
}

/// A full disk is the only failure that permits pruning, because no backup could succeed otherwise.
async fn retry_if_disk_full(
    mut back_up: impl AsyncFnMut() -> anyhow::Result<()>,
    prune: impl AsyncFnOnce() -> anyhow::Result<usize>,
) -> anyhow::Result<()> {
    let mut error = match back_up().await {
        Err(error) if is_disk_full(&error) => error,
        other => return other,
    };
    if prune().await.with_context(|| format!("{error:#}; pruning failed too"))? > 0 {
        reporter::note("warning: the backup disk was full; removed expired backups, and retrying");
        error = match back_up().await {
            Err(error) if is_disk_full(&error) => error,
            other => return other,
        };
    }
    bail!(
        "{error:#}; a new backup does not fit next to the retained ones; add disk space, or remove \
         backups with `dynamo prune-backups` and a shorter --keep"
    )
}

pub(super) fn is_disk_full(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref().map_or(error, |Unfinished(cause)| cause);
    let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<io::Error>());
    causes.any(|cause| matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn only_a_full_disk_prunes_before_a_success_and_the_backup_is_retried_once() {
        use ErrorKind::{PermissionDenied, QuotaExceeded, StorageFull};
        for (failures, expired, expected) in [
            (&[StorageFull][..], 1, ("backup prune backup", true)),
            (&[QuotaExceeded, QuotaExceeded], 1, ("backup prune backup", false)),
            (&[StorageFull], 0, ("backup prune", false)),
            (&[PermissionDenied], 1, ("backup", false)),
            (&[], 1, ("backup", true)),
        ] {
            let (calls, mut failures) = (RefCell::new(Vec::new()), failures.iter());
            let back_up = async || {
                calls.borrow_mut().push("backup");
                let Some(kind) = failures.next() else { return Ok(()) };
                let cause = anyhow::Error::from(io::Error::from(*kind)).context("cannot write");
                Err(Unfinished(cause).into())
            };
            let prune = async || {
                calls.borrow_mut().push("prune");
                Ok(expired)
            };
            let is_ok = retry_if_disk_full(back_up, prune).await.is_ok();
            assert_eq!((calls.borrow().join(" ").as_str(), is_ok), expected);
        }
    }
}
