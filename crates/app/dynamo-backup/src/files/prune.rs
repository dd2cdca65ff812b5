//! Removes the expired chains of a series, for `--keep`.
//!
//! A chain is removed only if a later, intact chain also has a backup from before the retention
//! window. The state at the start of the window thus stays restorable, even after a long pause.

use std::time::Duration;

use dynamo_bulk::reporter;
use dynamo_bulk::text::counted;
use dynamo_client::WallTime;

use super::chain::{self, Scope};
use super::check::{Depth, Report};
use super::folder::Folder;
use super::series::{self, folder_name};
use super::{manifest, part};
use crate::status;

pub(crate) struct StoredChain {
    first: u64,
    /// Its folders, in ascending order.
    pub(crate) numbers: Vec<u64>,
    /// When its newest backup was written.
    ended: WallTime,
}

#[derive(Default)]
pub(crate) struct Expired {
    /// Oldest first.
    pub(crate) chains: Vec<StoredChain>,
    /// The newest chain that was checked and found damaged.
    pub(crate) damaged: Option<DamagedChain>,
}

pub(crate) struct DamagedChain {
    /// Its newest backup.
    pub(crate) last: u64,
    pub(crate) damage: String,
}

/// Removes the chains that [`expired`] selects.
pub(crate) fn prune(
    root: &dyn Folder,
    cluster: &str,
    keep: Duration,
    depth: Depth,
    now: WallTime,
) -> anyhow::Result<Expired> {
    let expired = expired(root, cluster, keep, depth, now)?;
    expired.chains.iter().try_for_each(|chain| remove(root, chain))?;
    Ok(expired)
}

/// The chains to remove. `depth` applies to the check of the chain that replaces them.
pub(crate) fn expired(
    root: &dyn Folder,
    cluster: &str,
    keep: Duration,
    depth: Depth,
    now: WallTime,
) -> anyhow::Result<Expired> {
    let mut chains = stored_chains(root, cluster)?;
    for chain in chains.extract_if(.., |chain| chain.ended > now) {
        let name = root.name_of(&folder_name(chain.first));
        reporter::note(&format!(
            "warning: the chain of {name} is dated in the future, so it stays"
        ));
    }
    let is_old = |at: WallTime| Duration::from_micros(now.0.saturating_sub(at.0)) >= keep;
    // A chain is no older than those before it, even if the clock was rolled back. The first chain
    // that ends inside the window may begin before it, so it can replace the others too.
    let old = chains.iter().take_while(|chain| is_old(chain.ended)).count();
    chains.truncate(old + 1);
    let mut damaged = None;
    while let Some(kept) = chains.pop().filter(|_| !chains.is_empty()) {
        if !has_old_backup(root, &kept, is_old)? {
            continue;
        }
        let Some(found) = find_damage(root, &kept, depth)? else { break };
        damaged.get_or_insert(found);
    }
    for chain in &mut chains {
        keep_unknown(root, chain, cluster)?;
    }
    chains.retain(|chain| !chain.numbers.is_empty());
    Ok(Expired { chains, damaged })
}

/// Oldest first, without a backup that is still in progress. Reads only each chain's last manifest.
fn stored_chains(root: &dyn Folder, cluster: &str) -> anyhow::Result<Vec<StoredChain>> {
    let mut numbers = series::numbers(root)?;
    let newest = numbers.last().copied();
    let (mut chains, mut may_be_needed) = (Vec::new(), false);
    while let Some(last) = numbers.pop() {
        let Some(report) = series::read(&*root.inside(&folder_name(last)))? else { continue };
        if Some(last) == newest && report.is_unfinished() {
            continue;
        }
        let at = report.ended.as_ref().or(report.began.as_ref());
        let Some((first, at)) = first_of(&report, last, cluster).zip(at) else {
            warn_of_unknown(root, last);
            // Without its first line, it may be an increment of the chain before it.
            may_be_needed |= report.began.is_none();
            continue;
        };
        let mut own = numbers.split_off(numbers.partition_point(|number| *number < first));
        own.push(last);
        if !std::mem::take(&mut may_be_needed) {
            chains.push(StoredChain { first, numbers: own, ended: super::moment(at)? });
        }
    }
    chains.reverse();
    Ok(chains)
}

/// The first backup of a backup's chain, if this series of this cluster has written it.
fn first_of(report: &Report, number: u64, cluster: &str) -> Option<u64> {
    let link = report.link.as_ref().filter(|link| link.number == number)?;
    (report.cluster.as_deref() == Some(cluster)).then_some(link.first)
}

/// Whether the chain has a complete backup from before the retention window.
fn has_old_backup(
    root: &dyn Folder,
    chain: &StoredChain,
    is_old: impl Fn(WallTime) -> bool,
) -> anyhow::Result<bool> {
    for number in &chain.numbers {
        let report = series::read(&*root.inside(&folder_name(*number)))?;
        if let Some(ended) = report.filter(|it| it.missing_objects() == 0).and_then(|it| it.ended) {
            return Ok(is_old(super::moment(&ended)?));
        }
    }
    Ok(false)
}

fn find_damage(
    root: &dyn Folder,
    chain: &StoredChain,
    depth: Depth,
) -> anyhow::Result<Option<DamagedChain>> {
    let last = *chain.numbers.last().expect("the chain has a complete backup");
    let name = folder_name(last);
    let damage = chain::check(root.inside(&name), &[], depth, Scope::Whole, drop)?.damage();
    if let Some(damage) = &damage {
        let name = root.name_of(&name);
        reporter::note(&format!(
            "warning: keeping an older chain, because {name} is damaged: {damage}"
        ));
    }
    Ok(damage.map(|damage| DamagedChain { last, damage }))
}

/// Excludes from removal any folder that does not belong to the chain, and its possible parents.
fn keep_unknown(root: &dyn Folder, chain: &mut StoredChain, cluster: &str) -> anyhow::Result<()> {
    for number in std::mem::take(&mut chain.numbers) {
        let Some(report) = series::read(&*root.inside(&folder_name(number)))? else { continue };
        if first_of(&report, number, cluster) == Some(chain.first) {
            chain.numbers.push(number);
        } else {
            warn_of_unknown(root, number);
            chain.numbers.clear();
        }
    }
    Ok(())
}

/// Removes the newest backup of a series if it is unfinished. Fails if another process is writing it.
pub(crate) fn discard_unfinished(root: &dyn Folder) -> anyhow::Result<()> {
    let Some(number) = series::numbers(root)?.pop() else { return Ok(()) };
    let folder = root.inside(&folder_name(number));
    if !series::has_manifest(&*folder)? {
        return folder.remove_if_empty();
    }
    let (_, _lock) = folder.open_manifest()?;
    if series::read(&*folder)?.is_none_or(|report| report.is_unfinished()) {
        remove_backup(&*folder)?;
    }
    Ok(())
}

/// Removes the manifest last, so that after an interruption the next run recognises what is left.
fn remove_backup(folder: &dyn Folder) -> anyhow::Result<()> {
    for number in part::stored(folder)?.into_keys() {
        folder.remove(&part::file_name(number))?;
    }
    folder.remove(manifest::FILE_NAME)?;
    folder.remove_if_empty()
}

/// Removes the newest backup first, so that after an interruption no backup lacks its parent.
fn remove(root: &dyn Folder, chain: &StoredChain) -> anyhow::Result<()> {
    for number in chain.numbers.iter().rev() {
        remove_backup(&*root.inside(&folder_name(*number)))?;
    }
    let (name, backups) = (folder_name(chain.first), counted(chain.numbers.len(), "backup"));
    status::note(&format!("removed {backups} of the chain that began with {name}"));
    Ok(())
}

fn warn_of_unknown(root: &dyn Folder, number: u64) {
    reporter::note(&format!(
        "warning: {} is damaged or belongs to another series, so --keep leaves it and the backups \
         that it may need; move or remove it",
        root.name_of(&folder_name(number))
    ));
}
