//! Two distant sites with N = 4: what crosses between them after a cut, in a join and in a put.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_simulator::script::{Script, join};

use crate::steps::{AT_REST, SETTLED, committed, keys, milliseconds, one_copy, stored};

const EAST: [HostIndex; 2] = [HostIndex(0), HostIndex(2)];
const WEST: [HostIndex; 2] = [HostIndex(1), HostIndex(3)];
const SPARE: HostIndex = HostIndex(4);
const PARTITIONS: u32 = 128;
const KEYS: usize = 128;

/// Many exchanges run, and none may repeat the clock reports of other partitions.
#[test]
fn the_sites_agree_soon_and_with_few_bytes_after_both_changed_the_same_keys() {
    let mut script = Script::in_two_sites(PARTITIONS, milliseconds(40));
    let keys = keys("cart", KEYS);
    script.split(&WEST, true);
    script.wait(SETTLED);
    for key in &keys {
        for at in [EAST[0], WEST[0]] {
            stored(&script.mutate(at, key, Some("item"), &[], one_copy()));
        }
    }
    script.wait(SETTLED);
    script.split(&WEST, false);
    let members = [EAST, WEST].concat();
    let is_linked = |script: &Script| script.uncompared_partitions(EAST[0]) > 0;
    assert!(script.wait_for(SETTLED, milliseconds(10), is_linked));
    let (linked_at, before) = (script.elapsed(), script.bytes_across_sites());
    let agree = |script: &Script| members.iter().all(|at| script.uncompared_partitions(*at) == 0);
    assert!(script.wait_for(AT_REST, milliseconds(100), agree));
    let took = script.elapsed() - linked_at;
    assert!(took < Duration::from_secs(4), "{took:?} of simulated time");
    let each = (script.bytes_across_sites() - before) / KEYS;
    assert!(each < 6_000, "{each} bytes for each key");
    for key in &keys {
        assert!(members.iter().all(|at| script.record(*at, key).siblings().len() == 2), "{key}");
    }
}

#[test]
fn a_join_sends_little_between_the_sites_for_each_partition() {
    let mut script = Script::in_two_sites(PARTITIONS, milliseconds(40));
    for key in keys("stock", KEYS) {
        stored(&script.mutate(EAST[0], &key, Some("item"), &[], one_copy()));
    }
    script.wait(SETTLED);
    let before = script.bytes_across_sites();
    committed(&script.change(EAST[0], &[join(SPARE)]));
    script.await_rest(AT_REST);
    let is_new = |id: &_| script.replica_set(SPARE, *id).contains(&SPARE);
    let moved = script.partitions().into_iter().filter(is_new).count();
    let each = (script.bytes_across_sites() - before) / moved;
    assert!(each < 11_000, "{each} bytes for each of {moved} partitions");
}

/// The round trip stands for the time in which a large value crosses a shorter distance.
#[test]
fn a_large_put_is_not_sent_again_while_it_is_on_its_way_to_the_other_site() {
    let mut script = Script::in_two_sites(8, milliseconds(600));
    script.wait(SETTLED);
    let coordinated = |script: &Script| -> u64 {
        script.hosts().into_iter().map(|at| script.counters(at).puts_coordinated).sum()
    };
    script.write(SPARE, "large", &"x".repeat(1 << 20), &[]);
    script.wait(SETTLED);
    assert_eq!(coordinated(&script), 1);
    assert!(script.hosts().into_iter().all(|at| script.counters(at).stand_ins_asked == 0));
    script.write(SPARE, "small", "x", &[]);
    assert_eq!(coordinated(&script), 3, "a small value goes to the next coordinator");
}
