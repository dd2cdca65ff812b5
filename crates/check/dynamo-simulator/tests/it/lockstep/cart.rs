//! The story of a conflict, from two writers to a merged cart (Paper §4.4).

use core::time::Duration;

use dynamo_simulator::script::{Script, Shown};

use super::node;
use crate::steps::{one_copy, stored};

#[test]
fn two_devices_change_one_cart_and_the_next_reader_merges_it() {
    let mut script = Script::lockstep(3, 3);
    let (near_laptop, near_phone) = (node(1), node(3));

    // Both devices read the same cart. Each gets a context, which says what it has seen.
    script.write(near_laptop, "alice", "milk", &[]);
    let laptop_saw = script.read(near_laptop, "alice").context;
    let phone_saw = script.read(near_phone, "alice").context;

    // The network splits, and both sides stay writable. The phone's node is alone, so its put asks
    // for only one copy.
    script.isolate(near_phone, true);
    script.write(near_laptop, "alice", "milk, bread", &[&laptop_saw]);
    stored(&script.mutate(near_phone, "alice", Some("milk, tea"), &[&phone_saw], one_copy()));

    // The network heals. Both puts replaced "milk", but neither saw the other, so both stay.
    script.isolate(near_phone, false);
    script.wait(Duration::from_secs(60));
    let Shown { values: carts, context: saw_both } = script.read(node(2), "alice");
    assert_eq!(carts, ["milk, bread", "milk, tea"]);

    // Only the application knows how to merge carts. Its put replaces exactly what it has read.
    script.write(node(2), "alice", "milk, bread, tea", &[&saw_both]);
    for at in (1..=3).map(node) {
        assert_eq!(script.read(at, "alice").values, ["milk, bread, tea"]);
    }
}
