//! A cluster outlives its first members: new nodes find it (history 110), removed nodes have no say
//! (history 111), and only commits change zones and weights (history 112).

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::gossip::{MEMBERS_JOINED_MAX, MEMBERS_KNOWN_MAX};
use dynamo_membership::{Member, MemberStatus, Members};
use dynamo_messages::{ClusterChange, PeerMessage, Request};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Script};
use dynamo_types::{Format, NodeId, Profile};

use super::{MINUTE, SECOND, bucket, id, node, set};
use crate::steps::{AT_REST, committed};

/// How long the members take to dial a node in these histories.
const DIAL_TIME: Duration = Duration::from_secs(6);

/// Nodes 1 to 3 are the first members, and all others have asked to join.
fn cluster(nodes: u8, programs: Programs) -> Script {
    let mut script = Script::lockstep_with(nodes, 3, |options| {
        (options.founders, options.programs) = (3, programs);
    });
    script.wait(3 * SECOND);
    script
}

/// Like [`cluster`], but all nodes have new disks and no links, so that none has met another.
fn strangers(nodes: u8, programs: Programs) -> Script {
    let mut script = cluster(nodes, programs);
    script.hosts().into_iter().for_each(|host| script.isolate(host, true));
    script.hosts().into_iter().for_each(|host| script.lose_disk_unnoticed(host));
    script.wait(SECOND);
    script
}

fn nodes<const N: usize>(numbers: [u8; N]) -> [HostIndex; N] {
    numbers.map(node)
}

fn connect(script: &mut Script, one: HostIndex, others: &[HostIndex]) {
    for other in others {
        script.cut(one, *other, false);
    }
}

/// Nodes 4 to 6 have replaced the first members, which are gone. No node has met node 7.
fn without_first_members(programs: Programs) -> Script {
    let mut script = strangers(7, programs);
    for number in 1..=6 {
        connect(&mut script, node(number), &nodes([1, 2, 3, 4, 5, 6])[usize::from(number)..]);
    }
    script.wait(3 * SECOND);
    let changes = [nodes([4, 5, 6]).map(script::join), nodes([1, 2, 3]).map(script::leave)];
    committed(&script.change(node(1), changes.as_flattened()));
    let have_left =
        |it: &Script| (1..=3).all(|old| it.status(node(4), node(old)) == MemberStatus::Removed);
    assert!(script.wait_for(AT_REST, SECOND, have_left));
    nodes([1, 2, 3]).into_iter().for_each(|old| script.isolate(old, true));
    assert!(script.node(node(4)).members().get(id(7)).is_none());
    script
}

#[test]
fn history_110_a_node_joins_after_the_first_members_have_left() {
    for programs in [Programs::New, Programs::Old(Format(4))] {
        let mut script = without_first_members(programs);
        assert!(script.node(node(7)).is_unknown_to_members());
        // The first greetings are lost.
        script.faults().silent_links.extend([(node(7), node(4)), (node(4), node(7))]);
        connect(&mut script, node(7), &[node(4)]);
        script.faults().silent_links.clear();
        script.wait(3 * SECOND);
        assert_eq!(script.status(node(6), node(7)), MemberStatus::Joining);
        // The other members now know its address.
        connect(&mut script, node(7), &nodes([5, 6]));
        assert_eq!(script.status(node(7), node(1)), MemberStatus::Removed);
        assert!(!script.node(node(7)).is_unknown_to_members());
    }
}

#[test]
fn history_110_a_later_member_returns_with_an_empty_disk() {
    let mut script = without_first_members(Programs::New);
    script.write(node(4), "later", "v", &[]);
    script.lose_disk(node(5));
    script.wait(SECOND);
    assert!(script.wait_for(2 * MINUTE, SECOND, |it| it.node(node(5)).has_caught_up()));
    assert_eq!(script.status(node(5), node(5)), MemberStatus::Active);
    assert!(script.has_row(node(5), "later"));
}

/// How node 1 comes to know nothing of a removal.
#[derive(Debug, Clone, Copy)]
enum Gap {
    LostDisk,
    OldDisk,
    WasCutOff,
}

/// The `stale` first members are removed behind a cut, and then decide all sorts of things. Node 1 meets
/// them three seconds before any member.
fn meet_removed_nodes_first(gap: Gap, stale: &[HostIndex]) {
    let mut script = cluster(7, Programs::New);
    let current = nodes([4, 5, 6, 7]);
    script.back_up(node(1));
    committed(&script.change(node(1), &current.map(script::join)));
    script.await_rest(AT_REST);
    stale.iter().for_each(|old| script.back_up(*old));
    let is_away = matches!(gap, Gap::WasCutOff);
    for old in stale {
        script.isolate(*old, true);
        if is_away {
            script.isolate(node(1), true);
        }
        committed(&script.change(node(4), &[script::remove(*old)]));
        script.wait(MINUTE);
    }
    // The second of them has seen the removal of the first.
    stale.iter().for_each(|old| script.restore(*old));
    let rogue = stale[0];
    connect(&mut script, rogue, &stale[1..]);
    script.await_start(rogue);
    script.ask(rogue, set(Profile::Timestamp));
    script.ask(rogue, Request::Revoke { key: [9; 32], holder: "shop.client.dynamo".into() });
    committed(&script.change(rogue, &[script::reweight(node(5), 9), script::leave(node(6))]));
    script.wait(3 * SECOND);
    assert!(script.node(rogue).buckets().contains(&bucket()));
    assert_eq!(script.node(rogue).revoked().iter().len(), 1);

    script.isolate(node(1), true);
    match gap {
        Gap::LostDisk => script.lose_disk(node(1)),
        Gap::OldDisk => script.restore(node(1)),
        Gap::WasCutOff => {}
    }
    script.wait(Duration::ZERO);
    script.call(node(1), |it, _| it.set_dial_time(DIAL_TIME));
    connect(&mut script, node(1), stale);
    // A forwarded put brings the bucket's settings along.
    for key in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        script.ask_put(rogue, key, Some("v"), &[]);
    }
    script.wait(3 * SECOND);
    assert!(is_away || script.node(node(1)).is_starting(), "{gap:?}: they brief nobody");
    let members = script.hosts().into_iter().filter(|it| *it != node(1) && !stale.contains(it));
    let members: Vec<HostIndex> = members.collect();
    connect(&mut script, node(1), &members);
    script.wait(20 * SECOND);

    assert_eq!(script.status(node(1), rogue), MemberStatus::Removed, "{gap:?}");
    for at in members.into_iter().chain([node(1)]) {
        let it = script.node(at);
        assert!(!it.buckets().contains(&bucket()), "{gap:?}: settings at {at}");
        assert_eq!(it.revoked().iter().len(), 0, "{gap:?}: revocations at {at}");
        assert_eq!(it.members().get(id(5)).unwrap().details.weight, 1, "{gap:?}: weight at {at}");
        assert_eq!(script.status(at, node(6)), MemberStatus::Active, "{gap:?}: status at {at}");
        assert_eq!(script.counters(at).plans_renewed, 0, "{gap:?}: target layout at {at}");
    }
}

#[test]
fn history_111_a_node_without_a_database_ignores_removed_nodes() {
    meet_removed_nodes_first(Gap::LostDisk, &[node(2)]);
}

#[test]
fn history_111_a_node_with_an_old_disk_ignores_removed_nodes() {
    meet_removed_nodes_first(Gap::OldDisk, &[node(2)]);
}

#[test]
fn history_111_a_node_that_was_away_ignores_removed_nodes() {
    meet_removed_nodes_first(Gap::WasCutOff, &[node(2)]);
}

#[test]
fn history_111_two_removed_nodes_that_agree_convince_nobody() {
    meet_removed_nodes_first(Gap::LostDisk, &nodes([2, 3]));
    meet_removed_nodes_first(Gap::OldDisk, &nodes([2, 3]));
}

#[test]
fn history_111_a_whole_genesis_that_agrees_does_not_convince_a_node_without_a_database() {
    let mut script = without_first_members(Programs::New);
    let first = nodes([1, 2, 3]);
    first.into_iter().for_each(|old| script.lose_disk_unnoticed(old));
    script.wait(SECOND);
    connect(&mut script, node(1), &first[1..]);
    connect(&mut script, node(2), &first[2..]);
    script.request(node(1), set(Profile::Timestamp));
    assert!(script.node(node(3)).buckets().contains(&bucket()));

    script.isolate(node(4), true);
    script.lose_disk(node(4));
    script.wait(Duration::ZERO);
    script.call(node(4), |it, _| it.set_dial_time(DIAL_TIME));
    connect(&mut script, node(4), &first);
    script.wait(3 * SECOND);
    connect(&mut script, node(4), &nodes([5, 6]));
    script.wait(20 * SECOND);
    assert_eq!(script.status(node(4), node(1)), MemberStatus::Removed);
    assert!((4..=6).all(|at| !script.node(node(at)).buckets().contains(&bucket())));
}

#[test]
fn history_111_a_new_node_that_finds_only_a_removed_one_waits_for_the_members() {
    let mut script = without_first_members(Programs::New);
    script.lose_disk_unnoticed(node(1));
    script.wait(4 * SECOND);
    script.ask(node(1), set(Profile::Timestamp));
    assert!(script.node(node(1)).buckets().contains(&bucket()));
    script.restart(node(7));
    connect(&mut script, node(7), &[node(1)]);
    script.wait(MINUTE);
    assert!(script.node(node(7)).is_unknown_to_members());

    connect(&mut script, node(7), &nodes([4, 5, 6]));
    script.wait(5 * SECOND);
    assert!(!script.node(node(7)).is_unknown_to_members());
    assert!((4..=7).all(|at| !script.node(node(at)).buckets().contains(&bucket())));
}

#[test]
fn history_111_a_new_node_dials_the_members_that_a_peer_names_before_it_believes_that_peer() {
    let mut script = without_first_members(Programs::New);
    script.restart(node(7));
    connect(&mut script, node(7), &[node(4)]);
    script.wait(MINUTE);
    for other in [5, 6] {
        assert!(script.node(node(7)).members().get(id(other)).is_none());
        assert!(script.seen().told.contains_key(&(node(7), id(other))));
    }
}

#[test]
fn a_node_without_a_database_believes_its_only_peer_in_the_end() {
    let mut script = Script::lockstep(3, 3);
    script.request(node(2), set(Profile::Timestamp));
    script.isolate(node(3), true);
    script.isolate(node(1), true);
    script.lose_disk(node(1));
    script.wait(Duration::ZERO);
    script.call(node(1), |it, _| it.set_dial_time(DIAL_TIME));
    connect(&mut script, node(1), &[node(2)]);
    script.wait(DIAL_TIME - SECOND);
    assert!(script.node(node(1)).is_starting());
    script.wait(2 * SECOND);
    assert!(!script.node(node(1)).is_starting());
    assert!(script.node(node(1)).buckets().contains(&bucket()));
}

#[test]
fn history_112_a_new_address_undoes_no_commit() {
    for loses_disk in [false, true] {
        let mut script = Script::lockstep(4, 3);
        script.isolate(node(4), true);
        let zone = ClusterChange::Rezone { node: "n3".into(), zone: "hall-b".into() };
        committed(&script.change(node(1), &[zone]));
        if loses_disk {
            script.lose_disk(node(4));
            script.wait(SECOND);
        }
        (5..=7).for_each(|site| script.restart_elsewhere(node(4), site));
        script.isolate(node(4), false);
        script.wait(3 * SECOND);
        for at in script.hosts() {
            let details = &script.node(at).members().get(id(4)).unwrap().details;
            assert_eq!((details.zone.as_str(), &details.address[..]), ("hall-b", "m7.n3:7100"));
        }
    }
}

#[test]
fn history_112_an_edited_configuration_changes_no_member() {
    let mut script = cluster(4, Programs::New);
    let before = script.node(node(1)).members().get(id(4)).unwrap().details.clone();
    let assert_unchanged = |script: &mut Script| {
        script.wait(3 * SECOND);
        for at in script.hosts() {
            assert_eq!(script.node(at).members().get(id(4)).unwrap().details, before, "at {at}");
        }
    };
    let joins = script.join_settings(node(4));
    (joins.weight, joins.zone) = (9, "zz".into());
    script.restart(node(4));
    assert_unchanged(&mut script);
    committed(&script.change(node(1), &[script::join(node(4))]));
    script.lose_disk(node(4));
    assert_unchanged(&mut script);
}

/// Tells node 1 of removed nodes with these ids.
fn remember_removed(script: &mut Script, ids: core::ops::Range<usize>, more: Members) {
    let pattern = script.node(node(1)).members().get(id(1)).unwrap().clone();
    let (removed, mut members) = (Member { status: MemberStatus::Removed, ..pattern }, more);
    for number in ids {
        members.merge_member(NodeId(number as u64), &removed);
    }
    script.receive(node(1), node(2), PeerMessage::Gossip { bytes: members.encode() });
}

#[test]
fn a_cluster_that_has_had_too_many_nodes_refuses_new_ones_and_gossips_on() {
    let mut script = strangers(4, Programs::New);
    connect(&mut script, node(1), &nodes([2, 3]));
    script.wait(SECOND);
    remember_removed(&mut script, 103..100 + MEMBERS_JOINED_MAX, Members::new());
    assert!(script.wait_for(MINUTE, SECOND, |it| {
        (2..=3).all(|at| it.node(node(at)).members() == it.node(node(1)).members())
    }));
    connect(&mut script, node(4), &nodes([1, 2, 3]));
    script.wait(2 * SECOND);
    assert!(script.node(node(1)).members().get(id(4)).is_none());
    assert!(script.node(node(4)).is_unknown_to_members());
    assert!(script.node(node(4)).members().iter().count() > MEMBERS_JOINED_MAX, "it can tell why");

    // A list that no longer fits still brings the news about known nodes.
    let mut news = script.node(node(1)).members().clone();
    news.climb(id(3), MemberStatus::Leaving);
    let mut entry = Members::new();
    entry.merge_member(id(3), news.get(id(3)).unwrap());
    let excess = MEMBERS_KNOWN_MAX - MEMBERS_JOINED_MAX + 1;
    remember_removed(&mut script, 10_000..10_000 + excess, entry);
    assert_eq!(script.node(node(1)).members(), &news);
}
