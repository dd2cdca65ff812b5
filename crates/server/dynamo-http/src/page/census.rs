//! The buckets that the page shows. A census reads every node's disk, so all readers share one.

use std::sync::Arc;
use std::time::Duration;

use dynamo_config::access::{Credential, Permission};
use dynamo_messages::Options;
use dynamo_page::Buckets;
use dynamo_types::Instant;
use tokio::sync::Mutex;

use crate::buckets::contents;
use crate::state::HttpState;

/// A census serves this many times as long as it took, so open pages keep the disks 1 % busy at most.
const REST_PER_WORK: u32 = 100;
/// How long a census may take, so that a silent node does not delay the page for long.
const TIMEOUT_MS: u32 = 500;
/// After a failure, the next census is due this soon, because the cause may be gone.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// The last census, and when the next one is due.
#[derive(Debug, Default)]
pub(crate) struct LastCensus(Mutex<Option<(Arc<Buckets>, Instant)>>);

/// The buckets that this reader may know.
pub(super) async fn buckets(state: &HttpState, reader: &Credential) -> Arc<Buckets> {
    if reader.check(Permission::Read, None).is_err() {
        return Arc::new(Buckets::Hidden);
    }
    let (all, scope) = (all_buckets(state).await, reader.buckets());
    match &*all {
        Buckets::Found { sizes, more } if scope.is_limited() => {
            let known = sizes.iter().filter(|size| scope.contains(size.bucket.as_str()));
            let (sizes, more) = (known.cloned().collect::<Vec<_>>(), *more);
            Arc::new(if sizes.is_empty() {
                Buckets::Hidden
            } else {
                Buckets::Found { sizes, more }
            })
        }
        Buckets::Found { .. } | Buckets::Unknown(_) | Buckets::Hidden => all,
    }
}

async fn all_buckets(state: &HttpState) -> Arc<Buckets> {
    let mut last = state.last_census.0.lock().await;
    let began = state.clock.monotonic();
    if let Some((buckets, _)) = last.as_ref().filter(|(_, due_at)| began < *due_at) {
        return Arc::clone(buckets);
    }
    // One replica is enough for a glance, and the page matters most while nodes are down.
    let options = Options { r: Some(1), timeout_ms: Some(TIMEOUT_MS), ..Options::default() };
    let census = contents::sizes(state, None, options).await;
    let now = state.clock.monotonic();
    let rest = now.saturating_since(began) * REST_PER_WORK;
    let (buckets, rest) = match census {
        Ok((sizes, next)) => (Buckets::Found { sizes, more: next.is_some() }, rest),
        Err(problem) => (Buckets::Unknown(problem.detail), rest.min(RETRY_AFTER)),
    };
    Arc::clone(&last.insert((Arc::new(buckets), now + rest)).0)
}
