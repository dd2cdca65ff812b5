//! Keeps a series from taking a backup of an emptied cluster, which a restore would then choose.

use std::sync::Arc;

use anyhow::bail;
use dynamo_bulk::clock;
use dynamo_client::{Bucket, Client};
use tokio::task::spawn_blocking;

use super::has_keys;
use crate::files::chain::{self, Chain, Scope};
use crate::files::check::Depth;
use crate::files::folder::Folder;
use crate::files::plan::Plan;
use crate::files::series::folder_name;
use crate::options::BackupOptions;

/// The nodes' cache of Lua scripts, which survives `FLUSHALL`. No other listed bucket is internal.
const SCRIPTS_BUCKET: &str = "@redis-scripts";

pub(super) struct EmptyGuard<'a> {
    pub(super) client: &'a Client,
    pub(super) options: &'a BackupOptions,
    pub(super) root: &'a Arc<dyn Folder>,
    pub(super) plan: &'a Plan,
    /// The read quorum of the listings.
    pub(super) r: u8,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "all {gone} are gone, and a restore would take this backup; {remedy}, or back up once with \
     --allow-empty"
)]
pub(super) struct Emptied {
    gone: &'static str,
    remedy: String,
    /// Whether the unfinished backup may have recorded the loss. Otherwise, it is worth salvaging.
    pub(super) is_recorded: bool,
}

impl EmptyGuard<'_> {
    /// Runs before anything is written. `buckets` are those that have objects or settings now.
    pub(super) async fn check_start(&self, buckets: &[Bucket]) -> anyhow::Result<()> {
        if self.options.allow_empty {
            return Ok(());
        }
        let has_buckets = buckets.iter().any(|it| is_data(it, &self.options.buckets));
        if !has_buckets && self.last_has(has_settings_or_values).await? {
            bail!(self.refusal("buckets", false));
        }
        if self.plan.is_interrupted
            && !self.has_data(buckets).await?
            && (self.last_has(has_values).await?
                || self.inspect(self.plan.link.number, has_values).await?)
        {
            bail!(self.refusal("objects", false));
        }
        Ok(())
    }

    /// Runs after the last read, and returns whether any of `buckets` has data. The saved values do
    /// not tell, because they may have been read before the loss.
    pub(super) async fn check_end(&self, buckets: &[Bucket]) -> anyhow::Result<bool> {
        let has_data = self.has_data(buckets).await?;
        if !has_data && !self.options.allow_empty && self.last_has(has_values).await? {
            bail!(self.refusal("objects", true));
        }
        Ok(has_data)
    }

    async fn has_data(&self, buckets: &[Bucket]) -> anyhow::Result<bool> {
        for bucket in buckets {
            if is_data(bucket, &self.options.buckets)
                && has_keys(self.client, bucket, Some(self.r), self.options.patience()).await?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the last finished backup passes `test`, or may have passed it before it was damaged.
    async fn last_has(&self, test: fn(&Chain) -> anyhow::Result<bool>) -> anyhow::Result<bool> {
        let Some(last) = self.plan.last else { return Ok(false) };
        self.inspect(last, move |chain| Ok(chain.defect().is_some() || test(chain)?)).await
    }

    /// Applies `test` to the data buckets of a backup.
    async fn inspect(
        &self,
        number: u64,
        test: impl FnOnce(&Chain) -> anyhow::Result<bool> + Send + 'static,
    ) -> anyhow::Result<bool> {
        let (folder, only) = (self.root.inside(&folder_name(number)), self.options.buckets.clone());
        let reading = spawn_blocking(move || {
            let mut chain = chain::check(folder, &[], Depth::Sizes, Scope::Needed, drop)?;
            chain.buckets.retain(|bucket, _| is_data(bucket, &only));
            test(&chain)
        });
        reading.await?
    }

    fn refusal(&self, gone: &'static str, is_recorded: bool) -> Emptied {
        let name = |number| self.root.name_of(&folder_name(number));
        let remedy = match self.plan.last {
            Some(last) => format!("restore them from the last finished backup, {}", name(last)),
            None => format!("restore what {} has with --salvage", name(self.plan.link.number)),
        };
        Emptied { gone, remedy, is_recorded }
    }
}

/// Scripts count as data only in a series that selects nothing else.
fn is_data(bucket: &Bucket, only: &[Bucket]) -> bool {
    bucket.as_str() != SCRIPTS_BUCKET || only == std::slice::from_ref(bucket)
}

fn has_values(chain: &Chain) -> anyhow::Result<bool> {
    chain.has_value_at(clock::wall())
}

/// A bucket without settings vanishes when its values expire, but settings never expire.
fn has_settings_or_values(chain: &Chain) -> anyhow::Result<bool> {
    let mut headings = chain.buckets.values().map(|saved| &saved.heading);
    Ok(headings.any(|it| it.settings.is_some() || it.changes_ms.is_some()) || has_values(chain)?)
}
