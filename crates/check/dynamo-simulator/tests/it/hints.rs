//! A hint that counted towards w keeps counting while nodes leave and replica sets change
//! (protocol rule 7).
//!
//! Random seeds can overlook a missing copy when a hint changes its holder.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::MemberStatus;
use dynamo_messages::{Options, Reply};
use dynamo_simulator::script::{Script, join, leave};

use crate::steps::{AT_REST, COLLECTED, SETTLED, committed, milliseconds, one_copy, stored};

const KEY: &str = "cart";

/// Checks that a put was stored with this many copies, and how many of these are hints.
fn has_copies(reply: &Reply, copies: u8, hints: u8) {
    let Reply::Stored { receipt, .. } = reply else { panic!("not stored: {reply:?}") };
    assert_eq!((receipt.copies, receipt.hints), (copies, hints));
}

fn pause(script: &mut Script, hosts: &[HostIndex]) {
    for host in hosts {
        script.pause(*host);
    }
    script.wait(SETTLED);
}

fn resume(script: &mut Script, hosts: &[HostIndex]) {
    for host in hosts {
        script.resume(*host);
    }
    script.wait(SETTLED);
}

/// Checks that every serving node shows the value.
fn is_kept(script: &mut Script) {
    for at in script.serving() {
        assert_eq!(script.read(at, KEY).values, ["kept"], "at {at}");
    }
}

/// Two of three replicas are away, and no other node can keep a hint for them. The leaving node
/// keeps its hint, although the third replica could take the version.
#[test]
fn history_35_a_hint_is_not_left_to_a_replica_that_has_the_version() {
    let mut script = Script::new(4);
    let hosts = script.replicas_first(KEY);
    let (taker, away, leaver) = (hosts[0], &hosts[1..3], hosts[3]);
    pause(&mut script, away);
    has_copies(&script.put(taker, KEY, "kept", &[]), 2, 1);
    committed(&script.change(taker, &[leave(leaver)]));
    script.wait(COLLECTED);
    assert_eq!(script.status(taker, leaver), MemberStatus::Leaving);
    // This is one of the two disks that acknowledged the put.
    script.lose_disk(taker);
    script.wait(SETTLED);
    resume(&mut script, away);
    script.await_rest(AT_REST * 2);
    assert_eq!(script.status(taker, leaver), MemberStatus::Removed);
    // The hint was the last copy. Reads may miss it until anti-entropy has spread it.
    assert_ne!(script.holders(KEY), [], "the version is lost");
    script.wait(COLLECTED);
    is_kept(&mut script);
}

/// Two fallbacks leave at once. The one that keeps the hint hands it to the third, and never to the
/// other one. At each moment, as many disks have the version as acknowledged it.
#[test]
fn history_35_a_fallback_that_stays_takes_the_hint_over() {
    let mut script = Script::new(6);
    let hosts = script.replicas_first(KEY);
    let (at, away) = (hosts[0], hosts[1]);
    pause(&mut script, &[away]);
    let three = Options { w: Some(3), ..Options::default() };
    has_copies(&script.mutate(at, KEY, Some("kept"), &[], three), 3, 1);
    let keeps = |script: &Script, host: HostIndex| script.hints_of(host, KEY) == [away];
    let (keepers, others): (Vec<HostIndex>, Vec<HostIndex>) =
        hosts[3..].iter().partition(|host| keeps(&script, **host));
    let ([keeper], [leaver, successor]) = (&keepers[..], &others[..]) else {
        panic!("{keepers:?}")
    };
    committed(&script.change(at, &[leave(*keeper), leave(*leaver)]));
    let handed_over = script.wait_for(AT_REST, milliseconds(1), |script| {
        let has_copy = |host: &&HostIndex| script.has_row(**host, KEY) || keeps(script, **host);
        assert!(hosts.iter().filter(has_copy).count() >= 3, "a copy is gone");
        !keeps(script, *keeper)
    });
    assert!(handed_over && keeps(&script, *successor) && !keeps(&script, *leaver));
    resume(&mut script, &[away]);
    script.await_rest(AT_REST * 2);
    assert!(script.has_row(away, KEY));
    is_kept(&mut script);
}

/// The replica that a hint is for is removed for good. The only member that the fallback reaches
/// has the version already.
#[test]
fn history_36_a_hint_outlives_the_removal_of_its_replica() {
    let mut script = Script::with_spares(4, 1);
    let hosts = script.replicas_first(KEY);
    let [taker, dead, missed, fallback, new] = hosts[..] else { panic!("five nodes") };
    for other in [taker, fallback] {
        script.cut(missed, other, true);
        script.cut(new, other, true);
    }
    pause(&mut script, &[dead]);
    has_copies(&script.put(taker, KEY, "kept", &[]), 2, 1);
    assert_eq!(script.hints_of(fallback, KEY), [dead]);
    // This side has no majority of the members, so the removal needs force.
    committed(&script.change(taker, &[join(new)]));
    committed(&script.force(taker, &[dead]));
    script.wait(SETTLED);
    assert!(!script.has_row(missed, KEY) && !script.has_row(new, KEY));
    assert!(script.damage(taker, KEY));
    for other in [taker, fallback] {
        script.cut(missed, other, false);
        script.cut(new, other, false);
    }
    script.wait(SETTLED);
    script.await_rest(AT_REST * 2);
    script.wait(COLLECTED);
    assert_eq!(script.hints(fallback), 0);
    is_kept(&mut script);
}

/// All replicas are away, and two fallbacks have the only copies. One of them leaves, and does not
/// hand its hint to the other one.
#[test]
fn history_37_two_hints_of_one_write_do_not_meet_on_one_disk() {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    let (away, leaver, other) = (&hosts[..3], hosts[3], hosts[4]);
    pause(&mut script, away);
    has_copies(&script.put(leaver, KEY, "kept", &[]), 2, 2);
    committed(&script.change(other, &[leave(leaver)]));
    script.wait(COLLECTED);
    script.lose_disk(other);
    script.wait(SETTLED);
    resume(&mut script, away);
    script.await_rest(AT_REST * 2);
    is_kept(&mut script);
}

/// A fallback has the only copy, for a replica that is down. The partition moves to other nodes,
/// and the replica does not come back.
#[test]
fn history_38_a_hint_does_not_wait_for_a_former_member() {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    let (former, at, fallback) = (hosts[0], hosts[1], hosts[3]);
    script.isolate(fallback, true);
    script.wait(SETTLED);
    stored(&script.mutate(fallback, KEY, Some("kept"), &[], one_copy()));
    assert_eq!(script.hints_of(fallback, KEY), [former]);
    pause(&mut script, &[former]);
    script.isolate(fallback, false);
    script.wait(SETTLED);
    committed(&script.change(at, &[leave(former)]));
    let handed_over = |script: &Script| script.hints(fallback) == 0;
    assert!(script.wait_for(AT_REST, Duration::from_secs(1), handed_over));
    for host in script.replica_set(at, script.partition_of(KEY)) {
        assert!(script.has_row(host, KEY), "{host} has no copy");
    }
    is_kept(&mut script);
}
