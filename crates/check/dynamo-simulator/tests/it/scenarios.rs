//! Histories that broke other systems or weaker rules, replayed step by step.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::Liveness;
use dynamo_messages::{Options, Reply};
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::Script;
use dynamo_types::{Profile, RequestId};

use crate::steps::{SETTLED, stored};

const KEY: &str = "cart";

#[test]
fn gets_of_equal_replicas_write_nothing() {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    script.write(hosts[0], KEY, "milk", &[]);
    script.wait(Duration::from_secs(1));
    let before = script.object_rows_written();
    assert!(before >= 3, "all replicas have it");
    for host in hosts {
        for r in 1..=3 {
            script.get(host, KEY, Some(r));
        }
    }
    script.wait(Duration::from_secs(2));
    assert_eq!(script.object_rows_written(), before);
}

#[test]
fn blind_and_stale_puts_make_siblings_until_a_put_merges_them() {
    let mut script = Script::new(4);
    let hosts = script.replicas_first(KEY);
    let first = script.write(hosts[0], KEY, "a", &[]);
    script.write(hosts[1], KEY, "b", &[&first]);
    assert_eq!(script.read(hosts[3], KEY).values, ["b"]);
    script.write(hosts[2], KEY, "blind", &[]);
    assert_eq!(script.read(hosts[3], KEY).values, ["b", "blind"]);
    script.write(hosts[0], KEY, "stale", &[&first]);
    let all = script.read(hosts[3], KEY);
    assert_eq!(all.values, ["b", "blind", "stale"]);
    script.write(hosts[3], KEY, "merged", &[&all.context]);
    assert_eq!(script.read(hosts[1], KEY).values, ["merged"]);
}

#[test]
fn a_delete_with_the_context_of_an_empty_reply_deletes_nothing() {
    let mut script = Script::new(3);
    let hosts = script.replicas_first(KEY);
    let nothing = script.read(hosts[0], KEY);
    assert!(nothing.values.is_empty());
    script.write(hosts[0], KEY, "unseen", &[]);
    let delete = script.mutate(hosts[1], KEY, None, &[&nothing.context], Options::default());
    stored(&delete);
    assert_eq!(script.read(hosts[2], KEY).values, ["unseen"]);
}

#[test]
fn a_delete_without_context_deletes_what_is_there() {
    let mut script = Script::new(4);
    let hosts = script.replicas_first(KEY);
    script.write(hosts[0], KEY, "a", &[]);
    script.write(hosts[1], KEY, "b", &[]);
    script.delete(hosts[3], KEY, &[]);
    assert!(script.read(hosts[2], KEY).values.is_empty());
}

#[test]
fn a_get_fails_while_all_replicas_are_paused() {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    script.write(hosts[3], KEY, "milk", &[]);
    for host in &hosts[..3] {
        script.pause(*host);
    }
    for patience in [Duration::ZERO, Duration::from_secs(10)] {
        script.wait(patience);
        let reply = script.get(hosts[3], KEY, None);
        assert!(matches!(reply, Reply::Failed(_)), "no replica could answer: {reply:?}");
    }
}

/// Lets time pass, and fails if any node considers a running node down.
fn watch(script: &mut Script, paused: HostIndex, seconds: u32) {
    let step = Duration::from_millis(50);
    for _ in 0..seconds * 20 {
        script.wait(step);
        for observer in script.hosts() {
            for subject in script.hosts().into_iter().filter(|subject| *subject != paused) {
                let liveness = script.liveness(observer, subject);
                assert_ne!(liveness, Liveness::Down, "{observer} of {subject}");
            }
        }
    }
}

#[test]
fn a_paused_node_gets_no_other_node_judged_down() {
    let mut script = Script::new(5);
    let hosts = script.hosts();
    let paused = hosts[2];
    script.wait(Duration::from_secs(5));
    let all_up = |script: &Script| {
        let pairs = hosts.iter().flat_map(|a| hosts.iter().map(move |b| (*a, *b)));
        pairs.into_iter().all(|(a, b)| script.liveness(a, b) == Liveness::Up)
    };
    assert!(all_up(&script));
    script.pause(paused);
    watch(&mut script, paused, 60);
    for observer in hosts.iter().filter(|observer| **observer != paused) {
        assert_eq!(script.liveness(*observer, paused), Liveness::Down, "{observer}");
    }
    script.resume(paused);
    watch(&mut script, paused, 5);
    assert!(all_up(&script), "the paused one is up again, and so are those it missed");
    watch(&mut script, paused, 30);
    assert!(all_up(&script));
}

#[test]
fn a_put_that_is_forwarded_past_a_paused_replica_makes_one_version() {
    for silent in 0..3 {
        let mut script = Script::new(5);
        let hosts = script.replicas_first(KEY);
        // The paused replica may get the put first. The forwarding node then tries the next one,
        // and the paused replica later wakes up to an old request.
        script.pause(hosts[silent]);
        script.write(hosts[3], KEY, "milk", &[]);
        script.resume(hosts[silent]);
        script.wait(Duration::from_secs(2));
        assert_eq!(script.read(hosts[4], KEY).values, ["milk"]);
    }
}

#[test]
fn a_retry_after_its_version_was_deleted_does_not_bring_it_back() {
    let mut script = Script::new(4);
    let hosts = script.replicas_first(KEY);
    script.write(hosts[0], KEY, "milk", &[]);
    let request = script.last_request();
    let seen = script.read(hosts[3], KEY);
    script.delete(hosts[2], KEY, &[&seen.context]);
    stored(&script.retry(hosts[1], KEY, "milk", &[], request));
    assert!(script.read(hosts[3], KEY).values.is_empty());
}

/// The first coordinator dies. The next one has to ask which replicas know the put, before any node
/// has noticed that a replica is dead.
#[test]
fn a_retry_of_all_copies_succeeds_though_a_replica_has_just_died() {
    let mut script = Script::new(4);
    script.set_profile(Profile::ReadEngine);
    let hosts = script.replicas_first(KEY);
    script.pause(hosts[2]);
    for (at, number) in hosts[..2].iter().chain(&hosts[3..]).zip(1_000..) {
        stored(&script.retry(*at, KEY, "milk", &[], RequestId(number)));
    }
}

/// One replica is known to be down, and another one has just died without any node noticing.
#[test]
fn a_retry_succeeds_though_two_of_five_nodes_are_gone() {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    script.pause(hosts[1]);
    script.wait(SETTLED);
    script.pause(hosts[2]);
    for (at, number) in [hosts[0], hosts[3], hosts[4]].into_iter().zip(1_000..) {
        stored(&script.retry(at, KEY, "milk", &[], RequestId(number)));
    }
}

/// Both replicas that know the put and its delete stall for longer than a coordinator waits for
/// late answers. The third replica and the fallbacks have missed both writes.
#[test]
fn a_retry_is_not_minted_again_while_the_replicas_that_know_it_stall() {
    let mut script = Script::without_anti_entropy(5);
    let hosts = script.replicas_first(KEY);
    let (know, missed) = hosts.split_at(2);
    script.split(know, true);
    script.wait(SETTLED);
    script.write(know[0], KEY, "milk", &[]);
    let (request, seen) = (script.last_request(), script.read(know[0], KEY));
    script.delete(know[0], KEY, &[&seen.context]);
    script.split(know, false);
    script.wait(SETTLED);
    for host in know {
        script.pause(*host);
    }
    let reply = script.retry(missed[0], KEY, "milk", &[], request);
    assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
    for host in know {
        script.resume(*host);
    }
    script.wait(SETTLED);
    assert_eq!(script.read(know[0], KEY).values, [""; 0]);
}

#[test]
fn acknowledged_writes_survive_a_power_cut_of_all_nodes() {
    let mut script = Script::new(4);
    let hosts = script.replicas_first(KEY);
    let keys: Vec<String> = (0..20).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        script.write(hosts[0], key, key, &[]);
    }
    script.power_cut();
    script.wait(Duration::from_secs(10));
    for key in &keys {
        assert_eq!(script.read(hosts[1], key).values, [key.as_str()]);
    }
}

#[test]
fn a_coordinator_that_lost_its_own_put_does_not_cover_it() {
    let mut script = Script::new(3);
    let hosts = script.replicas_first(KEY);
    let first = script.write(hosts[0], KEY, "first", &[]);
    script.write(hosts[0], KEY, "second", &[]);
    // The two other replicas keep their copies. The coordinator restarts and gets an old context.
    script.crash(hosts[0], Crash::Power);
    script.wait(Duration::from_secs(10));
    script.write(hosts[0], KEY, "third", &[&first]);
    assert_eq!(script.read(hosts[1], KEY).values, ["second", "third"]);
}

/// Keys with the same replicas as the first one.
fn keys_of_one_set(script: &Script, count: usize) -> Vec<String> {
    let set = script.replicas_first("key-0")[..3].to_vec();
    let all = (0..).map(|number| format!("key-{number}"));
    all.filter(|key| script.replicas_first(key)[..3] == set).take(count).collect()
}

/// A strict get that needs two of the key's own replicas.
fn strict_get(script: &mut Script, at: HostIndex, key: &str) -> Reply {
    script.get_with(at, key, Options { r: Some(2), strict: true, ..Options::default() })
}

/// A node with an empty disk does not answer for what it should have, and does not report it as
/// missing either.
#[test]
fn an_empty_disk_counts_for_no_quorum_until_it_is_filled() {
    let mut script = Script::new(5);
    let keys = keys_of_one_set(&script, 20);
    let hosts = script.replicas_first(&keys[0]);
    for key in &keys {
        script.write(hosts[0], key, key, &[]);
    }
    script.lose_disk(hosts[0]);
    // Another replica is unreachable, so the node cannot tell whether its copy is complete.
    script.isolate(hosts[1], true);
    script.wait(Duration::from_secs(10));
    assert!(script.incomplete_partitions(hosts[0]) > 0);
    for key in &keys {
        for at in [hosts[0], hosts[2], hosts[3]] {
            let reply = strict_get(&mut script, at, key);
            assert!(matches!(reply, Reply::Failed(_)), "an empty copy was counted: {reply:?}");
        }
        let alone = script.get(hosts[0], key, Some(1));
        let is_right = matches!(&alone, Reply::Object(object) if object.siblings.len() == 1);
        assert!(is_right || matches!(alone, Reply::Failed(_)), "{alone:?}");
    }
    script.isolate(hosts[1], false);
    script.wait(Duration::from_secs(10));
    for key in &keys {
        assert_eq!(script.read(hosts[0], key).values, [key.as_str()]);
    }
    // Once all others are reachable, they fill the node's copy, and it counts again.
    assert_eq!(script.incomplete_partitions(hosts[0]), 0);
    assert!(keys.iter().all(|key| script.has_row(hosts[0], key)));
}

/// The same, but nothing on the node says that it ever ran. The other replicas tell it.
#[test]
fn a_wiped_node_learns_of_its_loss_from_the_other_replicas() {
    let mut script = Script::new(5);
    let keys = keys_of_one_set(&script, 20);
    let hosts = script.replicas_first(&keys[0]);
    for key in &keys {
        script.write(hosts[0], key, key, &[]);
    }
    // Wait until the others have the reports of the node's clock.
    script.wait(Duration::from_secs(30));
    script.lose_disk_unnoticed(hosts[0]);
    script.wait(Duration::from_secs(10));
    assert!(script.counters(hosts[0]).rollbacks_noticed > 0, "nobody told it");
    script.wait(Duration::from_secs(60));
    assert_eq!(script.incomplete_partitions(hosts[0]), 0);
    for key in &keys {
        assert!(script.has_row(hosts[0], key), "{key} was not brought back");
        let reply = script.get(hosts[0], key, Some(1));
        assert!(matches!(&reply, Reply::Object(object) if object.siblings.len() == 1), "{reply:?}");
    }
}

/// A node with a slow disk comes back while all others keep many hints for it. Meanwhile it still
/// serves clients in time.
#[test]
fn a_returning_node_serves_clients_while_it_takes_many_hints() {
    let mut script = Script::without_anti_entropy(7);
    let keys = keys_of_one_set(&script, 400);
    let hosts = script.replicas_first(&keys[0]);
    let target = hosts[0];
    script.isolate(target, true);
    script.wait(Duration::from_secs(15));
    let value = "v".repeat(4_000);
    let all = Options { w: Some(3), ..Options::default() };
    for (number, key) in keys.iter().enumerate() {
        let at = hosts[1 + number % 6];
        stored(&script.mutate(at, key, Some(&value), &[], all));
    }
    let kept = |script: &Script| hosts.iter().map(|host| script.hints(*host)).sum::<usize>();
    assert!(kept(&script) >= keys.len(), "{} hints", kept(&script));

    // A sync takes a tenth of a second, and at most 16 stores share one.
    script.slow_disk(target, 200);
    script.isolate(target, false);
    let strict = Options { strict: true, ..all };
    let begun = |script: &Script| keys.iter().any(|key| script.has_row(target, key));
    assert!(script.wait_for(Duration::from_secs(5), Duration::from_millis(10), begun));
    // Other nodes may connect to the target before the node that serves the clients does.
    for _ in 0..500 {
        let reply = script.mutate(hosts[1], &keys[0], Some("w"), &[], strict);
        if matches!(reply, Reply::Stored { .. }) {
            break;
        }
        script.wait(Duration::from_millis(10));
    }
    let mut during = 0;
    for (number, key) in keys.iter().enumerate().take(200) {
        during += u32::from(kept(&script) > 0);
        let reply = script.mutate(hosts[1], key, Some("w"), &[], strict);
        assert!(matches!(reply, Reply::Stored { .. }), "put {number}: {reply:?}");
    }
    assert!(during > 20, "only {during} puts were made during the handoff");
    script.wait(Duration::from_secs(60));
    assert_eq!(kept(&script), 0);
    for key in &keys {
        assert!(script.has_row(target, key));
    }
}

/// A node comes back with an empty disk. The others fill it, and it does not count until then.
#[test]
fn a_wiped_node_is_refilled_by_anti_entropy_alone() {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    let keys: Vec<String> = (0..50).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        script.write(hosts[0], key, key, &[]);
    }
    script.lose_disk(hosts[0]);
    script.wait(Duration::from_secs(60));
    for key in &keys {
        if script.replicas_first(key)[..3].contains(&hosts[0]) {
            assert!(script.has_row(hosts[0], key), "{key} was not brought back");
        }
        assert_eq!(script.read(hosts[0], key).values, [key.as_str()]);
    }
}

/// A tombstone stays as long as one replica may lack it, and goes when all have reported that they
/// have it. The value does not come back.
#[test]
fn tombstones_go_when_every_replica_has_them_and_not_before() {
    let mut script = Script::new(3);
    let hosts = script.replicas_first(KEY);
    let put = script.write(hosts[0], KEY, "milk", &[]);
    script.isolate(hosts[2], true);
    script.wait(Duration::from_secs(8));
    let options = Options::default();
    stored(&script.mutate(hosts[0], KEY, None, &[&put], options));
    script.wait(Duration::from_secs(120));
    assert!(script.has_row(hosts[0], KEY), "one replica has not seen the delete");
    script.isolate(hosts[2], false);
    script.wait(Duration::from_secs(120));
    for host in &hosts {
        assert!(!script.has_row(*host, KEY), "{host} still holds the tombstone");
        assert!(script.read(*host, KEY).values.is_empty());
    }
}
