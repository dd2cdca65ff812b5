//! Bounds the requests that are served at once, and the bytes of their bodies.

use dynamo_service::quota::{Quota, Share};

use crate::problem::{Problem, ProblemKind};

/// When a refused client should try again, in milliseconds: a few requests take this long.
const RETRY_AFTER_MS: u32 = 50;

/// Counts the requests in progress and the bytes of their bodies.
#[derive(Debug)]
pub(crate) struct InFlight {
    requests: Quota,
    request_bytes: Quota,
    /// Separate from `request_bytes`, so that slow readers cannot block writes.
    response_bytes: Quota,
}

impl InFlight {
    pub(crate) fn new(requests_max: usize, bytes_max: usize) -> Self {
        Self {
            requests: Quota::new(requests_max),
            request_bytes: Quota::new(bytes_max),
            response_bytes: Quota::new(bytes_max),
        }
    }

    /// Reserves a place for one request.
    pub(crate) fn request(&self) -> Result<Share, Problem> {
        self.requests.take(1).ok_or_else(|| overloaded("requests", "http.requests_max"))
    }

    /// Reserves memory for the body of a request.
    pub(crate) fn body(&self, bytes: usize) -> Result<Share, Problem> {
        let share = self.request_bytes.take(bytes);
        share.ok_or_else(|| overloaded("uploads", "limits.bytes_in_flight_max"))
    }

    /// Reserves memory for the body of a response.
    pub(crate) fn response(&self, bytes: usize) -> Result<Share, Problem> {
        let share = self.response_bytes.take_for_buffer(bytes);
        share.ok_or_else(|| overloaded("responses", "limits.bytes_in_flight_max"))
    }

    /// How many requests are in progress.
    pub(crate) fn requests(&self) -> usize {
        self.requests.taken()
    }
}

/// The answer to a connection beyond `http.connections_max`. Connections last longer than requests,
/// so the client should wait a second.
pub(crate) fn too_many_connections() -> Problem {
    let detail =
        "the node has reached http.connections_max; close idle connections, or ask another node";
    Problem::retry(ProblemKind::Overloaded, detail, 1000)
}

fn overloaded(what: &str, setting: &str) -> Problem {
    let detail =
        format!("the {what} in progress have reached {setting}; try again, or ask another node");
    Problem::retry(ProblemKind::Overloaded, detail, RETRY_AFTER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_free_again_when_it_is_dropped() {
        let in_flight = InFlight::new(1, 100);
        let share = in_flight.request().unwrap();
        assert_eq!(in_flight.request().unwrap_err().kind, ProblemKind::Overloaded);
        drop(share);
        assert!(in_flight.request().is_ok());
        let alone = in_flight.body(1000).unwrap();
        assert!(in_flight.body(1).is_err());
        drop(alone);
        assert!(in_flight.body(100).is_ok());
    }
}
