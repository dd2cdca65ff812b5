//! Values that expire: views hide them, and only the causally stable set lets them be removed
//! (protocol rule 5).

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::{Member, MemberStatus, Members};
use dynamo_messages::PeerMessage;
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::Script;
use dynamo_types::Format;

use super::{MINUTE, comparisons, id, node, put_with_w};
use crate::steps::stored;

/// Five nodes with a bucket whose values expire after a minute, the replicas of "k", and the other
/// nodes.
fn cluster(format: Format) -> (Script, Vec<HostIndex>, Vec<HostIndex>) {
    let mut script =
        Script::lockstep_with(5, 3, |options| options.programs = Programs::Old(format));
    script.expire_after(MINUTE);
    script.wait(Duration::from_secs(2));
    // After this, every partition has a causally stable set and no rows.
    for number in 0..40 {
        script.write(node(1), &format!("before{number}"), "v", &[]);
    }
    script.wait(3 * MINUTE);
    assert_eq!(rows(&script), 0);
    let (replicas, others) = script.replicas_of("k");
    (script, replicas, others)
}

fn rows(script: &Script) -> usize {
    script.hosts().into_iter().map(|at| script.object_rows(at) + script.hints(at)).sum()
}

#[test]
fn history_15_a_replica_an_hour_ahead_removes_nothing_before_its_time() {
    let (mut script, replicas, _) = cluster(Format::NEWEST);
    let [right, _, ahead] = replicas[..] else { panic!("three replicas") };
    script.set_clock_ahead(ahead, Duration::from_secs(3600));
    script.write(right, "k", "v", &[]);
    script.wait(Duration::from_secs(15));
    let written = script.object_rows_written();
    script.wait(Duration::from_secs(40));
    assert_eq!(
        script.object_rows_written(),
        written,
        "replicas that do not agree on the time are silent"
    );
    assert!(replicas.iter().all(|at| script.has_row(*at, "k")), "a wrong clock has removed it");
    assert_eq!(script.read(ahead, "k").values, ["v"], "nor is it hidden");
    // The value has expired now. All nodes remove it, and it does not come back.
    script.wait(2 * MINUTE);
    assert_eq!(rows(&script), 0);
    let before = (script.object_rows_written(), comparisons(&mut script));
    script.wait(MINUTE);
    assert_eq!((script.object_rows_written(), comparisons(&mut script)), before);
}

#[test]
fn history_15_a_hint_that_comes_after_its_value_expired_brings_nothing_back() {
    // From format 7, the replicas would wait a day for this hint.
    let (mut script, replicas, others) = cluster(Format(6));
    let away = replicas[2];
    script.isolate(away, true);
    script.faults().silent_links.extend(others.iter().map(|other| (*other, away)));
    stored(&put_with_w(&mut script, replicas[0], "k", "v", 3));
    let hints = |script: &Script| -> usize { others.iter().map(|at| script.hints(*at)).sum() };
    assert_eq!(hints(&script), 1);
    script.wait(2 * MINUTE);
    assert!(script.has_row(replicas[0], "k"), "one member has not seen it: it is hidden, and kept");
    assert!(script.read(replicas[0], "k").values.is_empty());

    script.isolate(away, false);
    script.wait(2 * MINUTE);
    assert!(replicas.iter().all(|at| !script.has_row(*at, "k")), "all have seen it");
    assert_eq!(hints(&script), 1, "the hint is still on its way");
    let before = script.object_rows_written();
    script.faults().silent_links.clear();
    script.wait(MINUTE);
    assert_eq!(rows(&script), 0);
    assert_eq!(script.object_rows_written(), before, "nothing was stored again");
    assert!((1..=5).all(|at| script.read(node(at), "k").values.is_empty()));
}

/// Puts a value, and checks that all replicas keep it for its minute and then remove it.
fn assert_lives_and_expires(script: &mut Script, at: HostIndex) {
    script.write(at, "k", "v", &[]);
    script.wait(Duration::from_secs(55));
    assert_eq!(script.read(at, "k").values, ["v"]);
    assert_eq!(rows(script), 3);
    script.wait(2 * MINUTE);
    assert_eq!(rows(script), 0);
}

/// Format 1 has no questions for clocks, so nodes know only when the others started.
#[test]
fn values_expire_on_time_at_format_1_beside_a_clock_that_is_ahead() {
    let (mut script, replicas, _) = cluster(Format::FIRST);
    script.set_clock_ahead(replicas[2], 60 * MINUTE);
    assert_lives_and_expires(&mut script, replicas[0]);
}

#[test]
fn nodes_that_announced_themselves_and_vanished_hold_up_no_expiry() {
    let (mut script, replicas, _) = cluster(Format::NEWEST);
    let template = script.node(node(1)).members().get(id(1)).unwrap();
    let mut announced = Members::new();
    for number in 6..=10 {
        let mut member = Member { status: MemberStatus::Joining, ..template.clone() };
        member.details.name = format!("node-{number}");
        announced.merge_member(id(number), &member);
    }
    let message = PeerMessage::Gossip { bytes: announced.encode() };
    script.receive(node(1), node(2), message);
    assert_lives_and_expires(&mut script, replicas[0]);
    assert_eq!(script.node(replicas[0]).members().iter().count(), 10);
}
