//! Determines the state of every backup in a series, for `backups` and `restore --check`.

use dynamo_client::Bucket;
use serde::Serialize;

use super::check::{self, Depth, Report};
use super::folder::Folder;
use super::part::Damage;
use super::series::{self, folder_name};

/// One backup, as `backups --json` prints it.
#[derive(Debug, Serialize)]
pub struct Summary {
    /// The name of its folder in the series, or `.` if the location is a single backup.
    pub backup: String,
    /// `full` or `increment`; `None` if the manifest is too damaged to tell.
    pub kind: Option<&'static str>,
    /// `finished`, `unfinished`, `lacks-objects`, `damaged` or `broken-chain`.
    pub state: &'static str,
    /// The start time in RFC 3339 format, if the manifest records it.
    pub began: Option<String>,
    ended: Option<String>,
    /// The number of objects that the manifest lists.
    pub objects: u64,
    /// The stored size of the parts that the manifest lists.
    pub bytes: u64,
    replication: Option<u8>,
    /// The reason for the states `damaged` and `broken-chain`.
    #[serde(skip)]
    pub damage: Option<String>,
}

/// Checks backups from oldest to newest, because damage also affects the later ones of a chain.
pub(crate) struct Survey<'a, F> {
    only: &'a [Bucket],
    depth: Depth,
    checked: F,
    /// The last checksum of the previous backup, if its chain is intact.
    usable_parent: Option<String>,
}

impl<'a, F: FnMut(Option<Damage>)> Survey<'a, F> {
    /// The arguments are those of [`check::check`].
    pub(crate) fn new(only: &'a [Bucket], depth: Depth, checked: F) -> Self {
        Self { only, depth, checked, usable_parent: None }
    }

    /// Checks the backups whose numbers are less than `end`.
    pub(crate) fn series(mut self, root: &dyn Folder, end: u64) -> anyhow::Result<Vec<Summary>> {
        let (numbers, mut summaries) = (series::numbers(root)?, Vec::new());
        for number in numbers.iter().filter(|number| **number < end) {
            let name = folder_name(*number);
            let folder = root.inside(&name);
            let Some(report) = series::read(&*folder)? else { continue };
            let may_be_unfinished = Some(number) == numbers.last() || report.link.is_none();
            summaries.push(self.check(&*folder, name, report, may_be_unfinished)?);
        }
        Ok(summaries)
    }

    /// Checks one backup without the rest of its chain.
    pub(crate) fn single(mut self, folder: &dyn Folder, report: Report) -> anyhow::Result<Summary> {
        self.usable_parent = report.link.as_ref().and_then(|link| link.parent.clone());
        self.check(folder, ".".to_owned(), report, true)
    }

    fn check(
        &mut self,
        folder: &dyn Folder,
        backup: String,
        mut report: Report,
        may_be_unfinished: bool,
    ) -> anyhow::Result<Summary> {
        let (objects, bytes) = (report.objects(), report.bytes());
        if report.has_whole_manifest() {
            report = check::check_parts(folder, report, self.only, self.depth, &mut self.checked)?;
        }
        let parent = report.link.as_ref().and_then(|link| link.parent.as_ref());
        let kind = match &report.link {
            Some(_) if parent.is_some() => Some("increment"),
            None if report.began.is_none() => None,
            Some(_) | None => Some("full"),
        };
        let (state, damage) = if report.is_unfinished() && may_be_unfinished {
            ("unfinished", None)
        } else if report.is_unfinished() {
            ("damaged", Some("its manifest is truncated".to_owned()))
        } else if let Some(damage) = report.damage() {
            ("damaged", Some(damage))
        } else if parent.is_some() && parent != self.usable_parent.as_ref() {
            (
                "broken-chain",
                Some("an earlier backup of its chain is damaged or missing".to_owned()),
            )
        } else if report.missing_objects() > 0 {
            ("lacks-objects", None)
        } else {
            ("finished", None)
        };
        let Report { began, ended, replication, last_check, .. } = report;
        self.usable_parent = damage.is_none().then_some(last_check);
        Ok(Summary { backup, kind, state, began, ended, objects, bytes, replication, damage })
    }
}
