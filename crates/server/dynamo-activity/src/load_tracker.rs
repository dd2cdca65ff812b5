//! Counts the requests of each client and bucket.
//!
//! A request only adds to the counters of its pair of client and bucket, which a hash finds. The pairs move to
//! the ranked tables when a period ends, when a report is due, or when there are too many.

use std::net::IpAddr;

use dynamo_types::id_map::IdMap;
use dynamo_types::{Bucket, Instant};

use crate::hot_keys::PERIOD;
use crate::load::added_up;
use crate::request_log::REQUESTS_MAX;
use crate::window::{Name, Window};
use crate::{Load, LoadRow, Trouble};

/// Twice the default number of connections. Moving this many pairs takes a few milliseconds.
const PAIRS_MAX: usize = 2_048;
/// A full table keeps half of its rows, which is still twice what a report has.
const ROWS_MAX: usize = 4 * REQUESTS_MAX;
/// Nothing else bounds the length of a principal.
const PRINCIPAL_BYTES_MAX: usize = 128;

/// Who has sent a request.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum ClientName<'a> {
    /// The name of a token or a certificate.
    Principal(&'a str),
    /// A client without credentials.
    Address(IpAddr),
}

/// What one or more requests amount to.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    requests: u64,
    failed: u64,
    rejected: u64,
    received_bytes: u64,
    sent_bytes: u64,
}

/// Sees every finished request. With the longest names, its tables take about 2 MiB.
#[derive(Debug)]
pub struct LoadTracker {
    seed: u64,
    /// Positions in `pairs`, by hash. Two pairs practically never share 64 bits, so names are not compared.
    positions: IdMap<u64, usize>,
    pairs: Vec<(Subject, Usage)>,
    /// Each total has its own table, so a client that spreads its requests over many buckets still stands out.
    clients: Window<Usage, Subject>,
    buckets: Window<Usage, Subject>,
    clients_by_bucket: Window<Usage, Subject>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    client: Option<String>,
    bucket: Option<String>,
}

impl Name for Subject {
    fn to_stored(&self) -> Self {
        self.clone()
    }
}

impl Usage {
    /// One request. A slow request counts like any other that succeeded.
    #[inline]
    #[must_use]
    pub fn of_request(trouble: Option<Trouble>, received_bytes: u64, sent_bytes: u64) -> Self {
        let failed = u64::from(trouble == Some(Trouble::Failed));
        let rejected = u64::from(trouble == Some(Trouble::Rejected));
        Self { requests: 1, failed, rejected, received_bytes, sent_bytes }
    }

    #[inline]
    fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.failed += other.failed;
        self.rejected += other.rejected;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
    }
}

impl LoadTracker {
    /// `seed` must be secret, so that no client can choose a bucket name whose hash is that of another pair.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let table = || Window::new(PERIOD, ROWS_MAX, |usage: &Usage| usage.requests);
        Self {
            seed,
            positions: IdMap::default(),
            pairs: Vec::new(),
            clients: table(),
            buckets: table(),
            clients_by_bucket: table(),
        }
    }

    /// Counts a request, and allocates only for a new pair. `spelling` is the bucket's name as the request has it,
    /// unchecked, or empty. `bucket` is called only for a new pair, and must depend only on the spelling.
    #[inline]
    pub fn count(
        &mut self,
        client: ClientName<'_>,
        (spelling, bucket): (&[u8], impl FnOnce() -> Option<Bucket>),
        usage: Usage,
    ) {
        let hash = match client {
            ClientName::Principal(name) => hash_of(self.seed, name.as_bytes()),
            ClientName::Address(IpAddr::V4(address)) => mix(!self.seed, address.to_bits().into()),
            ClientName::Address(IpAddr::V6(address)) => hash_of(!self.seed, &address.octets()),
        };
        let hash = hash_of(hash, spelling);
        match self.positions.get(&hash) {
            Some(position) => self.pairs[*position].1.add(usage),
            None => self.add_pair(hash, client, bucket().as_ref(), usage),
        }
    }

    #[cold]
    fn add_pair(
        &mut self,
        hash: u64,
        client: ClientName<'_>,
        bucket: Option<&Bucket>,
        usage: Usage,
    ) {
        if self.pairs.len() == PAIRS_MAX {
            self.move_pairs();
        }
        let client = match client {
            ClientName::Principal(name) => {
                name[..name.floor_char_boundary(PRINCIPAL_BYTES_MAX)].to_owned()
            }
            ClientName::Address(address) => address.to_canonical().to_string(),
        };
        self.positions.insert(hash, self.pairs.len());
        self.pairs
            .push((Subject { client: Some(client), bucket: bucket.map(Bucket::to_string) }, usage));
    }

    fn move_pairs(&mut self) {
        self.positions = IdMap::default();
        for (pair, usage) in self.pairs.drain(..) {
            let add = |sum: &mut Usage| sum.add(usage);
            if pair.bucket.is_some() {
                self.clients_by_bucket.update(&pair, add);
                self.buckets.update(&Subject { client: None, bucket: pair.bucket }, add);
            }
            self.clients.update(&Subject { client: pair.client, bucket: None }, add);
        }
    }

    /// Begins a new period if one is due. Requests carry no time, so call this about once a second.
    /// Returns the seconds that the tables cover.
    pub fn advance(&mut self, now: Instant) -> f64 {
        if self.clients.is_due(now) {
            self.move_pairs();
        }
        self.buckets.advance(now);
        self.clients_by_bucket.advance(now);
        self.clients.advance(now).as_secs_f64().max(1.0)
    }

    /// The busiest clients and buckets.
    pub fn report(&mut self, now: Instant) -> Load {
        self.move_pairs();
        let seconds = self.advance(now);
        let rows = |table: &Window<Usage, Subject>| {
            let mut rows = added_up(table.iter().map(|(subject, usage)| LoadRow {
                client: subject.client.clone(),
                bucket: subject.bucket.clone(),
                requests_per_second: usage.requests as f64 / seconds,
                failed_per_second: usage.failed as f64 / seconds,
                rejected_per_second: usage.rejected as f64 / seconds,
                received_bytes_per_second: usage.received_bytes as f64 / seconds,
                sent_bytes_per_second: usage.sent_bytes as f64 / seconds,
            }));
            rows.truncate(REQUESTS_MAX);
            rows
        };
        Load {
            missing_nodes: Vec::new(),
            clients: rows(&self.clients),
            buckets: rows(&self.buckets),
            clients_by_bucket: rows(&self.clients_by_bucket),
        }
    }
}

/// Takes one multiplication for every eight bytes, where the standard library's SipHash would double the cost of
/// counting a request.
#[inline]
fn hash_of(state: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let state = words.iter().fold(state, |state, word| mix(state, u64::from_le_bytes(*word)));
    // The leading 1 marks the length of the rest.
    mix(state, rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte)))
}

/// A folded multiplication by 2^64 divided by the golden ratio.
#[inline]
fn mix(state: u64, word: u64) -> u64 {
    let product = u128::from(state ^ word) * 0x9e37_79b9_7f4a_7c15;
    (product >> 64) as u64 ^ product as u64
}
