//! Runs many independent requests concurrently, and returns a result for each.

use std::future::Future;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::client::Client;
use crate::clock;

/// Enough requests to share packets and syncs. A long batch must not take all of the client's
/// `in_flight_max`.
pub(super) const CONCURRENT_REQUESTS_MAX: usize = 64;

/// A batch starts with this many requests, because it does not know yet how fast the cluster is.
const CONCURRENT_REQUESTS_FIRST: usize = 4;

/// A value counts as one request for each of these. A batch thus writes at most 8 MiB concurrently,
/// which is half of the client's bound.
const BYTES_PER_REQUEST: usize = 128 << 10;

/// A request that can be part of a batch.
pub(super) trait Batched: Send {
    type Success: Send;
    type Error: Send;

    /// The size of the value that the request sends.
    fn bytes(&self) -> usize {
        0
    }

    fn run(self) -> impl Future<Output = Result<Self::Success, Self::Error>> + Send;

    /// Whether the request has waited in vain for a connection to any node.
    fn is_unreachable(error: &Self::Error) -> bool;

    /// The error of this request if it is never sent.
    fn unsent(self) -> Self::Error;
}

/// Returns the results in the order of the requests. A request's timeout starts when it is sent.
pub(super) async fn run_all<R: Batched>(
    client: &Client,
    requests: impl Iterator<Item = R> + Send,
) -> Vec<Result<R::Success, R::Error>> {
    let (mut waiting, mut window) = (requests.peekable(), Window::new(client.attempt_timeout()));
    let (mut running, mut results) = (FuturesUnordered::new(), Vec::new());
    // During an outage, every remaining request would otherwise wait for its own timeout.
    let mut is_offline = false;
    loop {
        while !is_offline && let Some(request) = waiting.next_if(|it| window.admit(it.bytes())) {
            let (index, bytes) = (results.len() + running.len(), request.bytes());
            running.push(async move {
                let began = clock::now();
                let result = request.run().await;
                (index, bytes, clock::now() - began, result)
            });
        }
        let Some((index, bytes, took, result)) = running.next().await else { break };
        window.release(bytes, took);
        is_offline |= result.as_ref().is_err_and(R::is_unreachable);
        results.push((index, result));
    }
    results.sort_unstable_by_key(|(index, _)| *index);
    let unsent = waiting.map(|request| Err(request.unsent()));
    results.into_iter().map(|(_, result)| result).chain(unsent).collect()
}

/// How many requests of a batch may run concurrently. On a slow link or disk, a fixed number would make
/// the requests queue behind each other until their attempts time out.
struct Window {
    size: usize,
    used: usize,
    attempt_timeout: Duration,
    /// The shortest request so far. Any time beyond it counts as queueing, so distance is no penalty.
    fastest: Option<Duration>,
}

impl Window {
    fn new(attempt_timeout: Duration) -> Self {
        Self { size: CONCURRENT_REQUESTS_FIRST, used: 0, attempt_timeout, fastest: None }
    }

    /// Takes room for a request, if there is enough. A value of any size may run alone.
    fn admit(&mut self, bytes: usize) -> bool {
        let fits = self.used == 0 || self.used + weight(bytes) <= self.size;
        if fits {
            self.used += weight(bytes);
        }
        fits
    }

    fn release(&mut self, bytes: usize, took: Duration) {
        self.used -= weight(bytes);
        let Some(fastest) = self.fastest else {
            self.fastest = Some(took);
            return;
        };
        self.fastest = Some(fastest.min(took));
        let queued = took.saturating_sub(fastest);
        if queued < self.attempt_timeout / 8 {
            self.size = (self.size + weight(bytes).div_ceil(2)).min(CONCURRENT_REQUESTS_MAX);
        } else if queued > self.attempt_timeout / 3 {
            self.size = self.size.saturating_sub(weight(bytes)).max(1);
        }
    }
}

fn weight(bytes: usize) -> usize {
    bytes.div_ceil(BYTES_PER_REQUEST).max(1)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    /// Runs requests through a server that takes `service` milliseconds for each, one at a time, and is
    /// `distance` milliseconds away. Returns the most concurrent requests and the longest latency.
    fn simulate(bytes: usize, service: u64, distance: u64) -> (usize, u64) {
        let (mut window, mut running) = (Window::new(Duration::from_secs(1)), VecDeque::new());
        let (mut now, mut busy_until, mut most, mut longest) = (0, 0, 0, 0);
        for _ in 0..1000 {
            while window.admit(bytes) {
                busy_until = now.max(busy_until) + service;
                running.push_back((now, busy_until + distance));
            }
            most = running.len().max(most);
            let (began, ended) = running.pop_front().unwrap();
            (now, longest) = (ended, longest.max(ended - began));
            window.release(bytes, Duration::from_millis(ended - began));
        }
        (most, longest)
    }

    #[test]
    fn the_window_grows_to_its_bounds_at_any_distance() {
        for (bytes, concurrent) in [(0, 64), (1 << 20, 8), (9 << 20, 1)] {
            assert_eq!([1, 600].map(|distance| simulate(bytes, 1, distance).0), [concurrent; 2]);
        }
    }

    #[test]
    fn no_attempt_times_out_behind_the_others_at_a_slow_server() {
        for (bytes, service) in [(0, 30), (0, 200), (512 << 10, 200), (1 << 20, 400)] {
            let (_, longest) = simulate(bytes, service, 1);
            assert!(longest < 1000, "{longest} ms for {bytes} bytes, at {service} ms each");
        }
    }
}
