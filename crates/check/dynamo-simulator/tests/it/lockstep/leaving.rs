//! A leaving node hands its hints to other fallbacks, and stays until they have room. Afterwards
//! it decides nothing.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::MemberStatus;
use dynamo_messages::{Failure, Invalid, PeerMessage, Reply, Request};
use dynamo_simulator::script::{Script, join, reweight};

use super::{in_zones, leave, node, put_with_w};
use crate::steps::{committed, stored};

const KEY: &str = "k";

/// Six nodes. One replica is away, and a fallback keeps its hint. Returns the node that is away,
/// the fallback, and the two nodes that could take the hint over.
fn with_a_hint() -> (Script, HostIndex, HostIndex, [HostIndex; 2]) {
    with_a_hint_in(Script::lockstep(6, 3))
}

fn with_a_hint_in(mut script: Script) -> (Script, HostIndex, HostIndex, [HostIndex; 2]) {
    let (replicas, mut others) = script.replicas_of(KEY);
    script.isolate(replicas[0], true);
    stored(&put_with_w(&mut script, replicas[1], KEY, "kept", 3));
    let keeper = keepers(&script)[0];
    others.retain(|node| *node != keeper);
    (script, replicas[0], keeper, others.try_into().unwrap())
}

/// The nodes whose disks have hints.
fn keepers(script: &Script) -> Vec<HostIndex> {
    (1..=6).map(node).filter(|at| script.hints(*at) > 0).collect()
}

/// Restarts a node with this much space for hints.
fn give_room(script: &mut Script, at: HostIndex, bytes: u64) {
    script.config().hint_bytes_max = bytes;
    script.restart(at);
}

fn status(script: &Script, of: HostIndex) -> MemberStatus {
    script.node(of).members().get(script.id(of)).unwrap().status
}

#[test]
fn a_leaving_node_looks_for_a_fallback_that_has_room() {
    for full in [0, 1] {
        let (mut script, away, leaver, others) = with_a_hint();
        give_room(&mut script, others[full], 0);
        leave(&mut script, leaver);
        script.wait(Duration::from_secs(30));
        assert_eq!(keepers(&script), [others[1 - full]]);
        script.isolate(away, false);
        script.wait(Duration::from_secs(60));
        assert!(script.has_row(away, KEY));
        assert_eq!(keepers(&script), []);
        assert_eq!(status(&script, leaver), MemberStatus::Removed);
    }
}

#[test]
fn a_leaving_node_keeps_a_hint_that_no_fallback_has_room_for() {
    let (mut script, _, leaver, others) = with_a_hint();
    for other in others {
        give_room(&mut script, other, 0);
    }
    leave(&mut script, leaver);
    script.wait(Duration::from_secs(60));
    assert_eq!(keepers(&script), [leaver]);
    assert_eq!(status(&script, leaver), MemberStatus::Leaving);
    give_room(&mut script, others[0], 64 << 10);
    script.wait(Duration::from_secs(30));
    assert_eq!(keepers(&script), [others[0]]);
}

/// In another zone, the hint would lie beside a copy that acknowledged the same write.
#[test]
fn where_copies_count_by_zone_a_leaving_node_keeps_its_hint_in_the_zone() {
    let (mut script, away, leaver, _) = with_a_hint_in(in_zones(6, 3));
    leave(&mut script, leaver);
    script.wait(Duration::from_secs(30));
    assert_eq!(keepers(&script), [leaver]);
    script.isolate(away, false);
    script.wait(Duration::from_secs(60));
    assert_eq!(status(&script, leaver), MemberStatus::Removed);
}

/// Seed 75511.
#[test]
fn a_removed_node_refuses_changes_of_the_members() {
    let mut script = Script::lockstep(4, 3);
    leave(&mut script, node(4));
    script.wait(Duration::from_secs(60));
    assert_eq!(status(&script, node(4)), MemberStatus::Removed);
    let changes = vec![reweight(node(1), 2)];
    for request in [
        Request::PlanChange { changes: changes.clone() },
        Request::CommitChange { changes, plan: 0 },
        Request::CancelMoves,
        Request::ForceMoves { given_up: Vec::new(), commit: true },
    ] {
        let reply = script.request(node(4), request);
        let Reply::Failed(Failure::Invalid { reason: Invalid::Change, detail }) = reply else {
            panic!("{reply:?}")
        };
        assert!(detail.contains("this node was removed"), "{detail}");
    }
}

#[test]
fn history_92_an_empty_disk_that_gets_the_target_layout_first_undoes_no_join() {
    let mut script = Script::lockstep_with(4, 3, |options| options.founders = 3);
    let (wiped, peer, joiner) = (node(1), node(2), node(4));
    script.wait(Duration::from_secs(3));
    committed(&script.change(peer, &[join(joiner)]));
    script.await_rest(Duration::from_secs(180));
    let share = |script: &Script| {
        script
            .partitions()
            .into_iter()
            .filter(|id| script.replica_set(peer, *id).contains(&joiner))
            .count()
    };
    let before = share(&script);
    assert!(before > 0);
    let mut sent = script.seen().sent.iter().map(|(.., message)| message);
    let layout =
        sent.rfind(|message| matches!(message, PeerMessage::WantedLayout { .. })).unwrap().clone();

    script.isolate(wiped, true);
    script.lose_disk(wiped);
    script.wait(Duration::from_secs(1));
    script.receive(wiped, peer, layout);
    script.wait(Duration::from_secs(2));
    script.isolate(wiped, false);
    script.wait(Duration::from_secs(10));
    script.await_rest(Duration::from_secs(180));
    assert_eq!(share(&script), before);
}
