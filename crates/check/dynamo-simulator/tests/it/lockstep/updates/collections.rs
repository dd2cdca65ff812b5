//! Large collections, which travel and are stored as patches (protocol rule 13).

use dynamo_protocol::Lane;
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::Traffic;

use super::*;

const MEMBERS: i64 = 200;
const LARGE_BYTES: usize = 400;
const LENGTH: Command = Command::Length { kind: Kind::Set };

/// A cluster in which the whole set is a large message, and the patch for a short member is not.
fn empty_cluster(nodes: u8) -> Typed {
    let mut cluster = Typed::of(Script::lockstep_with(nodes, 3, |options| {
        (options.record_cache_bytes, options.collection_cache_bytes) = (1 << 20, Some(1 << 20));
        options.limits.value_bytes_max = 1 << 20;
        options.large_message_bytes = Some(LARGE_BYTES);
    }));
    cluster.script.wait(5 * SECOND);
    cluster
}

/// A cluster with a set of which each replica has the chain.
fn cluster_with_set(nodes: u8) -> Typed {
    with_set(empty_cluster(nodes))
}

fn with_set(mut cluster: Typed) -> Typed {
    let members = (0..MEMBERS).map(|number| format!("member {number}").into()).collect();
    assert_eq!(cluster.run(cluster.replicas[0], Command::AddMembers { members }), Integer(MEMBERS));
    cluster.script.seen().sent.clear();
    cluster
}

/// The number of messages that have carried the whole set.
fn wholes_sent(cluster: &mut Typed) -> usize {
    let is_whole = |record: &Record| record.value_bytes() > 1000;
    let carries_whole = |message: &&PeerMessage| match message {
        PeerMessage::Write(write) => write.pieces.iter().any(is_whole),
        PeerMessage::ReadReply(reply) => {
            matches!(&reply.outcome, dynamo_messages::ReadOutcome::Piece { record, .. } if is_whole(record))
        }
        _ => false,
    };
    messages(&mut cluster.script).filter(carries_whole).count()
}

fn assert_equal_replicas(cluster: &Typed, members: usize) {
    let [home, b, c] = cluster.three().map(|at| cluster.record(at));
    assert_eq!([home.siblings(); 2], [b.siblings(), c.siblings()]);
    let length = State::of_record(&home).unwrap().read(dynamo_types::WallTime(0), &[LENGTH]);
    assert_eq!(length, [Integer(i64::try_from(members).unwrap() + MEMBERS)]);
}

#[test]
fn a_set_in_use_is_neither_loaded_nor_sent_nor_rewritten() {
    let mut cluster = cluster_with_set(3);
    cluster.script.seen().loads_in_background.clear();
    for (at, member) in cluster.three().into_iter().zip(["a", "b", "c"]) {
        assert_eq!(cluster.run(at, add(member)), Integer(1));
        let contains = Command::Contains { kind: Kind::Set, members: vec![member.into()] };
        assert_eq!(cluster.run(at, contains), Outcome::Flags(vec![true]));
    }
    assert_eq!(wholes_sent(&mut cluster), 0);
    assert_eq!(cluster.script.seen().loads_in_background, []);
    assert_eq!(cluster.three().map(|at| cluster.script.disk(at).tail_count()), [3; 3]);
    assert_equal_replicas(&cluster, 3);
}

#[test]
fn each_tail_updates_the_head_in_the_index() {
    let mut cluster = cluster_with_set(3);
    let (home, name) = (cluster.replicas[0], name("k"));
    let row = rows::index_key(&name.bucket, Position::of_object(&name), &name.key);
    for (tails, member) in (1..).zip(["a", "b"]) {
        assert_eq!(cluster.run(home, add(member)), Integer(1));
        let disk = cluster.script.disk(home);
        let head = rows::Head::decode(disk.peek(Column::Meta, &row).unwrap()).unwrap();
        assert_eq!(
            (disk.tail_count(), head.record),
            (tails, cluster.record(home).without_values())
        );
    }
}

#[test]
fn a_node_that_is_no_replica_fetches_a_set_once_and_then_its_patches() {
    let mut cluster = cluster_with_set(4);
    let reader = cluster.others[0];
    assert_eq!(cluster.run(reader, LENGTH), Integer(MEMBERS));
    cluster.script.seen().sent.clear();
    cluster.run(reader, add("a"));
    assert_eq!(cluster.run(reader, LENGTH), Integer(MEMBERS + 1));
    assert_eq!(wholes_sent(&mut cluster), 0);
}

#[test]
fn a_reader_that_is_ahead_of_its_quorum_fetches_only_patches() {
    let mut cluster = cluster_with_set(4);
    let ([home, b, c], reader) = (cluster.three(), cluster.others[0]);
    assert_eq!(cluster.run(reader, LENGTH), Integer(MEMBERS));
    cluster.run(home, add("a"));
    // Only the home has the second addition, and the reader skips the version with the first.
    let writes = [home, reader].map(|from| [b, c].map(|to| (from, to, Traffic::Writes)));
    cluster.script.faults().held_messages.extend(writes.concat());
    cluster.ask(home, add("b"));
    assert_eq!(cluster.run(reader, LENGTH), Integer(MEMBERS + 2));
    cluster.script.cut(home, reader, true);
    cluster.script.seen().sent.clear();
    assert_eq!(cluster.run(reader, LENGTH), Integer(MEMBERS + 1));
    assert_eq!(wholes_sent(&mut cluster), 0);
}

#[test]
fn a_set_that_replaces_a_vanished_row_deletes_its_tails() {
    let mut cluster = cluster_with_set(3);
    let [home, rebuilt, _] = cluster.three();
    cluster.run(home, add("a"));
    cluster.script.crash(rebuilt, Crash::Process);
    assert!(cluster.script.vanish_row(rebuilt, &rows::object_key(&name("k"))));
    assert_eq!(cluster.script.disk(rebuilt).tail_count(), 1);
    cluster.script.restart(rebuilt);
    cluster.script.wait(SECOND);
    assert_eq!(cluster.run(rebuilt, LENGTH), Integer(MEMBERS + 1));
    cluster.script.wait(SECOND);
    assert_eq!(cluster.script.disk(rebuilt).tail_count(), 0);
    assert_equal_replicas(&cluster, 1);
}

#[test]
fn a_restarted_replica_gets_one_whole_version_for_all_patches_under_way() {
    let mut cluster = cluster_with_set(3);
    let [home, _, restarted] = cluster.three();
    cluster.script.crash(restarted, Crash::Process);
    cluster.script.restart(restarted);
    cluster.script.wait(SECOND);
    // No read shall bring the set into its memory.
    cluster.script.faults().lost_messages.insert((home, restarted, Traffic::Reads));
    cluster.script.faults().held_messages.insert((home, restarted, Traffic::Writes));
    cluster.script.seen().sent.clear();
    for member in ["a", "b", "c", "d"] {
        let asked = cluster.ask(home, add(member));
        cluster.script.wait_for(SECOND, SECOND / 100, |script| script.answer(asked).is_some());
    }
    let refusals = (restarted, home, Traffic::Refusals);
    cluster.script.faults().held_messages.insert(refusals);
    cluster.script.deliver_messages(home, restarted, Traffic::Writes);
    cluster.script.release_messages();
    assert_eq!(cluster.script.counters(restarted).patches_refused, 4);
    assert_eq!(wholes_sent(&mut cluster), 1);
    assert_equal_replicas(&cluster, 4);
}

#[test]
fn patches_follow_their_large_base_until_all_are_answered() {
    let mut cluster = empty_cluster(3);
    let [home, _, late] = cluster.three();
    let large_lane = (home, late, Lane::Foreground(1));
    cluster.script.faults().held_lanes.insert(large_lane);
    let mut cluster = with_set(cluster);
    for member in ["a", "b"] {
        assert_eq!(cluster.run(home, add(member)), Integer(1));
    }
    assert!(cluster.record(late).is_empty());
    cluster.script.release_messages();
    assert_equal_replicas(&cluster, 2);

    cluster.script.faults().held_lanes.insert(large_lane);
    assert_eq!(cluster.run(home, add("c")), Integer(1));
    assert_equal_replicas(&cluster, 3);
    assert_eq!(cluster.script.counters(late).patches_refused, 0);
}

#[test]
fn a_large_patch_that_overtakes_its_base_is_refused_and_its_version_still_arrives() {
    let mut cluster = cluster_with_set(3);
    let [home, _, late] = cluster.three();
    cluster.script.faults().held_lanes.insert((home, late, Lane::Foreground(0)));
    assert_eq!(cluster.run(home, add("a")), Integer(1));
    let members = vec![vec![b'x'; LARGE_BYTES].into()];
    assert_eq!(cluster.run(home, Command::AddMembers { members }), Integer(1));
    assert_eq!(cluster.script.counters(late).patches_refused, 1);
    assert_eq!(cluster.record(late).siblings(), cluster.record(home).siblings());
    cluster.script.release_messages();
    assert_equal_replicas(&cluster, 2);
}

#[test]
fn a_large_update_and_a_large_result_are_forwarded_on_the_lane_for_large_messages() {
    let mut cluster = cluster_with_set(3);
    let [home, entry, _] = cluster.three();
    cluster.script.faults().held_lanes.insert((entry, home, Lane::Foreground(1)));
    let members = vec![vec![b'x'; LARGE_BYTES].into()];
    let large_update = cluster.ask(entry, Command::AddMembers { members });
    assert_eq!(cluster.run(entry, add("a")), Integer(1));
    assert_eq!(cluster.script.answer(large_update), None);
    cluster.script.release_messages();
    assert_eq!(cluster.outcome(large_update), Integer(1));

    cluster.script.faults().held_lanes.insert((home, entry, Lane::Foreground(1)));
    let update = cluster.update(&[add("b"), Command::Members { kind: Kind::Set }]);
    let large_result = cluster.script.ask(entry, Request::Update(update));
    assert_eq!(cluster.script.answer(large_result), None);
    cluster.script.release_messages();
    assert_eq!(cluster.outcome(large_result), Integer(1));
}

#[test]
fn an_update_that_every_disk_refuses_leaves_no_trace() {
    let mut cluster = cluster_with_set(3);
    let home = cluster.replicas[0];
    cluster.script.faults().full_disks.extend(cluster.replicas.clone());
    assert!(matches!(cluster.reply(home, &[add("refused")]), Reply::Failed(_)));
    assert_eq!(cluster.run(home, LENGTH), Integer(MEMBERS));
    cluster.script.faults().full_disks.clear();
    assert_eq!(cluster.run(home, add("a")), Integer(1));
    assert_equal_replicas(&cluster, 1);
}

#[test]
fn a_read_does_not_see_an_update_before_it_is_stored() {
    let mut cluster = cluster_with_set(3);
    let home = cluster.replicas[0];
    cluster.script.faults().held_disks.extend(cluster.replicas.clone());
    let asked = [add("a"), add("b")].map(|command| cluster.ask(home, command));
    assert_eq!(cluster.run(home, LENGTH), Integer(MEMBERS));
    cluster.script.release_disks();
    assert_eq!(asked.map(|asked| cluster.outcome(asked)), [Integer(1), Integer(1)]);
    assert_eq!(cluster.run(home, LENGTH), Integer(MEMBERS + 2));
}

#[test]
fn a_delete_takes_the_tails_with_it() {
    let mut cluster = cluster_with_set(3);
    cluster.run(cluster.replicas[0], add("a"));
    cluster.run(cluster.replicas[0], Command::Delete);
    assert_eq!(cluster.three().map(|at| cluster.script.disk(at).tail_count()), [0; 3]);
}

#[test]
fn the_scrub_mends_a_damaged_row_to_which_updates_only_append() {
    let mut cluster = cluster_with_set(3);
    let [home, damaged, _] = cluster.three();
    let row = rows::object_key(&name("k"));
    assert!(cluster.script.damage_row(damaged, Column::Objects, row.clone()));
    assert_eq!(cluster.run(home, add("a")), Integer(1));
    assert!(cluster.script.disk(damaged).is_damaged(Column::Objects, &row));
    cluster.script.wait(MINUTE);
    assert_equal_replicas(&cluster, 1);
}
