//! Runs the backup commands of the last release, which cannot see grouped buckets.

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_types::Bucket;
use serde_json::json;

use super::{ALL_REPLICAS, COMMAND_WITHIN, Upgrade};
use crate::calls::{Key, Operation};

const GROUPED: &str = "+upgrade";

impl Upgrade<'_> {
    /// Creates a grouped bucket. The old command must then fail to back up the cluster, and to read a
    /// backup of that bucket.
    pub(super) async fn old_command_omits_no_group_silently(&self) -> Result<()> {
        let (cluster, node) = (&self.run.cluster, HostIndex(0));
        let (bucket, settings) = (Bucket::parse(GROUPED)?, json!({ "expiry_ms": 86_400_000 }));
        self.run.http.put_bucket(cluster.address(node)?, &bucket, settings).await?;
        let mut caller = self.run.patient_caller(ALL_REPLICAS);
        caller.call(node, &Key::object(GROUPED, "key"), Operation::Put(1)).await?;

        let [old, new] =
            ["old-backup", "new-backup"].map(|name| cluster.data(node).with_file_name(name));
        let (old, new) = old.to_str().zip(new.to_str()).context("the path is not UTF-8")?;
        let back_up = ["backup", new, "--bucket", GROUPED];
        cluster.run_command(&self.run.options.dynamo(), node, &back_up, COMMAND_WITHIN).await?;
        for (words, reason) in [
            (&["backup", old][..], "too old to see grouped buckets"),
            (&["restore", new], "a later release made the backup"),
        ] {
            let ran = cluster.run_command(&self.old_command, node, words, COMMAND_WITHIN).await;
            let Err(error) = ran else { bail!("the old `dynamo {}` omits {GROUPED}", words[0]) };
            ensure!(format!("{error:#}").contains(reason), "expected `{reason}`, but {error:#}");
        }
        self.run
            .journal
            .note("the last release neither saves nor restores without grouped buckets");
        Ok(())
    }
}
