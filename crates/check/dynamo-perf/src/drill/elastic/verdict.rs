//! Judges `elastic` like a scenario, by the audit and the checker, and also counts its stale reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, bail};
use dynamo_chaos::audit::{Auditor, Convergence};
use dynamo_chaos::scenarios::standard::gather;
use dynamo_chaos::verdict::{self, Verdict};
use dynamo_checker::evidence::Evidence;
use dynamo_checker::history::{KeyIndex, WriteKind};

use super::clients::Group;
use super::stale_reads::Writes;
use crate::console::table;
use crate::drill::{Drill, HINTS, INCOMPLETE, say};

/// How often something happened, by its description.
#[derive(Default)]
struct Counts(BTreeMap<String, usize>);

impl Counts {
    fn add(&mut self, what: &str, count: impl Into<usize>) {
        *self.0.entry(what.to_owned()).or_default() += count.into();
    }
}

pub(super) async fn judge(
    drill: &mut Drill<'_>,
    groups: &[Arc<Group>],
    with_kills: bool,
) -> Result<()> {
    let gauges = [HINTS, INCOMPLETE, "dynamo_leftover_partitions"];
    let took = drill.wait(60, async || drill.check_zero(&gauges).await).await?;
    say!("no hints and no orphaned data are left after {took:.1} s");
    // A restarted node finds its old tombstones by its scrub, at one partition per second. Until it
    // has collected them, it differs from the other replicas.
    let scrub = if with_kills { 2 * drill.options.partitions() } else { 0 };
    let objects = groups
        .iter()
        .flat_map(|group| group.workload.key_indices().map(|key| group.workload.name(key).clone()));
    drill.wait_converged(60 + scrub, &objects.collect::<Vec<_>>()).await?;

    let mut counts = Counts::default();
    for Group { workload, recorder } in groups.iter().map(Arc::as_ref) {
        let mut auditor = Auditor::new(&mut drill.cluster, workload, recorder, drill.options.seed);
        if let Err(error) = auditor.look(Convergence::Alone).await {
            bail!("the audit fails: {error:?}");
        }
        let audit = auditor.into_audit();
        let evidence = gather(&drill.cluster, recorder, audit, true)?;
        let stale =
            workload.key_indices().filter_map(|key| count(&evidence, key, with_kills, &mut counts));
        if let [first, ..] = &stale.collect::<Vec<_>>()[..] {
            drill.demand(false, first);
        }
        let judgement = verdict::judge(evidence);
        drill.demand(judgement.verdict() == Verdict::Held, &judgement.verdict().to_string());
        for (invariant, facts) in judgement.checked {
            counts.add(&format!("facts checked by {invariant}"), facts as usize);
        }
    }
    let rows = counts.0.iter().map(|(what, count)| format!("{what}|{count}"));
    table("|count", &rows.collect::<Vec<_>>());
    Ok(())
}

/// Counts the requests of one key. Describes its first stale read that nothing excuses, if any.
fn count(
    evidence: &Evidence,
    key: KeyIndex,
    with_kills: bool,
    counts: &mut Counts,
) -> Option<String> {
    let history = &evidence.history;
    let (writes, bucket) = (Writes::of(history, key), &history.key(key).name.bucket);
    for (id, write) in history.writes_to(key) {
        let kind = if write.kind == WriteKind::Value { "puts" } else { "deletes" };
        counts.add(&format!("writes: {kind}"), true);
        counts.add("writes: versions that they replaced", write.parents.len());
        counts.add("writes: with a second version after a retry", evidence.has_second_version(id));
    }
    let (mut unexcused, mut is_empty) = (None, false);
    for read in history.reads.iter().filter(|read| read.key == key) {
        let (missed, replaced) = (writes.missed_by(read), writes.replaced_in(read));
        if read.after_convergence {
            counts.add("gets at the end, over all nodes", true);
            is_empty = read.values.is_empty();
        } else {
            counts.add("gets under load", true);
            counts.add("gets under load with siblings", read.values.len() > 1);
            counts.add(&format!("gets under load: {bucket} missed a write"), missed.is_some());
            counts.add(
                &format!("gets under load: {bucket} showed a replaced one"),
                replaced.is_some(),
            );
        }
        // After a kill, fallbacks count towards quorums. And during a transfer, only a majority is
        // sure to meet a write.
        if let Some(write) = missed.or(replaced)
            && (read.after_convergence || (!with_kills && read.r > 1))
        {
            let describe =
                || format!("{read:?} is wrong about {write}\n{}", history.describe_key(key));
            unexcused.get_or_insert_with(describe);
        }
    }
    counts.add("keys without a value at the end", is_empty);
    unexcused
}
