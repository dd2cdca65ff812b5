//! How changes of members spread, persist and are announced, and how members judge each other's
//! liveness.

use bytes::Bytes;
use dynamo_membership::{Liveness, Member, MemberStatus, Members};
use dynamo_messages::{PeerMessage, Reply, Request};
use dynamo_protocol::Event;
use dynamo_simulator::script::{Script, join, leave};
use dynamo_types::Profile;

use super::{DAY, SECOND, bucket, has_settings, id, node, set};

/// A node that restarts at this site has the address `m7.<its first address>`.
const SITE: u32 = 7;

/// The address that one node has for another.
fn address(script: &Script, at: u8, of: u8) -> String {
    script.node(node(at)).members().get(id(of)).unwrap().details.address.clone()
}

/// The message in which a restarted node told the others its new address.
fn news_of_an_address() -> Bytes {
    let mut script = Script::lockstep(3, 3);
    script.restart_elsewhere(node(1), SITE);
    let news = script.seen().sent.iter().find_map(|(from, _, message)| match message {
        PeerMessage::Gossip { bytes } if *from == node(1) => {
            bytes.windows(5).any(|part| part == b"m7.n0").then(|| bytes.clone())
        }
        _ => None,
    });
    news.expect("the node has told its address")
}

#[test]
fn a_node_that_restarts_elsewhere_is_found_there() {
    let mut script = Script::lockstep(3, 3);
    script.restart_elsewhere(node(2), SITE);
    for at in 1..=3 {
        assert_eq!(address(&script, at, 2), "m7.n1:7100", "at node {at}");
        let told = &script.seen().told[&(node(at), id(2))];
        assert_eq!(told.details.http_address, "m7.n1:8100", "the shell was told");
        assert_eq!(address(&script, at, 3), "n2:7100");
    }
    let Reply::Cluster(view) = script.request(node(3), Request::Cluster) else { panic!() };
    assert_eq!(view.members[1].address, "m7.n1:7100");
    // What node 3 has learned is on its disk: this time, no other node can tell it.
    script.restart(node(3));
    script.faults().silent_links.extend([(node(1), node(3)), (node(2), node(3))]);
    script.restart(node(3));
    assert_eq!(address(&script, 3, 2), "m7.n1:7100");
}

#[test]
fn a_shell_is_told_of_every_member_at_the_start_and_then_of_what_changes() {
    let mut script = Script::lockstep(3, 3);
    for (at, of) in (1..=3).flat_map(|at| (1..=3).map(move |of| (at, of))) {
        let told = &script.seen().told[&(node(at), id(of))];
        assert_eq!(told.details.address, format!("n{}:7100", of - 1));
    }
    script.seen().told.clear();
    script.wait(5 * SECOND);
    assert!(script.seen().told.is_empty(), "nothing is new");
    assert_eq!(script.counters(node(1)).members_changed, 0);
}

#[test]
fn a_node_that_forgot_its_last_address_still_announces_its_new_one() {
    let mut script = Script::lockstep(3, 3);
    // The other nodes learn the new address, but the disk of the node itself does not keep it.
    script.faults().full_disks.insert(node(1));
    script.restart_elsewhere(node(1), 9);
    assert_eq!(address(&script, 2, 1), "m9.n0:7100");
    script.restart_elsewhere(node(1), 1);
    for at in 1..=3 {
        assert_eq!(address(&script, at, 1), "m1.n0:7100", "at node {at}");
    }
}

#[test]
fn members_that_a_full_disk_refused_are_written_once_there_is_room() {
    let mut script = Script::lockstep(3, 3);
    script.faults().full_disks.insert(node(3));
    script.restart_elsewhere(node(1), SITE);
    script.faults().full_disks.clear();
    script.wait(2 * SECOND);
    script.faults().silent_links.extend([(node(1), node(3)), (node(2), node(3))]);
    script.restart(node(3));
    assert_eq!(address(&script, 3, 1), "m7.n0:7100");
}

#[test]
fn gossip_with_any_flipped_bit_is_refused() {
    let news = news_of_an_address();
    let mut script = Script::lockstep(3, 3);
    let before = script.node(node(2)).members().clone();
    let bits = news.len() * 8;
    for bit in 0..bits {
        let mut flipped = news.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        let message = PeerMessage::Gossip { bytes: flipped.into() };
        script.receive(node(2), node(1), message);
    }
    script.wait(3 * SECOND);
    assert_eq!(script.counters(node(2)).gossip_refused, bits as u64);
    for at in 1..=3 {
        assert_eq!(script.node(node(at)).members(), &before, "node {at} has heard of it");
        assert_eq!(script.counters(node(at)).members_changed, 0);
    }
    // The undamaged message is accepted, and spreads. Node 1 has not moved here, and would deny it.
    script.faults().silent_links.extend([(node(1), node(2)), (node(1), node(3))]);
    script.receive(node(2), node(1), PeerMessage::Gossip { bytes: news });
    script.wait(3 * SECOND);
    assert_eq!(address(&script, 3, 1), "m7.n0:7100");
}

#[test]
fn a_join_and_a_removal_count_no_damaged_message() {
    let mut script = Script::with_spares(3, 1);
    for change in [join(node(4)), leave(node(1))] {
        script.change(node(2), &[change]);
        script.await_rest(60 * SECOND);
    }
    script.wait(10 * SECOND);
    let counters = [2, 3, 4].map(|at| script.counters(node(at)));
    assert_eq!(counters.map(|it| (it.gossip_refused, it.datagrams_refused)), [(0, 0); 3]);
    assert!(counters.iter().any(|it| it.datagrams_from_non_members > 0));
}

#[test]
fn a_damaged_datagram_from_a_member_is_counted() {
    let mut script = Script::lockstep(3, 3);
    let datagram = Event::Datagram { from: id(2), bytes: Bytes::from_static(b"damaged") };
    script.call(node(1), |machine, now| machine.handle(now, datagram));
    let counters = script.counters(node(1));
    assert_eq!((counters.datagrams_refused, counters.datagrams_from_non_members), (1, 0));
}

#[test]
fn a_restart_after_twenty_years_of_uptime_is_accepted() {
    let mut script = Script::lockstep(3, 3);
    script.wait(10 * SECOND);
    (1..=3).for_each(|at| script.set_clock_ahead(node(at), 20 * 366 * DAY));
    script.restart_elsewhere(node(3), SITE);
    script.wait(10 * SECOND);
    for at in 1..=2 {
        assert_eq!(address(&script, at, 3), "m7.n2:7100");
        assert_eq!(script.node(node(at)).liveness(id(3)), Liveness::Up);
        let counters = script.counters(node(at));
        assert_eq!((counters.gossip_refused, counters.datagrams_refused), (0, 0));
    }
}

#[test]
fn settings_that_a_node_missed_reach_it_without_a_new_connection() {
    let mut script = Script::lockstep(3, 3);
    let ways = [(1, 3), (2, 3), (3, 1), (3, 2)].map(|(from, to)| (node(from), node(to)));
    script.faults().silent_links.extend(ways);
    script.request(node(1), set(Profile::Timestamp));
    script.faults().silent_links.clear();
    assert!(!has_settings(&script, node(3), &bucket()));
    script.wait(10 * SECOND);
    assert!(has_settings(&script, node(3), &bucket()));
    let reply = script.request(node(3), Request::GetBucket { bucket: bucket() });
    assert!(matches!(reply, Reply::Bucket { version: 1, .. }), "{reply:?}");
}

#[test]
fn a_wrong_number_of_group_digests_is_refused() {
    let mut script = Script::lockstep(3, 3);
    for groups in [vec![], vec![0; 63], vec![0; 65]] {
        script.receive(node(1), node(2), PeerMessage::BucketGroups { groups });
    }
    assert_eq!(script.counters(node(1)).messages_refused, 3);
}

#[test]
fn an_isolated_member_is_judged_down_and_nobody_waits_for_it() {
    let mut script = Script::lockstep(3, 3);
    script.wait(5 * SECOND);
    let liveness = |script: &Script, of| script.node(node(1)).liveness(id(of));
    assert_eq!([1, 2, 3].map(|of| liveness(&script, of)), [Liveness::Up; 3]);
    script.isolate(node(3), true);
    assert_eq!(script.node(node(1)).awaited_members(), [id(3)]);
    script.wait(10 * SECOND);
    assert_eq!(liveness(&script, 3), Liveness::Down);
    assert_eq!(liveness(&script, 2), Liveness::Up);
    assert_eq!(script.node(node(1)).awaited_members(), []);
    let Reply::Cluster(view) = script.request(node(1), Request::Cluster) else { panic!() };
    let shown: Vec<(bool, &str)> =
        view.members.iter().map(|m| (m.reachable, m.liveness.as_str())).collect();
    assert_eq!(shown, [(true, "up"), (true, "up"), (false, "down")]);
    // Liveness moves no data: the node is still a member, and holds what it held.
    assert!(view.members.iter().all(|member| member.state == "member"));
    assert!(view.members[2].replicas_held > 0);
    script.isolate(node(3), false);
    script.wait(3 * SECOND);
    assert_eq!(liveness(&script, 3), Liveness::Up);
}

#[test]
fn a_member_that_is_judged_down_is_used_once_its_link_works() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(3), true);
    script.wait(10 * SECOND);
    assert_eq!(script.node(node(1)).liveness(id(3)), Liveness::Down);
    // The connection is open again, and no probe has used it yet.
    script.cut(node(1), node(3), false);
    script.write(node(1), "k", "v", &[]);
    assert!(script.has_row(node(3), "k"));
}

#[test]
fn a_node_that_says_goodbye_is_down_at_once() {
    let mut script = Script::lockstep(3, 3);
    script.wait(5 * SECOND);
    script.call(node(2), |machine, now| machine.handle(now, Event::Stopping));
    script.wait(SECOND);
    assert_eq!(script.node(node(1)).liveness(id(2)), Liveness::Down);
    assert_eq!(script.counters(node(1)).peers_lost, 0, "and its link is used to the end");
}

#[test]
fn a_removed_node_learns_of_its_removal_and_is_ignored() {
    let mut script = Script::lockstep(4, 3);
    let mut change = Members::new();
    let last = script.node(node(4)).members().get(id(4)).unwrap().clone();
    change.merge_member(id(4), &Member { status: MemberStatus::Removed, ..last });
    // Node 2 passes an operator's decision on.
    let message = PeerMessage::Gossip { bytes: change.encode() };
    script.receive(node(1), node(2), message);
    script.wait(5 * SECOND);
    for at in 1..=4 {
        let status = script.node(node(at)).members().get(id(4)).unwrap().status;
        assert_eq!(status, MemberStatus::Removed, "at node {at}");
    }
    let refused = script.counters(node(1)).messages_refused;
    script.receive(node(1), node(4), PeerMessage::AskBucket { bucket: bucket() });
    assert_eq!(script.counters(node(1)).messages_refused, refused + 1);
    assert_eq!(script.node(node(1)).liveness(id(4)), Liveness::Unknown);
    assert_eq!(script.node(node(1)).unreachable_members(), []);
}
