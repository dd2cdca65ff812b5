//! Removes the old chains of a series, for `--keep`.

use std::time::Duration;

use dynamo_client::{ClusterId, WallTime};

use super::check::Report;
use super::folder::Folder;
use super::manifest::{self, Link};
use super::part;
use super::series::{self, folder_name};
use crate::output::{self, counted};

struct OldChain {
    first: u64,
    /// Its folders, in ascending order.
    numbers: Vec<u64>,
    /// When its newest backup was written.
    ended: WallTime,
}

/// Removes the chains before that of `newest` whose last backup is older than `keep`.
pub(crate) fn prune(
    root: &dyn Folder,
    newest: &Link,
    cluster: ClusterId,
    keep: Duration,
    now: WallTime,
) -> anyhow::Result<()> {
    let mut chains = old_chains(root, newest, cluster)?;
    for chain in chains.extract_if(.., |chain| chain.ended > now) {
        let name = root.name_of(&folder_name(chain.first));
        output::note(&format!("warning: the chain of {name} is dated in the future, so it stays"));
    }
    // A chain is no older than those before it, whatever a clock that was set back has written.
    let is_old = |chain: &&OldChain| Duration::from_micros(now.0 - chain.ended.0) > keep;
    chains.iter().take_while(is_old).try_for_each(|chain| remove(root, chain, cluster))
}

/// Oldest first. It reads only the last manifest of each chain.
fn old_chains(
    root: &dyn Folder,
    newest: &Link,
    cluster: ClusterId,
) -> anyhow::Result<Vec<OldChain>> {
    let mut numbers = series::numbers(root)?;
    numbers.retain(|number| *number < newest.first);
    let (mut chains, mut may_be_needed) = (Vec::new(), false);
    while let Some(last) = numbers.pop() {
        let Some(report) = series::read(&*root.inside(&folder_name(last)))? else { continue };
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
            chains.push(OldChain { first, numbers: own, ended: super::moment(at)? });
        }
    }
    chains.reverse();
    Ok(chains)
}

/// The first backup of a backup's chain, if this series of this cluster has written it.
fn first_of(report: &Report, number: u64, cluster: ClusterId) -> Option<u64> {
    let link = report.link.as_ref().filter(|link| link.number == number)?;
    (report.cluster == Some(cluster.to_string())).then_some(link.first)
}

/// Removes the newest backup first and each manifest last. So after an interruption no backup lacks
/// its parent, and the next run recognises what is left.
fn remove(root: &dyn Folder, chain: &OldChain, cluster: ClusterId) -> anyhow::Result<()> {
    for number in chain.numbers.iter().rev().copied() {
        let name = folder_name(number);
        let folder = root.inside(&name);
        let Some(report) = series::read(&*folder)? else { continue };
        if first_of(&report, number, cluster) != Some(chain.first) {
            warn_of_unknown(root, number);
            return Ok(());
        }
        for number in part::stored(&*folder)?.into_keys() {
            folder.remove(&part::file_name(number))?;
        }
        folder.remove(manifest::FILE_NAME)?;
        folder.remove_if_empty()?;
    }
    let (name, backups) = (folder_name(chain.first), counted(chain.numbers.len(), "backup"));
    output::note(&format!("removed the chain of {name}, with {backups}"));
    Ok(())
}

fn warn_of_unknown(root: &dyn Folder, number: u64) {
    output::note(&format!(
        "warning: {} is damaged or belongs to another series, so --keep leaves it and the backups \
         that it may need; move or remove it",
        root.name_of(&folder_name(number))
    ));
}
