//! What every listener does with a request besides parsing it: room, counting and auditing.

use std::sync::Arc;
use std::time::Duration;

use dynamo_config::settings::HttpSettings;
use dynamo_types::Instant;
use tokio::sync::oneshot;
use tokio::task::JoinError;

use crate::audit::{Audit, Entry};
use crate::clock::Clock;
use crate::input::NodeHandle;
use crate::memory::Memory;
use crate::metrics::{Outcome, Protocol, RequestMetrics, Route};
use crate::pace::ReaderPace;
use crate::problem::ProblemKind;
use crate::quota::{Quota, Share};
use crate::request_log::RequestDetails;
use crate::sla::Meter;
use crate::slices::{Allowance, Slices};
use crate::tenants;
use crate::turns::Turns;

/// Lists with more elements than this are [built](Door::build) beside the listeners. Shorter ones take
/// a tenth of a millisecond, which is about what the change of threads costs.
pub const SHORT_ELEMENTS_MAX: usize = 1_000;

/// Admits and counts the requests of one listener.
///
/// Each check is a method of its own, so that a listener can put its protocol's checks between them.
#[derive(Debug, Clone)]
pub struct Door {
    protocol: Protocol,
    clock: Clock,
    metrics: RequestMetrics,
    audit: Audit,
    request_bytes: Quota,
    batch_bytes: Quota,
    /// Separate from `request_bytes`, so that slow readers cannot block writes.
    reply_bytes: Quota,
    reading_bytes: Quota,
    builder: Turns,
    slices: Slices,
    list_bytes_max: usize,
}

/// The bound that a request has reached. The client may try again soon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoRoom {
    /// The number of requests in progress.
    Requests,
    /// The bytes of the requests in progress.
    RequestBytes,
    /// The bytes of the replies that clients have not read yet.
    ReplyBytes,
}

/// One request, from its arrival until [`Door::finish`].
#[derive(Debug)]
#[must_use = "the metrics count a request only at `Door::finish`"]
pub struct Ticket {
    route: Route,
    arrived: Instant,
    place: Share,
    /// Set if the request counts towards the SLA of its bucket.
    meter: Option<Arc<Meter>>,
}

impl Door {
    /// The requests at all doors of a node may hold `bytes_max` of memory, and their replies as much again.
    pub fn new(node: &NodeHandle, protocol: Protocol, clock: Clock, bytes_max: usize) -> Self {
        let Memory {
            requests: request_bytes,
            batches: batch_bytes,
            replies: reply_bytes,
            builder,
            slices,
            results,
            reading,
            ..
        } = node.memory(bytes_max).clone();
        let (metrics, audit) = (node.metrics.clone(), node.audit());
        Self {
            protocol,
            clock,
            metrics,
            audit,
            request_bytes,
            batch_bytes,
            reply_bytes,
            reading_bytes: reading,
            builder,
            slices,
            list_bytes_max: results.0.max() / 4 * 3,
        }
    }

    /// Parses or encodes something long. The work of all listeners takes turns on a thread of its own, so
    /// it holds up no other request, and only one piece of it takes memory that is not reserved yet.
    /// Work that has not begun is dropped with the returned future.
    pub fn build<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
        &self,
        work: W,
    ) -> impl Future<Output = T> + Send + use<T, W> {
        let (turn, tenant) = (self.builder.acquire(1), tenants::current());
        let work = move || tenants::within(tenant, work);
        let (mut result, awaited) = oneshot::channel();
        // A task of its own, so that a caller which is not polled cannot keep the turn.
        tokio::spawn(async move {
            let _turn = tokio::select! {
                biased;
                () = result.closed() => return,
                turn = turn => turn,
            };
            // The caller may have gone meanwhile.
            let _sent = result.send(tokio::task::spawn_blocking(work).await);
        });
        async move {
            match awaited.await.map(|built| built.map_err(JoinError::try_into_panic)) {
                Ok(Ok(built)) => built,
                Ok(Err(Ok(panic))) => std::panic::resume_unwind(panic),
                // The runtime is ending, and drops this task too.
                Ok(Err(Err(_))) | Err(_) => std::future::pending().await,
            }
        }
    }

    /// The allowance of a new connection.
    #[must_use]
    pub fn allowance(&self) -> Allowance {
        Allowance::new(self.slices.clone())
    }

    /// The read pace of a new connection.
    #[must_use]
    pub fn reader_pace(&self, settings: &HttpSettings) -> ReaderPace {
        let budgets = [&self.reading_bytes, &self.request_bytes].map(Quota::clone);
        ReaderPace::new(settings, self.clock, budgets)
    }

    /// Waits for a [slice](crate::slices), before a millisecond of work that no size tells of.
    pub async fn slice(&self) {
        let mut allowance = self.allowance();
        std::future::poll_fn(|cx| allowance.poll_within_slice(cx)).await;
    }

    /// What the lists in the outcomes of one reply may take. More would starve other clients.
    #[must_use]
    pub fn list_bytes_max(&self) -> usize {
        self.list_bytes_max
    }

    /// Writes a line of the audit log.
    pub fn audit(&self, entry: &Entry<'_>) {
        self.audit.record(self.protocol, entry);
    }

    /// Lets a get or a write count towards the SLA of its bucket, if that has one. Call it before any
    /// refusal. `bucket` gives the name, which need not be valid, and is called only if it is needed.
    #[inline]
    pub fn measure<N: AsRef<[u8]>>(&self, ticket: &mut Ticket, bucket: impl FnOnce() -> N) {
        if matches!(ticket.route, Route::Get | Route::Put | Route::Delete | Route::BatchWrite) {
            ticket.meter = self.metrics.slas().find(bucket);
        }
    }

    /// Reserves memory for a request: for a body, before the listener reads it. A small one always has room.
    pub fn reserve_request(&self, bytes: usize) -> Result<Share, NoRoom> {
        self.request_bytes.take_for_buffer(bytes).ok_or(NoRoom::RequestBytes)
    }

    /// Like [`reserve_request`](Self::reserve_request), for a batch write.
    pub fn reserve_batch(&self, bytes: usize) -> Result<Share, NoRoom> {
        self.batch_bytes.take_for_buffer(bytes).ok_or(NoRoom::RequestBytes)
    }

    /// Reserves memory for a reply. A small reply always has room.
    pub fn reserve_reply(&self, bytes: usize) -> Result<Share, NoRoom> {
        self.reply_bytes.take_for_buffer(bytes).ok_or(NoRoom::ReplyBytes)
    }

    /// Changes a share of [`reserve_request`](Self::reserve_request) to this size, if there is room.
    pub fn resize_request(&self, share: &mut Share, bytes: usize) -> bool {
        self.request_bytes.resize_for_buffer(share, bytes)
    }

    /// Changes a share of [`reserve_reply`](Self::reserve_reply) to this size, if there is room.
    pub fn resize_reply(&self, share: &mut Share, bytes: usize) -> bool {
        self.reply_bytes.resize_for_buffer(share, bytes)
    }

    /// Counts a request, served or refused, and frees its place. Returns how long it took.
    pub fn finish(&self, ticket: Ticket, problem: Option<ProblemKind>) -> Duration {
        let took = self.clock.monotonic().saturating_since(ticket.arrived);
        let route = match (ticket.route, problem) {
            // The operations of the batch have their own tickets, unless it was refused as a whole.
            (Route::BatchWrite, None) => return took,
            (Route::BatchWrite, Some(_)) => Route::Put,
            (route, _) => route,
        };
        self.metrics.record(route, self.protocol, problem, took);
        if let Some(meter) = &ticket.meter {
            let is_write = ticket.route != Route::Get;
            match Outcome::of(problem) {
                Outcome::Ok => meter.count(is_write, Some(took)),
                Outcome::Failed | Outcome::Unknown => meter.count(is_write, None),
                Outcome::Invalid => {}
            }
        }
        took
    }

    /// Adds a finished request to the request log, if it was slow or has failed. Only then is `details` called.
    #[inline]
    pub fn log_request<'a>(
        &self,
        route: Route,
        took: Duration,
        problem: Option<ProblemKind>,
        details: impl FnOnce() -> RequestDetails<'a>,
    ) {
        let log = self.metrics.request_log();
        if let Some(trouble) = log.trouble(route, took, problem) {
            log.add(self.clock.now(), (self.protocol, route), (trouble, took, problem), details());
        }
    }

    /// What all doors of this node have counted.
    #[must_use]
    pub fn metrics(&self) -> &RequestMetrics {
        &self.metrics
    }
}

impl Ticket {
    /// A request that has no place yet.
    pub fn new(route: Route, arrived: Instant) -> Self {
        Self { route, arrived, place: Share::default(), meter: None }
    }

    /// Leaves the time that a long poll has asked to wait out of its latency.
    pub fn excuse_wait(&mut self, wait_ms: u32) {
        self.arrived = self.arrived + Duration::from_millis(wait_ms.into());
    }

    /// The kind of the request.
    #[must_use]
    pub fn route(&self) -> Route {
        self.route
    }

    /// Takes one of the places for requests in progress. A listener may have one quota of places for
    /// all its clients, or one for each.
    pub fn take_place(&mut self, places: &Quota) -> Result<(), NoRoom> {
        self.place = places.take(1).ok_or(NoRoom::Requests)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quota::SMALL_BYTES_MAX;

    fn door() -> Door {
        Door::new(&NodeHandle::channel(1).0, Protocol::Http, Clock::start(), 100)
    }

    #[test]
    fn finishing_a_request_counts_it_and_frees_its_place() {
        let (door, places) = (door(), Quota::new(1));
        let [mut first, mut second] = [Route::Get; 2].map(|get| Ticket::new(get, Instant::ZERO));
        first.take_place(&places).unwrap();
        assert_eq!(second.take_place(&places), Err(NoRoom::Requests));
        door.finish(first, None);
        assert_eq!(second.take_place(&places), Ok(()));
        assert_eq!(door.metrics().each().map(|(_, counted)| counted.count()).sum::<u64>(), 1);
    }

    #[tokio::test]
    async fn work_whose_caller_has_gone_is_not_built() {
        let door = door();
        let (ran, has_run) = std::sync::mpsc::channel();
        drop(door.build(move || ran.send(())));
        assert_eq!(door.build(|| 7).await, 7);
        assert_eq!(has_run.try_recv(), Err(std::sync::mpsc::TryRecvError::Disconnected));
    }

    #[test]
    fn a_body_above_the_bound_is_alone_and_blocks_neither_replies_nor_small_requests() {
        let door = door();
        let alone = door.reserve_request(1 << 20).unwrap();
        assert!(door.reserve_request(SMALL_BYTES_MAX + 1).is_err());
        assert!(door.reserve_request(1).is_ok() && door.reserve_reply(SMALL_BYTES_MAX + 1).is_ok());
        drop(alone);
        assert!(door.reserve_request(SMALL_BYTES_MAX + 1).is_ok());
    }
}
