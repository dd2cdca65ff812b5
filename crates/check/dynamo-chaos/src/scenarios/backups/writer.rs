//! The client of the source cluster. It makes one change at a time, and records the result.
//!
//! Each write uses a strict majority quorum and is retried until it is acknowledged, so the manual
//! requires every later backup to contain it.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_types::Bucket;
use serde_json::{Value, json};

use super::contents::{self, BUCKETS, CARTS, KEYS, NOTES, SESSIONS, retry};
use super::history::{Item, Span};
use super::source::Source;
use crate::calls::object;
use crate::cluster::REPLICATION;
use crate::http::{Answer, Change};
use crate::run::Run;

pub(super) const MAJORITY: u8 = REPLICATION / 2 + 1;
/// The minimum of all expiry times and feed retentions, so that nothing expires during a run.
const DAY_MS: u64 = 86_400_000;

/// Whether a put may add a sibling instead of replacing the current values.
///
/// A backup that reads during two such writes could legally see the second without the first. The
/// history has no such state, so siblings are added only between backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Siblings {
    Add,
    Avoid,
}

impl Source<'_> {
    /// Reads the whole cluster, and records each difference from the history as a change that
    /// happened after `began`. Returns the number of changed objects.
    pub(super) async fn observe(&mut self, began: Duration) -> Result<usize> {
        let mut contents = contents::read_all(&self.run.http, &self.run.cluster).await?;
        contents.retain(|item, state| self.history.current(*item) != Some(state));
        let objects = contents.keys().filter(|item| matches!(item, Item::Object(..))).count();
        let span = self.span_since(began);
        for (item, state) in contents {
            self.history.record(item, span, state);
        }
        Ok(objects)
    }

    /// Gives every bucket settings that it has never had.
    pub(super) async fn change_settings(&mut self) -> Result<()> {
        for name in BUCKETS {
            let (body, address) = (self.draw_settings(name), self.draw_address()?);
            let (bucket, began) = (Bucket::new(name)?, self.run.clock.elapsed());
            let Run { http, cluster, .. } = &*self.run;
            retry(cluster, async || http.put_bucket(address, &bucket, body.clone()).await).await?;
            let span = self.span_since(began);
            let held = contents::agreed_settings(http, cluster, &self.nodes, name).await?;
            let is_applied = held["sla"]["within_ms"] == body["sla"]["within_ms"];
            ensure!(is_applied, "{name} has the settings {held} after a PUT of {body}");
            self.history.record(Item::Settings(name), span, held);
        }
        Ok(())
    }

    fn draw_settings(&mut self, bucket: &str) -> Value {
        self.serial += 1;
        let (serial, random) = (self.serial, &mut self.random);
        let is_last_write_wins = bucket == SESSIONS && random.chance(500);
        json!({
            "profile": if is_last_write_wins { "timestamp" } else { "business-logic" },
            // With r = 3, no backup could succeed during a partition.
            "r": random.between(1, 2),
            "w": random.between(2, 3),
            "expiry_ms": random.chance(600).then_some(DAY_MS + serial),
            "sla": { "percentile": 99.0, "within_ms": 1000 + serial },
            "changes_ms": (bucket != NOTES || random.chance(500)).then_some(DAY_MS + serial),
        })
    }

    /// Writes these keys once in every bucket.
    pub(super) async fn write_keys(&mut self, keys: Range<usize>) -> Result<()> {
        for key in keys {
            for bucket in BUCKETS {
                self.write(bucket, key, Siblings::Add).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn write_random(&mut self, siblings: Siblings) -> Result<()> {
        let (bucket, key) = (*self.random.pick(&BUCKETS), self.random.index(KEYS));
        self.write(bucket, key, siblings).await
    }

    /// Creates, replaces or deletes an object, or adds a sibling to it.
    async fn write(&mut self, bucket: &'static str, key: usize, siblings: Siblings) -> Result<()> {
        let (item, name) = (Item::Object(bucket, key), object(bucket, key));
        let (address, run) = (self.draw_address()?, &*self.run);
        let get = async || contents::get(&run.http, address, &name, MAJORITY).await;
        let before = retry(&run.cluster, &get).await?;
        let state = Value::from(before.siblings.clone());
        ensure!(self.history.current(item) == Some(&state), "{item} changed to {state} by itself");

        self.serial += 1;
        let value = format!("v{:05}", self.serial);
        let deletes = !before.siblings.is_empty() && self.random.chance(300);
        let adds =
            !deletes && siblings == Siblings::Add && bucket == CARTS && self.random.chance(400);
        let contexts = Vec::from_iter((!adds).then_some(before.context));
        let mut change = Change {
            contexts: &contexts,
            idempotency_key: Some(&value),
            query: contents::write_query(self.copies),
            ..Change::new(&name, (!deletes).then(|| value.clone().into()))
        };
        let began = self.run.clock.elapsed();
        let attempt = async || {
            change.attempt = Some(change.attempt.unwrap_or(0) + 1);
            let outcome = match run.http.change(address, &change).await {
                Ok(Answer::Stored(..)) => Ok(()),
                Ok(other) => Err(other.into_failure()),
                Err(failure) => Err(failure),
            };
            run.history.count(&outcome);
            outcome.with_context(|| format!("cannot write {name}"))
        };
        retry(&run.cluster, attempt).await?;
        let span = self.span_since(began);

        // The node chooses the expiry time, so only a read shows the complete state.
        let after = retry(&run.cluster, &get).await?.siblings;
        let kept = before.siblings.iter().filter(|_| adds).map(|it| it["value"].clone());
        let expected = Vec::from_iter(kept.chain((!deletes).then(|| json!(value))));
        let is_applied = after.iter().map(|sibling| &sibling["value"]).eq(&expected);
        ensure!(is_applied, "{item} holds {after:?} after a write, instead of {expected:?}");
        self.history.record(item, span, after.into());
        Ok(())
    }

    fn draw_address(&mut self) -> Result<SocketAddr> {
        self.run.cluster.address(*self.random.pick(&self.nodes))
    }

    fn span_since(&self, began: Duration) -> Span {
        Span { began, ended: self.run.clock.elapsed() }
    }
}
