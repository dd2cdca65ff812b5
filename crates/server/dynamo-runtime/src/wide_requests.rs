//! Spreads the requests that are no get or write of one key over the iterations of the event loop.
//!
//! A listing or a plan walks all partitions, which takes about half a millisecond. Hundreds in one iteration
//! would hold up every small request.

use std::collections::VecDeque;
use std::time::Duration;

use dynamo_admission::{Refusal, Verdict};
use dynamo_messages::Request;
use dynamo_protocol::ClientId;
use dynamo_types::Instant;

const PER_ITERATION_MAX: usize = 2;
/// So many take two seconds, and up to 10 MiB. A listener's places would not suffice: each native client has its own.
const WAITING_MAX: usize = 4096;

/// The requests that wait.
#[derive(Debug)]
pub(crate) struct WideRequests {
    /// Each with the time at which it is refused.
    waiting: VecDeque<(Instant, ClientId, Request)>,
    wait_max: Duration,
    started: usize,
    now: Instant,
}

impl WideRequests {
    pub(crate) fn new(wait_max: Duration) -> Self {
        Self { waiting: VecDeque::new(), wait_max, started: 0, now: Instant::ZERO }
    }

    pub(crate) fn begin_iteration(&mut self, now: Instant) {
        (self.started, self.now) = (0, now);
    }

    /// Keeps the request if it must wait.
    pub(crate) fn admit(&mut self, client: ClientId, request: Request) -> Verdict {
        use Request::{Get, Mutate, Renew, Update};
        if matches!(request.plain(), Get { .. } | Mutate(_) | Update(_) | Renew { .. }) {
            return Verdict::Start(request);
        }
        if self.waiting.is_empty() && self.started < PER_ITERATION_MAX {
            self.started += 1;
            return Verdict::Start(request);
        }
        if self.waiting.len() >= WAITING_MAX {
            return Verdict::Refuse(Refusal::Busy);
        }
        self.waiting.push_back((self.now + self.wait_max, client, request));
        Verdict::Wait
    }

    /// The next waiting request that this iteration has room for, or that has waited too long.
    pub(crate) fn poll(&mut self) -> Option<(ClientId, Verdict)> {
        let has_room = self.started < PER_ITERATION_MAX;
        let (_, client, request) = self.waiting.pop_front_if(|it| has_room || it.0 <= self.now)?;
        self.started += usize::from(has_room);
        Some((
            client,
            if has_room { Verdict::Start(request) } else { Verdict::Refuse(Refusal::Busy) },
        ))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_iteration_starts_two_in_the_order_of_their_arrival_and_refuses_the_overdue() {
        let mut wide = WideRequests::new(Duration::from_secs(1));
        let started = [0, 1, 2, 3, 4]
            .map(|id| matches!(wide.admit(ClientId(id), Request::Ring), Verdict::Start(_)));
        assert_eq!((started, wide.poll().is_none()), ([true, true, false, false, false], true));
        wide.begin_iteration(Instant::ZERO + Duration::from_secs(1));
        assert!(matches!(wide.admit(ClientId(5), Request::Ring), Verdict::Wait));
        let ended = std::iter::from_fn(|| wide.poll());
        let ended = ended.map(|(client, verdict)| (client.0, matches!(verdict, Verdict::Start(_))));
        assert_eq!(Vec::from_iter(ended), [(2, true), (3, true), (4, false)]);
    }
}
