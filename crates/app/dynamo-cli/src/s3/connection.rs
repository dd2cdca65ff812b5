//! Sends one signed request, and says why it has failed. No message shows the URL, which holds the
//! signature and the session's token.

use std::error::Error;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use dynamo_tls::outside::{self, Fault};
use http_body_util::{BodyExt as _, Full};
use hyper::StatusCode;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use thiserror::Error;
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::output;
use crate::retries::RequestError;

/// How long the server may be silent. S3 itself gives up on a client after 20 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// An upload shows no progress before its end, so it gets the time that a link of 1 Mbit/s needs.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 125_000;
/// What is read of a refusal. Its code and message stand at the start.
const REFUSAL_BYTES_MAX: u64 = 16 << 10;

/// Has a runtime of its own, so that hashing and encrypting never delay the links to the cluster.
pub(super) struct Connection {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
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
    pub(super) fn new() -> anyhow::Result<Self> {
        let builder = HttpsConnectorBuilder::new().with_tls_config(outside::client_config()?);
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(SILENCE_MAX));
        let connector = builder.https_or_http().enable_http1().wrap_connector(tcp);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { client, runtime: Some(runtime) })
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
        let request = request.body(Full::new(body)).map_err(|error| Failure::of(&error))?;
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

        let header = |name| head.headers.get(name).map(output::harmless);
        if head.status.is_success() {
            return Ok(Object { bytes, etag: header("etag").unwrap_or_default() });
        }
        let text = String::from_utf8_lossy(&bytes);
        Err(Failure::Refused {
            status: head.status,
            code: element(&text, "Code").unwrap_or_default(),
            message: element(&text, "Message").unwrap_or_default(),
            region: header("x-amz-bucket-region").or_else(|| element(&text, "Region")),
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
            Self::Untrusted(_) | Self::NoTls => true,
            Self::Refused { status, code, .. } => {
                let passing_codes = ["RequestTimeout", "BadDigest", "ConditionalRequestConflict"];
                !matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
                    && !passing_codes.contains(&&**code)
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

/// The text of an element of an error document, which is flat.
fn element(document: &str, name: &str) -> Option<String> {
    let (_, rest) = document.split_once(&format!("<{name}>"))?;
    Some(output::harmless(rest.split_once('<')?.0.trim_end_matches('.')))
}
