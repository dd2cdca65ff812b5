//! Sends one signed request, and says why it has failed. No message shows the URL, which holds the
//! signature and the session's token.

use std::error::Error;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use dynamo_bulk::retries::RequestError;
use dynamo_bulk::text::harmless;
use dynamo_tls::outside::{self, Fault};
use http_body_util::{BodyExt as _, Full};
use hyper::StatusCode;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use thiserror::Error;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use super::Variables;
use super::route::Route;

/// How long the server may be silent. S3 itself gives up on a client after 20 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// An upload shows no progress before its end, so it gets the time that a link of 1 Mbit/s needs.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 125_000;
/// What is read of a refusal. Its code and message stand at the start.
const REFUSAL_BYTES_MAX: u64 = 16 << 10;
/// Parts of the codes by which servers ask for another attempt, whatever the status.
const PASSING_CODES: [&str; 10] = [
    "BadDigest",
    "ConditionalRequestConflict",
    "IDPCommunicationError",
    // STS also returns this for a valid token, when it cannot fetch the identity provider's keys.
    "InvalidIdentityToken",
    "LimitExceeded",
    // Another operation on the same object is in progress, such as an attempt that timed out.
    "OperationAborted",
    "RequestTimeout",
    "SlowDown",
    "Throttl",
    "TooManyRequests",
];

/// Has a runtime of its own, so that hashing and encrypting never delay the links to the cluster.
pub(super) struct Connection {
    client: Client<HttpsConnector<Route>, Full<Bytes>>,
    route: Route,
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
}

pub(super) struct Request<'a> {
    pub(super) method: &'static str,
    pub(super) url: String,
    pub(super) headers: &'a [(&'static str, &'a str)],
    pub(super) body: Bytes,
    /// The rest of a longer answer is not read.
    pub(super) bytes_max: u64,
}

pub(crate) struct Object {
    pub(crate) bytes: Vec<u8>,
    pub(crate) etag: String,
}

#[derive(Debug, Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Broken(String),
    #[error("{0}")]
    Untrusted(String),
    #[error("the server does not speak TLS")]
    NoTls,
    /// Something on this side is wrong, or the answer makes no sense.
    #[error("{0}")]
    Unusable(String),
    #[error("cannot assume the role: {0}")]
    NoRole(Box<Self>),
    #[error("it answers {}", [status.as_str(), code, message].join(" ").trim_end())]
    Refused {
        status: StatusCode,
        /// Empty unless the answer is an error of S3.
        code: String,
        message: String,
        /// Where the server says that the bucket is.
        region: Option<String>,
    },
}

impl Connection {
    pub(super) fn new(variables: &Variables<'_>) -> anyhow::Result<Self> {
        let builder = HttpsConnectorBuilder::new().with_tls_config(outside::client_config()?);
        let route = Route::new(variables, SILENCE_MAX)?;
        let connector = builder.https_or_http().enable_http1().wrap_connector(route.clone());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { client, route, runtime: Some(runtime) })
    }

    /// The proxy through which this server is reached, without its password.
    pub(super) fn proxy_for(&self, server: &str) -> Option<String> {
        self.route.proxy_for(&server.parse().ok()?)
    }

    pub(super) fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.as_ref().expect("only `drop` takes the runtime").block_on(work)
    }

    /// Follows no redirection, since the signature is valid for one host only.
    pub(super) async fn send(&self, request: Request<'_>) -> Result<Object, Failure> {
        let Request { method, url, headers, body, bytes_max } = request;
        let upload = Duration::from_secs(body.len() as u64 / UPLOAD_BYTES_PER_SECOND_MIN);
        let request = hyper::Request::builder().method(method).uri(url);
        let request = headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
        let mut request = request.body(Full::new(body)).map_err(|error| Failure::of(&error))?;
        let for_proxy = self.route.headers(request.uri());
        request.headers_mut().extend(for_proxy.map_err(|it| Failure::Unusable(it.to_owned()))?);
        let (head, mut body) =
            within(SILENCE_MAX + upload, self.client.request(request)).await?.into_parts();

        let bytes_max = if head.status.is_success() { bytes_max } else { REFUSAL_BYTES_MAX };
        let (mut bytes, bytes_max) = (Vec::new(), usize::try_from(bytes_max).unwrap_or(usize::MAX));
        while bytes.len() <= bytes_max
            && let Some(frame) =
                within(SILENCE_MAX, async { body.frame().await.transpose() }).await?
        {
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
        bytes.truncate(bytes_max);

        let header = |name| head.headers.get(name).map(harmless);
        if head.status.is_success() {
            return Ok(Object { bytes, etag: header("etag").unwrap_or_default() });
        }
        let text = String::from_utf8_lossy(&bytes);
        let field = |name| element(&text, name).map(|it| harmless(it.trim_end_matches('.')));
        Err(Failure::Refused {
            status: head.status,
            code: field("Code").unwrap_or_default(),
            message: field("Message").unwrap_or_default(),
            region: header("x-amz-bucket-region").or_else(|| field("Region")),
        })
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // A plain drop would wait for a name lookup, and panic inside another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Failure {
    /// Keeps only the innermost cause: the others name parts of the HTTP library.
    fn of(mut error: &(dyn Error + 'static)) -> Self {
        // An `io::Error` hides the error that it wraps from `source`.
        while let Some(cause) = match error.downcast_ref::<io::Error>() {
            Some(io) => io.get_ref().map(|inner| inner as &(dyn Error + 'static)),
            None => error.source(),
        } {
            error = cause;
        }
        match Fault::of(error) {
            Some(Fault::Untrusted) => Self::Untrusted(error.to_string()),
            Some(Fault::NoTls) => Self::NoTls,
            _ => Self::Broken(error.to_string()),
        }
    }
}

impl RequestError for Failure {
    fn is_refusal(&self) -> bool {
        match self {
            Self::Broken(_) => false,
            Self::Untrusted(_) | Self::NoTls | Self::Unusable(_) => true,
            Self::NoRole(cause) => cause.is_refusal(),
            Self::Refused { status, code, .. } => {
                !matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
                    && !PASSING_CODES.iter().any(|part| code.contains(part))
            }
        }
    }
}

async fn within<T, E: Error + 'static>(
    limit: Duration,
    step: impl Future<Output = Result<T, E>>,
) -> Result<T, Failure> {
    let silent = |_| Failure::Broken(format!("no answer within {} s", limit.as_secs()));
    timeout(limit, step).await.map_err(silent)?.map_err(|error| Failure::of(&error))
}

/// The text of the first element with this name, which must hold no other.
pub(super) fn element<'a>(document: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim())
}
