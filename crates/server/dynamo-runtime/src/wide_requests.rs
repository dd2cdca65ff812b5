//! Spreads the requests that are no get or write of one key over the iterations of the event loop.
//!
//! A listing or a plan walks all partitions, which takes about half a millisecond. Hundreds in one iteration
//! would hold up every small request.

use std::collections::VecDeque;

use dynamo_messages::Request;
use dynamo_protocol::ClientId;

const PER_ITERATION_MAX: usize = 2;

/// The requests that wait. Each has a place at its listener, which bounds them.
#[derive(Debug, Default)]
pub(crate) struct WideRequests {
    waiting: VecDeque<(ClientId, Request)>,
    started: usize,
}

impl WideRequests {
    pub(crate) fn begin_iteration(&mut self) {
        self.started = 0;
    }

    /// Returns the request if it may start now, and keeps it otherwise.
    pub(crate) fn admit(&mut self, client: ClientId, request: Request) -> Option<Request> {
        use Request::{Get, Mutate, Renew, Update};
        if matches!(request.plain(), Get { .. } | Mutate(_) | Update(_) | Renew { .. }) {
            return Some(request);
        }
        if self.waiting.is_empty() && self.started < PER_ITERATION_MAX {
            self.started += 1;
            return Some(request);
        }
        self.waiting.push_back((client, request));
        None
    }

    /// The next waiting request that this iteration has room for.
    pub(crate) fn poll(&mut self) -> Option<(ClientId, Request)> {
        let next = self.waiting.pop_front_if(|_| self.started < PER_ITERATION_MAX)?;
        self.started += 1;
        Some(next)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_iteration_starts_two_in_the_order_of_their_arrival() {
        let mut wide = WideRequests::default();
        let started = [0, 1, 2, 3, 4].map(|id| wide.admit(ClientId(id), Request::Ring).is_some());
        assert_eq!((started, wide.poll()), ([true, true, false, false, false], None));
        wide.begin_iteration();
        assert_eq!(wide.admit(ClientId(5), Request::Ring), None);
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| Some(wide.poll()?.0.0))), [2, 3]);
    }
}
