//! The classes of requests that can wait, and the table of their queueing rules.

use core::time::Duration;

use dynamo_messages::Request;

use crate::access::copied_bytes;
use crate::limits::Limits;

/// The longest wait of a bulk request. If capacity is released more slowly, the requests wait for
/// a distant site and not for this node, so holding them back would help nobody.
const BULK_WAIT_MAX: Duration = Duration::from_millis(250);

/// Each class has its own queue, so that, for example, administration overtakes waiting listings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    LargeWrites,
    LargeReads,
    Bulk,
    Administration,
    Listings,
    PipelinedReads,
}

/// How a queue limits its requests.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules {
    /// The total weight of the requests in progress. A heavier request may start alone.
    pub(crate) capacity: usize,
    /// Whether a request starts while any capacity is left, even if its weight does not fit.
    pub(crate) may_overshoot: bool,
    /// Whether a slow request stops counting before it is answered.
    pub(crate) weight_expires: bool,
    /// No further request starts in an iteration once the started ones have this total cost.
    pub(crate) iteration_max: usize,
    /// That cost, for a request and its weight.
    pub(crate) iteration_cost: fn(&Request, usize) -> usize,
    /// Whether a full iteration pauses the queue even if another iteration follows immediately.
    pub(crate) rests: bool,
    /// The bound on the total [`space`](crate::queue::Entry::space) of the waiting requests. The tenants
    /// [share](dynamo_protocol::sharing) it.
    pub(crate) waiting_max: usize,
    pub(crate) patience: Patience,
}

/// How long a request waits, and what happens then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// The request is refused after half of its timeout. A later start could end with an unknown
    /// outcome, whereas a refusal is certain and leaves the client time to try another node.
    HalfTimeout,
    /// The request starts regardless of the capacity after [`BULK_WAIT_MAX`], or half of its timeout.
    Brief,
    /// The request is refused after its whole timeout, when its client has probably retried.
    WholeTimeout,
}

impl Patience {
    pub(crate) fn wait_max(self, timeout: Duration) -> Duration {
        match self {
            Self::HalfTimeout => timeout / 2,
            Self::Brief => BULK_WAIT_MAX.min(timeout / 2),
            Self::WholeTimeout => timeout,
        }
    }
}

impl Class {
    /// In the order of their discriminants, which is also the order in which queues are polled.
    pub(crate) const ALL: [Self; 6] = [
        Self::LargeWrites,
        Self::LargeReads,
        Self::Bulk,
        Self::Administration,
        Self::Listings,
        Self::PipelinedReads,
    ];

    pub(crate) fn rules(self, limits: &Limits) -> Rules {
        // The listeners bound the waiting requests of the classes that set no `waiting_max`.
        let unlimited = Rules {
            capacity: usize::MAX,
            may_overshoot: false,
            weight_expires: true,
            iteration_max: usize::MAX,
            iteration_cost: |_, _| 1,
            rests: false,
            waiting_max: usize::MAX,
            patience: Patience::WholeTimeout,
        };
        let large = Rules {
            capacity: limits.started_bytes_max,
            iteration_max: limits.turn_bytes_max,
            iteration_cost: copied_bytes,
            rests: true,
            patience: Patience::HalfTimeout,
            ..unlimited
        };
        let keyless = Rules {
            iteration_max: limits.keyless_per_iteration_max,
            waiting_max: limits.waiting_keyless_max,
            ..unlimited
        };
        match self {
            Self::LargeWrites => Rules { waiting_max: limits.waiting_small_put_bytes_max, ..large },
            Self::LargeReads => Rules { waiting_max: limits.waiting_gets_max, ..large },
            Self::Bulk => Rules {
                capacity: limits.bulk_requests_max * limits.busy_rate,
                patience: Patience::Brief,
                ..unlimited
            },
            Self::Administration => keyless,
            Self::Listings => {
                Rules { capacity: limits.listing_permits_max, may_overshoot: true, ..keyless }
            }
            Self::PipelinedReads => Rules {
                capacity: limits.pipelined_bytes_max,
                weight_expires: false,
                waiting_max: limits.waiting_pipelined_bytes_max,
                ..unlimited
            },
        }
    }
}
