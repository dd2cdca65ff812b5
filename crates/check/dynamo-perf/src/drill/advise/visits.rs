//! The load of the drill `advise`: visits that begin at random moments, however long others take.
//!
//! A visit gets a key and puts a new value at one node, then gets the key at any node. Half of the
//! visits do that at once, the others after a pause. The second get is stale if it lacks the value.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use dynamo_bench::{Load, Turn};
use dynamo_chaos::clock;
use dynamo_chaos::http::{Change, HttpClient, Query};
use dynamo_checker::random::Stream;
use dynamo_types::{Bucket, ObjectName};
use tokio::time::Instant;

use crate::drill::machine::{Span, Stalls, milliseconds};
use crate::drill::{Drill, object, percentile};

/// The longest pause before the second get, in milliseconds. Most puts reach all sites sooner.
const PAUSE_MS_MAX: u64 = 50;
const VALUE_BYTES: usize = 200;
/// The requests of a visit, in their order.
const REQUESTS: [&str; 3] = ["first gets", "puts", "gets after a put"];

/// What the clients of one bucket have seen.
#[derive(Debug, Default, Clone)]
pub(super) struct Seen {
    pub(super) gets: u64,
    pub(super) stale: u64,
    pub(super) failed: u64,
    /// The times of each of the [`REQUESTS`].
    spans: [Vec<Span>; 3],
}

impl Seen {
    /// The latency within which this share of the requests ended.
    pub(super) fn milliseconds(&self, share: f64) -> f64 {
        percentile(self.spans.iter().flatten().map(milliseconds), share)
    }

    /// Says which requests took longer than a bound. A stall delays all kinds alike. A collection
    /// check, which takes a second round trip, delays only gets that race with a put.
    pub(super) fn explain_slower(&self, bound_ms: f64, stalls: &Stalls) -> String {
        let is_slow = |span: &&Span| milliseconds(span) > bound_ms;
        let counts = REQUESTS.iter().zip(&self.spans);
        let counts =
            counts.map(|(kind, all)| format!("{} {kind}", all.iter().filter(is_slow).count()));
        let usual = Duration::from_secs_f64(self.milliseconds(0.5).max(0.0) / 1000.0);
        format!(
            "of {} requests, {} took over {bound_ms:.0} ms; {}",
            self.spans.iter().flatten().count(),
            counts.collect::<Vec<_>>().join(", "),
            stalls.explain(self.spans.iter().flatten().filter(is_slow), usual)
        )
    }
}

struct Visit {
    name: ObjectName,
    value: Bytes,
    nodes: [SocketAddr; 2],
    due: Instant,
    pause: Duration,
}

/// Sends `rate` requests a second to each bucket.
pub(super) async fn run(
    drill: &Drill<'_>,
    buckets: &[Bucket],
    rate: f64,
    time: Duration,
) -> Result<Vec<Seen>> {
    let members = drill.cluster.members().into_iter();
    let nodes: Vec<SocketAddr> =
        members.map(|node| drill.cluster.address(node)).collect::<Result<_>>()?;
    let seen = vec![RefCell::new(Seen::default()); buckets.len()];
    let mut begun = vec![0; buckets.len()];
    let mut random = Stream::new(drill.options.seed, "visits");
    let visit = |turn: Turn| {
        // A random choice leaves the arrivals at each bucket independent of each other.
        let bucket = random.index(buckets.len());
        // Keys take turns, so that no two visits meet.
        begun[bucket] += 1;
        let name = object(buckets[bucket].as_str(), begun[bucket] % drill.options.keys());
        let pause = if random.chance(500) { 0 } else { 1 + random.below(PAUSE_MS_MAX) };
        let visit = Visit {
            name,
            value: format!("{:VALUE_BYTES$}", turn.number).into(),
            nodes: [(); 2].map(|()| *random.pick(&nodes)),
            due: turn.due.into(),
            pause: Duration::from_millis(pause),
        };
        let seen = &seen[bucket];
        async move {
            let outcome = visit.make(&drill.http, seen).await;
            seen.borrow_mut().failed += u64::from(outcome.is_err());
            anyhow::Ok(())
        }
    };
    let per_second = rate * buckets.len() as f64 / REQUESTS.len() as f64;
    let load = Load::poisson(per_second, drill.options.seed, drill.visits_max());
    load.play(|turn| turn.offset < time, visit).await?;
    Ok(seen.into_iter().map(RefCell::into_inner).collect())
}

impl Visit {
    async fn make(self, http: &HttpClient, seen: &RefCell<Seen>) -> Result<()> {
        let Self { name, value, nodes: [first, second], due, pause } = self;
        let note = |request: usize, due| seen.borrow_mut().spans[request].push(due..clock::now());
        let (_, context) = http.must_get(first, &name, Query::default()).await?;
        note(0, due);

        let change = Change { contexts: &[context], ..Change::new(&name, Some(value.clone())) };
        let due = clock::now();
        http.must_store(first, &change).await?;
        note(1, due);

        if !pause.is_zero() {
            clock::pass(pause).await;
        }
        let due = clock::now();
        let (values, _) = http.must_get(second, &name, Query::default()).await?;
        note(2, due);
        let mut seen = seen.borrow_mut();
        seen.gets += 2;
        seen.stale += u64::from(!values.contains(&value));
        Ok(())
    }
}
