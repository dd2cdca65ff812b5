//! Checks the typed keys of a page. Clients cannot tell which updates were concurrent, so this check
//! also uses the versions that the nodes report.

use std::collections::BTreeMap;

use dynamo_datatypes::{Command, Outcome, State};
use dynamo_types::{Instant, WallTime};

use super::pages_about;
use crate::evidence::Evidence;
use crate::invariants::Violation;
use crate::typed::{Run, TypedKey};

/// A year in microseconds. A value that lasts this long has no expiry, because clients use short ones.
const YEAR: u64 = 365 * 24 * 3600 * 1_000_000;

/// Returns the number of pages for which the key's presence was certain.
pub(super) fn check(evidence: &Evidence, key: &TypedKey) -> Result<u64, Violation> {
    let mut checked = 0;
    for (page, is_listed) in pages_about(evidence, &key.name) {
        let Some(run) = sole_latest_run(key, page.ended) else { continue };
        let acknowledged = run.request.and_then(|request| key.on_majority_at.get(&request));
        let is_reflected = acknowledged.is_some_and(|at| *at < page.query.invoked)
            && !evidence.lost_disks.iter().any(|(at, _)| *at <= page.ended);
        let Some(is_present) = presence_after(run).filter(|_| is_reflected) else { continue };
        if is_listed != is_present {
            let (verb, name) = (if is_listed { "lists" } else { "omits" }, &key.name);
            return Err(page.violation(&format!("{verb} {name} after {:?}", run.commands)));
        }
        checked += 1;
    }
    Ok(checked)
}

/// The run that made the latest version, if all earlier versions were replaced or garbage-collected.
fn sole_latest_run(key: &TypedKey, until: Instant) -> Option<&Run> {
    let (mut heads, mut latest) = (BTreeMap::new(), None);
    for step in key.steps.iter().take_while(|step| step.at <= until) {
        let made = step.run.as_ref().and_then(|run| Some((run.version.as_ref()?.0, run)));
        if made.is_some() || step.run.is_none() {
            heads.retain(|dot, _| !step.base.contains(dot));
        }
        heads.extend(made);
        latest = made.or(latest);
    }
    let (dot, run) = latest?;
    // If the update ran twice, the acknowledgement may belong to its other version.
    let runs = key.steps.iter().filter_map(|step| step.run.as_ref());
    let versions = runs.filter(|it| it.request == run.request && it.version.is_some()).count();
    (versions == 1 && heads.keys().all(|head| *head == dot)).then_some(run)
}

/// Whether the run leaves a value, or `None` if that depends on the clock of the listing node.
fn presence_after(run: &Run) -> Option<bool> {
    let (_, _, state) = run.version.as_ref()?;
    if has_value(state, WallTime(run.now.0 + YEAR)) {
        Some(true)
    } else {
        (run.commands.last() == Some(&Command::Delete)).then_some(false)
    }
}

fn has_value(state: &State, at: WallTime) -> bool {
    matches!(state.read(at, &[Command::Describe])[..], [Outcome::Summary(Some(_))])
}
