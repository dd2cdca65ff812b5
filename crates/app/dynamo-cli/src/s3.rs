//! Reads and writes whole objects in a bucket of S3, or of a server that speaks its protocol.
//!
//! `rusty-s3` signs the requests and parses listings. `account` reads the variables, `connection`
//! sends one request, and this module repeats what fails for a passing reason. All calls block.

mod account;
mod connection;
mod url;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::StatusCode;
use md5::{Digest as _, Md5};
use rusty_s3::S3Action;
use rusty_s3::actions::ListObjectsV2;

use crate::output;
use crate::retries::{RequestError as _, repeat};
use account::Account;
use connection::{Connection, Failure, Request};

pub(crate) use connection::Object;
pub use url::S3Url;

/// How long a signature is valid. Servers allow their clock to differ from ours by as much.
const SIGNATURE_LIFETIME: Duration = Duration::from_secs(15 * 60);
/// A page of a listing has at most 1,000 names of 1 KiB, which escapes may triple.
const PAGE_BYTES_MAX: u64 = 8 << 20;

/// A bucket, and how to reach it.
pub(crate) struct S3 {
    account: Account,
    connection: Connection,
    patience: Duration,
    /// Cleared if the server says that it has no conditional writes.
    has_conditions: AtomicBool,
}

/// What a put may replace.
#[derive(Debug, Clone)]
pub(crate) enum Replaces {
    Nothing,
    /// The object with this `ETag`.
    Version(String),
}

impl S3 {
    /// Sends no request yet. A failing request is repeated for as long as `patience`.
    pub(crate) fn new(bucket: &str, patience: Duration) -> anyhow::Result<Self> {
        let account = Account::new(bucket, |name| std::env::var(name).ok())?;
        Ok(Self { account, connection: Connection::new()?, patience, has_conditions: true.into() })
    }

    /// Returns the first `bytes_max` bytes of an object, or `None` if it does not exist.
    pub(crate) fn get(&self, key: &str, bytes_max: u64) -> anyhow::Result<Option<Object>> {
        let Account { bucket, credentials, .. } = &self.account;
        match self.send(bucket.get_object(Some(credentials), key), &[], Bytes::new(), bytes_max) {
            Err(Failure::Refused { code, .. }) if code == "NoSuchKey" => Ok(None),
            sent => Ok(Some(self.explained(sent)?)),
        }
    }

    /// Stores an object, and returns its `ETag`. Returns `None` if another program has written it.
    pub(crate) fn put(
        &self,
        key: &str,
        bytes: Bytes,
        replaces: &Replaces,
    ) -> anyhow::Result<Option<String>> {
        let Account { bucket, credentials, .. } = &self.account;
        // The signature does not cover the body. With this digest, the server refuses a damaged one.
        let digest = STANDARD.encode(Md5::digest(&bytes));
        let mut headers = vec![("content-md5", &*digest)];
        let is_conditional = self.has_conditions.load(Ordering::Relaxed);
        headers.extend(is_conditional.then_some(match replaces {
            Replaces::Nothing => ("if-none-match", "*"),
            Replaces::Version(etag) => ("if-match", etag.as_str()),
        }));
        match self.send(bucket.put_object(Some(credentials), key), &headers, bytes.clone(), 0) {
            // An earlier attempt of this put may be the other writer, if its answer was lost.
            Err(Failure::Refused { status: StatusCode::PRECONDITION_FAILED, .. }) => {
                let stored = self.get(key, bytes.len() as u64 + 1)?;
                Ok(stored.filter(|stored| stored.bytes == bytes).map(|stored| stored.etag))
            }
            Err(Failure::Refused { status: StatusCode::NOT_IMPLEMENTED, .. }) if is_conditional => {
                output::note(
                    "warning: the server has no conditional writes, so nothing keeps a second \
                     backup from writing to the same path",
                );
                self.has_conditions.store(false, Ordering::Relaxed);
                self.put(key, bytes, replaces)
            }
            sent => Ok(Some(self.explained(sent)?.etag)),
        }
    }

    pub(crate) fn delete(&self, key: &str) -> anyhow::Result<()> {
        let Account { bucket, credentials, .. } = &self.account;
        let sent = self.send(bucket.delete_object(Some(credentials), key), &[], Bytes::new(), 0);
        self.explained(sent).map(drop)
    }

    /// Tells `each` the name and size of every object and folder directly below `prefix`.
    pub(crate) fn list(
        &self,
        prefix: &str,
        each: &mut dyn FnMut(&str, u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut list = self.account.bucket.list_objects_v2(Some(&self.account.credentials));
        list.with_prefix(prefix);
        list.with_delimiter("/");
        loop {
            let page =
                self.explained(self.send(list.clone(), &[], Bytes::new(), PAGE_BYTES_MAX))?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&page.bytes));
            let page = page.ok().with_context(|| self.account.is_no_s3())?;
            let objects = page.contents.into_iter().map(|it| (it.key, it.size.unwrap_or(0)));
            let folders = page.common_prefixes.into_iter().map(|it| (it.prefix, 0));
            for (key, bytes) in objects.chain(folders) {
                // Consoles store a folder as an empty object with the folder's own name.
                if key != prefix {
                    each(key.strip_prefix(prefix).unwrap_or(&key), bytes)?;
                }
            }
            let Some(token) = page.next_continuation_token else { return Ok(()) };
            list.with_continuation_token(token);
        }
    }

    /// Returns the first `bytes_max` bytes of the answer.
    fn send<'a, A: S3Action<'a>>(
        &self,
        mut action: A,
        headers: &[(&'static str, &str)],
        body: Bytes,
        bytes_max: u64,
    ) -> Result<Object, Failure> {
        for (name, value) in headers {
            action.headers_mut().insert(*name, (*value).to_owned());
        }
        let has_failed = AtomicBool::new(false);
        self.connection.block_on(repeat(self.patience, || async {
            let url = action.sign(SIGNATURE_LIFETIME).into();
            let (method, body) = (A::METHOD.to_str(), body.clone());
            let sent =
                self.connection.send(Request { method, url, headers, body, bytes_max }).await;
            if let Err(failure) = &sent
                && !failure.is_refusal()
                && !has_failed.swap(true, Ordering::Relaxed)
            {
                let (server, limit) =
                    (&self.account.server, humantime::Duration::from(self.patience));
                output::note(&format!("warning: {server}: {failure}; trying again for {limit}"));
            }
            sent
        }))
    }

    fn explained(&self, sent: Result<Object, Failure>) -> anyhow::Result<Object> {
        sent.map_err(|failure| anyhow::anyhow!(self.account.explain(&failure)))
    }
}
