//! `backups`: lists the backups of a directory, and checks the sizes of their files.

use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use dynamo_bulk::retries::LONG_PATIENCE;
use indicatif::HumanBytes;

use crate::arguments::BackupsArguments;
use crate::backup::check::Depth;
use crate::backup::folder::Folder;
use crate::backup::series;
use crate::backup::survey::{Summary, Survey};
use crate::output;

pub(super) async fn list(arguments: &BackupsArguments) -> anyhow::Result<ExitCode> {
    let (location, patience) =
        (arguments.location.clone(), arguments.timeout.unwrap_or(LONG_PATIENCE));
    let rows = tokio::task::spawn_blocking(move || rows(&*location.folder(patience)?)).await?;
    let rows =
        rows.with_context(|| format!("cannot list the backups in {}", arguments.location))?;
    ensure!(!rows.is_empty(), "{} holds no backup", arguments.location);
    let damaged = rows.iter().filter(|row| row.damage.is_some()).count();
    if arguments.json {
        rows.iter().try_for_each(output::json)?;
    } else {
        let head = ["backup", "kind", "state", "began", "objects", "size"];
        output::table(&head, &Vec::from_iter(rows.into_iter().map(cells)))?;
    }
    if damaged > 0 {
        output::note(&format!(
            "warning: damage affects {}; `dynamo restore --check` shows the details",
            output::counted(damaged, "backup")
        ));
    }
    Ok(ExitCode::SUCCESS)
}

fn rows(root: &dyn Folder) -> anyhow::Result<Vec<Summary>> {
    let survey = Survey::new(&[], Depth::Sizes, drop);
    match series::read(root)? {
        Some(report) => Ok(vec![survey.single(root, report)?]),
        None => survey.series(root, u64::MAX),
    }
}

fn cells(row: Summary) -> Vec<String> {
    vec![
        row.backup,
        row.kind.unwrap_or("-").to_owned(),
        row.state.to_owned(),
        row.began.unwrap_or_else(|| "-".to_owned()),
        row.objects.to_string(),
        HumanBytes(row.bytes).to_string(),
    ]
}
