//! The load of the drill `advise`: visits that begin at random moments, however long others take.
//!
//! A visit gets a key and puts a new value at one node, then gets the key at any node. Half of the
//! visits do that at once, the others after a pause. The second get is stale if it lacks the value.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use dynamo_bench::{Load, Turn};
use dynamo_chaos::clock;
use dynamo_chaos::http::{Change, Query};
use dynamo_checker::random::Stream;
use dynamo_types::Bucket;

use crate::drill::machine::Stalls;
use crate::drill::timings::{REQUESTS, Request, Timings};
use crate::drill::{Drill, object};

/// The longest pause before the second get, in milliseconds. Most puts reach all sites sooner.
const PAUSE_MS_MAX: u64 = 50;
const VALUE_BYTES: usize = 200;

/// Sends `rate` requests a second to each bucket.
pub(super) async fn run(
    drill: &Drill<'_>,
    buckets: &[Bucket],
    rate: f64,
    time: Duration,
) -> Result<Vec<Timings>> {
    let (Drill { cluster, http, .. }, nodes) = (drill, drill.cluster.members());
    let timings = Vec::from_iter(buckets.iter().map(|_| Timings::start()));
    let mut begun = vec![0; buckets.len()];
    let mut random = Stream::new(drill.options.seed, "visits");
    let visit = |turn: Turn| {
        // A random choice leaves the arrivals at each bucket independent of each other.
        let bucket = random.index(buckets.len());
        // Keys take turns, so that no two visits meet.
        begun[bucket] += 1;
        let name = object(buckets[bucket].as_str(), begun[bucket] % drill.options.keys());
        let pause = if random.chance(500) { 0 } else { 1 + random.below(PAUSE_MS_MAX) };
        let [first, second] = [(); 2].map(|()| *random.pick(&nodes));
        let (value, timings) =
            (Bytes::from(format!("{:VALUE_BYTES$}", turn.number)), &timings[bucket]);
        async move {
            let (first, second) = (cluster.address(first)?, cluster.address(second)?);
            let get = |request, node, due| {
                timings.time(request, due, http.must_get(node, &name, Query::default()))
            };
            let Some((_, context)) = get(Request::FirstGet, first, turn.due.into()).await else {
                return Ok(());
            };

            let change = Change { contexts: &[context], ..Change::new(&name, Some(value.clone())) };
            let put = timings.time(Request::Put, clock::now(), http.must_store(first, &change));
            let Some(_) = put.await else { return Ok(()) };

            if pause > 0 {
                clock::pass(Duration::from_millis(pause)).await;
            }
            let checked = get(Request::SecondGet, second, clock::now()).await;
            if checked.is_some_and(|(values, _)| !values.contains(&value)) {
                timings.stale.update(|count| count + 1);
            }
            anyhow::Ok(())
        }
    };
    let per_second = rate * buckets.len() as f64 / REQUESTS.len() as f64;
    let load = Load::poisson(per_second, drill.options.seed, drill.visits_max());
    load.play(|turn| turn.offset < time, visit).await?;
    Ok(timings)
}

/// The share of all gets that were stale. Only the second of a visit's two gets can be.
pub(super) fn stale_share(timings: &Timings) -> f64 {
    timings.stale.get() as f64 / (2 * timings.spans(&[Request::SecondGet]).len()) as f64
}

/// Says which requests took longer than a bound. A stall delays all kinds alike. A collection
/// check, which takes a second round trip, delays only gets that race with a put.
pub(super) fn explain_slower(timings: &Timings, bound_ms: f64, stalls: &Stalls) -> String {
    let [first, puts, second] = [Request::FirstGet, Request::Put, Request::SecondGet]
        .map(|kind| timings.slow(&[kind], bound_ms).len());
    format!(
        "of {} requests, {first} first gets, {puts} puts, {second} gets after a put took over \
         {bound_ms:.0} ms; {}",
        timings.count(),
        stalls.explain(timings.slow(REQUESTS, bound_ms).iter(), timings.usual(REQUESTS))
    )
}
