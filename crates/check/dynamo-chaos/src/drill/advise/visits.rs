//! The load of the drill `advise`: visits that begin at random moments, however long others take.
//!
//! A visit gets a key and puts a new value at one node, then gets the key at any node. Half of the
//! visits do that at once, the others after a pause. The second get is stale if it lacks the value.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use dynamo_simulator::random::Stream;
use dynamo_types::{Bucket, Key, ObjectName};
use futures_util::future::join_all;
use tokio::time::sleep_until;

use crate::clock;
use crate::drill::Drill;
use crate::http::{Change, HttpClient, Query};

/// The longest pause before the second get, in milliseconds. Most puts reach all sites sooner.
const PAUSE_MS_MAX: u64 = 50;
const VALUE_BYTES: usize = 200;

/// What the clients of one bucket have seen.
#[derive(Debug, Default, Clone)]
pub(super) struct Seen {
    pub(super) gets: u64,
    pub(super) stale: u64,
    pub(super) failed: u64,
    pub(super) milliseconds: Vec<f64>,
}

struct Visit {
    name: ObjectName,
    value: Bytes,
    nodes: [SocketAddr; 2],
    pause: Duration,
}

/// Visits each bucket `per_second` times a second.
pub(super) async fn run(
    drill: &Drill<'_>,
    buckets: &[Bucket],
    per_second: f64,
    time: Duration,
) -> Result<Vec<Seen>> {
    let members = drill.cluster.members().into_iter();
    let nodes: Vec<SocketAddr> =
        members.map(|node| drill.cluster.address(node)).collect::<Result<_>>()?;
    let seen = vec![RefCell::new(Seen::default()); buckets.len()];
    let mut random = Stream::new(drill.options.seed, "visits");
    let mut visits = Vec::new();
    for (bucket, seen) in buckets.iter().zip(&seen) {
        let count = (time.as_secs_f64() * per_second) as usize;
        let mut moments: Vec<u64> =
            (0..count).map(|_| random.below(time.as_micros() as u64)).collect();
        moments.sort_unstable();
        for (number, moment) in moments.into_iter().enumerate() {
            // Keys take turns, so that no two visits meet.
            let key = Key::new((number % drill.options.keys()).to_string())?;
            let pause = if random.chance(500) { 0 } else { 1 + random.below(PAUSE_MS_MAX) };
            let visit = Visit {
                name: ObjectName { bucket: bucket.clone(), key },
                value: format!("{number:VALUE_BYTES$}").into(),
                nodes: [(); 2].map(|()| nodes[random.below(nodes.len() as u64) as usize]),
                pause: Duration::from_millis(pause),
            };
            visits.push((Duration::from_micros(moment), visit, seen));
        }
    }
    // The first poll of all visits takes a moment, in which none may be due.
    let began = clock::now() + Duration::from_millis(500);
    let visits = visits.into_iter().map(|(due, visit, seen)| async move {
        sleep_until(began + due).await;
        let outcome = Box::pin(visit.make(&drill.http, seen)).await;
        seen.borrow_mut().failed += u64::from(outcome.is_err());
    });
    join_all(visits).await;
    Ok(seen.into_iter().map(RefCell::into_inner).collect())
}

impl Visit {
    async fn make(self, http: &HttpClient, seen: &RefCell<Seen>) -> Result<()> {
        let Self { name, value, nodes: [first, second], pause } = self;
        let get = |node| timed(seen, http.must_get(node, &name, Query::default()));
        let (_, context) = get(first).await?;
        let change = Change { contexts: &[context], ..Change::new(&name, Some(value.clone())) };
        timed(seen, http.must_store(first, &change)).await?;
        if !pause.is_zero() {
            clock::pass(pause).await;
        }
        let (values, _) = get(second).await?;
        let mut seen = seen.borrow_mut();
        seen.gets += 2;
        seen.stale += u64::from(!values.contains(&value));
        Ok(())
    }
}

async fn timed<T>(seen: &RefCell<Seen>, request: impl Future<Output = T>) -> T {
    let began = clock::now();
    let answer = request.await;
    seen.borrow_mut().milliseconds.push(clock::seconds_since(began) * 1000.0);
    answer
}
