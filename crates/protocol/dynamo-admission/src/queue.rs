//! A weighted deadline queue: requests start while their weights fit, and each waits only until its own
//! deadline. The tenants take turns, and the requests of one tenant start in the order of their arrival.
//!
//! Thousands of requests may wait or be in progress, so no operation scans them.

use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::Bound::{Excluded, Unbounded};
use core::time::Duration;

use dynamo_messages::Request;
use dynamo_protocol::ClientId;
use dynamo_protocol::sharing::{SharedLimit, Tenant};
use dynamo_types::Instant;
use dynamo_types::planted::{PlantedBug, planted};

use crate::classes::{Patience, Rules};

/// A request counts as in progress for one second per this much weight, rounded up: per MiB of a large
/// object, and one second in all for a few permits. A slower request probably waits for a silent
/// replica, and must not block the requests for other keys.
const WEIGHT_PER_COUNTED_SECOND: usize = 1 << 20;

/// The delay after an iteration has started its share, in which the sockets are served. An idle
/// runtime rounds it up to a millisecond.
const ITERATION_PAUSE: Duration = Duration::from_micros(100);

/// The position of a waiting request in the order of arrival.
pub(crate) type Ticket = u64;

/// A request that has not started.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) client: ClientId,
    pub(crate) request: Request,
    pub(crate) weight: Weight,
    /// What the request counts towards [`Rules::waiting_max`].
    pub(crate) space: usize,
    pub(crate) arrived: Instant,
    pub(crate) timeout: Duration,
}

/// How much of the capacity a request takes. Estimates are read only when the request is next,
/// because the replies to earlier requests improve them.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Weight {
    Fixed(usize),
    /// The last known size of the requested object.
    OfObject,
    /// The estimated size of the replies on this connection.
    OfReplies(u64),
}

/// What the queue has decided about a request that leaves it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    Start,
    Refuse,
}

/// The waiting and started requests of one class.
#[derive(Debug)]
pub(crate) struct Queue {
    rules: Rules,
    /// Each request with its deadline.
    waiting: BTreeMap<Ticket, (Instant, Entry)>,
    deadlines: BTreeSet<(Instant, Ticket)>,
    next_ticket: Ticket,
    waiting_space: usize,
    /// Has an entry for a tenant only while one of its requests waits.
    tenants: BTreeMap<Tenant, Waiting>,
    /// The tenant whose request has started last.
    last_tenant: Tenant,
    /// The weight of each request in progress, and when it expires.
    started: BTreeMap<ClientId, (usize, Option<Instant>)>,
    expiries: BTreeSet<(Instant, ClientId)>,
    started_weight: usize,
    paused_until: Option<Instant>,
    /// The time of the last iteration that has started a request, and the cost of its requests.
    last_iteration: (Instant, usize),
}

/// The waiting requests of one tenant.
#[derive(Debug, Default)]
struct Waiting {
    tickets: BTreeSet<Ticket>,
    space: usize,
}

impl Queue {
    pub(crate) fn new(rules: Rules) -> Self {
        Self {
            rules,
            waiting: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            next_ticket: 0,
            waiting_space: 0,
            tenants: BTreeMap::new(),
            last_tenant: Tenant::default(),
            started: BTreeMap::new(),
            expiries: BTreeSet::new(),
            started_weight: 0,
            paused_until: None,
            last_iteration: (Instant::ZERO, 0),
        }
    }

    /// The oldest waiting request of the tenant whose turn it is.
    pub(crate) fn first(&self) -> Option<(Ticket, &Entry)> {
        let later = self.tenants.range((Excluded(self.last_tenant), Unbounded));
        let (_, next) = later.chain(&self.tenants).next()?;
        next.tickets.first().map(|ticket| (*ticket, &self.waiting[ticket].1))
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Counts a new request as started, if nobody waits and its weight fits.
    pub(crate) fn try_start(&mut self, now: Instant, entry: &Entry, weight: usize) -> bool {
        let starts = !self.has_waiting() && self.may_start(now, weight);
        if starts {
            self.count_started(now, entry, weight);
        }
        starts
    }

    pub(crate) fn has_space_for(&self, entry: &Entry) -> bool {
        let held = self.tenants.get(&Tenant::of(entry.client)).map_or(0, |tenant| tenant.space);
        self.space_limit().allows(self.waiting_space + entry.space, held + entry.space)
    }

    /// Lets a request wait. The caller has checked [`has_space_for`](Self::has_space_for).
    pub(crate) fn push(&mut self, entry: Entry) -> Ticket {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.insert(ticket, entry.arrived + self.rules.patience.wait_max(entry.timeout), entry);
        ticket
    }

    /// Takes a waiting request out, without counting it as started.
    pub(crate) fn remove(&mut self, ticket: Ticket) -> Entry {
        let (deadline, entry) = self.waiting.remove(&ticket).expect("the request is waiting");
        self.deadlines.remove(&(deadline, ticket));
        self.waiting_space -= entry.space;
        let tenant = Tenant::of(entry.client);
        let waiting = self.tenants.get_mut(&tenant).expect("a waiting request has its tenant");
        waiting.tickets.remove(&ticket);
        waiting.space -= entry.space;
        if waiting.tickets.is_empty() {
            self.tenants.remove(&tenant);
        }
        entry
    }

    /// The next request whose wait ends: one that is past its deadline, or else the first if it fits.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        weigh: impl FnOnce(&Entry) -> usize,
    ) -> Option<(Ticket, Entry, Exit)> {
        let &(deadline, late) = self.deadlines.first()?;
        if now >= deadline {
            let entry = self.remove(late);
            if planted(PlantedBug::RefusedRequestStarts) {
                self.insert(late, now + Duration::from_secs(60), entry.clone());
                return Some((late, entry, Exit::Refuse));
            }
            if planted(PlantedBug::LateBulkRequestRefused) {
                return Some((late, entry, Exit::Refuse));
            }
            let starts = self.rules.patience == Patience::Brief;
            return Some((late, entry, if starts { Exit::Start } else { Exit::Refuse }));
        }
        let (ticket, weight) = self.first().map(|(ticket, entry)| (ticket, weigh(entry)))?;
        if !self.may_start(now, weight) {
            return None;
        }
        let entry = self.remove(ticket);
        self.count_started(now, &entry, weight);
        Some((ticket, entry, Exit::Start))
    }

    /// Stops counting a request that has ended, if this queue counts it.
    #[inline]
    pub(crate) fn release(&mut self, client: ClientId) {
        if planted(PlantedBug::AnsweredRequestKeepsRoom) {
            return;
        }
        // Every reply passes every queue, and most queues are empty.
        if !self.started.is_empty() {
            self.uncount(client);
        }
    }

    pub(crate) fn pause_until(&mut self, until: Instant) {
        self.paused_until = Some(until);
    }

    /// When [`poll`](Self::poll) is due even if no request is answered.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let &(deadline, _) = self.deadlines.first()?;
        let expiry = self.expiries.first().map(|(at, _)| *at);
        Some(expiry.into_iter().chain(self.paused_until).fold(deadline, Instant::min))
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.started.is_empty()
    }

    pub(crate) fn check_invariants(&self) {
        let weights = || self.started.values().map(|(weight, _)| *weight);
        assert_eq!(weights().sum::<usize>(), self.started_weight, "the started weight is wrong");
        let others = self.started_weight - weights().max().unwrap_or(0);
        let may_exceed = others == 0 || (self.rules.may_overshoot && others < self.rules.capacity);
        assert!(may_exceed || self.started_weight <= self.rules.capacity, "too much has started");
        assert!(self.waiting_space <= self.space_limit().ceiling(), "too many requests wait");
        let mut spaces = self.tenants.values().map(|tenant| tenant.space);
        assert_eq!(spaces.clone().sum::<usize>(), self.waiting_space, "the waiting space is wrong");
        assert!(
            spaces.all(|space| space <= self.rules.waiting_max),
            "a tenant has too many waiting"
        );
        assert_eq!(self.waiting.len(), self.deadlines.len(), "a request has no deadline");
    }

    fn space_limit(&self) -> SharedLimit {
        SharedLimit::new(self.rules.waiting_max)
    }

    fn insert(&mut self, ticket: Ticket, deadline: Instant, entry: Entry) {
        self.waiting_space += entry.space;
        let tenant = self.tenants.entry(Tenant::of(entry.client)).or_default();
        tenant.tickets.insert(ticket);
        tenant.space += entry.space;
        self.deadlines.insert((deadline, ticket));
        self.waiting.insert(ticket, (deadline, entry));
    }

    /// If only the limit of this iteration prevents the start, this also schedules the next poll.
    fn may_start(&mut self, now: Instant, weight: usize) -> bool {
        while let Some(&(_, client)) = self.expiries.first().filter(|(at, _)| now >= *at) {
            self.expiries.pop_first();
            self.uncount(client);
        }
        self.paused_until.take_if(|until| now >= *until || !self.rules.rests);
        let needed = if self.rules.may_overshoot { 1 } else { weight };
        // A request above the capacity starts alone, or it would never start.
        let fits = self.started_weight == 0 || self.started_weight + needed <= self.rules.capacity;
        if !fits || self.paused_until.is_some() {
            return false;
        }
        // A cached answer releases its weight immediately. Without this limit, one iteration could
        // serve the whole queue.
        let is_iteration_full = self.cost_of_iteration(now) >= self.rules.iteration_max;
        if is_iteration_full {
            self.pause_until(now + ITERATION_PAUSE);
        }
        !is_iteration_full
    }

    fn cost_of_iteration(&self, now: Instant) -> usize {
        if self.last_iteration.0 == now { self.last_iteration.1 } else { 0 }
    }

    fn count_started(&mut self, now: Instant, entry: &Entry, weight: usize) {
        let cost = (self.rules.iteration_cost)(&entry.request, weight);
        self.last_tenant = Tenant::of(entry.client);
        self.last_iteration = (now, self.cost_of_iteration(now) + cost);
        if weight == 0 {
            return;
        }
        let counted = Duration::from_secs(weight.div_ceil(WEIGHT_PER_COUNTED_SECOND) as u64);
        let expiry = self.rules.weight_expires.then(|| now + counted);
        self.expiries.extend(expiry.map(|at| (at, entry.client)));
        self.started.insert(entry.client, (weight, expiry));
        self.started_weight += weight;
    }

    fn uncount(&mut self, client: ClientId) {
        let Some((weight, expiry)) = self.started.remove(&client) else { return };
        self.started_weight -= weight;
        if let Some(at) = expiry {
            self.expiries.remove(&(at, client));
        }
    }
}
