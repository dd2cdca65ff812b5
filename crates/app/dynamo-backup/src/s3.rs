//! Reads and writes whole objects in a bucket of S3, or of a server that speaks its protocol.
//!
//! `rusty-s3` signs the requests and parses listings. `account` reads the variables, `keys` gets those of a role,
//! `connection` sends one request by its `route`, and this module repeats what fails for a passing reason. All
//! calls block.

mod account;
mod action;
mod connection;
mod keys;
mod route;
#[cfg(test)]
pub(crate) mod test_server;
#[cfg(test)]
mod tests;
mod url;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dynamo_bulk::reporter;
use dynamo_bulk::retries::{RequestError as _, repeat};
use hyper::StatusCode;
use md5::{Digest as _, Md5};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};

use account::Account;
use action::Action;
use connection::{Connection, Failure, Request};

pub(crate) use account::Variables;
pub(crate) use connection::Object;
pub use url::S3Url;

/// A page of a listing has at most 1,000 names of 1 KiB, which escapes may triple.
const PAGE_BYTES_MAX: u64 = 8 << 20;
const AMAZON_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";

/// A bucket, and how to reach it.
pub(crate) struct S3 {
    account: Account,
    connection: Connection,
    patience: Duration,
    /// Cleared if the server turns out to have no conditional writes.
    has_conditions: AtomicBool,
    /// Cleared if the server refuses an `ETag` in quotes, as Ceph's gateway does.
    quotes_tags: AtomicBool,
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
    pub(crate) fn new(
        bucket: &str,
        variables: &Variables<'_>,
        patience: Duration,
    ) -> anyhow::Result<Self> {
        let (account, connection) = (Account::new(bucket, variables)?, Connection::new(variables)?);
        let [has_conditions, quotes_tags] = [true; 2].map(AtomicBool::new);
        Ok(Self { account, connection, patience, has_conditions, quotes_tags })
    }

    /// Returns the first `bytes_max` bytes of an object, or `None` if it does not exist.
    pub(crate) fn get(&self, key: &str, bytes_max: u64) -> anyhow::Result<Option<Object>> {
        match self.send(Action::Get(key), &[], bytes_max, self.patience) {
            Err(Failure::Refused { code, .. }) if code == "NoSuchKey" => Ok(None),
            sent => Ok(Some(self.explained(sent)?)),
        }
    }

    /// Waits for `delay`, then returns an object's `ETag`, or `None` if the object does not exist.
    pub(crate) fn etag_after(&self, key: &str, delay: Duration) -> anyhow::Result<Option<String>> {
        self.connection.block_on(async { tokio::time::sleep(delay).await });
        Ok(self.get(key, 0)?.map(|object| object.etag))
    }

    /// Whether the server lists this folder at the first attempt.
    pub(crate) fn serves(&self, prefix: &str) -> bool {
        self.send(Action::List { prefix, after: None }, &[], 0, Duration::ZERO).is_ok()
    }

    /// Stores an object, and returns its `ETag`. Returns `None` if another program has written it.
    pub(crate) fn put(
        &self,
        key: &str,
        bytes: &Bytes,
        replaces: &Replaces,
    ) -> anyhow::Result<Option<String>> {
        self.put_within(key, bytes, replaces, self.patience)
    }

    /// Like [`put`](Self::put), but retries the upload only for as long as `patience`.
    pub(crate) fn put_within(
        &self,
        key: &str,
        bytes: &Bytes,
        replaces: &Replaces,
        patience: Duration,
    ) -> anyhow::Result<Option<String>> {
        // The signature does not cover the body. With this digest, the server refuses a damaged one.
        let digest = STANDARD.encode(Md5::digest(bytes));
        let mut headers = vec![("content-md5", &*digest)];
        headers.extend(self.account.encryption.iter().map(|(name, value)| (*name, &**value)));
        let is_conditional = self.has_conditions.load(Ordering::Relaxed);
        let is_quoted = self.quotes_tags.load(Ordering::Relaxed);
        headers.extend(is_conditional.then_some(match replaces {
            Replaces::Nothing => ("if-none-match", "*"),
            Replaces::Version(etag) => ("if-match", if is_quoted { etag } else { bare(etag) }),
        }));
        match self.send(Action::Put(key, bytes), &headers, 0, patience) {
            Err(Failure::Refused { status: StatusCode::PRECONDITION_FAILED, .. })
                if is_conditional =>
            {
                let Some(stored) = self.get(key, bytes.len() as u64 + 1)? else { return Ok(None) };
                // An earlier attempt of this put may be the other writer, if its answer was lost.
                if stored.bytes == *bytes {
                    return Ok(Some(stored.etag));
                }
                if !matches!(replaces, Replaces::Version(etag) if bare(etag) == bare(&stored.etag))
                {
                    return Ok(None);
                }
                // The object is unchanged, so the server has misread the condition.
                if !self.quotes_tags.swap(false, Ordering::Relaxed) {
                    self.give_up_conditions();
                }
            }
            Err(Failure::Refused { status: StatusCode::NOT_IMPLEMENTED, .. }) if is_conditional => {
                self.give_up_conditions();
            }
            sent => return Ok(Some(self.explained(sent)?.etag)),
        }
        self.put_within(key, bytes, replaces, patience)
    }

    fn give_up_conditions(&self) {
        reporter::note(
            "warning: the server has no conditional writes, so nothing keeps a second backup from \
             writing to the same path",
        );
        self.has_conditions.store(false, Ordering::Relaxed);
    }

    pub(crate) fn delete(&self, key: &str) -> anyhow::Result<()> {
        self.explained(self.send(Action::Delete(key), &[], 0, self.patience)).map(drop)
    }

    /// Tells `each` the name and size of every object and folder directly below `prefix`.
    pub(crate) fn list(
        &self,
        prefix: &str,
        each: &mut dyn FnMut(&str, u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut after = None;
        loop {
            let list = Action::List { prefix, after: after.as_deref() };
            let page = self.explained(self.send(list, &[], PAGE_BYTES_MAX, self.patience))?;
            let page = parse_listing(&String::from_utf8_lossy(&page.bytes));
            let page = page.with_context(|| self.account.is_no_s3())?;
            let objects = page.contents.into_iter().map(|it| (it.key, it.size.unwrap_or(0)));
            let folders = page.common_prefixes.into_iter().map(|it| (it.prefix, 0));
            for (key, bytes) in objects.chain(folders) {
                // Consoles store a folder as an empty object with the folder's own name.
                if key != prefix {
                    each(key.strip_prefix(prefix).unwrap_or(&key), bytes)?;
                }
            }
            after = page.next_continuation_token;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Returns the first `bytes_max` bytes of the answer.
    fn send(
        &self,
        action: Action<'_>,
        headers: &[(&'static str, &str)],
        bytes_max: u64,
        patience: Duration,
    ) -> Result<Object, Failure> {
        let Self { account: Account { bucket, keys, .. }, connection, .. } = self;
        let attempt = async || {
            let (method, url) = action.sign(bucket, &keys.current(connection).await?, headers);
            connection.send(Request { method, url, headers, body: action.body(), bytes_max }).await
        };
        let has_warned = AtomicBool::new(patience.is_zero());
        connection.block_on(repeat(patience, || async {
            let sent = attempt().await;
            if let Err(failure) = &sent
                && !failure.is_refusal()
                && !has_warned.swap(true, Ordering::Relaxed)
            {
                let (server, limit) = (&self.account.server, humantime::Duration::from(patience));
                reporter::note(&format!("warning: {server}: {failure}; trying again for {limit}"));
            }
            sent
        }))
    }

    fn explained(&self, sent: Result<Object, Failure>) -> anyhow::Result<Object> {
        let failure = match sent {
            Ok(object) => return Ok(object),
            Err(failure) => failure,
        };
        let server = &self.account.server;
        let may_be_the_proxy = match &failure {
            Failure::Refused { code, .. } => code.is_empty(),
            other => matches!(other, Failure::Broken(_)),
        };
        match self.connection.proxy_for(server).filter(|_| may_be_the_proxy) {
            Some(proxy) => bail!(
                "cannot reach {server} through the proxy {proxy}: {failure}; check the proxy and its \
                 password, or name the server in NO_PROXY"
            ),
            None => bail!(self.account.explain(&failure)),
        }
    }
}

/// `rusty-s3` accepts only Amazon's XML namespace. Google Cloud Storage declares another one and some
/// servers declare none, so this replaces the root element's default namespace first.
fn parse_listing(document: &str) -> Option<ListObjectsV2Response> {
    let (attributes, content) = document.split_once("<ListBucketResult")?.1.split_once('>')?;
    let others = attributes.split_whitespace().filter(|it| !it.starts_with("xmlns="));
    let others = Vec::from_iter(others).join(" ");
    let document = format!("<ListBucketResult xmlns=\"{AMAZON_NAMESPACE}\" {others}>{content}");
    ListObjectsV2::parse_response(&document).ok()
}

fn bare(etag: &str) -> &str {
    etag.trim_matches('"')
}
