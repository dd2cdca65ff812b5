//! Bounds the bytes that the pipelined gets of native clients fetch at once.
//!
//! Admission holds back only the gets of large keys. But 4,096 gets of 60 KiB would fill the links between the
//! nodes too, and a small get would wait behind them. The size of an object is unknown until it is read, so a get
//! counts as much as its client's recent replies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dynamo_messages::Request;
use dynamo_service::metrics::Route;
use dynamo_service::quota::{Quota, SMALL_BYTES_MAX};
use dynamo_types::Instant;

use super::Call;
use crate::links::ClientLink;

/// A few rounds of the sockets move this much.
const STARTED_BYTES_MAX: usize = 8 << 20;
/// Smaller gets never wait: `limits.requests_max` of them fit into [`STARTED_BYTES_MAX`].
const FREE_BYTES_MAX: usize = 2 << 10;
/// Admission holds back the gets of larger objects.
const COUNTED_BYTES_MAX: usize = 512 << 10;
/// Eight clients with all their requests.
const WAITING_MAX: usize = 8192;

/// The size of a client's recent replies. It follows a larger one at once, and smaller ones slowly.
#[derive(Debug, Clone)]
pub(crate) struct ReplySize(Arc<AtomicUsize>);

impl Default for ReplySize {
    fn default() -> Self {
        Self(Arc::new(SMALL_BYTES_MAX.into()))
    }
}

impl ReplySize {
    pub(super) fn note(&self, bytes: usize) {
        self.0.store(bytes.min(COUNTED_BYTES_MAX).max(self.bytes() / 8 * 7), Ordering::Relaxed);
    }

    fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// The gets that wait, in the order of their arrival.
#[derive(Debug)]
pub(crate) struct Pipelines {
    started: Quota,
    waiting: VecDeque<Waiting>,
    wait_max: Duration,
}

#[derive(Debug)]
struct Waiting {
    call: Call,
    request: Request,
    size: ReplySize,
    late_at: Instant,
}

impl Pipelines {
    pub(crate) fn new(wait_max: Duration) -> Self {
        Self { started: Quota::new(STARTED_BYTES_MAX), waiting: VecDeque::new(), wait_max }
    }

    /// Returns a call whose wait has ended, without its request if it is refused. A client's only request
    /// never waits.
    pub(crate) fn admit(
        &mut self,
        client: &ClientLink,
        (call, request): (Call, Request),
        now: Instant,
    ) -> Option<(Call, Option<Request>)> {
        // Admission makes bulk work yield, during which it must not hold room here.
        if client.reply_size.bytes() <= FREE_BYTES_MAX
            || call.is_bulk()
            || call.ticket.route() != Route::Get
            || client.places.taken() <= 1
        {
            return Some((call, Some(request)));
        }
        if self.waiting.len() >= WAITING_MAX {
            return Some((call, None));
        }
        let size = client.reply_size.clone();
        self.waiting.push_back(Waiting { call, request, size, late_at: now + self.wait_max });
        self.poll(now)
    }

    /// The next get that has room, or has waited too long. While one waits, another is in progress, and
    /// its end causes an iteration.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<(Call, Option<Request>)> {
        let share = self.started.take(self.waiting.front()?.size.bytes());
        let Waiting { mut call, request, .. } =
            self.waiting.pop_front_if(|first| share.is_some() || first.late_at <= now)?;
        let Some(share) = share else { return Some((call, None)) };
        call.fetched = share;
        Some((call, Some(request)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}
