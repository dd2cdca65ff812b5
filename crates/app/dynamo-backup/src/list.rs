//! `backups`: lists the backups of a directory, and checks the sizes of their files.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use dynamo_bulk::retries::LONG_PATIENCE;

use crate::files::check::Depth;
use crate::files::folder::{Folder, Location};
use crate::files::series;
use crate::files::survey::{Summary, Survey};

/// Describes each backup at a location, oldest first. `timeout` bounds the retries of each S3 request.
///
/// # Errors
/// The location cannot be read, or holds no backup.
pub async fn list(location: &Location, timeout: Option<Duration>) -> anyhow::Result<Vec<Summary>> {
    let (owned, patience) = (location.clone(), timeout.unwrap_or(LONG_PATIENCE));
    let rows = tokio::task::spawn_blocking(move || rows(&*owned.folder(patience)?)).await?;
    let rows = rows.with_context(|| format!("cannot list the backups in {location}"))?;
    ensure!(!rows.is_empty(), "{location} holds no backup");
    Ok(rows)
}

fn rows(root: &dyn Folder) -> anyhow::Result<Vec<Summary>> {
    let survey = Survey::new(&[], Depth::Sizes, drop);
    match series::read(root)? {
        Some(report) => Ok(vec![survey.single(root, report)?]),
        None => survey.series(root, u64::MAX),
    }
}
