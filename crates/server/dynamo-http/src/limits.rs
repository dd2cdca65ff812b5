//! The answers to clients for which the node has no room.

use dynamo_service::NoRoom;

use crate::problem::{Problem, ProblemKind};

/// When a refused client should try again, in milliseconds: a few requests take this long.
const RETRY_AFTER_MS: u32 = 50;

/// Requests for feeds in progress: the 256 that the state machine lets wait, and as many that do not wait.
pub(crate) const FOLLOWERS_MAX: usize = 512;

/// Concurrent gets of all multi-gets and listings with values, beyond one for each request. Objects of up
/// to 64 KiB count in no memory budget, so this bounds them to 32 MiB for each replica that answers.
pub(crate) const BATCHED_GETS_MAX: usize = 512;

/// How many of those gets start in one round of the runtime, apart from each request's first batch.
/// Without the limit, single gets would queue behind hundreds of them. The writes of batches count too.
pub(crate) const BATCHED_GETS_PER_ROUND: u32 = 128;

/// Concurrent writes of all batches, beyond one for each request; a larger value counts several times. A
/// single put waits behind at most these, and they leave most of `limits.requests_max` to other clients.
pub(crate) const BATCHED_WRITES_MAX: usize = 512;

impl From<NoRoom> for Problem {
    fn from(full: NoRoom) -> Self {
        let (what, setting) = match full {
            NoRoom::Requests => ("requests", "http.requests_max"),
            NoRoom::RequestBytes => ("uploads", "limits.bytes_in_flight_max"),
            NoRoom::ReplyBytes => ("responses", "limits.bytes_in_flight_max"),
        };
        let detail = format!(
            "the {what} in progress have reached {setting}; try again, or ask another node"
        );
        Self::retry(ProblemKind::Overloaded, detail, RETRY_AFTER_MS)
    }
}

/// The result of the operations that a batch write had no time to start.
pub(crate) fn batch_out_of_time() -> Problem {
    let detail = "the batch ran out of time before it could start this operation, so this attempt \
                  was not applied; send it again, or raise timeout_ms";
    Problem::retry(ProblemKind::Overloaded, detail, RETRY_AFTER_MS)
}

/// The answer to a request beyond [`FOLLOWERS_MAX`].
pub(crate) fn too_many_followers() -> Problem {
    let detail = format!(
        "{FOLLOWERS_MAX} requests for feeds are in progress; try again, or ask another node"
    );
    Problem::retry(ProblemKind::Overloaded, detail, RETRY_AFTER_MS)
}

/// The answer to a connection beyond `http.connections_max`. Connections last longer than requests,
/// so the client should wait a second.
pub(crate) fn too_many_connections() -> Problem {
    let detail =
        "the node has reached http.connections_max; close idle connections, or ask another node";
    Problem::retry(ProblemKind::Overloaded, detail, 1000)
}
