//! The load of each client and bucket, which all listeners count together.

use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use dynamo_activity::{ClientName, Load, LoadTracker, Trouble, Usage};
use dynamo_config::access::Credential;
use dynamo_types::{Bucket, Instant};

use crate::metrics::Outcome;
use crate::problem::ProblemKind;

/// The principal that all clients of a node without tokens share.
const ANONYMOUS: &str = "anonymous";

/// A finished request, served or refused.
#[derive(Debug, Clone, Copy)]
pub struct Exchange<'a> {
    /// `None` if the client's token is missing or unknown.
    pub credential: Option<&'a Credential>,
    /// Identifies a client without credentials.
    pub address: &'a SocketAddr,
    /// `None` if the request succeeded.
    pub problem: Option<ProblemKind>,
    /// The size of the request.
    pub received_bytes: u64,
    /// The size of the reply.
    pub sent_bytes: u64,
}

/// A node's [`LoadTracker`].
#[derive(Debug)]
pub struct SharedLoad(Mutex<LoadTracker>);

impl Default for SharedLoad {
    fn default() -> Self {
        Self(Mutex::new(LoadTracker::new(RandomState::new().hash_one(()))))
    }
}

impl SharedLoad {
    /// Counts a request for its client, and for its bucket if it has one.
    #[inline]
    pub fn count(&self, exchange: Exchange<'_>, bucket: Option<&Bucket>) {
        let spelling = bucket.map_or(&[][..], |bucket| bucket.as_bytes());
        self.count_unparsed(exchange, spelling, || bucket.cloned());
    }

    /// Like [`count`](Self::count), for a bucket's name as the request spells it. `parse` is rarely called.
    #[inline]
    pub fn count_unparsed(
        &self,
        exchange: Exchange<'_>,
        spelling: &[u8],
        parse: impl FnOnce() -> Option<Bucket>,
    ) {
        let Exchange { credential, address, problem, received_bytes, sent_bytes } = exchange;
        let client = match credential {
            Some(it) if it.principal != ANONYMOUS => ClientName::Principal(&it.principal),
            Some(_) | None => ClientName::Address(address.ip()),
        };
        let trouble = problem.and_then(|_| match Outcome::of(problem) {
            Outcome::Ok => None,
            Outcome::Invalid => Some(Trouble::Rejected),
            Outcome::Failed | Outcome::Unknown => Some(Trouble::Failed),
        });
        let usage = Usage::of_request(trouble, received_bytes, sent_bytes);
        self.tracker().count(client, (spelling, parse), usage);
    }

    /// Lets old requests expire. Call it about once a second.
    pub fn advance(&self, now: Instant) {
        self.tracker().advance(now);
    }

    /// The busiest clients and buckets of this node.
    pub fn report(&self, now: Instant) -> Load {
        self.tracker().report(now)
    }

    #[inline]
    fn tracker(&self) -> MutexGuard<'_, LoadTracker> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
