//! A client of the nodes' HTTP interface, written like any other client.

mod explain;
mod members;
mod operations;
mod operator;
mod transactions;

use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use anyhow::bail;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dynamo_messages::Receipt;
use dynamo_testbed::http::{HttpAccess, Sender};
use dynamo_types::{ActorId, Bucket, ObjectName, WallTime};
use dynamo_versioning::Dot;
use hyper::{Method, Request, Response, StatusCode};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use tokio::time::timeout;

use crate::calls::Failure;
use crate::cluster::REPLICATION;
pub use explain::{Explained, ExplainedReplica, ExplainedSibling};
pub use members::SeenMember;
pub use operations::Options;
pub(crate) use operator::settings_body;
pub use operator::{Metrics, Plan, PlannedLink};

/// How long a client waits for one answer, unless it is told otherwise.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
const CONTEXT: &str = "dynamo-context";
const RECEIPT: &str = "dynamo-receipt";
const ATTEMPT: &str = "dynamo-attempt";
const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Sends each request once: the session decides about retries, because it counts the attempts.
/// A problem is an [`Answer`]. A [`Failure`] means that there was no connection, or no answer.
#[derive(Debug, Clone)]
pub struct HttpClient {
    sender: Sender,
    /// How long to wait for one answer.
    pub(crate) patience: Duration,
}

/// One value of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownValue {
    /// Its bytes.
    pub bytes: Bytes,
    /// The version's dot and when it was written. Answers with a single value do not have these.
    pub version: Option<(Dot, WallTime)>,
}

/// A node's answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// An object's values and context.
    Object(Vec<ShownValue>, String),
    /// The context and receipt of a stored put or delete.
    Stored(String, Receipt),
    /// The keys of a page.
    Page(Vec<String>),
    /// A problem, named by the last part of its type.
    Problem(String),
    /// An answer that the interface's documentation does not allow.
    Odd(String),
}

impl Answer {
    /// Classifies an answer that is not the one that its request hoped for.
    pub(crate) fn into_failure(self) -> Failure {
        if let Self::Problem(kind) = self { Failure::of_problem(kind) } else { Failure::odd(self) }
    }
}

/// Options of a request that override the bucket's settings.
#[derive(Debug, Clone, Copy, Default)]
pub struct Query {
    /// Overrides the bucket's r.
    pub r: Option<u8>,
    /// Overrides the bucket's w.
    pub w: Option<u8>,
    /// Whether only replicas count, and no fallbacks.
    pub strict: bool,
    /// The time after which the node gives up, in milliseconds.
    pub timeout_ms: Option<u32>,
}

impl Query {
    /// A read of all replicas.
    pub(crate) const ALL_REPLICAS: Self =
        Self { r: Some(REPLICATION), w: None, strict: true, timeout_ms: None };

    fn text(&self) -> String {
        let mut parts = Vec::new();
        parts.extend(self.r.map(|r| format!("r={r}")));
        parts.extend(self.w.map(|w| format!("w={w}")));
        parts.extend(self.strict.then(|| "quorum=strict".to_owned()));
        parts.extend(self.timeout_ms.map(|ms| format!("timeout_ms={ms}")));
        if parts.is_empty() { String::new() } else { format!("?{}", parts.join("&")) }
    }
}

/// A put or delete.
#[derive(Debug, Clone)]
pub struct Change<'a> {
    /// The object's name.
    pub name: &'a ObjectName,
    /// The value; none for a delete.
    pub value: Option<Bytes>,
    /// The contexts of the versions that the change replaces.
    pub contexts: &'a [String],
    /// The idempotency key, which is the same in all attempts.
    pub idempotency_key: Option<&'a str>,
    /// The number of this attempt, from 1, if the client tells it.
    pub attempt: Option<u32>,
    /// The options of the request.
    pub query: Query,
}

impl<'a> Change<'a> {
    /// A put, or a delete if there is no value, without contexts, idempotency key and options.
    pub fn new(name: &'a ObjectName, value: Option<Bytes>) -> Self {
        let query = Query::default();
        Self { name, value, contexts: &[], idempotency_key: None, attempt: None, query }
    }
}

impl Default for HttpClient {
    fn default() -> Self {
        Self::with_patience(PATIENCE)
    }
}

type RawAnswer = Response<Bytes>;

impl HttpClient {
    /// A client that waits at most this long for each answer.
    pub fn with_patience(patience: Duration) -> Self {
        Self { sender: Sender::new(HttpAccess::default()), patience }
    }

    pub(crate) async fn ask(
        &self,
        (method, address, path): (Method, SocketAddr, &str),
        headers: &[(&str, String)],
        body: Option<Bytes>,
    ) -> Result<RawAnswer, Failure> {
        let head = Request::builder().method(method).uri(format!("http://{address}{path}"));
        let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, value));
        // A context has come in a header, or from the client library in base64.
        let request = head.body(body.unwrap_or_default()).expect("a run makes sound requests");
        match timeout(self.patience, self.sender.send(request)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) if !error.may_be_sent() => Err(Failure::no_connection()),
            Ok(Err(_)) | Err(_) => Err(Failure::Lost("no answer".into())),
        }
    }

    /// Sends a GET for any path, and returns the answer whatever its status.
    pub async fn get_path(&self, address: SocketAddr, path: &str) -> Result<RawAnswer, Failure> {
        self.ask((Method::GET, address, path), &[], None).await
    }

    /// Sends any request, and returns the body of the answer. Any status outside 2xx is an error.
    pub async fn must_send(
        &self,
        address: SocketAddr,
        method: &str,
        path: &str,
        body: impl Into<Bytes>,
    ) -> anyhow::Result<Bytes> {
        let answer = self.ask((method.parse()?, address, path), &[], Some(body.into())).await?;
        if !answer.status().is_success() {
            bail!("{method} http://{address}{path}: {}: {:?}", answer.status(), answer.body());
        }
        Ok(answer.into_body())
    }

    /// Reads an object.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub async fn get(
        &self,
        address: SocketAddr,
        name: &ObjectName,
        query: Query,
    ) -> Result<Answer, Failure> {
        let path = format!("{}{}", object_path(name), query.text());
        Ok(object_answer(&self.get_path(address, &path).await?))
    }

    /// Sends a put or a delete.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub async fn change(
        &self,
        address: SocketAddr,
        change: &Change<'_>,
    ) -> Result<Answer, Failure> {
        let method = if change.value.is_some() { Method::PUT } else { Method::DELETE };
        let path = format!("{}{}", object_path(change.name), change.query.text());
        let mut headers = Vec::from_iter(change.contexts.iter().map(|it| (CONTEXT, it.clone())));
        headers.extend(change.idempotency_key.map(|key| (IDEMPOTENCY_KEY, key.to_owned())));
        headers.extend(change.attempt.map(|attempt| (ATTEMPT, attempt.to_string())));
        headers.push(("content-type", "text/plain".to_owned()));
        Ok(stored_answer(
            &self.ask((method, address, &path), &headers, change.value.clone()).await?,
        ))
    }

    /// Lists a bucket's first keys.
    ///
    /// # Errors
    /// If there is no answer in time.
    pub async fn list(&self, address: SocketAddr, bucket: &Bucket) -> Result<Answer, Failure> {
        let path = format!("/v1/kv/{bucket}?limit=100");
        Ok(page_answer(&self.get_path(address, &path).await?))
    }

    /// The values and the context of an object. Every other answer is an error.
    pub async fn must_get(
        &self,
        address: SocketAddr,
        name: &ObjectName,
        query: Query,
    ) -> anyhow::Result<(Vec<Bytes>, String)> {
        match self.get(address, name, query).await {
            Ok(Answer::Object(values, context)) => {
                Ok((values.into_iter().map(|value| value.bytes).collect(), context))
            }
            other => bail!("{address} answers a get of {name} with {other:?}"),
        }
    }

    /// The context of a stored put or delete. Every other answer is an error.
    pub async fn must_store(
        &self,
        address: SocketAddr,
        change: &Change<'_>,
    ) -> anyhow::Result<String> {
        match self.change(address, change).await {
            Ok(Answer::Stored(context, _)) => Ok(context),
            other => bail!("{address} answers a write to {} with {other:?}", change.name),
        }
    }

    /// Whether a node reports that it is ready.
    pub async fn is_ready(&self, address: SocketAddr) -> bool {
        self.get_path(address, "/readyz")
            .await
            .is_ok_and(|answer| answer.status() == StatusCode::OK)
    }
}

/// The path of an object. The names in a run need no escaping.
pub fn object_path(name: &ObjectName) -> String {
    format!("/v1/kv/{}/{}", name.bucket, name.key)
}

fn context_of(answer: &RawAnswer) -> Option<String> {
    Some(answer.headers().get(CONTEXT)?.to_str().ok()?.to_owned())
}

fn object_answer(answer: &RawAnswer) -> Answer {
    let Some(context) = context_of(answer) else { return problem(answer) };
    match answer.status() {
        StatusCode::OK => {
            let value = ShownValue { bytes: answer.body().clone(), version: None };
            Answer::Object(vec![value], context)
        }
        StatusCode::NOT_FOUND => Answer::Object(Vec::new(), context),
        StatusCode::MULTIPLE_CHOICES => siblings(answer.body())
            .map_or_else(Answer::Odd, |values| Answer::Object(values, context)),
        _ => problem(answer),
    }
}

fn siblings(body: &[u8]) -> Result<Vec<ShownValue>, String> {
    #[derive(Deserialize)]
    struct Body {
        siblings: Vec<Sibling>,
    }
    #[derive(Deserialize)]
    struct Sibling {
        value: String,
        #[serde(deserialize_with = "dot")]
        dot: Dot,
        #[serde(deserialize_with = "time")]
        written_at: WallTime,
    }
    let body: Body = serde_json::from_slice(body).map_err(|error| format!("siblings: {error}"))?;
    let shown = body.siblings.into_iter().map(|sibling| {
        let bytes = STANDARD.decode(&sibling.value).map_err(|e| format!("a sibling: {e}"))?;
        Ok(ShownValue { bytes: bytes.into(), version: Some((sibling.dot, sibling.written_at)) })
    });
    shown.collect()
}

fn stored_answer(answer: &RawAnswer) -> Answer {
    if answer.status() != StatusCode::NO_CONTENT {
        return problem(answer);
    }
    let receipt =
        answer.headers().get(RECEIPT).and_then(|value| parse_receipt(value.to_str().ok()?));
    match (context_of(answer), receipt) {
        (Some(context), Some(receipt)) => Answer::Stored(context, receipt),
        (context, receipt) => {
            Answer::Odd(format!("204 with context {context:?} and receipt {receipt:?}"))
        }
    }
}

fn page_answer(answer: &RawAnswer) -> Answer {
    #[derive(Deserialize)]
    struct Body {
        keys: Vec<String>,
    }
    if answer.status() != StatusCode::OK {
        return problem(answer);
    }
    match serde_json::from_slice::<Body>(answer.body()) {
        Ok(body) => Answer::Page(body.keys),
        Err(error) => Answer::Odd(format!("a page: {error}")),
    }
}

fn problem(answer: &RawAnswer) -> Answer {
    #[derive(Deserialize)]
    struct Body {
        r#type: String,
    }
    let kind = serde_json::from_slice::<Body>(answer.body()).ok();
    let kind = kind.and_then(|body| Some(body.r#type.rsplit(':').next()?.to_owned()));
    match kind.filter(|_| !answer.status().is_success()) {
        Some(kind) => Answer::Problem(kind),
        None => {
            let body = String::from_utf8_lossy(answer.body()).into_owned();
            Answer::Odd(format!("{} without a problem: {body}", answer.status()))
        }
    }
}

fn parse_receipt(text: &str) -> Option<Receipt> {
    let mut receipt = Receipt { copies: 0, synced: 0, nodes: 0, zones: 0, hints: 0 };
    for part in text.split(';').filter(|part| !part.starts_with("quorum=")) {
        let (name, number) = part.split_once('=')?;
        let number = number.parse().ok()?;
        match name {
            "copies" => receipt.copies = number,
            "synced" => receipt.synced = number,
            "nodes" => receipt.nodes = number,
            "zones" => receipt.zones = number,
            "hints" => receipt.hints = number,
            _ => return None,
        }
    }
    Some(receipt)
}

/// Reads an id from its text in JSON.
fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(json: D) -> Result<T, D::Error> {
    String::deserialize(json)?.parse().map_err(D::Error::custom)
}

fn dot<'de, D: Deserializer<'de>>(json: D) -> Result<Dot, D::Error> {
    let text = String::deserialize(json)?;
    let dot = text.split_once(':').and_then(|(actor, counter)| {
        let actor: ActorId = actor.parse().ok()?;
        Some(Dot { actor, counter: counter.parse().ok()? })
    });
    dot.ok_or_else(|| D::Error::custom(format!("`{text}` is not a dot")))
}

fn time<'de, D: Deserializer<'de>>(json: D) -> Result<WallTime, D::Error> {
    let time = humantime::parse_rfc3339(&String::deserialize(json)?).map_err(D::Error::custom)?;
    let since_1970 = time.duration_since(std::time::UNIX_EPOCH).map_err(D::Error::custom)?;
    u64::try_from(since_1970.as_micros()).map(WallTime).map_err(D::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(status: u16, headers: &[(&'static str, &'static str)], body: &str) -> RawAnswer {
        let head = Response::builder().status(status);
        let head = headers.iter().fold(head, |head, (name, value)| head.header(*name, *value));
        head.body(body.to_owned().into()).unwrap()
    }

    #[test]
    fn objects_with_zero_one_or_several_values_are_told_apart() {
        let context = [("dynamo-context", "abc")];
        let none = object_answer(&raw(404, &context, r#"{"type":"urn:dynamo:problem:no-such"}"#));
        assert_eq!(none, Answer::Object(vec![], "abc".into()));
        let one = object_answer(&raw(200, &context, "milk"));
        let milk = ShownValue { bytes: "milk".into(), version: None };
        assert_eq!(one, Answer::Object(vec![milk], "abc".into()));
        let body = r#"{"context":"abc","siblings":[{"value":"bWlsaw==","content_type":"text/plain",
            "dot":"00000000000000ab:7","written_at":"1970-01-01T00:00:01.000002Z"}]}"#;
        let version = (Dot { actor: ActorId(0xab), counter: 7 }, WallTime(1_000_002));
        let milk = ShownValue { bytes: "milk".into(), version: Some(version) };
        let several = object_answer(&raw(300, &context, body));
        assert_eq!(several, Answer::Object(vec![milk], "abc".into()));
    }

    #[test]
    fn problems_are_named_and_everything_else_is_odd() {
        let body = r#"{"type":"urn:dynamo:problem:overloaded","status":503}"#;
        assert_eq!(stored_answer(&raw(503, &[], body)), Answer::Problem("overloaded".into()));
        assert!(matches!(stored_answer(&raw(503, &[], "oops")), Answer::Odd(_)));
        assert!(matches!(stored_answer(&raw(204, &[], "")), Answer::Odd(_)));
        assert!(matches!(object_answer(&raw(200, &[], "no context")), Answer::Odd(_)));
        assert!(matches!(stored_answer(&raw(200, &[], body)), Answer::Odd(_)));
    }

    #[test]
    fn a_receipt_is_read() {
        let headers = [
            ("dynamo-context", "abc"),
            ("dynamo-receipt", "copies=3;synced=2;nodes=3;zones=1;hints=0"),
        ];
        let receipt = Receipt { copies: 3, synced: 2, nodes: 3, zones: 1, hints: 0 };
        let stored = stored_answer(&raw(204, &headers, ""));
        assert_eq!(stored, Answer::Stored("abc".into(), receipt));
    }
}
