//! Spreads the requests that are no get or write of one key over the iterations of the event loop.
//!
//! A listing or a plan walks all partitions, which takes about half a millisecond. Hundreds in one iteration
//! would hold up every small request. A listing then goes on with pages of a thousand rows, and collects about a
//! MiB of keys from each replica, so only a few listings are in progress at once.

use std::time::Duration;

use dynamo_admission::{Refusal, Verdict};
use dynamo_messages::Request;
use dynamo_protocol::ClientId;
use dynamo_types::Instant;
use dynamo_types::limits::LIST_LIMIT_MAX;

use crate::waiters::wait_max;
use crate::waitlist::Waitlist;

/// Of the listings, and again of the other requests.
const PER_ITERATION_MAX: usize = 2;
/// More than the threads that read their pages can serve.
const LISTINGS_MAX: usize = 16;
/// A listing takes one further place for so many keys of its page. A page of a thousand takes the event loop about
/// 10 ms, and a small get may wait for all that are in progress.
const KEYS_PER_PLACE: u32 = 200;
/// A slower listing probably waits for a silent replica, and keeps its place only for this time.
const COUNTED_TIME: Duration = Duration::from_secs(1);
/// In each queue. So many take two seconds, and up to 10 MiB. A listener's places would not suffice: each native
/// client has its own.
const WAITING_MAX: usize = 4096;

/// The requests that wait. Administration has a queue of its own, so that it passes a crowd of listings.
#[derive(Debug)]
pub(crate) struct WideRequests {
    listings: Queue,
    others: Queue,
    /// The places of the listings in progress, each with the time at which it is lost.
    started_listings: Vec<(Instant, ClientId)>,
    wait_max: Duration,
    now: Instant,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Waitlist<(ClientId, Request)>,
    started_in_iteration: usize,
}

impl WideRequests {
    pub(crate) fn new(wait_max: Duration) -> Self {
        let (listings, others, started_listings) = Default::default();
        Self { listings, others, started_listings, wait_max, now: Instant::ZERO }
    }

    pub(crate) fn begin_iteration(&mut self, now: Instant) {
        self.now = now;
        (self.listings.started_in_iteration, self.others.started_in_iteration) = (0, 0);
        self.started_listings.retain(|(until, _)| now < *until);
    }

    /// Keeps a wide request until [`poll`](Self::poll) returns it.
    pub(crate) fn admit(&mut self, client: ClientId, mut request: Request) -> Verdict {
        use Request::{BucketSizes, DeleteKeys, Get, List, ListFrom, Mutate, Renew, Update};
        let queue = match request.plain() {
            Get { .. } | Mutate(_) | Update(_) | Renew { .. } => return Verdict::Start(request),
            // The state machine bounds the rounds of feeds. A follower that waits must hold no place here.
            Request::Changes(_) => return Verdict::Start(request),
            // This is a single lookup, and native clients use it as their liveness probe.
            Request::GetBucket { .. } => return Verdict::Start(request),
            List { .. } | ListFrom { .. } | DeleteKeys { .. } | BucketSizes { .. } => {
                &mut self.listings
            }
            _ => &mut self.others,
        };
        if queue.waiting.len() >= WAITING_MAX {
            return Verdict::Refuse(Refusal::Busy);
        }
        let late_at = self.now + wait_max(&mut request, self.wait_max);
        queue.waiting.push((client, request), late_at);
        Verdict::Wait
    }

    /// The next waiting request that has room, or that has waited too long.
    pub(crate) fn poll(&mut self) -> Option<(ClientId, Verdict)> {
        self.others.poll(true, self.now).or_else(|| {
            let (client, verdict) = self.listings.poll(self.has_room_for_listing(), self.now)?;
            if let Verdict::Start(request) = &verdict {
                let place = (self.now + COUNTED_TIME, client);
                self.started_listings.extend(std::iter::repeat_n(place, places_of(request)));
            }
            Some((client, verdict))
        })
    }

    /// Takes note of any request's reply.
    pub(crate) fn release(&mut self, client: ClientId) {
        self.started_listings.retain(|(_, started)| *started != client);
    }

    /// When the next iteration is due. `soon` stands for requests that only wait for a new iteration.
    pub(crate) fn wake_at(&self, soon: impl FnOnce() -> Instant) -> Option<Instant> {
        let late = self.listings.waiting.late_at();
        if self.others.waiting.first().is_some() || late.is_some() && self.has_room_for_listing() {
            return Some(soon());
        }
        Some(self.started_listings.iter().map(|(until, _)| *until).fold(late?, Instant::min))
    }

    fn has_room_for_listing(&self) -> bool {
        self.started_listings.len() < LISTINGS_MAX
    }
}

fn places_of(listing: &Request) -> usize {
    match listing.plain() {
        Request::List { limit, .. } | Request::ListFrom { limit, .. } => {
            1 + (*limit.min(&LIST_LIMIT_MAX) / KEYS_PER_PLACE) as usize
        }
        _ => 1,
    }
}

impl Queue {
    fn poll(&mut self, has_room: bool, now: Instant) -> Option<(ClientId, Verdict)> {
        if let Some((client, _)) = self.waiting.pop_late(now) {
            return Some((client, Verdict::Refuse(Refusal::Busy)));
        }
        if !has_room || self.started_in_iteration >= PER_ITERATION_MAX {
            return None;
        }
        let (client, request) = self.waiting.pop_first()?;
        self.started_in_iteration += 1;
        Some((client, Verdict::Start(request)))
    }
}

#[cfg(test)]
mod tests {
    use dynamo_messages::Options;

    use super::*;

    /// The clients whose wait ends in an iteration at this second, and whether they start.
    fn iterate(wide: &mut WideRequests, second: u64) -> Vec<(u64, bool)> {
        wide.begin_iteration(Instant::ZERO + Duration::from_secs(second));
        let ended = std::iter::from_fn(|| wide.poll());
        ended.map(|(client, verdict)| (client.0, matches!(verdict, Verdict::Start(_)))).collect()
    }

    #[test]
    fn each_iteration_starts_two_in_the_order_of_their_arrival_and_refuses_the_overdue() {
        let mut wide = WideRequests::new(Duration::from_secs(2));
        (0..5).for_each(|id| drop(wide.admit(ClientId(id), Request::Ring)));
        assert_eq!(iterate(&mut wide, 0), [(0, true), (1, true)]);
        assert_eq!(iterate(&mut wide, 1), [(2, true), (3, true)]);
        assert_eq!(iterate(&mut wide, 2), [(4, false)]);
        assert_eq!(wide.wake_at(|| Instant::ZERO), None);
    }

    #[test]
    fn a_listing_is_not_started_after_its_own_timeout() {
        let mut wide = WideRequests::new(Duration::from_secs(5));
        let options = Options { timeout_ms: Some(1000), ..Options::default() };
        wide.admit(ClientId(0), Request::BucketSizes { after: None, options });
        assert_eq!(iterate(&mut wide, 1), [(0, false)]);
    }

    #[test]
    fn fewer_long_pages_than_short_ones_are_in_progress() {
        for (limit, started) in [(100, LISTINGS_MAX), (1000, 3), (u32::MAX, 3)] {
            let mut wide = WideRequests::new(Duration::from_secs(5));
            let (bucket, options) = (dynamo_types::Bucket::redis(0), Options::default());
            let listing = Request::ListFrom {
                bucket,
                after: None,
                prefix: bytes::Bytes::new(),
                limit,
                options,
            };
            (0..20).for_each(|id| drop(wide.admit(ClientId(id), listing.clone())));
            assert_eq!((0..20).flat_map(|_| iterate(&mut wide, 0)).count(), started);
        }
    }

    #[test]
    fn a_listing_waits_until_another_ends_or_is_slow_and_administration_passes_it() {
        let mut wide = WideRequests::new(Duration::from_secs(5));
        let listing = Request::BucketSizes { after: None, options: Options::default() };
        (0..18).for_each(|id| drop(wide.admit(ClientId(id), listing.clone())));
        assert_eq!((0..20).flat_map(|_| iterate(&mut wide, 0)).count(), LISTINGS_MAX);
        assert_eq!(wide.wake_at(|| Instant::ZERO), Some(Instant::ZERO + COUNTED_TIME));
        wide.admit(ClientId(99), Request::Ring);
        assert_eq!(iterate(&mut wide, 0), [(99, true)]);
        wide.release(ClientId(3));
        assert_eq!(wide.wake_at(|| Instant::ZERO), Some(Instant::ZERO));
        assert_eq!(iterate(&mut wide, 0), [(16, true)]);
        assert_eq!(iterate(&mut wide, 1), [(17, true)]);
    }
}
