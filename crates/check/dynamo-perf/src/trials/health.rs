//! Waits until a cluster is healthy, after its start or after a pause.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use dynamo_testbed::clock;
use tokio::time::{sleep, timeout};

use super::cassandra;
use super::driver::Driver;
use super::store::Store;

/// Cassandra needs up to two of its ten-second dispatch cycles to deliver hints.
const HEALTHY_WITHIN: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A Cassandra hint appears in a file only after the write timeout (2 s) and the next flush (1 s).
/// Dynamo's client trusts a node again after 3 s of prompt replies. Neither delay is observable from here.
const RECOVERY_MIN: Duration = Duration::from_secs(4);
/// These Dynamo metrics are zero or absent in a healthy cluster.
const PROBLEM_METRICS: [&str; 4] = [
    "dynamo_hints{",
    "dynamo_members_unreachable ",
    "dynamo_members{liveness=\"suspect\"}",
    "dynamo_members{liveness=\"down\"}",
];

/// Waits until all nodes reach each other and no hints are stored.
pub(super) async fn wait(store: &Store, native: &Driver) -> Result<()> {
    retry(store, async || check(store, native).await).await
}

/// Like [`wait`], but also waits for the hints of writes that have not timed out yet.
pub(super) async fn wait_for_recovery(store: &Store, native: &Driver) -> Result<()> {
    let began = clock::now();
    retry(store, async || {
        ensure!(clock::now() - began >= RECOVERY_MIN, "more hints may appear");
        check(store, native).await
    })
    .await
}

/// Retries an operation until it succeeds. Fails at the deadline, or as soon as a server exits.
pub(super) async fn retry<T>(store: &Store, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let mut last_error = anyhow!("no response");
    let attempts = async {
        loop {
            store.usage()?;
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => last_error = error,
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let outcome = timeout(HEALTHY_WITHIN, attempts).await.map_err(|_| last_error);
    outcome.with_context(|| format!("{} is not healthy after {HEALTHY_WITHIN:?}", store.name))?
}

async fn check(store: &Store, native: &Driver) -> Result<()> {
    if let Driver::Cassandra(cql) = native {
        ensure!(!cassandra::has_hints(&store.directory)?, "hints have not been delivered");
        return cql.check_all_nodes().await;
    }
    store.metrics().await?.iter().try_for_each(|page| check_metrics(page))
}

fn check_metrics(page: &str) -> Result<()> {
    for line in page.lines() {
        let is_problem = PROBLEM_METRICS.iter().any(|prefix| line.starts_with(prefix));
        ensure!(!is_problem || line.ends_with(" 0"), "a node reports `{line}`");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check_metrics;

    #[test]
    fn stored_hints_and_unreachable_members_are_unhealthy() {
        check_metrics("dynamo_members_unreachable 0\ndynamo_hints_kept_total 7\n").unwrap();
        for line in ["dynamo_members_unreachable 1", "dynamo_hints{node=\"a\"} 10"] {
            assert!(check_metrics(line).unwrap_err().to_string().contains(line));
        }
    }
}
