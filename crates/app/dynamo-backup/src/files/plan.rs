//! Decides which folder of a series a run writes, and whether it continues the newest chain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use dynamo_bulk::reporter;
use dynamo_client::{Bucket, ClusterId, WallTime};

use super::chain::{self, Chain, Scope};
use super::check::{Depth, Report};
use super::folder::Folder;
use super::manifest::{self, Link};
use super::part;
use super::series::{self, folder_name};
use crate::status;

/// The backups of one chain. A restore holds a part of each in memory, and each run reads all their
/// manifests. Hourly backups of a week fit.
pub(crate) const CHAIN_LENGTH_MAX: u64 = 200;

/// The next backup of a series.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) link: Link,
    /// The buckets of the parent, each with its cursor or with the reason to save it in full.
    pub(crate) cursors: BTreeMap<Bucket, Result<String, &'static str>>,
    /// The cursors that the parent took after reading each bucket.
    pub(crate) final_cursors: manifest::FinalCursors,
    /// The buckets that the last backup has saved or selected, even if a new chain begins.
    pub(crate) last_buckets: BTreeSet<Bucket>,
    /// The number of that backup.
    pub(crate) last: Option<u64>,
    /// Whether an unfinished backup has begun in the folder.
    pub(crate) is_interrupted: bool,
}

/// Refuses a root that holds other backups than this command would write. `only` has the buckets
/// that were asked for, and is empty for all buckets.
pub(crate) fn plan(
    root: &dyn Folder,
    cluster: ClusterId,
    only: &[Bucket],
    full_every: Duration,
    now: WallTime,
) -> anyhow::Result<Plan> {
    root.make()?;
    ensure!(
        root.read(manifest::FILE_NAME, 1)?.is_err() && part::stored(root)?.is_empty(),
        "it holds a single backup, but --incremental needs a directory for many; choose another \
         directory"
    );
    let numbers = series::numbers(root)?;
    let mut next = numbers.last().map_or(1, |last| last + 1);
    let (mut has_earlier, mut is_resumed, mut last_buckets) = (false, false, BTreeSet::new());
    let (mut last, mut is_interrupted) = (None, false);
    for number in numbers.iter().rev().copied() {
        let report = series::read(&*root.inside(&folder_name(number)))?;
        if Some(&number) == numbers.last() && report.as_ref().is_none_or(Report::is_unfinished) {
            next = number;
        }
        let Some(report) = report else { continue };
        has_earlier |= number < next;
        if report.began.is_none() {
            continue;
        }
        let link = own_link(&report, number, cluster)?;
        let is_selected = |it: &&Bucket| report.only.iter().any(|name| name == it.as_str());
        last_buckets.extend(only.iter().filter(is_selected).cloned());
        if number < next {
            ensure_covers(only, &report, number)?;
            last_buckets.extend(report.buckets.into_keys());
            last = Some(number);
            break;
        }
        is_interrupted = true;
        // An interrupted full backup goes on, whatever made it a full one.
        is_resumed =
            link.parent.is_none() && report.only.iter().eq(only.iter().map(Bucket::as_str));
    }
    let plan = if is_resumed || !has_earlier {
        Plan::full(next)
    } else {
        continued(root, next, full_every, now)?.unwrap_or_else(|| Plan::full(next))
    };
    Ok(Plan { last_buckets, last, is_interrupted, ..plan })
}

fn own_link(report: &Report, number: u64, cluster: ClusterId) -> anyhow::Result<&Link> {
    let name = folder_name(number);
    let Some(link) = report.link.as_ref().filter(|link| link.number == number) else {
        bail!("its folder {name} was not written there by --incremental; choose another directory");
    };
    ensure!(
        report.cluster == Some(cluster.to_string()),
        "its folder {name} holds a backup of another cluster; choose another directory"
    );
    Ok(link)
}

/// `restore` takes the newest backup, and `--keep` removes the older ones. So a narrower selection
/// would lose buckets without a word.
fn ensure_covers(only: &[Bucket], earlier: &Report, number: u64) -> anyhow::Result<()> {
    let is_selected = |name: &String| only.iter().any(|bucket| bucket.as_str() == name);
    ensure!(
        only.is_empty() || !earlier.only.is_empty() && earlier.only.iter().all(is_selected),
        "its backup {} selects buckets that this one leaves out; select at least the same \
         buckets, or choose another directory",
        folder_name(number)
    );
    Ok(())
}

/// The plan of an increment, or `None` after printing why a new chain begins.
fn continued(
    root: &dyn Folder,
    number: u64,
    full_every: Duration,
    now: WallTime,
) -> anyhow::Result<Option<Plan>> {
    let name = folder_name(number - 1);
    let damaged = |damage: &str| {
        reporter::note(&format!(
            "warning: a new chain begins, because {name} is not whole: {damage}"
        ));
        Ok(None)
    };
    let parent = root.inside(&name);
    let report = series::read(&*parent)?;
    if let Some(damage) = report.map_or(Some("it is absent".to_owned()), |it| it.damage()) {
        return damaged(&damage);
    }
    let chain = chain::check(parent, &[], Depth::Sizes, Scope::Whole, drop)?;
    if let Some(damage) = chain.damage() {
        return damaged(&damage);
    }
    let Chain { newest, buckets, began, .. } = chain;
    let (link, began) = newest.link.zip(began).with_context(|| format!("{name} has no chain"))?;
    if number.saturating_sub(link.first) >= CHAIN_LENGTH_MAX {
        status::note(&format!("a new chain begins, after {CHAIN_LENGTH_MAX} backups"));
        return Ok(None);
    }
    // The distance counts in both directions, so a clock that was once ahead delays no full backup.
    if Duration::from_micros(super::moment(&began)?.0.abs_diff(now.0)) >= full_every {
        status::note(&format!("a new chain begins, because the last one began at {began}"));
        return Ok(None);
    }
    let cursors = buckets.into_iter().map(|(bucket, saved)| {
        let cursor = match saved.heading.cursor {
            _ if saved.missing > 0 => Err("the last backup lacks some of its objects"),
            cursor => cursor.ok_or("the last backup has no cursor of its feed"),
        };
        (bucket, cursor)
    });
    let link = Link { number, first: link.first, parent: Some(newest.last_check) };
    let (cursors, final_cursors) = (cursors.collect(), newest.final_cursors);
    Ok(Some(Plan { link, cursors, final_cursors, ..Plan::full(number) }))
}

impl Plan {
    fn full(number: u64) -> Self {
        let link = Link { number, first: number, parent: None };
        let (cursors, final_cursors, last_buckets) = Default::default();
        Self { link, cursors, final_cursors, last_buckets, last: None, is_interrupted: false }
    }
}

/// Fails if a backup that the new one needs was removed or replaced since the plan was made.
pub(crate) fn ensure_still_linked(root: &dyn Folder, link: &Link) -> anyhow::Result<()> {
    let Some(check) = &link.parent else { return Ok(()) };
    let parent = series::read(&*root.inside(&folder_name(link.number - 1)))?;
    let numbers = series::numbers(root)?;
    ensure!(
        parent.is_some_and(|parent| parent.last_check == *check)
            && (link.first..link.number).all(|number| numbers.binary_search(&number).is_ok()),
        "an earlier backup of its chain was removed or changed meanwhile; the same command begins \
         a new chain"
    );
    Ok(())
}
