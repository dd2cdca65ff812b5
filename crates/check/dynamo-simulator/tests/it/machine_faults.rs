//! Machines that lose their disks, go back in time or have wrong clocks.
//!
//! The promises do not cover every moment of a revert with memory, so no random seed does it.

use dynamo_messages::Options;
use dynamo_simulator::script::Script;

use crate::steps::{AT_REST, COLLECTED, SETTLED, committed, shown, stored};

const KEY: &str = "cart";

#[test]
fn history_31_a_reverted_machine_loses_no_later_write() {
    let mut script = Script::new(3);
    let reverted = script.hosts()[0];
    script.take_snapshot(reverted);
    script.wait(SETTLED);
    script.write(reverted, KEY, "first", &[]);
    script.wait(COLLECTED);
    script.revert_to_snapshot(reverted);
    script.wait(COLLECTED);
    script.write(reverted, KEY, "second", &[]);
    script.wait(SETTLED);
    for at in script.hosts() {
        assert_eq!(script.read(at, KEY).values, ["first", "second"], "at {at}");
    }
}

/// Two replicas lose their disks while the third is cut off. The two must not take each other's
/// word that the key is missing.
#[test]
fn a_write_with_three_copies_survives_two_lost_disks() {
    let mut script = Script::new(3);
    let [last, one, other] = script.hosts()[..] else { panic!("three nodes") };
    let all = Options { w: Some(3), ..Options::default() };
    stored(&script.mutate(last, KEY, Some("kept"), &[], all));
    script.isolate(last, true);
    script.lose_disks(&[one, other]);
    script.wait(COLLECTED);
    assert!(script.incomplete_partitions(one) > 0);
    // Forgotten votes alone keep a copy out of reads, so check that it also waits for data.
    let unrest = script.unrest(&[one]).expect("the node has forgotten its votes");
    assert!(unrest.contains("lacks Some"), "{unrest}");
    assert_eq!(shown(&script.get(one, KEY, None)), None, "no copy can vouch for the key");
    script.isolate(last, false);
    script.wait(COLLECTED);
    assert_eq!(script.holders(KEY), script.hosts());
    // A majority has forgotten its votes, so only an operator can begin the next epoch.
    committed(&script.force(one, &[]));
    script.await_rest(AT_REST);
    let seen = script.read(one, KEY);
    assert_eq!(seen.values, ["kept"]);
    stored(&script.mutate(other, KEY, Some("next"), &[&seen.context], all));
}

#[cfg(not(planted_bugs))]
#[test]
fn two_wrong_clocks_of_five_lose_nothing_and_keep_nothing_while_all_disks_are_replaced() {
    use core::time::Duration;

    use crate::steps::{all_are_there, keys, put_all, rows_are_where_they_belong};

    const DAY: u32 = 24 * 3600;
    let mut script = Script::new(5);
    let hosts = script.hosts();
    script.shift_clock(hosts[0], DAY.into());
    script.shift_clock(hosts[1], -3600);
    script.wait(SETTLED);
    let (daily, brief) = (keys("daily", 40), keys("brief", 40));
    for (keys, seconds) in [(&daily, DAY), (&brief, 60)] {
        script.expire_after(Duration::from_secs(seconds.into()));
        put_all(&mut script, &hosts, keys);
        all_are_there(&mut script, keys);
    }
    for host in &hosts {
        script.wait(COLLECTED / 2);
        script.lose_disks(&[*host]);
    }
    script.wait(COLLECTED * 2);
    all_are_there(&mut script, &daily);
    rows_are_where_they_belong(&script, &daily);
    assert!(brief.iter().all(|key| script.holders(key).is_empty()));

    hosts.iter().for_each(|host| script.shift_clock(*host, DAY.into()));
    script.wait(COLLECTED * 2);
    assert!(hosts.iter().all(|host| script.object_rows(*host) == 0), "a day later");
}
