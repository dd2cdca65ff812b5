//! Changes a bucket's settings, for `import`, `restore` and `bucket set`.

use anyhow::bail;
use dynamo_client::{BucketDetails, Client, SettingsError};

use crate::progress::Progress;
use crate::saved_settings::Fitted;

/// Gives a bucket the settings of an export or a backup, and says what changes.
pub async fn restore(
    client: &Client,
    before: &BucketDetails,
    fitted: &Fitted,
    progress: &Progress,
) -> anyhow::Result<()> {
    let bucket = &before.bucket;
    if let Some(warning) = &fitted.warning {
        progress.note(&format!("warning: {bucket}: {warning}"));
    }
    if !fitted.is_in_force(before) {
        let Fitted { settings, policy, n, .. } = *fitted;
        confirmed(client.set_bucket_for(bucket, settings, policy, Some(n)).await)?;
        progress.note(&format!("{bucket} now has the settings of the file"));
    }
    Ok(())
}

/// Explains a change of settings that no majority of the members has confirmed.
pub fn confirmed<T>(result: Result<T, SettingsError>) -> anyhow::Result<T> {
    match result {
        Err(SettingsError::OutcomeUnknown { reached, needed, .. }) => {
            let count = if needed == 0 {
                String::new()
            } else {
                format!(" (only {reached} of the {needed} needed)")
            };
            bail!(
                "outcome unknown: no majority of the members confirmed the settings{count}, but they \
                 may still spread; start the nodes that `dynamo cluster` shows as down, or free \
                 full disks, then try again"
            )
        }
        stored => Ok(stored?),
    }
}
