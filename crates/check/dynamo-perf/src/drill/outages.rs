//! The drills in which nodes miss writes and return: `two-down`, `wiped` and `deletes`.
//!
//! In `two-down`, every put must succeed and be readable, all hints must be delivered, and the replicas
//! must agree and fall silent. In `wiped`, the node must become complete, nothing may be lost, and
//! nothing deleted may return. In `deletes`, the tombstones must stay until the node returns, and then
//! all be collected.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use dynamo_chaos::clock::{self, seconds_since};
use dynamo_chaos::http::{Change, Query};
use dynamo_checker::history::HostIndex;
use dynamo_types::ObjectName;

use super::{BYTES_SENT, Drill, HINTS, INCOMPLETE, blind, each, object, say};

pub(super) const NODES: (u8, u8) = (5, 5);
const FOURTH: HostIndex = HostIndex(3);
const FIFTH: HostIndex = HostIndex(4);
const OLD: &str = "before";
const NEW: &str = "while two are down";
const DELIVERED: &str = "dynamo_hints_delivered_total";
const TOMBSTONES: &str = "dynamo_deleted_records";
const WRITES: &str = "dynamo_replica_writes_total";

/// Two of five nodes are killed, all keys are overwritten, and the nodes return.
pub(super) async fn two_down(drill: &mut Drill<'_>) -> Result<()> {
    let objects = objects(0..drill.options.keys());
    write_all(drill, &objects, Some(OLD)).await?;
    drill.cluster.kill(&[FOURTH, FIFTH])?;
    say!("node-4 and node-5 are killed");
    let (alive, began) = (drill.cluster.running(), clock::now());
    let overwrite = async |index: usize, object: &ObjectName| {
        let node = alive[index % alive.len()];
        // If two of three replicas are down and no fallback has the key yet, the get fails. Then the
        // put is blind, and its version stands beside the older one.
        let read = drill.get(node, object, Query::default()).await;
        let context = read.ok().map(|(_, context)| context);
        let change = Change { contexts: context.as_slice(), ..blind(object, Some(NEW.into())) };
        drill.write(node, change).await?;
        Ok(usize::from(context.is_none()))
    };
    let blind: usize = each(&objects, overwrite).await?.iter().sum();
    say!("all puts with w=2 succeeded in {:.1} s, {blind} of them blind", seconds_since(began));
    read_all(drill, &objects, &alive, |values| values.contains(&NEW.into())).await?;
    say!("all are readable; {} hints are kept", drill.total(HINTS, &alive).await?);

    let delivered = drill.total(DELIVERED, &alive).await?;
    drill.cluster.start(&[FOURTH, FIFTH]).await?;
    let has_begun = async || {
        ensure!(drill.total(DELIVERED, &alive).await? > delivered, "no hint is handed over");
        Ok(())
    };
    let first = drill.wait(10, has_begun).await?;
    let all = drill.wait(30, async || drill.check_zero(&[HINTS]).await).await?;
    say!("both are back; first hint within {first:.2} s, all handed over {all:.2} s later");
    drill.wait_converged(30, &objects).await?;
    let took = drill.wait(60, async || drill.check_zero(&[INCOMPLETE, HINTS]).await).await?;
    say!("all partitions are complete {took:.1} s later");

    if drill.options.small {
        // On a busy machine, the last repairs may still be on their way.
        let is_silent = async || check_silent(drill, Duration::from_secs(3)).await;
        return drill.wait(30, is_silent).await.map(drop);
    }
    check_silent(drill, Duration::from_secs(60)).await
}

/// Fails if the nodes write a record during this time without requests.
async fn check_silent(drill: &Drill<'_>, time: Duration) -> Result<()> {
    let nodes = drill.cluster.running();
    let before = (drill.total(WRITES, &nodes).await?, drill.total(BYTES_SENT, &nodes).await?);
    clock::pass(time).await;
    let written = drill.total(WRITES, &nodes).await? - before.0;
    let sent = drill.total(BYTES_SENT, &nodes).await? - before.1;
    let rate = sent / 1024.0 / time.as_secs_f64() / nodes.len() as f64;
    say!("idle for {time:?}: {written} records written, {rate:.1} KiB/s per node");
    ensure!(written == 0.0, "an idle cluster writes records");
    Ok(())
}

/// A node misses puts and deletes, and returns with an empty disk.
pub(super) async fn wiped(drill: &mut Drill<'_>) -> Result<()> {
    let keys = drill.options.keys();
    let (kept, deleted) = (objects(0..keys), objects(keys..keys + keys / 10));
    // No node keeps a hint of the early keys, so only anti-entropy can bring them back.
    let (early, late) = kept.split_at(keys / 2);
    write_all(drill, &deleted, Some(OLD)).await?;
    write_all(drill, early, Some(OLD)).await?;
    drill.cluster.kill(&[FIFTH])?;
    say!("node-5 is killed");
    write_all(drill, late, Some(OLD)).await?;
    write_all(drill, &deleted, None).await?;
    say!("{} hints are kept", drill.total(HINTS, &drill.cluster.running()).await?);
    drill.cluster.wipe(FIFTH)?;
    drill.cluster.start(&[FIFTH]).await?;
    let took = drill.wait(120, async || drill.check_zero(&[INCOMPLETE]).await).await?;
    say!("node-5 is back with an empty disk, and complete after {took:.1} s");
    drill.wait_converged(60, &kept).await?;
    read_all(drill, &kept, &[FIFTH], |values| values == [OLD]).await?;
    read_all(drill, &deleted, &[FIFTH], <[Bytes]>::is_empty).await
}

/// All keys are deleted while a node is down. Their tombstones must wait for that node.
pub(super) async fn deletes(drill: &mut Drill<'_>) -> Result<()> {
    let objects = objects(0..drill.options.keys());
    write_all(drill, &objects, Some(OLD)).await?;
    drill.cluster.kill(&[FIFTH])?;
    say!("node-5 is killed");
    write_all(drill, &objects, None).await?;
    // Time for several checkpoints and clock reports, after which tombstones are collected.
    let pause = Duration::from_secs(drill.options.sized(30, 3));
    clock::pass(pause).await;
    let (alive, mut kept) = (drill.cluster.running(), Vec::new());
    for node in &alive {
        kept.push(drill.total(TOMBSTONES, &[*node]).await? as usize);
    }
    let hints = drill.total(HINTS, &alive).await?;
    let collected = drill.total("dynamo_records_collected_total", &alive).await?;
    say!("{pause:?} later: {kept:?} tombstones, {hints} hints, {collected} collected");

    // The two other replicas of each key of the fifth node keep a tombstone. A sample estimates
    // the number of these keys, to within a fifth.
    let sample = &objects[..objects.len().min(500)];
    let explained = each(sample, async |_, object| drill.explain(object).await).await?;
    let id = drill.cluster.secrets().nodes[FIFTH.index()];
    let held = explained.iter().flat_map(|key| &key.replicas).filter(|replica| replica.node == id);
    let expected = 2 * objects.len() * held.count() / sample.len();
    let are_kept = kept.iter().sum::<usize>() >= expected * 4 / 5;
    ensure!(are_kept, "node-5 has not seen about {expected} tombstones, but fewer are kept");

    drill.cluster.start(&[FIFTH]).await?;
    let returned = clock::now();
    drill.wait_ready(&[FIFTH]).await?;
    for sample in objects.chunks(100).cycle() {
        let Err(left) = drill.check_zero(&[TOMBSTONES, HINTS]).await else { break };
        ensure!(seconds_since(returned) < 300.0, "after five minutes, {left:#}");
        read_all(drill, sample, &[FIFTH], <[Bytes]>::is_empty).await?;
        // Background work yields to requests, so these must not saturate the cluster.
        clock::pass(Duration::from_millis(100)).await;
    }
    say!("node-5 is back; all tombstones are collected {:.1} s later", seconds_since(returned));
    read_all(drill, &objects, &drill.cluster.running(), <[Bytes]>::is_empty).await
}

fn objects(numbers: std::ops::Range<usize>) -> Vec<ObjectName> {
    numbers.map(|number| object("drill", number)).collect()
}

/// Puts a value into all objects, or deletes them, through the running nodes in turn.
async fn write_all(
    drill: &Drill<'_>,
    objects: &[ObjectName],
    value: Option<&'static str>,
) -> Result<()> {
    let (nodes, began) = (drill.cluster.running(), clock::now());
    let write = async |index: usize, object: &ObjectName| {
        drill.write(nodes[index % nodes.len()], blind(object, value.map(Bytes::from))).await
    };
    each(objects, write).await?;
    let kind = if value.is_some() { "puts" } else { "deletes" };
    say!("{} {kind} in {:.1} s", objects.len(), seconds_since(began));
    Ok(())
}

/// Reads all objects through these nodes in turn, and checks their values.
async fn read_all(
    drill: &Drill<'_>,
    objects: &[ObjectName],
    nodes: &[HostIndex],
    are_right: impl Fn(&[Bytes]) -> bool,
) -> Result<()> {
    let read = async |index: usize, object: &ObjectName| {
        let (values, _) = drill.get(nodes[index % nodes.len()], object, Query::default()).await?;
        ensure!(are_right(&values), "{object} has lost its last write: it holds {values:?}");
        Ok(())
    };
    each(objects, read).await.map(drop)
}
