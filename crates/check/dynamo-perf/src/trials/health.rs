//! Waits until a cluster is healthy, after its start or after a pause.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::sleep;

use super::cassandra;
use super::contender::{Contender, HEALTHY_WITHIN, Link, POLL_INTERVAL};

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
pub(super) async fn wait(store: &mut Contender<'_>) -> Result<()> {
    let (link, servers) = (store.link().await?, &store.servers);
    let check = async || {
        if let Link::Cassandra(cql) = &link {
            ensure!(!cassandra::has_hints(&servers.directory)?, "hints have not been delivered");
            return cql.check_all_nodes().await;
        }
        servers.metrics().await?.iter().try_for_each(|page| check_metrics(page))
    };
    servers.retry(HEALTHY_WITHIN, POLL_INTERVAL, check).await
}

/// Like [`wait`], but also waits for the hints of writes that have not timed out yet.
pub(super) async fn wait_for_recovery(store: &mut Contender<'_>) -> Result<()> {
    sleep(RECOVERY_MIN).await;
    wait(store).await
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
