//! Reads the scenario's objects and bucket settings over HTTP, in a form that two clusters can share.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_checker::history::HostIndex;
use dynamo_types::ObjectName;
use futures_util::future::try_join_all;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::STEP_WITHIN;
use super::history::{Contents, Item};
use crate::calls::object;
use crate::clock;
use crate::cluster::{Cluster, REPLICATION};
use crate::http::{HttpClient, Query};

/// Has siblings, and a change feed that no settings change invalidates.
pub(super) const CARTS: &str = "carts";
/// Has a change feed, and switches between siblings and last-write-wins.
pub(super) const SESSIONS: &str = "sessions";
/// Its change feed is enabled and disabled.
pub(super) const NOTES: &str = "notes";
pub(super) const BUCKETS: [&str; 3] = [CARTS, SESSIONS, NOTES];
/// The keys per bucket. There are few, because every restore writes and reads all of them.
pub(super) const KEYS: usize = 12;

/// The request timeout: long enough for a busy machine, and below that of the HTTP client.
const TIMEOUT_MS: u32 = 8000;
const RETRY_EVERY: Duration = Duration::from_millis(50);

/// The result of a get.
#[derive(Debug)]
pub(super) struct Object {
    /// The value, content type and expiry time of each sibling, sorted by value.
    pub(super) siblings: Vec<Value>,
    pub(super) context: String,
}

/// The options of a write that must reach this many replicas.
pub(super) fn write_query(copies: u8) -> Query {
    Query { r: None, w: Some(copies), strict: true, timeout_ms: Some(TIMEOUT_MS) }
}

/// Retries a step until it succeeds or times out.
pub(super) async fn retry<T>(
    cluster: &Cluster,
    attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    cluster.retry(clock::now() + STEP_WITHIN, RETRY_EVERY, attempt).await
}

/// Reads an object from `r` replicas.
pub(super) async fn get(
    http: &HttpClient,
    address: SocketAddr,
    name: &ObjectName,
    r: u8,
) -> Result<Object> {
    let path = crate::http::object_path(name);
    let path = format!("{path}?r={r}&quorum=strict&timeout_ms={TIMEOUT_MS}");
    let answer = http.get_path(address, &path).await.with_context(|| path.clone())?;
    let header = |name: &str| answer.headers().get(name).map(|value| value.to_str()).transpose();
    let mut siblings = Vec::new();
    match answer.status() {
        StatusCode::NOT_FOUND => {}
        StatusCode::OK => {
            let (content_type, expiry) = (header("content-type")?, header("dynamo-expires-at")?);
            siblings.push(sibling(answer.body(), content_type, expiry));
        }
        StatusCode::MULTIPLE_CHOICES => {
            let body: Value = serde_json::from_slice(answer.body())?;
            for it in body["siblings"].as_array().context("a 300 response has no siblings")? {
                let value = STANDARD.decode(it["value"].as_str().context("no sibling value")?)?;
                let [content_type, expiry] =
                    ["content_type", "expires_at"].map(|at| it[at].as_str());
                siblings.push(sibling(&value, content_type, expiry));
            }
        }
        status => bail!("GET {path} returned {status}: {:?}", answer.body()),
    }
    siblings.sort_by_key(|sibling| sibling["value"].to_string());
    let context = header("dynamo-context")?.context("a response has no context")?.to_owned();
    Ok(Object { siblings, context })
}

fn sibling(value: &[u8], content_type: Option<&str>, expires_at: Option<&str>) -> Value {
    json!({ "value": String::from_utf8_lossy(value), "type": content_type, "expires": expires_at })
}

/// Waits until these nodes report the same settings for a bucket. Returns them without the version,
/// which a restore does not preserve.
pub(super) async fn agreed_settings(
    http: &HttpClient,
    cluster: &Cluster,
    nodes: &[HostIndex],
    bucket: &str,
) -> Result<Value> {
    let path = format!("/v1/buckets/{bucket}");
    let agreed = retry(cluster, async || {
        let mut all: Vec<Value> = Vec::new();
        for node in nodes {
            all.push(http.get_json(cluster.address(*node)?, &path).await?);
        }
        all.dedup();
        ensure!(all.len() == 1, "the nodes disagree about the settings of {bucket}: {all:?}");
        Ok(all.remove(0))
    });
    let mut settings = agreed.await?;
    settings.as_object_mut().context("bucket settings must be a JSON object")?.remove("version");
    Ok(settings)
}

/// Reads all settings and objects from every replica. The cluster must be healthy.
pub(super) async fn read_all(http: &HttpClient, cluster: &Cluster) -> Result<Contents> {
    let (nodes, mut contents) = (cluster.members(), Contents::new());
    let address = cluster.address(nodes[0])?;
    for bucket in BUCKETS {
        let settings = agreed_settings(http, cluster, &nodes, bucket).await?;
        contents.insert(Item::Settings(bucket), settings);
        let reads = (0..KEYS).map(async |key| {
            let name = object(bucket, key);
            let object = retry(cluster, async || get(http, address, &name, REPLICATION).await);
            anyhow::Ok((Item::Object(bucket, key), Value::from(object.await?.siblings)))
        });
        contents.extend(try_join_all(reads).await?);
    }
    Ok(contents)
}
