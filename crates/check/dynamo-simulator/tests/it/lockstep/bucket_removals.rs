//! The removal of a bucket's settings (history 60).

use dynamo_checker::history::HostIndex;
use dynamo_membership::{BucketRow, BucketTable};
use dynamo_messages::{Invalid, PeerMessage, Reply, Request};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::Script;
use dynamo_types::{Bucket, Format, Profile};

use super::{SECOND, bucket, has_settings, is_invalid, node, set, settings_of};

fn remove(script: &mut Script, at: HostIndex, bucket: Bucket) -> Reply {
    script.request(at, Request::RemoveBucket { bucket })
}

fn has_defaults(reply: &Reply) -> bool {
    let defaults = settings_of(Profile::BusinessLogic);
    matches!(reply, Reply::Bucket { settings, version: 0, .. } if *settings == defaults)
}

fn no_node_has_settings(script: &mut Script) {
    for at in script.hosts() {
        assert_eq!(script.request(at, Request::ListBuckets), Reply::Buckets(Vec::new()), "{at}");
        assert!(has_defaults(&script.request(at, Request::GetBucket { bucket: bucket() })));
    }
}

/// Node 3 is away, and holds settings that the other two have removed.
fn removed_without_node_3() -> Script {
    let mut script = Script::lockstep(3, 3);
    script.request(node(1), set(Profile::Timestamp));
    script.isolate(node(3), true);
    assert!(has_defaults(&remove(&mut script, node(1), bucket())));
    script
}

#[test]
fn history_60_removed_settings_do_not_return_and_can_be_set_again() {
    let mut script = removed_without_node_3();
    for at in script.hosts() {
        script.restart(at);
    }
    script.isolate(node(3), false);
    script.wait(3 * SECOND);
    no_node_has_settings(&mut script);
    script.write(node(1), "k", "one", &[]);
    script.write(node(2), "k", "two", &[]);
    assert_eq!(script.read(node(3), "k").values, ["one", "two"]);
    script.request(node(3), set(Profile::Timestamp));
    assert_eq!(script.read(node(1), "k").values, ["two"]);
}

#[test]
fn history_60_a_removal_is_forgotten_only_after_every_member_has_it() {
    let mut script = removed_without_node_3();
    // Thousands of later removals, which arrive together to save time.
    let mut table = script.node(node(1)).buckets().clone();
    let mut removal = |number: usize| {
        let bucket = Bucket::new(format!("b{number}")).unwrap();
        let row: BucketRow = table.remove(&bucket).unwrap();
        (bucket, row.encode())
    };
    let entries = (0..BucketTable::REMOVALS_MAX * 2 / 5).map(&mut removal).collect();
    script.receive(node(1), node(2), PeerMessage::Buckets { acknowledge: None, entries });
    let other = || Bucket::new("other").unwrap();
    script.wait(5 * SECOND);
    assert!(has_defaults(&remove(&mut script, node(1), other())));
    assert_eq!(script.node(node(1)).buckets().forgotten_up_to(), 0);
    script.isolate(node(3), false);
    script.wait(15 * SECOND);
    assert!(has_defaults(&remove(&mut script, node(1), other())));
    script.restart(node(2));
    script.wait(3 * SECOND);
    no_node_has_settings(&mut script);
    for at in script.hosts() {
        assert!(!has_settings(&script, at, &bucket()), "{at} keeps the row of the removal");
        assert_eq!(script.node(at).buckets(), script.node(node(1)).buckets());
    }
}

#[test]
fn history_62_a_change_at_a_node_that_missed_others_still_takes_effect() {
    let removal = || Request::RemoveBucket { bucket: bucket() };
    let (timestamp, engine) = (|| set(Profile::Timestamp), || set(Profile::ReadEngine));
    for (missed, last, expected) in [
        ([engine(), removal()], timestamp(), Profile::Timestamp),
        ([engine(), engine()], timestamp(), Profile::Timestamp),
        ([engine(), engine()], removal(), Profile::BusinessLogic),
    ] {
        let mut script = Script::lockstep(3, 3);
        script.faults().silent_links.insert((node(1), node(3)));
        for change in missed {
            script.request(node(1), change);
        }
        script.faults().silent_links.clear();
        assert!(matches!(script.request(node(3), last), Reply::Bucket { .. }));
        for at in script.hosts() {
            assert_eq!(script.node(at).buckets().get(&bucket()).settings.profile, expected, "{at}");
        }
    }
}

#[test]
fn answers_count_although_they_name_a_removal_that_the_coordinator_has_forgotten() {
    let mut script = Script::lockstep(3, 3);
    remove(&mut script, node(1), bucket());
    script.receive(node(1), node(2), PeerMessage::RemovalsForgotten { up_to: 1 });
    let version = |at| script.node(at).buckets().get(&bucket()).version;
    assert_eq!([node(1), node(2), node(3)].map(version), [0, 1, 1]);
    script.write(node(1), "k", "v", &[]);
    assert_eq!(script.read(node(1), "k").values, ["v"]);
}

#[test]
fn an_older_format_keeps_its_settings() {
    let mut script =
        Script::lockstep_with(3, 3, |options| options.programs = Programs::Old(Format(2)));
    assert!(has_defaults(&remove(&mut script, node(1), bucket())), "there is nothing to remove");
    script.request(node(1), set(Profile::Timestamp));
    assert!(is_invalid(&remove(&mut script, node(1), bucket()), Invalid::Unsupported));
}
