//! The requests of the life `mixed`: each step sends one of every kind, over all three protocols.
//!
//! Every step makes new keys and index terms, which expire or are deleted. A step can be repeated, so it may run
//! during a fault. Other checks judge the replies; here they must only report success.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dynamo_chaos::calls::object;
use dynamo_chaos::cluster::Cluster;
use dynamo_chaos::http::HttpClient;
use dynamo_checker::history::HostIndex;
use dynamo_client::Client;
use dynamo_testbed::redis::{Connection, line};
use dynamo_types::Bucket;
use serde_json::{Value, json};

use super::load::PATIENCE;

/// A key that does not expire is deleted after this many steps.
const LIVING_STEPS: u64 = 16;
/// The index `passing` is created or dropped at this interval.
const INDEX_STEPS: u64 = 32;

/// The method, the path and the body. `NEW` and `OLD` are the numbers of this step and of an earlier one, `VALUE` is a
/// JSON object in base64, and `CURSOR` is the last cursor that a response had.
#[rustfmt::skip]
const HTTP: &[(&str, &str, &str)] = &[
    ("GET", "/v1/changes/users", ""),
    ("PUT", "/v1/kv/users/NEW", r#"{"n":NEW,"tags":["NEW","all"]}"#),
    ("GET", "/v1/changes/users?cursor=CURSOR&wait_ms=10", ""),
    ("POST", "/v1/write/users", r#"{"operations":[{"op":"put","key":"hot","value":"VALUE"},{"op":"delete","key":"OLD"}]}"#),
    ("POST", "/v1/get/users", r#"{"keys":["NEW","OLD","hot"]}"#),
    ("GET", "/v1/kv/users?limit=10", ""),
    ("GET", "/v1/kv/users?order=desc&limit=10&values=true", ""),
    ("POST", "/v1/query/users/tags", r#"{"equal":["all"],"limit":10}"#),
    ("PUT", "/v1/kv/+carts/NEW/item?expiry_ms=5000", "VALUE"),
    ("GET", "/v1/kv/+carts?order=asc&prefix=NEW/", ""),
    ("PUT", "/v1/kv/:locks/NEW?expiry_ms=5000", "held"),
    ("PATCH", "/v1/kv/:locks/NEW?expiry_ms=6000", ""),
    ("POST", "/v1/commit/:+orders", r#"{"operations":[{"op":"put","key":"a/NEW","value":"VALUE"},{"op":"delete","key":"a/OLD"}]}"#),
    ("POST", "/v1/get/:+orders?snapshot=true", r#"{"keys":["a/NEW","a/OLD"]}"#),
    ("POST", "/v1/query/:+orders/tags", r#"{"order":"desc","limit":10}"#),
    ("POST", "/v1/kv/@rates/NEW", r#"{"commands":[{"op":"increment"},{"op":"expire","expiry_ms":5000}]}"#),
    ("GET", "/v1/explain/users/hot", ""),
    ("GET", "/v1/overview", ""),
    ("GET", "/v1/activity", ""),
];

const REDIS: &[&str] = &[
    "SET session:NEW VALUE PX 5000",
    "INCR visits",
    "HSET hash NEW VALUE",
    "HDEL hash OLD",
    "ZADD ranks NEW NEW",
    "ZREM ranks OLD",
    "EVAL return(redis.call('ZCARD',KEYS[1])+NEW) 1 ranks",
    "SCAN 0",
    "SELECT 100",
    "SET lock:NEW held NX PX 5000",
];

/// Creates the buckets and their lasting indexes, and connects the native client.
pub(super) async fn prepare(
    http: &HttpClient,
    cluster: &Cluster,
    at: SocketAddr,
) -> Result<Client> {
    let sla = json!({"percentile": 99, "within_ms": 1000});
    let settings = json!({"profile": "timestamp", "changes_ms": 10_000, "sla": sla});
    http.put_bucket(at, &Bucket::new("users")?, settings).await?;
    let client = Client::connect(cluster.client_config()?).await?;
    for bucket in [Bucket::new("users")?, Bucket::parse(":+orders")?] {
        http.create_index(at, &bucket, "tags", "tags[]").await?;
        client.wait_for_index(&bucket, "tags").await?;
    }
    Ok(client)
}

/// Returns the number of requests.
pub(super) async fn step(
    (http, client): (&HttpClient, &Client),
    (cluster, node): (&Cluster, HostIndex),
    step: u64,
) -> Result<u64> {
    let (new, old) = ((step + LIVING_STEPS).to_string(), step.to_string());
    let value = STANDARD.encode(json!({"tags": [new]}).to_string());
    let fill = |text: &str| text.replace("NEW", &new).replace("OLD", &old).replace("VALUE", &value);
    let passing = step.is_multiple_of(INDEX_STEPS).then_some(match step / INDEX_STEPS % 2 {
        0 => ("PUT", "/v1/buckets/users/indexes/passing", r#"{"fields":["n"]}"#),
        _ => ("DELETE", "/v1/buckets/users/indexes/passing", ""),
    });
    let mut cursor = String::new();
    for (method, path, body) in HTTP.iter().chain(&passing) {
        let path = fill(path).replace("CURSOR", &cursor);
        let answer = http.must_send(cluster.address(node)?, method, &path, fill(body)).await?;
        if let Ok(Value::String(next)) =
            serde_json::from_slice(&answer).map(|it: Value| it["cursor"].clone())
        {
            cursor = next;
        }
    }
    let address = cluster.redis().get(node).context("the node does not listen for Redis")?;
    let commands = Vec::from_iter(REDIS.iter().map(|command| line(fill(command))));
    for reply in Connection::open(address, PATIENCE).await?.pipeline(&commands).await? {
        reply.extract_error()?;
    }
    let name = object("users", step % LIVING_STEPS + (1 << 60));
    client.put(&name.bucket, &name.key, format!(r#"{{"tags":[{new}]}}"#)).await?;
    client.get(&name.bucket, &name.key).await?;
    Ok((HTTP.len() + passing.iter().len() + REDIS.len() + 2) as u64)
}
