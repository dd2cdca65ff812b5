//! Operations over HTTP or HTTPS, by a plain client that keeps its connections open.

use std::time::Duration;

use bytes::Bytes;
use dynamo_client::{Bucket, Key};
use dynamo_tls::Connector;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::{Method, StatusCode, Uri};
pub use hyper::{Request, Response};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{self, Client};
use hyper_util::rt::TokioExecutor;

use crate::run::BenchError;

const CONTEXT: &str = "dynamo-context";
/// A run with the native client must begin even if a firewall drops HTTP.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What a client needs for nodes that serve HTTPS or demand a token. The default has neither.
#[derive(Debug, Clone, Default)]
pub struct HttpAccess {
    /// Opens TLS connections to the nodes.
    pub trust: Connector,
    authorization: Option<HeaderValue>,
}

impl HttpAccess {
    /// Trusts the authorities of a PEM text.
    ///
    /// # Errors
    /// The text holds no authority, or no header can carry the token.
    pub fn new(authorities: &str, token: Option<&str>) -> Result<Self, BenchError> {
        let authorization = token.map(bearer).transpose()?;
        Ok(Self { trust: Connector::trusting(authorities)?, authorization })
    }
}

fn bearer(token: &str) -> Result<HeaderValue, BenchError> {
    // A token may have characters beyond ASCII, which a header takes only as bytes.
    let bytes = format!("Bearer {}", token.trim()).into_bytes();
    let mut header = HeaderValue::try_from(bytes).map_err(|_| BenchError::Token)?;
    header.set_sensitive(true);
    Ok(header)
}

/// Sends requests to any node, and keeps its connections open. Tests and chaos runs use it too.
#[derive(Debug, Clone)]
pub struct Sender {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    authorization: Option<HeaderValue>,
}

/// Why a request has no complete response.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The connection could not be made, or broke before the head of the response.
    #[error("no answer")]
    NoAnswer(#[from] legacy::Error),
    /// The connection broke in the body of the response.
    #[error("cut off")]
    CutOff(#[from] hyper::Error),
}

impl SendError {
    /// False only if there was no connection, so the node has certainly not seen the request.
    pub fn may_be_sent(&self) -> bool {
        !matches!(self, Self::NoAnswer(error) if error.is_connect())
    }
}

impl Sender {
    /// A sender that never repeats a request, so its caller knows of every attempt.
    pub fn new(access: HttpAccess) -> Self {
        Self::with(access, Client::builder(TokioExecutor::new()).retry_canceled_requests(false))
    }

    fn with(access: HttpAccess, builder: &legacy::Builder) -> Self {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.enforce_http(false);
        let client = builder.build(HttpsConnector::from((connector, access.trust)));
        Self { client, authorization: access.authorization }
    }

    /// Sends a request with an absolute URI. It has no timeout.
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, SendError> {
        request.headers_mut().extend(self.authorization.clone().map(|it| (AUTHORIZATION, it)));
        let (head, body) = self.client.request(request.map(Full::new)).await?.into_parts();
        Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
    }
}

/// The nodes of a cluster, reached over HTTP in turn.
#[derive(Debug, Clone)]
pub struct HttpTarget {
    sender: Sender,
    bases: Vec<String>,
}

impl HttpTarget {
    /// A target in clear for the nodes at these `host:port` addresses.
    pub fn new(addresses: Vec<String>) -> Self {
        Self::with("http", &addresses, HttpAccess::default())
    }

    /// A target for the nodes at these `host:port` addresses. The scheme is `http` or `https`.
    pub fn with(scheme: &str, addresses: &[String], access: HttpAccess) -> Self {
        // A request that finds its idle connection closed takes another one, and counts as no error.
        let sender = Sender::with(access, &Client::builder(TokioExecutor::new()));
        let bases = addresses.iter().map(|address| format!("{scheme}://{address}")).collect();
        Self { sender, bases }
    }

    /// Uses HTTPS if the first node says that it serves nothing else. That question has no token.
    pub(crate) async fn discover(addresses: Vec<String>, access: HttpAccess) -> Self {
        let plain = Self::new(addresses.clone());
        let answer = tokio::time::timeout(PROBE_TIMEOUT, plain.fetch(0, "/healthz")).await;
        let body = answer.ok().and_then(Result::ok).map(Response::into_body).unwrap_or_default();
        let needs_tls = String::from_utf8_lossy(&body).contains("problem:https-required");
        Self::with(if needs_tls { "https" } else { "http" }, &addresses, access)
    }

    fn uri(&self, turn: u64, path: &str) -> Result<Uri, String> {
        let count = u64::try_from(self.bases.len()).expect("few nodes");
        let base = usize::try_from(turn % count).expect("below a count of nodes");
        format!("{}{path}", self.bases[base]).parse().map_err(|_| "no address".to_owned())
    }

    async fn ask(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        self.sender.send(request).await.map_err(|error| error.to_string())
    }

    async fn fetch(&self, turn: u64, path: &str) -> Result<Response<Bytes>, String> {
        let request = Request::get(self.uri(turn, path)?).body(Bytes::new());
        self.ask(request.expect("a sound request")).await
    }

    /// Reads an object through the `turn`th node, and returns its context.
    pub(crate) async fn get(
        &self,
        turn: u64,
        bucket: &Bucket,
        key: &Key,
    ) -> Result<Option<HeaderValue>, String> {
        let answer = self.fetch(turn, &path(bucket, key)).await?;
        match answer.status() {
            StatusCode::OK | StatusCode::MULTIPLE_CHOICES | StatusCode::NOT_FOUND => {
                Ok(answer.headers().get(CONTEXT).cloned())
            }
            other => Err(format!("HTTP {}", other.as_u16())),
        }
    }

    /// Writes an object through the `turn`th node, and returns the new context.
    pub async fn put(
        &self,
        turn: u64,
        bucket: &Bucket,
        key: &Key,
        value: Bytes,
        context: Option<HeaderValue>,
    ) -> Result<Option<HeaderValue>, String> {
        let uri = self.uri(turn, &path(bucket, key))?;
        let mut request = Request::builder().method(Method::PUT).uri(uri);
        if let Some(context) = context {
            request = request.header(CONTEXT, context);
        }
        let request = request.body(value).expect("a sound request");
        let answer = self.ask(request).await?;
        if answer.status() == StatusCode::NO_CONTENT {
            Ok(answer.headers().get(CONTEXT).cloned())
        } else {
            Err(format!("HTTP {}", answer.status().as_u16()))
        }
    }

    /// Reads an object through the `turn`th node, and returns the length of its value, if any.
    pub async fn value_length(
        &self,
        turn: u64,
        bucket: &Bucket,
        key: &Key,
    ) -> Result<Option<usize>, String> {
        let answer = self.fetch(turn, &path(bucket, key)).await?;
        match answer.status() {
            StatusCode::OK => Ok(Some(answer.body().len())),
            StatusCode::NOT_FOUND => Ok(None),
            other => Err(format!("HTTP {}", other.as_u16())),
        }
    }

    /// Whether the `turn`th server answers a path with 200.
    pub async fn is_ok(&self, turn: u64, path: &str) -> bool {
        self.fetch(turn, path).await.is_ok_and(|answer| answer.status() == StatusCode::OK)
    }

    /// The metrics of every node; none if a node does not answer.
    pub async fn metrics(&self) -> Option<Vec<String>> {
        let mut texts = Vec::new();
        for turn in 0..u64::try_from(self.bases.len()).expect("few nodes") {
            let answer = self.fetch(turn, "/metrics").await.ok()?;
            if answer.status() != StatusCode::OK {
                return None;
            }
            texts.push(String::from_utf8_lossy(answer.body()).into_owned());
        }
        Some(texts)
    }
}

/// The path of an object. The keys of a benchmark need no escaping.
pub fn path(bucket: &Bucket, key: &Key) -> String {
    format!("/v1/kv/{bucket}/{key}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_token_may_have_any_character_that_a_node_accepts() {
        assert_eq!(super::bearer("clé\n").unwrap().as_bytes(), "Bearer clé".as_bytes());
    }
}
