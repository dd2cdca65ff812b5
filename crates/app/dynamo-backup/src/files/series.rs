//! A series: the numbered folders that `backup --incremental` adds to one directory, its root.
//!
//! The numbers give the order of the backups, whatever the clocks said. Only the last backup can be
//! unfinished, because each run goes on with it before it adds a folder.

use std::io::{self, ErrorKind};
use std::time::Duration;

use anyhow::bail;
use dynamo_bulk::reporter;

use super::check::Report;
use super::folder::Folder;
use super::{manifest, part};

/// The latest backups from which [`interval`] is taken. A few manual runs do not move their median.
const INTERVAL_BACKUPS_MAX: usize = 8;

pub(crate) fn folder_name(number: u64) -> String {
    format!("{number:06}")
}

pub(super) fn number_of(name: &str) -> Option<u64> {
    // A listing of S3 ends the name of a folder with a slash.
    let name = name.trim_end_matches('/');
    // No series comes near this bound, so the next number always exists.
    let number = name.parse::<u32>().ok()?.into();
    (number > 0 && folder_name(number) == name).then_some(number)
}

/// The numbers of a root's folders, in ascending order.
pub(crate) fn numbers(root: &dyn Folder) -> anyhow::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    root.list(&mut |name, _| {
        numbers.extend(number_of(name));
        Ok(())
    })?;
    numbers.sort_unstable();
    numbers.dedup();
    Ok(numbers)
}

/// Reads a folder's manifest, and checks no part. Returns `None` if no backup has begun there.
pub(crate) fn read(folder: &dyn Folder) -> anyhow::Result<Option<Report>> {
    Ok(match Report::of_manifest(folder)? {
        Ok(report) if report.is_unfinished() && report.began.is_none() => {
            let has_parts = !part::stored(folder)?.is_empty();
            has_parts.then(|| Report::without_manifest("it is empty"))
        }
        Ok(report) => Some(report),
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        Err(error) => Some(Report::without_manifest(error)),
    })
}

/// The cluster that wrote the newest readable backup, or `None` if `root` holds no series.
pub(crate) fn cluster(root: &dyn Folder) -> anyhow::Result<Option<String>> {
    for number in numbers(root)?.into_iter().rev() {
        if let Some(report) = read(&*root.inside(&folder_name(number)))?
            && report.link.is_some_and(|link| link.number == number)
            && report.cluster.is_some()
        {
            return Ok(report.cluster);
        }
    }
    Ok(None)
}

/// The number of the newest backup that has begun, or `None` if `root` is absent or holds none.
pub(crate) fn last_number(root: &dyn Folder) -> anyhow::Result<Option<u64>> {
    let is_absent = |error: &io::Error| error.kind() == ErrorKind::NotFound;
    let numbers = match numbers(root) {
        Err(error) if error.downcast_ref().is_some_and(is_absent) => return Ok(None),
        numbers => numbers?,
    };
    for number in numbers.into_iter().rev() {
        if read(&*root.inside(&folder_name(number)))?.is_some() {
            return Ok(Some(number));
        }
    }
    Ok(None)
}

/// The median time between the starts of the latest backups, or `None` if there are fewer than four.
pub(crate) fn interval(root: &dyn Folder) -> anyhow::Result<Option<Duration>> {
    let mut starts = Vec::new();
    for number in numbers(root)?.into_iter().rev().take(INTERVAL_BACKUPS_MAX) {
        let began = read(&*root.inside(&folder_name(number)))?.and_then(|report| report.began);
        starts.extend(began.as_deref().map(super::moment).transpose()?);
    }
    let mut gaps = Vec::from_iter(starts.windows(2).map(|pair| pair[0].0.abs_diff(pair[1].0)));
    gaps.sort_unstable();
    Ok((gaps.len() >= 3).then(|| Duration::from_micros(gaps[gaps.len() / 2])))
}

/// Whether the folder is one backup, as opposed to the root of a series.
pub(crate) fn has_manifest(folder: &dyn Folder) -> anyhow::Result<bool> {
    Ok(folder.read(manifest::FILE_NAME, 1)?.is_ok())
}

/// The newest finished backup if `folder` is a root, and otherwise `folder` itself.
pub(crate) fn newest(folder: Box<dyn Folder>) -> anyhow::Result<Box<dyn Folder>> {
    if has_manifest(&*folder)? {
        return Ok(folder);
    }
    // The check of a folder that cannot be listed says what is wrong with it.
    let Ok(numbers) = numbers(&*folder) else { return Ok(folder) };
    let mut unfinished = None;
    for name in numbers.into_iter().rev().map(folder_name) {
        let backup = folder.inside(&name);
        match read(&*backup)? {
            None => {}
            Some(report) if report.is_unfinished() => {
                reporter::note(&format!("warning: {} is unfinished", folder.name_of(&name)));
                unfinished.get_or_insert(backup);
            }
            Some(report) if report.began.is_some() && report.link.is_none() => bail!(
                "{} was not written by --incremental; name the folder of one backup",
                folder.name_of(&name)
            ),
            // A damaged backup is not passed over: only the operator may settle for an older one.
            Some(_) => {
                reporter::note(&format!("the newest backup is {}", folder.name_of(&name)));
                return Ok(backup);
            }
        }
    }
    Ok(unfinished.unwrap_or(folder))
}
