//! Changes of bucket settings that all nodes must know before a run goes on.

use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_types::Bucket;
use serde_json::Value;

use super::Cluster;
use crate::http::HttpClient;

/// How long nodes may take to learn of new settings.
pub const SETTINGS_WITHIN: Duration = Duration::from_secs(30);

impl Cluster {
    /// Puts a bucket's settings, and waits until all running nodes report each of these fields.
    pub async fn configure(&self, bucket: &str, settings: Value, within: Duration) -> Result<()> {
        let (http, running) = (HttpClient::default(), self.running());
        let (name, path) = (Bucket::parse(bucket.to_owned())?, format!("/v1/buckets/{bucket}"));
        http.put_bucket(self.address(running[0])?, &name, settings.clone()).await?;
        let has_them = async |address| {
            let known: Value = http.get_json(address, &path).await?;
            let mut fields = settings.as_object().into_iter().flatten();
            let are_equal = fields.all(|(field, value)| known[field] == *value);
            ensure!(are_equal, "its settings of {bucket} are {known}");
            Ok(())
        };
        self.wait_for_each(&running, within, has_them).await
    }
}
