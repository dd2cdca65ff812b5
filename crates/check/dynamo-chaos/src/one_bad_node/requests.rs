//! Sends the model's operations over HTTP, the Redis protocol and the native client.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_checker::availability::Status;
use dynamo_checker::history::HostIndex;
use dynamo_checker::sequential::{Operation, Output};
use dynamo_client::{Answer, Client, Condition, DeleteError, PutError, UpdateError};
use dynamo_types::{Bucket, Key, QuorumMet};
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde_json::json;

use crate::calls::Failure;
use crate::cluster::{Addresses, Cluster};
use crate::http::{self, HttpClient};
use crate::redis::{self, Connection, Value};

/// The keys in the listed bucket, which never change.
const LISTED_KEYS: usize = 20;
const SETTINGS_WITHIN: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    Http,
    /// Each write has an `Idempotency-Key` and no `Dynamo-Attempt`, as a reverse proxy sends it.
    HttpIdempotent,
    Redis,
    Native,
}

/// The kind of bucket that a client uses, or the kind of page that it reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Timestamp,
    Siblings,
    Linearizable,
    Typed,
    Listing,
    Feed,
}

impl Subject {
    pub(super) fn is_page(self) -> bool {
        matches!(self, Self::Listing | Self::Feed)
    }

    fn bucket(self) -> Bucket {
        let name = match self {
            Self::Timestamp | Self::Feed => "sessions",
            Self::Siblings => "carts",
            Self::Linearizable => ":names",
            Self::Typed => return Bucket::redis(0),
            Self::Listing => "listed",
        };
        Bucket::parse(name).expect("the name is valid")
    }
}

/// Configures and fills the buckets, and waits until every node serves them.
pub(super) async fn prepare_buckets(cluster: &Cluster, native: &Client) -> Result<()> {
    let (http, members) = (HttpClient::default(), cluster.members());
    let settings = json!({ "profile": "timestamp", "changes_ms": 3_600_000 });
    let (feed, linearizable) = (Subject::Feed.bucket(), Subject::Linearizable.bucket());
    let configure = async |address| http.put_bucket(address, &feed, settings.clone()).await;
    cluster.wait_for_each(&members[..1], SETTINGS_WITHIN, configure).await?;
    let serves = async |address| {
        http.get_json::<Page>(address, &format!("/v1/changes/{feed}")).await?;
        let status = http.get_path(address, &format!("/v1/kv/{linearizable}/k")).await?.status();
        ensure!(status == StatusCode::NOT_FOUND, "a linearizable get returns {status}");
        Ok(())
    };
    cluster.wait_for_each(&members, SETTINGS_WITHIN, serves).await?;
    for number in 0..LISTED_KEYS {
        native.put(&Subject::Listing.bucket(), &Key::new(format!("k{number}"))?, "v").await?;
    }
    Ok(())
}

type Reply = Result<(Output, Status), Failure>;

/// One client's connections. It sends each request once; only the native library retries by itself.
pub(super) struct Caller {
    pub(super) protocol: Protocol,
    pub(super) subject: Subject,
    http: (HttpClient, Addresses),
    redis: (BTreeMap<HostIndex, Connection>, Addresses),
    native: Client,
    feed_cursor: Option<String>,
    requests: u64,
}

#[derive(Deserialize)]
struct Page {
    keys: Vec<String>,
    cursor: Option<String>,
}

impl Caller {
    pub(super) fn new(
        protocol: Protocol,
        subject: Subject,
        cluster: &Cluster,
        native: Client,
    ) -> Self {
        let http = (HttpClient::default(), cluster.http());
        let redis = (BTreeMap::new(), cluster.redis());
        Self { protocol, subject, http, redis, native, feed_cursor: None, requests: 0 }
    }

    /// A client of a listing or a feed ignores `key` and `operation`, and reads one page.
    pub(super) async fn call(&mut self, node: HostIndex, key: &str, operation: Operation) -> Reply {
        self.requests += 1;
        let address = self.http.1.get(node).expect("entry nodes keep running");
        let key = &Key::new(key.to_owned()).expect("the key is short");
        match self.protocol {
            Protocol::Http if self.subject.is_page() => self.http_page(address).await,
            Protocol::Http | Protocol::HttpIdempotent => {
                self.http_object(address, key, operation).await
            }
            Protocol::Redis => self.redis_command(node, key, operation).await,
            Protocol::Native if self.subject.is_page() => self.native_page().await,
            Protocol::Native if self.subject == Subject::Typed => {
                self.native_command(key, operation).await
            }
            Protocol::Native => self.native_object(key, operation).await,
        }
    }

    async fn http_page(&mut self, address: SocketAddr) -> Reply {
        let bucket = self.subject.bucket();
        let path = match &self.feed_cursor {
            Some(cursor) => format!("/v1/changes/{bucket}?cursor={cursor}"),
            None if self.subject == Subject::Feed => format!("/v1/changes/{bucket}"),
            None => format!("/v1/kv/{bucket}"),
        };
        let page: Page = self.http.0.get_json(address, &path).await.map_err(refused)?;
        if self.subject == Subject::Listing {
            return listed(page.keys.len());
        }
        self.feed_cursor = page.cursor;
        Ok((Output::Done, Status::Succeeded))
    }

    async fn http_object(&self, address: SocketAddr, key: &Key, operation: Operation) -> Reply {
        let (method, value) = match operation {
            Operation::Get => (Method::GET, None),
            Operation::Set(value, _) | Operation::SetIfAbsent(value) => (Method::PUT, Some(value)),
            Operation::Delete => (Method::DELETE, None),
            other => unreachable!("no HTTP workload has {other:?}"),
        };
        let is_claim = matches!(operation, Operation::SetIfAbsent(_));
        let mut headers = Vec::from_iter(is_claim.then(|| ("if-none-match", "*".to_owned())));
        if self.protocol == Protocol::HttpIdempotent && operation.is_write() {
            headers.push(("idempotency-key", format!("{key}-{}", self.requests)));
        }
        let path = format!("/v1/kv/{}/{key}", self.subject.bucket());
        let body = value.map(|value| value.to_string().into());
        let answer = self.http.0.ask((method, address, &path), &headers, body).await?;
        let output = match answer.status() {
            StatusCode::OK => value_of(Some(answer.body()))?,
            StatusCode::NOT_FOUND => Output::Value(None),
            StatusCode::NO_CONTENT if is_claim => Output::Flag(true),
            StatusCode::NO_CONTENT => Output::Done,
            StatusCode::PRECONDITION_FAILED => Output::Flag(false),
            _ => match http::problem(&answer) {
                http::Answer::Problem(kind) => return Err(Failure::of_problem(kind)),
                other => return Err(unexpected(other)),
            },
        };
        let quorums = ["dynamo-quorum", "dynamo-receipt"].map(|name| answer.headers().get(name));
        let is_degraded = quorums.iter().flatten().any(|it| it.as_bytes().ends_with(b"degraded"));
        Ok((output, if is_degraded { Status::Degraded } else { Status::Succeeded }))
    }

    async fn redis_command(&mut self, node: HostIndex, key: &Key, operation: Operation) -> Reply {
        let line = match operation {
            Operation::Get => format!("GET {key}"),
            Operation::TimeToLive => format!("PTTL {key}"),
            Operation::Set(value, _) => format!("SET {key} {value}"),
            Operation::SetIfAbsent(value) => format!("SETNX {key} {value}"),
            Operation::Delete => format!("DEL {key}"),
            Operation::Increment => format!("INCR {key}"),
            Operation::Expire(lifetime) => format!("EXPIRE {key} {}", lifetime.as_secs()),
        };
        let (connections, addresses) = &mut self.redis;
        let address = addresses.get(node).expect("entry nodes keep running");
        let mut connection = match connections.remove(&node) {
            Some(open) => open,
            None => redis::connect(address).await.map_err(refused)?,
        };
        let reply = connection.call(redis::line(line)).await.map_err(redis::lost)?;
        connections.insert(node, connection);
        let output = match (operation, redis::answer(reply)?) {
            (_, Value::Okay) => Output::Done,
            (_, Value::Nil) | (Operation::TimeToLive, Value::Int(-2)) => Output::Value(None),
            (_, Value::BulkString(bytes)) => value_of(Some(&bytes.into()))?,
            (Operation::Increment, Value::Int(value)) => Output::Value(Some(value)),
            (Operation::TimeToLive, Value::Int(ms)) => {
                Output::TimeToLive(u64::try_from(ms).ok().map(Duration::from_millis))
            }
            (_, Value::Int(count @ 0..=1)) => Output::Flag(count == 1),
            (_, other) => return Err(unexpected(other)),
        };
        Ok((output, Status::Succeeded))
    }

    async fn native_page(&mut self) -> Reply {
        let bucket = self.subject.bucket();
        if self.subject == Subject::Listing {
            let keys = self.native.list(&bucket).next_page().await.map_err(refused)?;
            return listed(keys.map_or(0, |keys| keys.len()));
        }
        let mut changes = self.native.changes(&bucket);
        if let Some(cursor) = &self.feed_cursor {
            changes = changes.after(cursor);
        }
        self.feed_cursor = Some(changes.next_page().await.map_err(refused)?.cursor);
        Ok((Output::Done, Status::Succeeded))
    }

    async fn native_command(&self, key: &Key, operation: Operation) -> Reply {
        let key = self.native.typed(&self.subject.bucket(), key);
        let failed = |error: UpdateError| write_failure(error.is_not_applied(), error);
        match operation {
            Operation::Get => {
                let answer = key.get().answer().await.map_err(failed)?;
                Ok((value_of(answer.result.as_ref())?, status(&answer)))
            }
            Operation::Increment => {
                let answer = key.increment(1).answer().await.map_err(failed)?;
                Ok((Output::Value(Some(answer.result)), status(&answer)))
            }
            Operation::Set(value, _) => {
                key.set(value.to_string()).answer().await.map(done).map_err(failed)
            }
            Operation::Delete => key.delete().answer().await.map(done).map_err(failed),
            other => unreachable!("no native workload has {other:?}"),
        }
    }

    async fn native_object(&self, key: &Key, operation: Operation) -> Reply {
        let bucket = self.subject.bucket();
        let failed = |error: PutError| write_failure(error.is_not_applied(), error);
        let put = |value: i64| self.native.put(&bucket, key, value.to_string());
        match operation {
            Operation::Get => {
                let answer = self.native.get(&bucket, key).answer().await.map_err(refused)?;
                let siblings = &answer.result.siblings;
                if siblings.len() > 1 {
                    return Err(unexpected(siblings));
                }
                Ok((value_of(siblings.first().map(|sibling| &sibling.value))?, status(&answer)))
            }
            Operation::Set(value, _) => put(value).answer().await.map(done).map_err(failed),
            Operation::SetIfAbsent(value) => match put(value).only_if(Condition::Absent).await {
                Ok(_) => Ok((Output::Flag(true), Status::Succeeded)),
                Err(PutError::ConditionFailed { .. }) => {
                    Ok((Output::Flag(false), Status::Succeeded))
                }
                Err(error) => Err(failed(error)),
            },
            Operation::Delete => match self.native.delete(&bucket, key).answer().await {
                Ok(answer) => Ok(done(answer)),
                Err(DeleteError::Write(error)) => Err(failed(error)),
                Err(error) => Err(refused(error)),
            },
            other => unreachable!("no native workload has {other:?}"),
        }
    }
}

fn listed(count: usize) -> Reply {
    if count != LISTED_KEYS {
        return Err(Failure::Odd(format!("a listing has {count} of {LISTED_KEYS} keys")));
    }
    Ok((Output::Done, Status::Succeeded))
}

fn value_of(bytes: Option<&Bytes>) -> Result<Output, Failure> {
    let value = bytes.map(|bytes| String::from_utf8_lossy(bytes).parse()).transpose();
    value.map(Output::Value).map_err(|_| unexpected(bytes))
}

fn done<T>(answer: Answer<T>) -> (Output, Status) {
    (Output::Done, status(&answer))
}

fn status<T>(answer: &Answer<T>) -> Status {
    if answer.quorum == QuorumMet::Degraded { Status::Degraded } else { Status::Succeeded }
}

fn write_failure(is_not_applied: bool, error: impl Display) -> Failure {
    if is_not_applied { refused(error) } else { Failure::Unknown(error.to_string()) }
}

fn refused(error: impl Display) -> Failure {
    Failure::Refused(format!("{error:#}"))
}

fn unexpected(reply: impl Debug) -> Failure {
    Failure::Odd(format!("{reply:?}"))
}
