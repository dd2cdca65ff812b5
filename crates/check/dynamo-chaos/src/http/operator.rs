//! An operator's requests: members and their changes, bucket settings, explanations and metrics.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail, ensure};
use dynamo_types::{Bucket, BucketSettings, ObjectName};
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{Explained, HttpClient, RawAnswer, SeenMember};

/// How often a change is planned if the cluster keeps changing between plan and commit.
const PLANS_MAX: usize = 5;

/// What `/v1/transfers` reports.
#[derive(Debug, Deserialize)]
pub(crate) struct Transfers {
    pub(crate) transfers: Vec<Transfer>,
    settled: u32,
    partitions: u32,
    leaving: Vec<String>,
}

/// One partition on its way, with the ids of both replica sets.
#[derive(Debug, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) stage: String,
    pub(crate) current: Vec<String>,
    pub(crate) next: Vec<String>,
}

/// A planned or committed change of the members.
#[derive(Debug, Deserialize)]
pub struct Plan {
    plan: String,
    /// How many partition copies the cluster has in total.
    pub copies: u32,
    /// How many copies the plan transfers.
    pub copies_moved: u32,
    /// The fewest copies that any balanced plan must transfer.
    pub copies_lower_bound: u32,
    /// The estimated size of all transfers.
    pub bytes: f64,
    /// The transfers, grouped by sender and receiver.
    pub links: Vec<PlannedLink>,
}

/// How many copies one node sends to another, by their ids.
#[derive(Debug, Deserialize)]
pub struct PlannedLink {
    /// The sender's id.
    pub from: String,
    /// The receiver's id.
    pub to: String,
    /// The number of partition copies.
    pub copies: u32,
}

/// The text of `/metrics`.
#[derive(Debug)]
pub struct Metrics(String);

impl Metrics {
    /// Whether the node declares this metric, even without a sample.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains(&format!("# TYPE {name} "))
    }

    /// The sum of a metric's samples; none if it has no sample. An unknown name is an error.
    pub fn sum(&self, name: &str) -> Result<Option<f64>> {
        ensure!(self.has(name), "there is no metric {name}");
        let mut sum = None;
        for (series, value) in self.0.lines().filter_map(|line| line.rsplit_once(' ')) {
            if series.split('{').next() == Some(name) {
                *sum.get_or_insert(0.0) += value.parse::<f64>()?;
            }
        }
        Ok(sum)
    }

    /// The value of one series, which is named with its labels.
    pub fn sample(&self, series: &str) -> Result<f64> {
        let value = self.0.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("there is no series {series}"))?.parse()?)
    }

    /// Like [`Self::sum`], for a metric that must have a sample.
    pub fn total(&self, name: &str) -> Result<f64> {
        self.sum(name)?.with_context(|| format!("{name} has no value"))
    }
}

/// A bucket's profile, reconciliation, quorums, durability and expiry, as the body of a PUT.
pub(crate) fn settings_body(settings: &BucketSettings) -> Value {
    json!({
        "profile": settings.profile.name(),
        "reconciliation": settings.reconciliation.name(),
        "r": settings.r,
        "w": settings.w,
        "durability": settings.durability.name(),
        "expiry_ms": settings.expiry.map(|expiry| expiry.as_millis()),
    })
}

fn successful(answer: &RawAnswer) -> Result<&[u8]> {
    ensure!(answer.status() == StatusCode::OK, "{}: {:?}", answer.status(), answer.body());
    Ok(answer.body())
}

fn parse<T: DeserializeOwned>(answer: &RawAnswer) -> Result<T> {
    Ok(serde_json::from_slice(successful(answer)?)?)
}

impl HttpClient {
    /// Plans changes of the members and commits them.
    pub async fn commit(&self, address: SocketAddr, changes: &Value) -> Result<Plan> {
        let post = async |path, body| self.call(address, Method::POST, path, Some(body)).await;
        for _ in 0..PLANS_MAX {
            let plan = post("/v1/cluster/plan", json!({ "changes": changes })).await?;
            let Plan { plan, .. } =
                parse(&plan).with_context(|| format!("cannot plan {changes}"))?;
            let answer =
                post("/v1/cluster/commit", json!({ "changes": changes, "plan": plan })).await?;
            if answer.status() != StatusCode::CONFLICT {
                return parse(&answer).with_context(|| format!("cannot commit {changes}"));
            }
        }
        bail!("the cluster changed {PLANS_MAX} times between plan and commit of {changes}")
    }

    /// The transfers that a node knows of.
    pub(crate) async fn transfers(&self, address: SocketAddr) -> Result<Transfers> {
        self.get_json(address, "/v1/transfers").await
    }

    /// Fails while a node knows of a transfer or a leave that has not ended.
    pub async fn check_settled(&self, address: SocketAddr) -> Result<()> {
        let Transfers { transfers, settled, partitions, leaving } = self.transfers(address).await?;
        ensure!(
            settled == partitions && transfers.is_empty() && leaving.is_empty(),
            "{settled} of {partitions} partitions are settled; leaving: {leaving:?}; the first \
             transfers: {:?}",
            &transfers[..transfers.len().min(16)]
        );
        Ok(())
    }

    /// The members as a node knows them. Fails unless the node is ready.
    pub(crate) async fn members_if_ready(&self, address: SocketAddr) -> Result<Vec<SeenMember>> {
        self.get_json::<Value>(address, "/readyz").await?;
        self.members(address).await
    }

    /// Fails unless a node is ready, reaches all members, and considers them up.
    pub(crate) async fn check_all_up(&self, address: SocketAddr) -> Result<()> {
        for member in self.members_if_ready(address).await? {
            let is_up = member.reachable && member.liveness == "up";
            ensure!(is_up, "it cannot reach {}, or considers it down", member.node);
        }
        Ok(())
    }

    /// The members as a node knows them, in the order of their ids.
    pub(crate) async fn members(&self, address: SocketAddr) -> Result<Vec<SeenMember>> {
        let mut members: Vec<SeenMember> =
            self.get_field(address, "/v1/cluster", "members").await?;
        members.sort_by_key(|member| member.node);
        Ok(members)
    }

    /// All buckets' settings as a node knows them. Equal settings give equal text.
    pub async fn buckets(&self, address: SocketAddr) -> Result<String> {
        let mut buckets: Vec<Value> = self.get_field(address, "/v1/buckets", "buckets").await?;
        buckets.sort_by_key(ToString::to_string);
        Ok(format!("{buckets:?}"))
    }

    /// Sets a bucket's profile, reconciliation, quorums, durability and expiry.
    pub async fn put_settings(
        &self,
        address: SocketAddr,
        bucket: &Bucket,
        settings: &BucketSettings,
    ) -> Result<()> {
        self.put_bucket(address, bucket, settings_body(settings)).await
    }

    /// Sets a bucket's settings from their JSON.
    pub async fn put_bucket(
        &self,
        address: SocketAddr,
        bucket: &Bucket,
        body: Value,
    ) -> Result<()> {
        let answer =
            self.call(address, Method::PUT, &format!("/v1/buckets/{bucket}"), Some(body)).await?;
        successful(&answer)
            .map(drop)
            .with_context(|| format!("cannot put the settings of {bucket}"))
    }

    /// Creates a secondary index of one field.
    pub async fn create_index(
        &self,
        address: SocketAddr,
        bucket: &Bucket,
        name: &str,
        field: &str,
    ) -> Result<()> {
        let path = format!("/v1/buckets/{bucket}/indexes/{name}");
        let body = serde_json::json!({ "fields": [field] });
        let answer = self.call(address, Method::PUT, &path, Some(body)).await?;
        successful(&answer).map(drop).with_context(|| format!("cannot index {bucket}"))
    }

    /// Runs commands on a typed value, and returns their results.
    pub(crate) async fn update(
        &self,
        address: SocketAddr,
        name: &ObjectName,
        commands: Value,
    ) -> Result<Vec<Value>> {
        let path = format!("/v1/kv/{}/{}", name.bucket, name.key);
        let body = serde_json::json!({ "commands": commands });
        let answer = self.call(address, Method::POST, &path, Some(body)).await?;
        let answer: Value = parse(&answer).with_context(|| path.clone())?;
        Vec::deserialize(&answer["results"]).with_context(|| format!("the results of {path}"))
    }

    /// A cursor at the present end of a bucket's change feed. Fails while a member is missing from the
    /// page, because that member would count as lost in the cursor.
    pub async fn feed_cursor(&self, address: SocketAddr, bucket: &str) -> Result<String> {
        let page: Value = self.get_json(address, &format!("/v1/changes/{bucket}")).await?;
        ensure!(page["missing"] == 0, "{} members are missing", page["missing"]);
        Ok(page["cursor"].as_str().context("the page has no cursor")?.to_owned())
    }

    /// What each replica of an object holds.
    pub async fn explain(&self, address: SocketAddr, name: &ObjectName) -> Result<Explained> {
        self.get_json(address, &format!("/v1/explain/{}/{}", name.bucket, name.key)).await
    }

    /// A node's current metrics.
    pub async fn metrics(&self, address: SocketAddr) -> Result<Metrics> {
        let answer = self.call(address, Method::GET, "/metrics", None).await?;
        Ok(Metrics(String::from_utf8_lossy(successful(&answer)?).into_owned()))
    }

    /// Parses the JSON at a path. Any status other than 200 is an error.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        address: SocketAddr,
        path: &str,
    ) -> Result<T> {
        parse(&self.call(address, Method::GET, path, None).await?).with_context(|| path.to_owned())
    }

    /// Like [`Self::get_json`], for one top-level field of the answer.
    pub async fn get_field<T: DeserializeOwned>(
        &self,
        address: SocketAddr,
        path: &str,
        field: &str,
    ) -> Result<T> {
        let body: Value = self.get_json(address, path).await?;
        T::deserialize(&body[field]).with_context(|| format!("`{field}` of {path}"))
    }

    async fn call(
        &self,
        address: SocketAddr,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<RawAnswer> {
        let body = body.map(|body| body.to_string().into());
        let answer = self.ask((method, address, path), &[], body).await;
        answer.with_context(|| format!("http://{address}{path}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_is_summed_over_its_labels_and_a_misspelt_name_is_an_error() {
        let text = "# TYPE a gauge\na{to=\"x y\"} 1\na{to=\"z\"} 2.5\nab 7\n# TYPE b gauge\n";
        let metrics = Metrics(text.to_owned());
        assert_eq!(metrics.sum("a").unwrap(), Some(3.5));
        assert_eq!(metrics.sum("b").unwrap(), None);
        assert_eq!(metrics.sum("c").unwrap_err().to_string(), "there is no metric c");
    }
}
