//! One client's requests for one new key, and what their replies promise.
//!
//! No other client uses the key, and the value is written once. So a delete that has seen the value has
//! removed it for good, and most replies have only one possible result.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_client::operation::Context;
use dynamo_client::{Client, DeleteError, PutError};
use dynamo_types::{Bucket, Key, ObjectName};
use serde_json::json;

use crate::calls::{self, Call, Failure};
use crate::clock::RunClock;
use crate::cluster::{Addresses, Cluster, REPLICATION, nodes};
use crate::http::{Answer, Change, HttpClient, Query};
use crate::redis::{self, Connection, Value};
use crate::verdict::Verdict;

/// Every reply is that of a single run of its request. No get shows one put as two siblings.
const REPLIES: &str = "replies_are_possible";
/// A value that a delete has seen stays away, and so does a refused one.
const DELETES: &str = "deleted_stays_deleted";
/// An acknowledged value that no delete can have seen is there, once.
const WRITES: &str = "acked_write_survives";

const VALUE: &str = "1";
/// Longer than a node's timeout, so that its errors are seen.
const PATIENCE: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Cart,
    Session,
    /// A cart through the client library, which repeats its attempts by itself.
    NativeCart,
    String,
    Claim,
    Set,
    Counter,
}

impl Kind {
    const ALL: [Self; 7] = [
        Self::Cart,
        Self::Session,
        Self::NativeCart,
        Self::String,
        Self::Claim,
        Self::Set,
        Self::Counter,
    ];

    pub(super) fn bucket(self) -> Bucket {
        let name = match self {
            Self::Cart | Self::NativeCart => "carts",
            Self::Session => "sessions",
            Self::String | Self::Claim | Self::Set | Self::Counter => return Bucket::redis(0),
        };
        Bucket::new(name).expect("a good name")
    }

    /// The Redis commands that write and remove the value; `None` for an object.
    fn commands(self, key: &str) -> Option<[String; 2]> {
        Some(match self {
            Self::Cart | Self::Session | Self::NativeCart => return None,
            Self::String => [format!("SET {key} {VALUE}"), format!("DEL {key}")],
            Self::Claim => [format!("SETNX {key} {VALUE}"), format!("DEL {key}")],
            Self::Set => [format!("SADD {key} {VALUE}"), format!("SREM {key} {VALUE}")],
            Self::Counter => [format!("INCR {key}"), format!("DEL {key}")],
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// A read or a removal before the write, which finds nothing.
    Probe,
    Write,
    Read,
    Remove,
}

/// The answer to a step is the number of values that it has found, written or removed.
#[derive(Debug)]
pub(super) struct Visit {
    kind: Kind,
    name: ObjectName,
    calls: Vec<Call<Step, usize>>,
}

pub(super) struct Visitor {
    number: usize,
    visits: u64,
    random: Stream,
    clock: RunClock,
    http: (HttpClient, Addresses),
    redis: (BTreeMap<HostIndex, Connection>, Addresses),
    native: Client,
}

impl Visitor {
    pub(super) async fn new(
        cluster: &Cluster,
        clock: RunClock,
        seed: u64,
        number: usize,
    ) -> Result<Self> {
        Ok(Self {
            number,
            visits: 0,
            random: Stream::new(seed, &format!("visitor {number}")),
            clock,
            http: (HttpClient::with_patience(PATIENCE), cluster.http()),
            redis: (BTreeMap::new(), cluster.redis()),
            native: Client::connect(cluster.client_config()?).await?,
        })
    }

    pub(super) fn pause(&mut self, longest: Duration) -> Duration {
        self.random.duration(Duration::ZERO, longest)
    }

    pub(super) async fn visit(&mut self) -> Visit {
        self.visits += 1;
        let (kind, key) =
            (*self.random.pick(&Kind::ALL), format!("k{}-{}", self.number, self.visits));
        let commands = kind.commands(&key);
        let name = ObjectName { bucket: kind.bucket(), key: Key::new(key).expect("a short key") };
        let (mut visit, mut context) = (Visit { kind, name, calls: Vec::new() }, None);
        for request in [Step::Probe, Step::Write, Step::Read, Step::Remove] {
            // Some keys stay, to show that nothing is lost or counted twice.
            let is_unseen = commands.is_none() && visit.answer(Step::Read) != Some(1);
            if request == Step::Remove && (is_unseen || self.random.chance(100)) {
                break;
            }
            let node = *self.random.pick(&nodes().collect::<Vec<_>>());
            let began = self.clock.elapsed();
            let outcome = match (&commands, request) {
                (Some(_), Step::Read) => continue,
                (Some([write, _]), Step::Write) => self.ask_redis(node, write).await,
                (Some([_, remove]), Step::Probe | Step::Remove) => {
                    self.ask_redis(node, remove).await
                }
                (None, _) if kind == Kind::NativeCart => {
                    self.ask_native(request, &visit.name, &mut context).await
                }
                (None, _) => self.ask_http(node, request, &visit.name, &mut context).await,
            };
            visit.calls.push(Call { request, node, began, ended: self.clock.elapsed(), outcome });
            // A removal with an unknown outcome might yet remove the value.
            if commands.is_some() && visit.calls[0].is_doubtful() {
                break;
            }
        }
        visit
    }

    async fn ask_redis(&mut self, node: HostIndex, line: &str) -> Result<usize, Failure> {
        let (connections, addresses) = &mut self.redis;
        let refused = || Failure::Refused("no connection".into());
        let address = addresses.get(node).ok_or_else(refused)?;
        let mut connection = match connections.remove(&node) {
            Some(kept) if kept.address == address => kept,
            _ => redis::select(address, 0).await.map_err(|_| refused())?,
        };
        let reply = connection.call(redis::line(line)).await.map_err(redis::lost)?;
        connections.insert(node, connection);
        match redis::answer(reply)? {
            Value::Okay => Ok(1),
            Value::Int(count) if let Ok(count) = usize::try_from(count) => Ok(count),
            other => Err(Failure::Odd(format!("{other:?}"))),
        }
    }

    async fn ask_http(
        &self,
        node: HostIndex,
        step: Step,
        name: &ObjectName,
        context: &mut Option<String>,
    ) -> Result<usize, Failure> {
        let (http, addresses) = &self.http;
        let address = addresses.get(node).ok_or_else(|| Failure::Refused("no address".into()))?;
        let answer = match step {
            Step::Probe | Step::Read => http.get(address, name, Query::default()).await?,
            Step::Write | Step::Remove => {
                let value = (step == Step::Write).then_some(Bytes::from_static(VALUE.as_bytes()));
                let change = Change { contexts: context.as_slice(), ..Change::new(name, value) };
                http.change(address, &change).await?
            }
        };
        match answer {
            Answer::Object(values, seen) => {
                *context = Some(seen);
                Ok(values.len())
            }
            Answer::Stored(..) => Ok(1),
            Answer::Problem(kind) => Err(Failure::of_problem(kind)),
            odd @ (Answer::Page(_) | Answer::Odd(_)) => Err(Failure::Odd(format!("{odd:?}"))),
        }
    }

    async fn ask_native(
        &self,
        step: Step,
        ObjectName { bucket, key }: &ObjectName,
        context: &mut Option<String>,
    ) -> Result<usize, Failure> {
        let failure = |is_unknown: bool, text: String| match is_unknown {
            true => Failure::Unknown(text),
            false => Failure::Refused(text),
        };
        let seen = context.iter().cloned().map(Context::from);
        match step {
            Step::Probe | Step::Read => {
                let object = self.native.get(bucket, key).await;
                let object = object.map_err(|error| failure(false, error.to_string()))?;
                *context = Some(object.context.as_str().to_owned());
                Ok(object.siblings.len())
            }
            Step::Write => {
                let put =
                    seen.fold(self.native.put(bucket, key, VALUE), dynamo_client::Put::context);
                put.await.map(|_| 1).map_err(|error| {
                    failure(matches!(error, PutError::OutcomeUnknown { .. }), error.to_string())
                })
            }
            Step::Remove => {
                let delete =
                    seen.fold(self.native.delete(bucket, key), dynamo_client::Delete::context);
                delete.await.map(|_| 1).map_err(|error| {
                    failure(
                        matches!(error, DeleteError::Write(PutError::OutcomeUnknown { .. })),
                        error.to_string(),
                    )
                })
            }
        }
    }
}

impl Visit {
    pub(super) fn count(&self, requests: &mut [u64; 3]) {
        self.calls.iter().for_each(|call| calls::count(requests, &call.outcome));
    }

    /// The checks that have something to say about this key.
    pub(super) fn checks(&self) -> impl Iterator<Item = &'static str> {
        [REPLIES].into_iter().chain(self.must_hold().map(|count| [DELETES, WRITES][count]))
    }

    /// Compares the replies with each other, and with what the replicas hold.
    ///
    /// # Errors
    /// While the replicas differ.
    pub(super) async fn judge(&self, http: &HttpClient, node: SocketAddr) -> Result<Verdict> {
        if let Some(call) = self.impossible_call() {
            return Ok(self.broken(REPLIES, &format!("{:?} gets {:?}", call.request, call.outcome)));
        }
        let explained = http.explain(node, &self.name).await?;
        ensure!(explained.is_settled(), "{} does not converge: {explained:?}", self.name);
        let found = self.read(http, node).await?;
        let check = match self.must_hold() {
            Some(0) if found > 0 => DELETES,
            Some(1) if found == 0 => WRITES,
            _ if found > 1 => REPLIES,
            _ => return Ok(Verdict::Held),
        };
        Ok(self.broken(check, &format!("the replicas hold the value {found} times")))
    }

    /// Whether the client has deleted the key, and a replica still has its row.
    pub(super) async fn is_left_behind(&self, http: &HttpClient, node: SocketAddr) -> Result<bool> {
        Ok(self.answer(Step::Remove) == Some(1)
            && http
                .explain(node, &self.name)
                .await?
                .replicas
                .iter()
                .any(|it| !it.siblings.is_empty()))
    }

    fn call(&self, step: Step) -> Option<&Call<Step, usize>> {
        self.calls.iter().find(|call| call.request == step)
    }

    fn answer(&self, step: Step) -> Option<usize> {
        self.call(step)?.outcome.clone().ok()
    }

    fn may_be_written(&self) -> bool {
        self.call(Step::Write).is_some_and(|write| !write.is_refused())
    }

    fn impossible_call(&self) -> Option<&Call<Step, usize>> {
        self.calls.iter().find(|call| match (call.request, &call.outcome) {
            (_, Err(failure)) => matches!(failure, Failure::Odd(_)),
            (Step::Probe, Ok(found)) => *found != 0,
            (Step::Write, Ok(written)) => *written != 1,
            (Step::Read | Step::Remove, Ok(found)) => *found > usize::from(self.may_be_written()),
        })
    }

    /// How often the healed key must hold its value, if the replies say so.
    fn must_hold(&self) -> Option<usize> {
        let is_spared = self.call(Step::Remove).is_none_or(|removal| {
            // A later `DEL` wins against a string that it has not seen.
            let is_string = matches!(self.kind, Kind::String | Kind::Claim);
            removal.is_refused() || removal.outcome == Ok(0) && !is_string
        });
        if !self.may_be_written() || self.answer(Step::Remove) == Some(1) {
            Some(0)
        } else {
            (self.answer(Step::Write).is_some() && is_spared).then_some(1)
        }
    }

    /// How often all replicas together show the value.
    async fn read(&self, http: &HttpClient, node: SocketAddr) -> Result<usize> {
        if !self.name.bucket.is_typed() {
            let all = Query { r: Some(REPLICATION), strict: true, ..Query::default() };
            return Ok(http.must_get(node, &self.name, all).await?.0.len());
        }
        let results = http.update(node, &self.name, json!([{ "op": "read" }])).await?;
        match &results.first().context("a read has a result")?["value"] {
            serde_json::Value::Array(members) => Ok(members.len()),
            serde_json::Value::String(count) => Ok(count.parse()?),
            _ => Ok(0),
        }
    }

    pub(super) fn broken(&self, invariant: &'static str, what: &str) -> Verdict {
        let detail = format!("{} ({:?}): {what}", self.name, self.kind);
        let history = self.calls.iter().map(|call| format!("  {call}\n")).collect();
        Verdict::Broken { invariant, detail, history }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Step::{Probe, Read, Remove, Write};

    fn visit(kind: Kind, steps: &[(Step, Result<usize, Failure>)]) -> Visit {
        let (node, began, ended) = (HostIndex(0), Duration::ZERO, Duration::ZERO);
        let call = |(request, outcome)| Call { request, node, began, ended, outcome };
        let name = ObjectName { bucket: kind.bucket(), key: Key::new("k").unwrap() };
        Visit { kind, name, calls: steps.iter().cloned().map(call).collect() }
    }

    #[test]
    fn a_guessed_reply_and_a_second_sibling_are_impossible() {
        let refused = Err(Failure::Refused(String::new()));
        for steps in [
            &[(Probe, Ok(1))][..],
            &[(Write, Ok(0))],
            &[(Write, Ok(1)), (Read, Ok(2))],
            &[(Write, refused), (Remove, Ok(1))],
        ] {
            assert!(visit(Kind::Set, steps).impossible_call().is_some(), "{steps:?}");
        }
        let usual = [(Probe, Ok(0)), (Write, Ok(1)), (Read, Ok(0)), (Remove, Ok(1))];
        assert!(visit(Kind::Set, &usual).impossible_call().is_none());
    }

    #[test]
    fn only_a_removal_that_has_seen_the_value_or_may_have_lets_it_go() {
        let unknown = || Err(Failure::Unknown(String::new()));
        let must_hold =
            |write, remove| visit(Kind::Set, &[(Write, write), (Remove, remove)]).must_hold();
        assert_eq!(must_hold(Ok(1), Ok(1)), Some(0));
        assert_eq!(must_hold(unknown(), Ok(1)), Some(0));
        assert_eq!(must_hold(Ok(1), Ok(0)), Some(1));
        assert_eq!([must_hold(Ok(1), unknown()), must_hold(unknown(), Ok(0))], [None; 2]);
    }
}
