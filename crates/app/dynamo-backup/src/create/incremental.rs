//! `backup --incremental`: adds a backup to a series, and prunes the series.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::{clock, reporter};
use dynamo_client::Client;
use tokio::task::spawn_blocking;

use super::copies::Copies;
use super::empty_guard::{Emptied, EmptyGuard};
use super::metrics_file::LastSuccess;
use super::{Unfinished, failure, save};
use crate::files::check::Depth;
use crate::files::folder::{Folder, Location};
use crate::files::prune::{self, DamagedChain, Expired};
use crate::files::writer::Saved;
use crate::files::{plan, series};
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
        let back_up = async || self.discard_if_refused(self.catch_up().await).await;
        let prune = async || Ok(self.prune(Depth::Checksums).await?.chains.len());
        let (number, saved) = retry_if_disk_full(back_up, prune).await?;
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
        if let Some(damaged) = self.prune_after_backup(number).await? {
            return Err(self.replace_chain(damaged).await);
        }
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

    /// Returns the chain of the new backup `number` if pruning has found it damaged.
    async fn prune_after_backup(&self, number: u64) -> anyhow::Result<Option<DamagedChain>> {
        let pruned = self.prune(self.options.location.default_depth()).await;
        let pruned =
            pruned.context("the backup is complete, but --keep cannot remove old backups")?;
        Ok(pruned.damaged.filter(|chain| chain.last >= number))
    }

    /// Writes a full backup now, because a later run checks only sizes before it extends a chain.
    /// The run fails even if that succeeds, because the damaged chain's backups are lost.
    async fn replace_chain(&self, DamagedChain { last, damage }: DamagedChain) -> anyhow::Error {
        let name = |number| self.root.name_of(&series::folder_name(number));
        let outcome = match self.discard_if_refused(self.add(Duration::ZERO).await).await {
            Ok((number, _)) => format!("a new chain has begun with {}", name(number)),
            Err(error) => format!("the full backup that replaces it has failed too: {error:#}"),
        };
        anyhow!("the chain of {} is damaged: {damage}; {outcome}", name(last))
    }

    /// Leaves no unfinished backup on a full disk. Finishing it later would need room for a catch-up
    /// increment too, which is a second copy of every bucket without a change feed. A refused empty
    /// backup is discarded too, because the next run would finish it.
    async fn discard_if_refused<T>(&self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        let is_recorded = |emptied: &Emptied| emptied.is_recorded;
        let error = match result {
            Err(error) if is_disk_full(&error) || error.downcast_ref().is_some_and(is_recorded) => {
                error
            }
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
            match self.prune_after_backup(number).await {
                Ok(None) => {}
                Ok(Some(damaged)) => return Err(self.replace_chain(damaged).await),
                Err(error) => reporter::note(&format!("warning: {error:#}")),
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
        let r = options.r.unwrap_or(metadata.cluster.replication.majority());
        let guard = EmptyGuard { client, options, root, plan: &plan, r };
        let saved = save(client, options, metadata, destination, Some(&guard)).await?;

        let root = Arc::clone(root);
        let linked = spawn_blocking(move || plan::ensure_still_linked(&*root, &plan.link)).await?;
        linked.with_context(|| format!("cannot rely on {name}"))?;
        Ok((number, saved))
    }

    async fn prune(&self, depth: Depth) -> anyhow::Result<Expired> {
        let Some(keep) = self.options.keep else { return Ok(Expired::default()) };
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
