//! Revokes again what a backup knows to be revoked. A cluster that has lost all its disks accepts
//! those certificates until then.

use anyhow::Context as _;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::reporter;
use dynamo_bulk::saved_revocation::SavedRevocation;
use dynamo_bulk::text::harmless;
use dynamo_client::Client;

use crate::files::check::Report;
use crate::options::RestoreOptions;

/// Applies the revocations that the cluster lacks, or only names them unless the restore is whole.
/// Returns how many have failed.
pub(super) async fn restore(
    client: &Client,
    metadata: &Metadata,
    report: &Report,
    options: &RestoreOptions,
) -> anyhow::Result<u64> {
    if report.has_lost_revocations() {
        reporter::note(
            "warning: the manifest has lost its revocations; see `dynamo cluster revocations`",
        );
    }
    // A node accepts only certificates of its own cluster.
    if report.revocations.is_empty() || report.cluster != Some(metadata.cluster.cluster.to_string())
    {
        return Ok(0);
    }
    let in_force = metadata.revocations().await?.in_force;
    let mut failed = 0;
    for SavedRevocation { key, holder } in &report.revocations {
        if in_force.iter().any(|known| known.key == *key) {
            continue;
        }
        let shown = harmless(holder);
        if !options.is_whole() {
            reporter::note(&format!(
                "warning: {shown} was revoked, but the cluster accepts it; a whole restore or \
                 `dynamo cluster revoke` revokes it again"
            ));
            continue;
        }
        let key = blake3::Hash::from_hex(key).ok().context("the manifest has a malformed key")?;
        match client.revoke_key(key.into(), holder).await {
            Ok(revoked) if revoked.unconfirmed.is_empty() => {
                reporter::note(&format!("revoked {shown} again, as was saved"));
            }
            Ok(revoked) => reporter::note(&format!(
                "revoked {shown} again, as was saved; not yet confirmed by {}",
                harmless(revoked.unconfirmed.join(", "))
            )),
            // The data is needed all the same, for example if a revoked node is a member again.
            Err(error) => {
                failed += 1;
                reporter::note(&format!("cannot revoke {shown} again: {error}"));
            }
        }
    }
    Ok(failed)
}
