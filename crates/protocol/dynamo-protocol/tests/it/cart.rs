//! The story of a conflict, from two writers to a merged cart (Paper §4.4).

use std::time::Duration;

use dynamo_messages::{Mutation, Options, Reply, Request};

use crate::cluster::{Cluster, node};

#[test]
fn two_devices_change_one_cart_and_the_next_reader_merges_it() {
    let mut cluster = Cluster::new(3, 3);
    let (near_laptop, near_phone) = (node(1), node(3));

    // Both devices read the same cart. Each gets a context, which says what it has seen.
    cluster.put(near_laptop, "alice", "milk", "");
    let (_, laptop_saw) = cluster.get(near_laptop, "alice");
    let (_, phone_saw) = cluster.get(near_phone, "alice");

    // The network splits, and both sides stay writable. The phone's node is alone, so its put has
    // to do with one copy.
    cluster.isolate(near_phone);
    cluster.put(near_laptop, "alice", "milk, bread", &laptop_saw);
    let options = Options { w: Some(1), ..Options::default() };
    let put = Mutation { options, ..cluster.mutation("alice", Some("milk, tea"), &phone_saw) };
    assert!(matches!(cluster.request(near_phone, Request::Mutate(put)), Reply::Stored { .. }));

    // The network heals. Both puts replaced "milk", but neither saw the other, so both stay.
    cluster.rejoin(near_phone);
    cluster.pass(Duration::from_secs(60));
    let (mut carts, saw_both) = cluster.get(node(2), "alice");
    carts.sort();
    assert_eq!(carts, ["milk, bread", "milk, tea"]);

    // Only the application knows how to merge carts. Its put replaces exactly what it has read.
    cluster.put(node(2), "alice", "milk, bread, tea", &saw_both);
    for at in (1..=3).map(node) {
        assert_eq!(cluster.get(at, "alice").0, ["milk, bread, tea"]);
    }
}
