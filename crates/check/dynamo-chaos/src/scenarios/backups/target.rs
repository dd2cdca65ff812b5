//! The cluster into which backups are restored.
//!
//! It has the same N as the source, so a restore must preserve `r` and `w`. A restore neither deletes
//! keys nor disables change feeds, so the cluster is cleared after each one.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use dynamo_types::Bucket;
use futures_util::future::try_join_all;
use serde_json::json;

use super::STEP_WITHIN;
use super::contents::{self, BUCKETS, retry};
use super::history::{Contents, Item};
use crate::calls::object;
use crate::cluster::{Cluster, PARTITIONS, REPLICATION};
use crate::http::{Change, HttpClient};
use crate::scenario::RunOptions;

#[derive(Debug)]
pub(super) struct Target {
    pub(super) cluster: Cluster,
    dynamo: PathBuf,
    http: HttpClient,
}

impl Target {
    pub(super) async fn start(options: &RunOptions) -> Result<Self> {
        let program = options.node_program();
        let (directory, count) = (options.directory.join("target"), (REPLICATION, REPLICATION));
        let mut cluster = Cluster::create_direct(&program, &directory, count, PARTITIONS)?;
        let (nodes, http) = (cluster.members(), HttpClient::default());
        cluster.start(&nodes).await?;
        let reaches_all = async |address| http.check_all_up(address).await;
        cluster.wait_for_each(&nodes, STEP_WITHIN, reaches_all).await?;
        Ok(Self { cluster, dynamo: options.dynamo(), http })
    }

    /// Restores a backup or a series, and returns everything that the restore has written.
    pub(super) async fn restore(&self, backup: &Path) -> Result<Contents> {
        let backup = backup.to_str().context("a path must be UTF-8")?;
        self.cluster.operate(&self.dynamo, &["restore", backup], STEP_WITHIN).await?;
        let restored = contents::read_all(&self.http, &self.cluster).await?;
        self.clear(&restored).await.context("cannot clear the target cluster")?;
        Ok(restored)
    }

    async fn clear(&self, restored: &Contents) -> Result<()> {
        let Self { cluster, http, .. } = self;
        let nodes = cluster.members();
        let address = cluster.address(nodes[0])?;
        let present = restored.iter().filter_map(|(item, state)| match item {
            Item::Object(bucket, key) if *state != json!([]) => Some((*bucket, *key)),
            Item::Object(..) | Item::Settings(_) => None,
        });
        let deletes = present.map(async |(bucket, key)| {
            let name = object(bucket, key);
            retry(cluster, async || {
                let contexts = [contents::get(http, address, &name, REPLICATION).await?.context];
                let query = contents::write_query(REPLICATION);
                let delete = Change { contexts: &contexts, query, ..Change::new(&name, None) };
                http.must_store(address, &delete).await
            })
            .await
        });
        try_join_all(deletes).await?;
        for name in BUCKETS {
            let (bucket, unset) = (Bucket::new(name)?, json!({ "sla": null, "changes_ms": null }));
            retry(cluster, async || http.put_bucket(address, &bucket, unset.clone()).await).await?;
            let held = contents::agreed_settings(http, cluster, &nodes, name).await?;
            ensure!(held["sla"].is_null(), "{name} still has the settings {held}");
        }
        Ok(())
    }
}
