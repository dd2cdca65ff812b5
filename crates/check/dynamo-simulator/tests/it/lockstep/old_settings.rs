//! A node has missed a change of settings that shapes versions: no put is acknowledged under the old
//! ones (history 28).

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Mutation, Reply, Request};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::Script;
use dynamo_types::{BucketSettings, Durability, Format, Profile, Reconciliation};

use super::{DAY, HOUR, MINUTE, SECOND, bucket, is_stored, is_unknown, node, settings_of};

fn plain() -> BucketSettings {
    settings_of(Profile::BusinessLogic)
}

/// Changes the settings from `old` to `new`. The `stale` node hears only of the old ones.
fn change_behind(script: &mut Script, stale: HostIndex, old: BucketSettings, new: BucketSettings) {
    script.set_bucket(old);
    let mut others = script.hosts();
    others.retain(|other| *other != stale);
    script.faults().silent_links.extend(others.iter().map(|other| (*other, stale)));
    script.request(others[0], Request::PutBucket { bucket: bucket(), settings: new });
    script.faults().silent_links.clear();
}

#[test]
fn history_28_no_attempt_is_acknowledged_with_an_old_expiry() {
    let lifetimes = [None, Some(MINUTE), Some(DAY)];
    for (old, new) in lifetimes.into_iter().flat_map(|old| lifetimes.map(|new| (old, new))) {
        let mut script = Script::lockstep(3, 3);
        let [old, new] = [old, new].map(|expiry| BucketSettings { expiry, ..plain() });
        change_behind(&mut script, node(1), old, new);
        let is_right = if old == new { is_stored } else { is_unknown };
        let put = script.mutation("k", Some("v"), &[]);
        assert!(is_right(&script.request(node(1), Request::Mutate(put.clone()))));
        script.wait(MINUTE / 2);
        let retry = script.request(node(2), Request::Mutate(Mutation { retry: true, ..put }));
        assert!(is_right(&retry), "from {old:?} to {new:?}: {retry:?}");
        assert!(is_stored(&script.put(node(1), "next", "v", &[])));
    }
}

#[test]
fn a_delete_does_not_depend_on_the_expiry() {
    let mut script = Script::lockstep(3, 3);
    let context = script.write(node(1), "k", "v", &[]);
    change_behind(&mut script, node(1), BucketSettings { expiry: Some(HOUR), ..plain() }, plain());
    script.delete(node(1), "k", &[&context]);
}

#[test]
fn history_28_a_put_that_let_the_last_write_win_is_not_acknowledged_in_a_bucket_of_siblings() {
    let last_wins = BucketSettings { reconciliation: Reconciliation::LastWriteWins, ..plain() };
    for (old, new, is_acknowledged) in [(last_wins, plain(), false), (plain(), last_wins, true)] {
        let mut script = Script::lockstep(3, 3);
        change_behind(&mut script, node(1), old, new);
        assert_eq!(is_stored(&script.put(node(1), "k", "v", &[])), is_acknowledged);
    }
}

#[test]
fn history_28_a_buffered_put_is_synced_once_its_coordinator_learns_better() {
    let mut script = Script::lockstep(3, 3);
    let buffered = BucketSettings { durability: Durability::Buffered, ..plain() };
    change_behind(&mut script, node(1), buffered, plain());
    let Reply::Stored { receipt, .. } = script.put(node(1), "k", "v", &[]) else { panic!() };
    assert!(receipt.synced == receipt.copies && receipt.copies >= 2, "{receipt:?}");
    assert_eq!(script.record(node(1), "k").siblings().len(), 1);
}

/// With N = 1, no answer of another holder could tell the coordinator.
#[test]
fn history_28_a_forwarded_put_brings_the_settings_of_its_entry_node() {
    for programs in [Programs::New, Programs::Old(Format(3))] {
        let mut script = Script::lockstep_with(3, 1, |options| options.programs = programs);
        let (replicas, others) = script.replicas_of("k");
        let new = BucketSettings { r: 1, w: 1, ..plain() };
        change_behind(&mut script, replicas[0], BucketSettings { expiry: Some(HOUR), ..new }, new);
        script.write(others[0], "k", "v", &[]);
        assert_eq!(script.record(replicas[0], "k").siblings()[0].expires_at, None);
    }
}

/// Two fallbacks start with empty disks, and meet each other before any other node. Together they
/// would make the default w.
#[test]
pub(crate) fn seed_5618_two_empty_disks_acknowledge_no_put_with_the_default_quorum() {
    let mut script = Script::lockstep(5, 3);
    script.set_bucket(BucketSettings { w: 3, ..plain() });
    let (_, fallbacks) = script.replicas_of("k");
    script.split(&fallbacks, true);
    script.lose_disks(&fallbacks);
    script.wait(SECOND / 10);
    let asked = script.ask_put(fallbacks[0], "k", Some("v"), &[]);
    script.wait(SECOND / 2);
    script.split(&fallbacks, false);
    let reply = script.answer(asked);
    assert!(
        matches!(reply, Some(Reply::Stored { receipt, .. }) if receipt.copies == 3),
        "{reply:?}"
    );
}
