//! `backups`: lists the backups of a directory from their manifests.

use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use indicatif::HumanBytes;
use serde::Serialize;

use crate::arguments::BackupsArguments;
use crate::backup::check::Report;
use crate::backup::folder::Folder;
use crate::backup::series::{self, folder_name};
use crate::output;
use crate::retries::LONG_PATIENCE;

#[derive(Serialize)]
struct Row {
    backup: String,
    /// `None` if the manifest has lost the lines that tell.
    kind: Option<&'static str>,
    state: &'static str,
    began: Option<String>,
    ended: Option<String>,
    objects: u64,
    bytes: u64,
}

pub(super) async fn list(arguments: &BackupsArguments) -> anyhow::Result<ExitCode> {
    let (location, patience) =
        (arguments.location.clone(), arguments.timeout.unwrap_or(LONG_PATIENCE));
    let rows = tokio::task::spawn_blocking(move || rows(&*location.folder(patience)?)).await?;
    let rows =
        rows.with_context(|| format!("cannot list the backups in {}", arguments.location))?;
    ensure!(!rows.is_empty(), "{} holds no backup", arguments.location);
    if arguments.json {
        rows.iter().try_for_each(output::json)?;
    } else {
        let head = ["backup", "kind", "state", "began", "objects", "size"];
        output::table(&head, &Vec::from_iter(rows.into_iter().map(Row::cells)))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn rows(root: &dyn Folder) -> anyhow::Result<Vec<Row>> {
    if let Some(report) = series::read(root)? {
        return Ok(vec![Row::new(".".to_owned(), report, true)]);
    }
    let mut rows = Vec::new();
    // The last check of the backup before, if its chain is unbroken.
    let mut usable_parent = None;
    for name in series::numbers(root)?.into_iter().map(folder_name) {
        let Some(report) = series::read(&*root.inside(&name))? else { continue };
        let parent = report.link.as_ref().and_then(|link| link.parent.as_ref());
        let is_linked = parent.is_none() || parent == usable_parent.as_ref();
        usable_parent =
            (is_linked && report.has_whole_manifest()).then(|| report.last_check.clone());
        rows.push(Row::new(name, report, is_linked));
    }
    Ok(rows)
}

impl Row {
    fn new(backup: String, report: Report, is_linked: bool) -> Self {
        let kind = match &report.link {
            Some(link) if link.parent.is_some() => Some("increment"),
            None if report.began.is_none() => None,
            Some(_) | None => Some("full"),
        };
        let state = if report.is_unfinished() {
            "unfinished"
        } else if !report.has_whole_manifest() {
            "damaged"
        } else if !is_linked {
            "broken-chain"
        } else if report.missing_objects() > 0 {
            "lacks-objects"
        } else {
            "finished"
        };
        let (objects, bytes) = (report.objects(), report.bytes());
        Self { backup, kind, state, began: report.began, ended: report.ended, objects, bytes }
    }

    fn cells(self) -> Vec<String> {
        vec![
            self.backup,
            self.kind.unwrap_or("-").to_owned(),
            self.state.to_owned(),
            self.began.unwrap_or_else(|| "-".to_owned()),
            self.objects.to_string(),
            HumanBytes(self.bytes).to_string(),
        ]
    }
}
