//! `backup --incremental`: adds a backup to a series, and prunes the series.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::{clock, reporter};
use dynamo_client::Client;
use tokio::task::spawn_blocking;

use super::copies::Copies;
use super::metrics_file::LastSuccess;
use super::{Unfinished, failure, save};
use crate::files::chain::{self, Scope};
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

/// The backup that a run has added last.
pub(super) struct Added {
    pub(super) number: u64,
    pub(super) copies: Copies,
}

/// The refusal of an empty backup, with the things that are gone.
#[derive(Debug, thiserror::Error)]
#[error(
    "all {0} are gone, and a restore would take this empty backup; restore them, or back up once \
     with --allow-empty"
)]
pub(super) struct Emptied(pub(super) &'static str);

impl Series<'_> {
    /// On success, the newest backup has every write that was acknowledged before this call.
    pub(super) async fn update(&self) -> anyhow::Result<Added> {
        let majority = self.metadata.cluster.replication.majority();
        if let Some(r) = self.options.r.filter(|r| *r < majority) {
            bail!(
                "-r is {r}, but an incremental backup must read a majority of {majority} replicas; \
                 leave out -r, or back up to another directory without --incremental"
            );
        }
        self.ensure_present().await.with_context(|| failure(&self.options.location))?;
        let (number, saved) =
            retry_if_disk_full(|| self.catch_up_or_discard(), || self.prune(Depth::Checksums))
                .await?;
        let interval = if saved.bytes_in_full.is_empty() {
            None
        } else {
            let root = Arc::clone(&self.root);
            let interval = spawn_blocking(move || series::interval(&*root)).await?;
            interval.context("the backup is complete, but the earlier ones cannot be read")?
        };
        let copies = Copies::of(&saved, interval);
        if let Some(warning) = copies.warning(self.options.keep, self.options.full_every) {
            reporter::note(&warning);
        }
        self.prune_after_backup().await?;
        Ok(Added { number, copies })
    }

    /// Fails if the destination lacks backups that it should have. If its disk is not mounted, a new
    /// series would otherwise begin in the directory beneath the mount point.
    async fn ensure_present(&self) -> anyhow::Result<()> {
        let BackupOptions { location, metrics_file, require_series, .. } = self.options;
        let last = metrics_file.as_deref().map(LastSuccess::read).transpose()?.flatten();
        let recorded = metrics_file.as_ref().zip(last.filter(|last| last.is_at(location)));
        if recorded.is_none() && !require_series {
            return Ok(());
        }
        let root = Arc::clone(&self.root);
        let found = spawn_blocking(move || series::last_number(&*root)).await??;
        if let Some((path, last)) = recorded
            && found < Some(last.number.unwrap_or(1))
        {
            bail!(
                "the last successful backup is no longer there; check that its disk is mounted, or \
                 delete {} to continue without that backup",
                path.display()
            );
        }
        ensure!(
            found.is_some(),
            "it holds no series; check the destination, or start a series without --require-series"
        );
        Ok(())
    }

    async fn prune_after_backup(&self) -> anyhow::Result<()> {
        let pruned = self.prune(self.options.location.default_depth()).await;
        pruned.map(drop).context("the backup is complete, but --keep cannot remove old backups")
    }

    /// Leaves no unfinished backup on a full disk. Finishing it later would need room for a catch-up
    /// increment too, which is a second copy of every bucket without a change feed. A refused empty
    /// backup is discarded too, because the next run would finish it.
    async fn catch_up_or_discard(&self) -> anyhow::Result<(u64, Saved)> {
        let error = match self.catch_up().await {
            Err(error) if is_disk_full(&error) || error.is::<Emptied>() => error,
            other => return other,
        };
        let error = error.downcast().map_or_else(|error| error, |Unfinished(cause)| cause);
        // The series does not exist if the disk had no room for its directory.
        if !matches!(&self.options.location, Location::Directory(path) if !path.exists()) {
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

    async fn catch_up(&self) -> anyhow::Result<(u64, Saved)> {
        // Restarting an interrupted backup would also give current data, but then a large backup
        // that is interrupted regularly would never finish.
        let (number, saved) = self.add(self.options.full_every).await?;
        if saved.resumed_from.is_some() {
            // Prune now, because a schedule with a deadline may never let the second backup finish.
            if let Err(error) = self.prune_after_backup().await {
                reporter::note(&format!("warning: {error:#}"));
            }
            status::note("saving the changes since the interrupted run");
            return self.add(Duration::MAX).await;
        }
        Ok((number, saved))
    }

    /// Writes the next backup, or finishes an interrupted one. Returns its number too.
    async fn add(&self, full_every: Duration) -> anyhow::Result<(u64, Saved)> {
        let Self { client, options, metadata, root } = self;
        let (shared, id, only) =
            (Arc::clone(root), metadata.cluster.cluster, options.buckets.clone());
        let plan =
            spawn_blocking(move || plan::plan(&*shared, id, &only, full_every, clock::wall()));
        let plan = plan.await?.with_context(|| failure(&options.location))?;
        let number = plan.link.number;
        let folder = series::folder_name(number);
        let name = root.name_of(&folder);
        let kind = if plan.link.parent.is_some() { "an increment" } else { "a full backup" };
        status::note(&format!("writing {kind} to {name}"));
        let destination = (root.inside(&folder), name.clone());
        let may_be_empty = async || match plan.last.filter(|_| !options.allow_empty) {
            Some(last) => Ok(!self.has_values(last).await?),
            None => Ok(true),
        };
        let saved = save(client, options, metadata, destination, Some(&plan), may_be_empty).await?;

        let root = Arc::clone(root);
        let linked = spawn_blocking(move || plan::ensure_still_linked(&*root, &plan.link)).await?;
        linked.with_context(|| format!("cannot rely on {name}"))?;
        Ok((number, saved))
    }

    /// Whether a backup has values that have not expired, or may have had some before it was damaged.
    async fn has_values(&self, number: u64) -> anyhow::Result<bool> {
        let folder = self.root.inside(&series::folder_name(number));
        let reading = spawn_blocking(move || {
            let chain = chain::check(folder, &[], Depth::Sizes, Scope::Needed, drop)?;
            Ok(chain.defect().is_some() || chain.has_value_at(clock::wall())?)
        });
        reading.await?
    }

    /// Returns the number of removed chains.
    async fn prune(&self, depth: Depth) -> anyhow::Result<usize> {
        let Some(keep) = self.options.keep else { return Ok(0) };
        let (root, id) = (Arc::clone(&self.root), self.metadata.cluster.cluster.to_string());
        spawn_blocking(move || prune::prune(&*root, &id, keep, depth, clock::wall())).await?
    }
}

/// A full disk is the only failure that permits pruning, because no backup could succeed otherwise.
async fn retry_if_disk_full<T>(
    mut back_up: impl AsyncFnMut() -> anyhow::Result<T>,
    prune: impl AsyncFnOnce() -> anyhow::Result<usize>,
) -> anyhow::Result<T> {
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
