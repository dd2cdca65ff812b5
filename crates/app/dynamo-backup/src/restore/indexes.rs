//! Recreates the saved secondary indexes. They come after the objects, so that a query never sees half a restore
//! as complete, and no index refuses a value that is older than itself.

use anyhow::Context as _;
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::reporter;
use dynamo_bulk::retries::{RequestError as _, repeat};
use dynamo_client::{Client, Index};

use crate::files::chain::Chain;
use crate::options::RestoreOptions;

/// The saved indexes, under the names of their target buckets.
pub(super) fn saved(chain: &Chain, options: &RestoreOptions) -> Vec<Index> {
    let indexes = chain.buckets.iter().flat_map(|(bucket, saved)| {
        let bucket = options.into.as_ref().unwrap_or(bucket);
        let indexes = saved.heading.indexes.iter().flatten().cloned();
        indexes.map(|index| Index::new(bucket.clone(), index.name, index.fields))
    });
    indexes.collect()
}

/// Returns the number of indexes that the cluster has refused. Indexes that the backup lacks stay.
pub(super) async fn restore(
    client: &Client,
    metadata: &Metadata,
    indexes: &[Index],
    options: &RestoreOptions,
) -> anyhow::Result<usize> {
    let mut refused = 0;
    for Index { bucket, name, fields, .. } in indexes {
        let existing = metadata.indexes().await?;
        let existing = existing.iter().find(|it| it.bucket == *bucket && it.name == *name);
        if existing.is_some_and(|it| it.fields == *fields) {
            continue;
        }
        // An index also governs the keys that such a restore must leave alone.
        if options.keep_settings || options.selects_keys() || options.into.is_some() {
            reporter::note(&format!(
                "warning: this restore leaves out the saved index {name:?} on {fields:?}; \
                 `dynamo index create` adds it to {bucket}"
            ));
            continue;
        }
        if options.dry_run {
            refused += usize::from(existing.is_some());
            let verb = if existing.is_some() { "has other fields in" } else { "would have" };
            reporter::note(&format!("{bucket} {verb} the index {name:?}"));
            continue;
        }
        match repeat(options.patience(), || client.create_index(bucket, name, fields)).await {
            Ok(()) => reporter::note(&format!(
                "{bucket} has the index {name:?}; queries work once the nodes have built it"
            )),
            Err(error) if error.is_refusal() => {
                refused += 1;
                reporter::note(&format!("cannot restore the index {name:?} of {bucket}: {error}"));
            }
            failed => {
                failed.with_context(|| format!("cannot create the index {name:?} of {bucket}"))?
            }
        }
    }
    Ok(refused)
}
