//! The estimated number of keys in each database, for `INFO`.
//!
//! The figures come from a census, in which each node samples its index. Many clients send `INFO` when
//! they connect, so all connections share one census, and none waits long for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamo_messages::{Options, Reply, Request};
use dynamo_types::limits::{LINEARIZABLE_REDIS_DATABASES_FROM, REDIS_DATABASES};
use dynamo_types::{Bucket, Instant};
use tokio::sync::watch;

use crate::store::Store;

/// A census serves this many times as long as it took, so `INFO` keeps the disks 1 % busy at most.
const REST_PER_WORK: u32 = 100;
/// The shortest rest, which is the pace of `redis-cli --stat`.
const REST_MIN: Duration = Duration::from_secs(1);
/// The longest rest, so that the next census is due well before the figures are too old.
const REST_MAX: Duration = Duration::from_secs(60);
/// After a failure, the next census is due this soon, because the cause may be gone.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Older figures would mislead, and are not shown.
const AGE_MAX: Duration = Duration::from_secs(120);
/// How long a page of the census may take, so that a silent node does not keep the figures away.
const TIMEOUT_MS: u32 = 500;
/// The pages of one census. Each has up to 1,000 buckets, and only few names sort before the databases.
const PAGES_MAX: usize = 4;
/// `INFO` waits for a census until this long after its start, well below the timeouts of clients.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// The keys of each database that has any, by its number.
pub(crate) type Counts = BTreeMap<u32, u64>;

/// The last census, and the state of the next.
#[derive(Debug)]
pub(crate) struct KeyCounts {
    store: Arc<Store>,
    state: watch::Sender<State>,
}

#[derive(Debug)]
struct State {
    /// The last figures, and when their census began.
    found: Option<(Counts, Instant)>,
    running_since: Option<Instant>,
    due_at: Instant,
}

/// All databases with their numbers.
pub(crate) fn databases() -> impl Iterator<Item = (u32, Bucket)> {
    let from = |first| first..first + REDIS_DATABASES;
    let numbers = from(0).chain(from(LINEARIZABLE_REDIS_DATABASES_FROM));
    numbers.filter_map(|number| Some((number, Bucket::of_redis_database(number)?)))
}

impl KeyCounts {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        let state = State { found: None, running_since: None, due_at: Instant::ZERO };
        Self { store, state: watch::Sender::new(state) }
    }

    /// The last figures, unless they are too old.
    pub(crate) fn last(&self) -> Option<Counts> {
        let (now, state) = (self.store.clock.monotonic(), self.state.borrow());
        let recent = state.found.as_ref().filter(|(_, at)| now.saturating_since(*at) <= AGE_MAX);
        recent.map(|(counts, _)| counts.clone())
    }

    /// Starts a census if one is due, and waits briefly for a census that has just started.
    pub(crate) async fn refresh(&self) {
        let now = self.store.clock.monotonic();
        let starts = self.state.send_if_modified(|state| {
            let starts = state.running_since.is_none() && now >= state.due_at;
            if starts {
                state.running_since = Some(now);
            }
            starts
        });
        if starts {
            tokio::spawn(run(Arc::clone(&self.store), self.state.clone(), now));
        }
        let Some(began) = self.state.borrow().running_since else { return };
        let patience = WAIT_MAX.saturating_sub(now.saturating_since(began));
        let mut states = self.state.subscribe();
        let ended = states.wait_for(|state| state.running_since.is_none());
        // A late census goes on, and serves the next `INFO`.
        let _ended = tokio::time::timeout(patience, ended).await;
    }
}

async fn run(store: Arc<Store>, state: watch::Sender<State>, began: Instant) {
    let counts = census(&store).await;
    let now = store.clock.monotonic();
    let rest = (now.saturating_since(began) * REST_PER_WORK).clamp(REST_MIN, REST_MAX);
    state.send_modify(|state| {
        state.running_since = None;
        state.due_at = now + if counts.is_some() { rest } else { RETRY_AFTER };
        if let Some(counts) = counts {
            state.found = Some((counts, began));
        }
    });
}

/// `None` unless the census has covered all databases.
async fn census(store: &Store) -> Option<Counts> {
    // One replica is enough for an estimate, and the figures matter most while nodes are down.
    let options = Options { r: Some(1), timeout_ms: Some(TIMEOUT_MS), ..Options::default() };
    let numbers: BTreeMap<_, _> = databases().map(|(number, bucket)| (bucket, number)).collect();
    let (mut counts, mut after) = (Counts::new(), None);
    for _ in 0..PAGES_MAX {
        let reply = store.ask(false, || Request::BucketSizes { after: after.clone(), options });
        let Ok(Reply::BucketSizes { sizes, next }) = reply.await else { return None };
        counts.extend(sizes.iter().filter_map(|one| Some((*numbers.get(&one.bucket)?, one.keys))));
        if next.as_ref().is_none_or(|next| numbers.keys().all(|bucket| bucket <= next)) {
            return Some(counts);
        }
        after = next;
    }
    None
}
