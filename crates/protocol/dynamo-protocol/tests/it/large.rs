//! Objects of many mebibytes: puts keep them below a limit, and objects above it still travel over
//! links that lose what exceeds their queues.

use std::time::Duration;

use bytes::Bytes;
use dynamo_messages::{
    Envelope, Failure, HintFor, Invalid, Mutation, Options, PeerMessage, ReplicaWrite, Reply,
    Request,
};
use dynamo_protocol::{Column, Event};
use dynamo_types::{ActorId, Durability, Limits, NodeId, RequestId};
use dynamo_versioning::{BodyDigest, Content, Dot, DotSet, Hlc, Record, Sibling};

use crate::cluster::{Cluster, name, node};

/// Four of these values fit into an object.
const VALUE_BYTES: usize = 4 << 20;
/// This many values exceed the queue of a lane.
const VERSIONS: u64 = 10;
const LANE_BYTES_MAX: usize = 35 << 20;

fn value() -> Content {
    Content::Value { bytes: vec![7; VALUE_BYTES].into(), content_type: "text/plain".into() }
}

/// Five nodes that take values of this size.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(5, 3);
    cluster.limits = Limits { value_bytes_max: VALUE_BYTES, siblings_max: 100 };
    cluster.hint_bytes_max = 1 << 30;
    (1..=5).for_each(|number| cluster.restart(node(number)));
    cluster.link_bytes_max = LANE_BYTES_MAX;
    cluster
}

/// Lets a node take versions that another node has minted, as a replica or as a hint.
fn take_versions(cluster: &mut Cluster, at: NodeId, from: NodeId, intended: Option<NodeId>) {
    for counter in 1..=VERSIONS {
        let dot = Dot::new(ActorId(9), 2 * counter);
        let sibling = Sibling {
            dot,
            hlc: Hlc(counter),
            content: value(),
            expires_at: None,
            request: RequestId((1_000_000 + counter).into()),
            digest: BodyDigest(1),
        };
        let context = DotSet::from_iter([dot]);
        let message = PeerMessage::Write(ReplicaWrite {
            operation: None,
            name: name("k"),
            register: None,
            hint: intended.map(|intended| HintFor { intended, acknowledging: true }),
            pieces: vec![Record::from_parts(context, Hlc(counter), vec![sibling]).unwrap()],
            durability: Durability::Synced,
            remaining_ms: 1_000,
        });
        let envelope = Envelope { hlc: Hlc::ZERO, message };
        cluster.event(at, Event::Received { from, envelope });
    }
}

fn versions(cluster: &Cluster, at: NodeId) -> u64 {
    cluster.stored(at, "k").siblings().len() as u64
}

#[test]
fn a_put_that_makes_its_object_too_large_is_refused_and_a_merge_is_not() {
    let mut cluster = cluster();
    let at = cluster.replicas_of("k").0[0];
    let put = |cluster: &mut Cluster, context: &str| {
        let put = Mutation { content: value(), ..cluster.mutation("k", None, context) };
        cluster.request(at, Request::Mutate(put))
    };
    for _ in 0..4 {
        assert!(matches!(put(&mut cluster, ""), Reply::Stored { .. }));
    }
    match put(&mut cluster, "") {
        Reply::Failed(Failure::Invalid { reason: Invalid::TooManySiblings, detail }) => {
            assert!(detail.contains("17825792 are allowed"), "{detail}");
        }
        other => panic!("{other:?}"),
    }
    let (values, context) = cluster.get(at, "k");
    assert_eq!(values.len(), 4, "the refused put changed nothing");
    assert!(matches!(put(&mut cluster, &context), Reply::Stored { .. }));
    assert_eq!(cluster.get(at, "k").0.len(), 1);
}

#[test]
fn history_30_a_hint_that_is_larger_than_a_lane_is_handed_over() {
    let mut cluster = cluster();
    let (replicas, fallbacks) = cluster.replicas_of("k");
    cluster.isolate(replicas[0]);
    take_versions(&mut cluster, fallbacks[0], replicas[1], Some(replicas[0]));
    assert_eq!(cluster.row_keys(fallbacks[0], Column::Hints).len(), 1);

    // No time passes, so no piece was lost and sent again.
    cluster.rejoin(replicas[0]);
    assert_eq!((versions(&cluster, replicas[0]), cluster.overflowed), (VERSIONS, 0));
    assert_eq!(cluster.row_keys(fallbacks[0], Column::Hints), Vec::<Bytes>::new());
}

#[test]
fn an_object_that_is_larger_than_a_lane_is_read_and_deleted_by_nodes_that_do_not_hold_it() {
    let mut cluster = cluster();
    let (replicas, outsiders) = cluster.replicas_of("k");
    for replica in &replicas {
        take_versions(&mut cluster, *replica, outsiders[0], None);
    }
    let (values, _) = cluster.get(outsiders[0], "k");
    assert_eq!((values.len() as u64, cluster.overflowed), (VERSIONS, 0));

    cluster.longest_message = 0;
    cluster.delete(outsiders[1], "k", "");
    let longest = cluster.longest_message;
    assert!(longest < VALUE_BYTES, "a delete needs no values, and a message has {longest} bytes");
    assert_eq!(cluster.get(outsiders[0], "k").0, Vec::<Bytes>::new());
}

#[test]
fn a_read_repair_that_is_larger_than_a_lane_arrives() {
    let mut cluster = cluster();
    let (replicas, outsiders) = cluster.replicas_of("k");
    for replica in &replicas[..2] {
        take_versions(&mut cluster, *replica, outsiders[0], None);
    }
    let options = Options { r: Some(3), ..Options::default() };
    let reply = cluster.request(replicas[0], Request::Get { name: name("k"), options });
    assert!(matches!(reply, Reply::Object(_)), "{reply:?}");
    cluster.pass(Duration::from_millis(500));
    assert_eq!((versions(&cluster, replicas[2]), cluster.overflowed), (VERSIONS, 0));
}

#[test]
fn a_replica_that_was_away_gets_an_object_that_is_larger_than_a_lane_by_anti_entropy() {
    let mut cluster = cluster();
    let (replicas, outsiders) = cluster.replicas_of("k");
    cluster.isolate(replicas[2]);
    take_versions(&mut cluster, replicas[0], outsiders[0], None);
    cluster.rejoin(replicas[2]);
    cluster.pass(Duration::from_secs(40));
    assert_eq!((versions(&cluster, replicas[2]), cluster.overflowed), (VERSIONS, 0));
}

/// Puts a large value without a context. Returns the retry of that put.
fn put_large(cluster: &mut Cluster, at: NodeId, retry: bool) -> Request {
    let put = Mutation { content: value(), retry, ..cluster.mutation("k", None, "") };
    let reply = cluster.request(at, Request::Mutate(put.clone()));
    assert!(matches!(reply, Reply::Stored { .. }), "{reply:?}");
    Request::Mutate(Mutation { retry: true, ..put })
}

#[test]
fn history_30_concurrent_gets_of_a_large_object_share_a_lane() {
    let mut cluster = cluster();
    let (replicas, outsiders) = cluster.replicas_of("k");
    for _ in 0..4 {
        put_large(&mut cluster, replicas[0], false);
    }
    replicas[1..].iter().for_each(|replica| cluster.isolate(*replica));
    let options = Options { r: Some(1), ..Options::default() };
    let get = Request::Get { name: name("k"), options };
    let clients = [(); 3].map(|()| cluster.ask_later(outsiders[0], get.clone()));
    cluster.pass(Duration::ZERO);
    assert_eq!(cluster.overflowed, 0);
    for client in clients {
        let reply = cluster.answer(client);
        assert!(matches!(reply, Some(Reply::Object(object)) if object.siblings.len() == 4));
    }
}

#[test]
fn a_node_with_a_full_disk_reads_an_object_that_is_larger_than_a_lane() {
    let mut cluster = cluster();
    let (replicas, outsiders) = cluster.replicas_of("k");
    for replica in &replicas {
        take_versions(&mut cluster, *replica, outsiders[0], None);
    }
    cluster.full_disks.insert(outsiders[0]);
    assert_eq!(cluster.get(outsiders[0], "k").0.len() as u64, VERSIONS);
}

#[test]
fn a_retry_that_no_node_knows_fetches_no_large_value() {
    let mut cluster = cluster();
    let at = cluster.replicas_of("k").0[0];
    put_large(&mut cluster, at, true);
    cluster.longest_message = 0;
    let put = Mutation { retry: true, ..cluster.mutation("k", Some("small"), "") };
    assert!(matches!(cluster.request(at, Request::Mutate(put)), Reply::Stored { .. }));
    assert!(cluster.longest_message < VALUE_BYTES, "{} bytes", cluster.longest_message);
}

/// A large put that one replica has missed. Returns its retry, that replica and the other two.
fn missed_by_one() -> (Cluster, Request, NodeId, [NodeId; 2]) {
    let mut cluster = cluster();
    let [first, second, missed] = cluster.replicas_of("k").0[..] else { panic!("three replicas") };
    cluster.cut_links.insert((first, missed));
    let retry = put_large(&mut cluster, first, false);
    cluster.cut_links.clear();
    assert_eq!(versions(&cluster, missed), 0);
    (cluster, retry, missed, [first, second])
}

#[test]
fn a_retry_of_a_large_put_sends_its_version_again_with_the_value() {
    let (mut cluster, retry, missed, [first, _]) = missed_by_one();
    assert!(matches!(cluster.request(missed, retry), Reply::Stored { .. }));
    assert_eq!(versions(&cluster, missed), 1);
    assert!(cluster.stored(missed, "k") == cluster.stored(first, "k"));
}

#[test]
fn a_retry_mints_nothing_if_the_replicas_that_know_it_vanish_before_they_send_the_value() {
    let (mut cluster, retry, missed, others) = missed_by_one();
    cluster.held_loads.insert(missed);
    let client = cluster.ask(missed, retry);
    for replica in others {
        // The first attempt is still under way, and must leave no hint behind.
        cluster.cut_links.extend((1..=5).map(|to| (replica, node(to))));
        cluster.isolate(replica);
    }
    cluster.release_loads();
    let reply = cluster.answer(client);
    assert!(matches!(reply, Some(Reply::Failed(Failure::OutcomeUnknown { .. }))), "{reply:?}");
    assert_eq!(versions(&cluster, missed), 0);
}
