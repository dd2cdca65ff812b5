//! Feeds of changed keys (protocol rule 18): what a follower hears, and when it must begin anew.

use core::time::Duration;
use std::collections::BTreeSet;

use dynamo_checker::history::HostIndex;
use dynamo_membership::WantedLayout;
use dynamo_messages::feed::{FeedPage, FeedRefusal, FeedRequest, FeedSetting};
use dynamo_messages::{Failure, PeerMessage, Reply, Request, RequestExtras};
use dynamo_protocol::{Column, StoreWrite, rows};
use dynamo_ring::ReplicaSet;
use dynamo_simulator::disk::Crash;
use dynamo_simulator::options::Programs;
use dynamo_simulator::reverts;
use dynamo_simulator::script::{self, Asked, Script, Traffic};
use dynamo_types::{Bucket, Format, Key, PartitionCount, Profile, Retention};

use super::listings::{
    LATENCY_MAX, reply_within, silence, with_each_silent_node, with_remote_node,
};
use super::{DAY, MINUTE, SECOND, bucket, is_stored, leave, node, put_with_w, set, with_spares};
use crate::steps::{AT_REST, committed, keys, milliseconds, put_all};

/// Sends a request, and lets time pass until its answer.
fn await_reply(script: &mut Script, at: HostIndex, request: Request) -> Reply {
    let asked = script.ask(at, request);
    script.wait_for(3 * SECOND, milliseconds(10), |script| script.answer(asked).is_some());
    script.answer(asked).expect("every request is answered").clone()
}

pub(super) fn keep_changes_of(script: &mut Script, bucket: Bucket, time: Option<Duration>) {
    let settings = script.node(node(1)).buckets().get(&bucket).settings;
    let mut extras = RequestExtras::default();
    extras.feed = Some(FeedSetting::new(time.map(|time| Retention::new(time).unwrap())));
    let reply = await_reply(script, node(1), Request::PutBucket { bucket, settings }.with(extras));
    assert!(matches!(reply.plain(), Reply::Bucket { .. }), "{reply:?}");
}

#[derive(Clone)]
struct Follower(FeedRequest);

impl Follower {
    /// Turns the feed on, and takes a cursor.
    fn of(script: &mut Script, bucket: Bucket, retention: Duration) -> Self {
        keep_changes_of(script, bucket.clone(), Some(retention));
        let mut follower = Self(FeedRequest::new(bucket, None));
        assert_eq!(follower.read(script, node(1)), (named([]), 0));
        follower
    }

    fn new(script: &mut Script) -> Self {
        Self::of(script, bucket(), DAY)
    }

    fn page(&mut self, script: &mut Script, at: HostIndex) -> Result<FeedPage, Box<Reply>> {
        match await_reply(script, at, Request::Changes(self.0.clone())) {
            Reply::Changes(page) => {
                self.0.cursor = Some(page.cursor.clone());
                Ok(page)
            }
            other => Err(Box::new(other)),
        }
    }

    /// The keys up to the end of all logs, and `missing` of the last page.
    fn read(&mut self, script: &mut Script, at: HostIndex) -> (BTreeSet<String>, u32) {
        let mut keys = BTreeSet::new();
        loop {
            let page = self.page(script, at).unwrap();
            keys.extend(
                page.keys.iter().map(|key| String::from_utf8(key.as_bytes().to_vec()).unwrap()),
            );
            if !page.more {
                return (keys, page.missing);
            }
        }
    }

    fn refusal(&mut self, script: &mut Script) -> FeedRefusal {
        match self.page(script, node(1)).map_err(|reply| *reply) {
            Err(Reply::ChangesRefused { reason, .. }) => reason,
            other => panic!("not refused: {other:?}"),
        }
    }

    /// Reads on until no loss counts any more. Returns the keys.
    fn forgive(&mut self, script: &mut Script, at: HostIndex) -> BTreeSet<String> {
        script.wait(MINUTE);
        let pages = [(); 3].map(|()| self.read(script, at));
        assert_eq!(pages[2].1, 0);
        pages.into_iter().flat_map(|(keys, _)| keys).collect()
    }
}

fn named<const N: usize>(keys: [&str; N]) -> BTreeSet<String> {
    keys.map(String::from).into()
}

fn log_rows(script: &Script, host: HostIndex) -> Vec<bytes::Bytes> {
    let keys = script.disk(host).rows(Column::Meta).map(|(key, _)| key.clone());
    keys.filter(|key| key[0] == rows::LOG_ENTRIES).collect()
}

fn wipe(script: &mut Script, host: HostIndex) {
    script.lose_disks(&[host]);
    script.wait(10 * SECOND);
    script.await_rest(AT_REST);
}

#[test]
fn any_node_continues_and_a_delete_is_named_after_its_collection() {
    let mut script = Script::lockstep(3, 3);
    let context = script.write(node(1), "old", "value", &[]);
    let mut follower = Follower::new(&mut script);
    script.write(node(2), "new", "value", &[]);
    script.delete(node(3), "old", &[&context]);
    script.wait(2 * MINUTE);
    assert!(script.holders("old").is_empty());
    script.restart(node(1));
    follower.0.limit = 1;
    assert_eq!(follower.read(&mut script, node(2)), (named(["new", "old"]), 0));
    assert_eq!(follower.read(&mut script, node(3)), (named([]), 0));
}

#[test]
fn a_bucket_without_a_feed_logs_nothing() {
    let mut script = Script::lockstep(3, 3);
    keep_changes_of(&mut script, Bucket::new("other").unwrap(), Some(DAY));
    script.write(node(1), "k", "value", &[]);
    assert_eq!(Follower(FeedRequest::new(bucket(), None)).refusal(&mut script), FeedRefusal::Off);
    for host in script.hosts() {
        assert_eq!(
            (log_rows(&script, host).len(), script.counters(host).feed_entries_logged),
            (0, 0)
        );
    }
}

#[test]
fn a_key_is_named_again_when_a_majority_gets_it() {
    let mut script = Script::lockstep(3, 3);
    let mut follower = Follower::new(&mut script);
    script.isolate(node(1), true);
    assert!(is_stored(&put_with_w(&mut script, node(1), "k", "value", 1)));
    assert_eq!(follower.read(&mut script, node(1)), (named(["k"]), 2));
    script.isolate(node(1), false);
    script.wait(MINUTE);
    assert_eq!(follower.read(&mut script, node(2)), (named(["k"]), 0));
}

#[test]
fn a_waiting_follower_hears_of_its_key_within_a_tick() {
    let mut script = Script::lockstep(4, 3);
    let (replicas, others) = script.replicas_of("mine");
    let Follower(mut request) = Follower::new(&mut script);
    (request.wait_ms, request.filter.key) = (20_000, Some(Key::new("mine").unwrap()));
    let asked = script.ask(others[0], Request::Changes(request.clone()));
    script.write(node(1), "other", "value", &[]);
    script.wait(5 * SECOND);
    assert_eq!(script.answer(asked), None);
    script.write(replicas[0], "mine", "value", &[]);
    script.wait(milliseconds(50));
    let Some(Reply::Changes(page)) = script.answer(asked).cloned() else { panic!("no page") };
    assert_eq!(page.keys, [Key::new("mine").unwrap()]);
    request.cursor = Some(page.cursor);
    let asked = script.ask(others[0], Request::Changes(request));
    script.wait(milliseconds(20_050));
    assert!(matches!(script.answer(asked), Some(Reply::Changes(page)) if page.keys.is_empty()));
}

#[test]
fn further_waits_are_refused_and_other_requests_are_not() {
    let mut script = Script::lockstep_with(3, 3, |options| options.requests_max = 1000);
    let mut follower = Follower::new(&mut script);
    let mut request = follower.0.clone();
    request.wait_ms = 10_000;
    let asked =
        Vec::from_iter((0..=256).map(|_| script.ask(node(1), Request::Changes(request.clone()))));
    assert!(matches!(script.answer(asked[256]), Some(Reply::Failed(Failure::Overloaded { .. }))));
    assert_eq!(follower.read(&mut script, node(1)), (named([]), 0));
    script.write(node(2), "k", "value", &[]);
    script.wait(milliseconds(50));
    let has_key =
        |asked| matches!(script.answer(asked), Some(Reply::Changes(page)) if page.keys.len() == 1);
    assert!(asked[..256].iter().copied().all(has_key));
}

#[test]
fn a_join_a_leave_and_lost_disks_in_turn_replay_nothing() {
    let mut script = with_spares(1);
    put_all(&mut script, &[node(1)], &keys("cold", 40));
    let mut follower = Follower::new(&mut script);
    committed(&script.change(node(1), &[script::join(node(4))]));
    script.write(node(1), "joined", "value", &[]);
    script.await_rest(AT_REST);
    assert_eq!(follower.read(&mut script, node(4)), (named(["joined"]), 0));
    for (host, key) in [(node(2), "first"), (node(3), "second")] {
        script.write(node(1), key, "value", &[]);
        wipe(&mut script, host);
        assert_eq!(follower.read(&mut script, node(1)), (named([key]), 1));
        assert_eq!(follower.forgive(&mut script, node(1)), named([]));
    }
    leave(&mut script, node(2));
    script.wait(2 * MINUTE);
    assert_eq!(follower.forgive(&mut script, node(1)), named([]));
}

#[test]
fn a_cursor_forgets_a_lost_disk_as_soon_as_no_node_reports_unverified_feeds() {
    let mut script = Script::lockstep(3, 3);
    let mut follower = Follower::new(&mut script);
    for lost in [node(2), node(3)] {
        script.lose_disks(&[lost]);
        let is_refilled = |script: &Script| script.runs(lost) && script.node(lost).has_caught_up();
        assert!(script.wait_for(AT_REST, milliseconds(100), is_refilled));
        let is_verified =
            |script: &Script| (1..=3).all(|it| !script.node(node(it)).has_unverified_feeds());
        assert!(script.wait_for(MINUTE, milliseconds(100), is_verified));
        let pages = [(); 3].map(|()| follower.read(&mut script, node(1)));
        assert_eq!((pages[0].1, pages[2].1), (1, 0));
    }
}

#[test]
pub(crate) fn two_lost_logs_end_a_cursor_that_has_not_caught_up_between_them() {
    let mut script = Script::lockstep(3, 3);
    let mut follower = Follower::new(&mut script);
    script.back_up(node(2));
    script.write(node(1), "k", "value", &[]);
    script.wait(MINUTE);
    script.restore(node(2));
    script.await_rest(AT_REST);
    assert_eq!(follower.clone().read(&mut script, node(1)), (named(["k"]), 1));
    wipe(&mut script, node(3));
    assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost);
}

#[test]
pub(crate) fn a_damaged_row_counts_as_a_loss_until_the_copies_are_compared() {
    let mut script = Script::lockstep(3, 3);
    let mut follower = Follower::new(&mut script);
    script.write(node(1), "k", "value", &[]);
    let row = log_rows(&script, node(2)).remove(0);
    assert!(script.damage_row(node(2), Column::Meta, row));
    assert_eq!(follower.read(&mut script, node(1)), (named(["k"]), 1));
    for _ in 0..3 {
        assert_eq!(follower.read(&mut script, node(1)), (named([]), 1));
    }
    assert_eq!(follower.forgive(&mut script, node(1)), named([]));
}

#[test]
fn a_power_cut_that_reuses_numbers_hides_no_later_entry() {
    let mut script = Script::lockstep(1, 1);
    script.buffer_writes();
    let mut follower = Follower::new(&mut script);
    put_all(&mut script, &[node(1)], &keys("unsynced", 5));
    assert_eq!(follower.read(&mut script, node(1)).0.len(), 5);
    script.power_cut();
    script.wait(10 * SECOND);
    script.write(node(1), "later", "value", &[]);
    assert_eq!(follower.read(&mut script, node(1)), (named(["later"]), 0));
}

#[test]
fn old_entries_go_and_only_a_cursor_that_has_not_read_them_is_lost() {
    let mut script = Script::lockstep(3, 3);
    let mut behind = Follower::of(&mut script, bucket(), 10 * SECOND);
    script.write(node(1), "k", "value", &[]);
    script.wait(9 * SECOND);
    let mut current = behind.clone();
    assert_eq!(current.read(&mut script, node(1)), (named(["k"]), 0));
    script.restart(node(2));
    script.wait(MINUTE);
    assert!(script.hosts().iter().all(|host| log_rows(&script, *host).is_empty()));
    assert_eq!(current.read(&mut script, node(1)), (named([]), 0));
    assert_eq!(behind.refusal(&mut script), FeedRefusal::Lost);
}

#[test]
fn a_feed_outlasts_other_settings_but_no_pause_and_no_other_reconciliation() {
    let mut script = Script::lockstep(3, 3);
    let mut follower = Follower::new(&mut script);
    script.request(node(2), set(Profile::ReadEngine));
    script.write(node(1), "k", "value", &[]);
    assert_eq!(follower.read(&mut script, node(3)), (named(["k"]), 0));
    script.request(node(2), set(Profile::Timestamp));
    assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost);
    let mut follower = Follower::new(&mut script);
    script.write(node(1), "k", "value", &[]);
    keep_changes_of(&mut script, bucket(), None);
    assert_eq!(follower.refusal(&mut script), FeedRefusal::Off);
    let is_of_log =
        |key: &bytes::Bytes| [rows::LOG_END, rows::LOG_ENTRIES, rows::LOG_HEADER].contains(&key[0]);
    assert!(!script.disk(node(3)).rows(Column::Meta).any(|(key, _)| is_of_log(key)));
    keep_changes_of(&mut script, bucket(), Some(DAY));
    assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost);
}

/// The joining node copies the put without logging it, and the leaving one has never seen it.
#[test]
fn a_put_that_a_leaving_node_has_missed_is_logged_by_its_successor() {
    for refuses_at_first in [false, true] {
        let mut script = with_spares(1);
        let mut follower = Follower::new(&mut script);
        script.faults().refused_writes.insert(node(1), |write| {
            matches!(write, StoreWrite::Put { column: Column::Objects, .. })
        });
        script.write(node(2), "k", "value", &[]);
        if refuses_at_first {
            script.faults().refused_writes.insert(node(4), |write| {
                matches!(write, StoreWrite::Put { column: Column::Meta, key, .. } if key[0] == rows::LOG_ENTRIES)
            });
        }
        committed(&script.change(node(2), &[script::join(node(4)), script::leave(node(1))]));
        script.wait(20 * SECOND);
        script.faults().refused_writes.remove(&node(4));
        script.wait(2 * MINUTE);
        let counters = script.counters(node(4));
        assert!(counters.feed_entries_logged > 0 && counters.feed_logs_broken == 0);
        assert_eq!(follower.forgive(&mut script, node(2)), named(["k"]));
    }
}

#[test]
fn a_cursor_crosses_changes_of_n_and_counts_the_smallest_set_that_it_has_not_seen() {
    let mut script = Script::lockstep(3, 3);
    let mut asleep = Follower::new(&mut script);
    for (n, key) in [(1, "alone"), (3, "grown")] {
        committed(&script.resize(node(1), &[], n));
        script.await_rest(AT_REST);
        script.write(node(1), key, "value", &[]);
    }
    let mut awake = asleep.clone();
    assert_eq!(awake.forgive(&mut script, node(2)), named(["alone", "grown"]));
    wipe(&mut script, node(2));
    assert_eq!(awake.forgive(&mut script, node(2)), named([]));
    assert_eq!(asleep.refusal(&mut script), FeedRefusal::Lost);
}

#[test]
fn after_a_growth_from_one_node_a_lost_disk_ends_no_cursor() {
    let mut script = Script::lockstep(3, 1);
    let mut follower = Follower::new(&mut script);
    committed(&script.resize(node(1), &[], 3));
    script.await_rest(AT_REST);
    follower.forgive(&mut script, node(1));
    wipe(&mut script, node(3));
    assert_eq!(follower.read(&mut script, node(3)), (named([]), 1));
}

#[test]
fn no_page_is_whole_while_an_acknowledged_linearizable_write_is_unpublished() {
    let mut script = Script::lockstep(3, 3);
    let locks = Bucket::parse(":locks").unwrap();
    let mut follower = Follower::of(&mut script, locks.clone(), DAY);
    for host in script.hosts() {
        let others = script.hosts().into_iter().map(|other| (host, other, Traffic::Writes));
        let others = Vec::from_iter(others);
        script.faults().lost_messages.extend(others);
        script.faults().refused_writes.insert(
            host,
            |write| matches!(write, StoreWrite::Put { key, .. } if key.ends_with(b":locksk")),
        );
    }
    let mut put = script.mutation("k", Some("value"), &[]);
    put.name.bucket = locks;
    assert!(is_stored(await_reply(&mut script, node(1), Request::Mutate(put)).plain()));
    let (keys, missing) = follower.read(&mut script, node(1));
    assert!(keys.is_empty() && missing >= 2, "{keys:?}, {missing}");
    *script.faults() = Default::default();
    assert_eq!(follower.forgive(&mut script, node(1)), named(["k"]));
}

#[test]
fn a_cursor_of_later_settings_waits_for_gossip_and_is_lost_if_no_member_knows_them() {
    let [mut script, mut rebuilt] = [(); 2].map(|()| Script::lockstep(3, 3));
    keep_changes_of(&mut script, bucket(), Some(DAY));
    script.isolate(node(3), true);
    keep_changes_of(&mut script, bucket(), None);
    keep_changes_of(&mut script, bucket(), Some(DAY));
    let mut follower = Follower(FeedRequest::new(bucket(), None));
    assert_eq!(follower.read(&mut script, node(1)), (named([]), 1));
    let refused = follower.page(&mut script, node(3)).unwrap_err();
    assert!(matches!(*refused, Reply::Failed(Failure::Overloaded { .. })), "{refused:?}");
    keep_changes_of(&mut rebuilt, bucket(), Some(DAY));
    assert_eq!(follower.refusal(&mut rebuilt), FeedRefusal::Lost);
}

/// A successor logs no differences from an incomplete copy, so one more lost log could hide a change.
#[test]
fn a_joiner_that_leaves_before_its_copy_is_complete_breaks_its_log() {
    let mut script = Script::lockstep_with(5, 3, |options| {
        (options.founders, options.partitions) = (3, PartitionCount::new(1).unwrap());
    });
    let [first, second, replaced, joiner, successor] = [1, 2, 3, 4, 5].map(node);
    script.wait(3 * SECOND);
    let exchanges = [(joiner, second, Traffic::Exchanges), (second, joiner, Traffic::Exchanges)];
    script.faults().lost_messages.extend(exchanges);
    committed(&script.change(first, &[script::join(joiner), script::leave(replaced)]));
    script.wait(3 * SECOND);
    // The joining node reports all its exchanges, but the decision has to wait.
    let hosts = [first, second, replaced, joiner];
    let votes = hosts.map(|from| hosts.map(|to| (from, to, Traffic::Reconfigurations)));
    script.faults().lost_messages = votes.into_iter().flatten().collect();
    script.wait(MINUTE);
    // After a restart its copy is incomplete again, and the transfer is decided before any new exchange.
    script.faults().lost_messages = hosts.map(|to| (joiner, to, Traffic::Exchanges)).into();
    script.restart(joiner);
    script.wait(MINUTE);
    let partition = script.partition_of("k");
    assert!(script.replica_set(joiner, partition).contains(&joiner));
    // As a member it needs an exchange with every other member.
    script.faults().lost_messages = exchanges.into();
    script.wait(3 * MINUTE);
    assert!(!script.serving().contains(&replaced));
    assert_eq!(script.incomplete_partitions(joiner), 1);

    // The cursor begins here, so that it does not count the node that has left.
    let mut follower = Follower::new(&mut script);
    assert_eq!(script.counters(joiner).feed_logs_broken, 0);
    committed(&script.change(first, &[script::join(successor), script::leave(joiner)]));
    script.wait(2 * MINUTE);
    assert!(script.replica_set(joiner, partition).contains(&successor));
    // The leaving node still waits for a comparison, so no removal can count as the loss.
    assert!(script.serving().contains(&joiner));
    assert_eq!(script.incomplete_partitions(joiner), 1);
    assert_eq!(script.counters(joiner).feed_logs_broken, 1);
    assert_eq!(follower.read(&mut script, first), (named([]), 1));

    script.lose_disks(&[second]);
    script.wait(MINUTE);
    assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost);
}

#[test]
fn a_member_reads_few_full_pages_at_once_and_answers_all_followers() {
    let mut script = Script::lockstep(3, 3);
    let follower = Follower::new(&mut script);
    put_all(&mut script, &[node(1)], &keys("many", 1000));
    script.faults().held_pages.insert(node(2));
    let asked =
        script.ask_together(node(1), [(); 8].map(|()| Request::Changes(follower.0.clone())));
    for answered in [2, 4, 6, 8] {
        script.deliver_pages();
        assert_eq!(asked.iter().filter_map(|it| script.answer(*it)).count(), answered);
    }
    for asked in asked {
        let Some(Reply::Changes(page)) = script.answer(asked) else { panic!("no page") };
        assert_eq!((page.keys.len(), page.missing), (1000, 0));
    }
}

#[test]
fn a_coordinator_begins_fewer_rounds_for_followers_that_are_far_behind() {
    for (changed, at_once, after_tick) in [(1, 16, 16), (1000, 3, 6)] {
        let mut script = Script::lockstep(3, 3);
        let follower = Follower::new(&mut script);
        put_all(&mut script, &[node(1)], &keys("many", changed));
        script.faults().held_pages.insert(node(2));
        script.seen().sent.clear();
        script.ask_together(node(1), [(); 20].map(|()| Request::Changes(follower.0.clone())));
        for begun in [at_once, after_tick] {
            let sent = script.seen().sent.iter().filter(|(_, to, _)| *to == node(2));
            let asked = sent.filter(|(.., message)| matches!(message, PeerMessage::AskLog { .. }));
            assert_eq!(asked.count(), begun, "{changed} keys");
            script.wait(milliseconds(75));
        }
    }
}

#[test]
fn a_page_skips_one_silent_member_and_keeps_its_position() {
    let prepare = |nodes| {
        let mut script = Script::lockstep(nodes, 3);
        let follower = Follower::new(&mut script);
        put_all(&mut script, &[node(1)], &keys("k", 30));
        (script, follower)
    };
    with_each_silent_node(prepare, |script, mut follower| {
        let reply = reply_within(script, LATENCY_MAX, Request::Changes(follower.0.clone()));
        let Reply::Changes(page) = reply else { panic!("no page: {reply:?}") };
        assert_eq!((page.keys.len(), page.missing), (30, 1));
        follower.0.cursor = Some(page.cursor);
        *script.faults() = Default::default();
        script.deliver_pages();
        let (repeated, missing) = follower.read(script, node(1));
        assert_eq!((repeated.is_empty(), missing), (false, 0));
    });
}

#[test]
fn a_page_skips_no_member_for_a_new_cursor_a_long_poll_or_a_second_missing_log() {
    let cases: [fn(&mut Script, &mut Follower); 4] = [
        |_, follower| follower.0.cursor = None,
        |_, follower| follower.0.wait_ms = 1,
        |script, _| script.isolate(node(3), true),
        |script, _| {
            let row = log_rows(script, node(3)).remove(0);
            assert!(script.damage_row(node(3), Column::Meta, row));
        },
    ];
    for prepare in cases {
        let mut script = Script::lockstep(3, 3);
        let mut follower = Follower::new(&mut script);
        script.write(node(1), "k", "value", &[]);
        prepare(&mut script, &mut follower);
        silence(&mut script, node(2));
        let asked = script.ask(node(1), Request::Changes(follower.0));
        script.wait(milliseconds(700));
        assert_eq!(script.answer(asked), None);
        script.wait(milliseconds(200));
        assert!(matches!(script.answer(asked), Some(Reply::Changes(_))));
    }
}

#[test]
fn a_page_waits_for_a_remote_site() {
    let mut script = with_remote_node(milliseconds(300));
    let mut follower = Follower::new(&mut script);
    assert_eq!(follower.read(&mut script, node(1)), (named([]), 0));
}

#[test]
fn a_revert_of_all_disks_ends_the_cursors_that_have_seen_later_changes() {
    for (nodes, later_writes) in [(1, 0), (1, 9), (3, 0), (3, 9)] {
        let mut script = Script::lockstep(nodes, nodes);
        let mut follower = Follower::new(&mut script);
        script.write(node(1), "k", "value", &[]);
        assert_eq!(follower.read(&mut script, node(1)), (named(["k"]), 0));
        let mut behind = follower.clone();
        script.hosts().into_iter().for_each(|host| script.back_up(host));
        script.delete(node(1), "k", &[]);
        assert_eq!(follower.read(&mut script, node(1)), (named(["k"]), 0));
        for host in script.hosts() {
            script.crash(host, Crash::Process);
        }
        script.hosts().into_iter().for_each(|host| script.restore(host));
        script.wait(10 * SECOND);
        put_all(&mut script, &[node(1)], &keys("later", later_writes));
        assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost, "{nodes} nodes");
        assert_eq!(behind.read(&mut script, node(1)).0.len(), later_writes);
    }
}

#[test]
fn mirrors_follow_random_reverts_of_all_disks() {
    let started_over = (1..=12).filter(|seed| reverts::play(*seed).unwrap()).count();
    assert!(started_over > 0);
}

#[test]
fn a_cursor_that_was_taken_during_a_partition_replays_nothing() {
    let mut script = Script::lockstep(3, 3);
    keep_changes_of(&mut script, bucket(), Some(DAY));
    put_all(&mut script, &[node(1)], &keys("old", 20));
    script.isolate(node(3), true);
    let mut follower = Follower(FeedRequest::new(bucket(), None));
    assert_eq!(follower.read(&mut script, node(1)), (named([]), 1));
    script.isolate(node(3), false);
    script.wait(MINUTE);
    script.write(node(1), "new", "value", &[]);
    assert_eq!(follower.read(&mut script, node(1)), (named(["new"]), 1));
    // The cursor has skipped entries, so only later comparisons can clear the loss.
    for _ in 0..3 {
        assert_eq!(follower.read(&mut script, node(1)), (named([]), 1));
    }
    assert_eq!(follower.forgive(&mut script, node(1)), named([]));
}

#[test]
fn joins_while_one_member_is_down_count_as_one_loss_at_most() {
    for loses_a_disk in [false, true] {
        let mut script = with_spares(3);
        put_all(&mut script, &[node(1)], &keys("cold", 20));
        let mut follower = Follower::new(&mut script);
        script.isolate(node(3), true);
        script.wait(3 * SECOND);
        committed(&script.change(node(1), &[script::join(node(4)), script::join(node(5))]));
        script.wait(10 * SECOND);
        script.write(node(1), "k", "value", &[]);
        committed(&script.change(node(1), &[script::join(node(6))]));
        script.wait(3 * SECOND);
        let mut later = Follower(FeedRequest::new(bucket(), None));
        assert_eq!(later.read(&mut script, node(1)), (named([]), 1));
        script.wait(10 * SECOND);
        script.isolate(node(3), false);
        script.await_rest(AT_REST);
        if loses_a_disk {
            wipe(&mut script, node(1));
            assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost);
            continue;
        }
        assert_eq!(follower.read(&mut script, node(1)), (named(["k"]), 0));
        assert_eq!(follower.forgive(&mut script, node(1)), named([]));
        wipe(&mut script, node(1));
        assert_eq!(follower.read(&mut script, node(2)), (named([]), 1));
    }
}

#[test]
fn an_absent_node_that_never_joined_is_not_missing_and_loses_nothing_when_it_joins() {
    let mut script = Script::lockstep_with(2, 1, |options| options.founders = 1);
    script.wait(3 * SECOND);
    script.isolate(node(2), true);
    let mut follower = Follower::new(&mut script);
    script.write(node(1), "k", "value", &[]);
    assert_eq!(follower.read(&mut script, node(1)), (named(["k"]), 0));
    script.isolate(node(2), false);
    script.wait(3 * SECOND);
    committed(&script.change(node(1), &[script::join(node(2))]));
    script.await_rest(AT_REST);
    put_all(&mut script, &[node(1)], &keys("later", 20));
    let (keys, missing) = follower.read(&mut script, node(1));
    assert_eq!((keys.len(), missing), (20, 0));
}

#[test]
fn a_deleted_bucket_ends_its_cursors() {
    let mut script = Script::lockstep(3, 3);
    let mut follower = Follower::new(&mut script);
    await_reply(&mut script, node(2), Request::RemoveBucket { bucket: bucket() });
    for pause in [SECOND, 10 * MINUTE] {
        script.wait(pause);
        assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost);
    }
    follower.0.cursor = None;
    assert_eq!(follower.refusal(&mut script), FeedRefusal::Off);
}

#[test]
fn a_node_with_a_new_disk_does_not_claim_that_the_feed_is_off() {
    let mut script = Script::lockstep(3, 3);
    keep_changes_of(&mut script, bucket(), Some(DAY));
    script.isolate(node(3), true);
    script.lose_disks(&[node(3)]);
    script.wait(10 * SECOND);
    let refused = Follower(FeedRequest::new(bucket(), None)).page(&mut script, node(3));
    assert!(matches!(*refused.unwrap_err(), Reply::Failed(Failure::Overloaded { .. })));
}

#[test]
fn a_wait_at_a_partitioned_node_ends_after_a_second() {
    let mut script = Script::lockstep(3, 3);
    let Follower(mut request) = Follower::new(&mut script);
    request.wait_ms = 30_000;
    let [healthy, partitioned] =
        [1, 3].map(|at| script.ask(node(at), Request::Changes(request.clone())));
    script.isolate(node(3), true);
    script.wait(milliseconds(900));
    assert_eq!(script.answer(partitioned), None);
    script.wait(milliseconds(200));
    assert!(matches!(script.answer(partitioned), Some(Reply::Changes(page)) if page.missing == 2));
    assert_eq!(script.answer(healthy), None);
}

#[test]
fn writes_wake_only_the_watchers_that_match_them() {
    let mut script = Script::lockstep_with(3, 3, |options| options.requests_max = 1000);
    // A log begins a further epoch soon after its node's start, which wakes all waits.
    script.wait(3 * SECOND);
    let mut follower = Follower::new(&mut script);
    let watch = |script: &mut Script, prefix: String, key: Option<String>| {
        let mut request = follower.0.clone();
        (request.wait_ms, request.filter.prefix) = (5_000, prefix.into());
        request.filter.key = key.map(|key| Key::new(key).unwrap());
        script.ask(node(1), Request::Changes(request))
    };
    let of_keys =
        Vec::from_iter((0..50).map(|it| watch(&mut script, String::new(), Some(format!("w{it}")))));
    let of_prefix = watch(&mut script, "w1".into(), None);
    script.wait(milliseconds(200));
    script.seen().sent.clear();
    for key in ["a", "w", "w0x", "z"] {
        script.write(node(2), key, "value", &[]);
        script.wait(milliseconds(100));
    }
    let sent = script.seen().sent.iter().filter(|(_, to, _)| *to == node(2));
    assert_eq!(sent.filter(|(.., it)| matches!(it, PeerMessage::AskLog { .. })).count(), 4);

    script.write(node(2), "w12", "value", &[]);
    script.wait(milliseconds(50));
    let has_key = |script: &Script, asked| matches!(script.answer(asked), Some(Reply::Changes(page)) if page.keys.len() == 1);
    assert!(has_key(&script, of_keys[12]) && has_key(&script, of_prefix));
    assert_eq!(of_keys.iter().filter_map(|asked| script.answer(*asked)).count(), 1);

    script.wait(5 * SECOND);
    let Some(Reply::Changes(page)) = script.answer(of_keys[0]) else { panic!("no page") };
    follower.0.cursor = Some(page.cursor.clone());
    assert_eq!(follower.read(&mut script, node(1)), (named([]), 0));
}

/// The members of the last zone of [`in_three_zones`].
fn zone() -> [HostIndex; 2] {
    [node(3), node(6)]
}

/// Six members in three zones, and a spare node.
fn in_three_zones(programs: Programs) -> Script {
    let mut script = Script::lockstep_with(7, 3, |options| {
        (options.founders, options.zones) = (6, Some(3));
        (options.programs, options.timing.return_window) = (programs, SECOND);
    });
    script.wait(3 * SECOND);
    script
}

fn isolate_zone(script: &mut Script, cut: bool) {
    zone().into_iter().for_each(|host| script.isolate(host, cut));
}

#[test]
fn a_zone_that_is_down_prevents_no_new_cursor_and_ends_no_wait() {
    let mut script = in_three_zones(Programs::New);
    isolate_zone(&mut script, true);
    keep_changes_of(&mut script, bucket(), Some(DAY));
    let mut follower = Follower(FeedRequest::new(bucket(), None));
    let page = follower.page(&mut script, node(1)).unwrap();
    assert_eq!((page.missing, page.has_quorum), (2, true));
    let mut request = follower.0.clone();
    request.wait_ms = 30_000;
    let asked = script.ask(node(1), Request::Changes(request));
    script.wait(3 * SECOND);
    assert_eq!(script.answer(asked), None);

    // Some of these writes are acknowledged with a hint.
    put_all(&mut script, &[node(1)], &keys("k", 20));
    assert_eq!(follower.read(&mut script, node(2)).0.len(), 20);
    script.isolate(node(2), true);
    assert!(!follower.page(&mut script, node(1)).unwrap().has_quorum);
    script.isolate(node(2), false);
    isolate_zone(&mut script, false);
    script.wait(3 * SECOND);
    assert_eq!(follower.read(&mut script, node(3)).1, 2);
    follower.forgive(&mut script, node(1));
}

#[test]
fn a_node_that_has_missed_a_plan_does_not_end_a_later_cursor() {
    let mut script = in_three_zones(Programs::New);
    Follower::new(&mut script);
    script.wait(3 * SECOND);
    isolate_zone(&mut script, true);
    script.wait(10 * SECOND);
    // No transfer could end without the zone, so this plan moves nothing.
    let weights = [1, 2, 3, 4, 5, 6].map(|number| script::reweight(node(number), 2));
    committed(&script.change(node(1), &weights));
    script.await_rest_of(&[1, 2, 4, 5].map(node), AT_REST);
    let mut follower = Follower(FeedRequest::new(bucket(), None));
    assert!(follower.page(&mut script, node(1)).unwrap().has_quorum);
    assert!(!follower.page(&mut script, zone()[0]).unwrap().has_quorum);
    assert!(follower.page(&mut script, node(2)).unwrap().has_quorum);
}

/// Isolates a zone, and takes a cursor that counts both of its logs as lost.
fn follow_without_zone(script: &mut Script) -> Follower {
    Follower::new(script);
    script.wait(3 * SECOND);
    isolate_zone(script, true);
    script.wait(10 * SECOND);
    let mut follower = Follower(FeedRequest::new(bucket(), None));
    assert_eq!(follower.read(script, node(1)), (named([]), 2));
    follower
}

#[test]
fn a_commit_and_a_cancel_that_move_nothing_keep_a_cursor_while_a_zone_is_down() {
    let mut script = in_three_zones(Programs::New);
    let mut awake = follow_without_zone(&mut script);
    let mut asleep = awake.clone();
    let weights = [1, 2, 3, 4, 5, 6].map(|number| script::reweight(node(number), 2));
    committed(&script.change(node(1), &weights));
    put_all(&mut script, &[node(1)], &keys("committed", 20));
    assert_eq!(awake.read(&mut script, node(2)), (BTreeSet::from_iter(keys("committed", 20)), 2));
    let reply = script.cancel(node(1));
    assert!(!matches!(reply, Reply::Failed(_)), "{reply:?}");
    put_all(&mut script, &[node(1)], &keys("cancelled", 20));
    assert_eq!(awake.read(&mut script, node(4)), (BTreeSet::from_iter(keys("cancelled", 20)), 2));
    assert_eq!(asleep.read(&mut script, node(5)).0.len(), 40);

    // Once all members have confirmed the last plan, the cursor also survives the new epochs that new disks cause.
    isolate_zone(&mut script, false);
    script.wait(10 * SECOND);
    awake.read(&mut script, node(1));
    zone().into_iter().for_each(|host| wipe(&mut script, host));
    script.write(node(1), "last", "value", &[]);
    assert!(awake.read(&mut script, node(1)).0.contains("last"));
}

#[test]
fn a_coordinator_that_has_missed_a_move_away_and_back_does_not_hide_it_from_a_cursor() {
    let mut script = in_three_zones(Programs::New);
    let mut follower = Follower::new(&mut script);
    let moved = script.partition_of("k");
    let (before, holders) = (script.register(node(1), moved), script.replica_set(node(1), moved));
    let stale = zone().into_iter().find(|host| !holders.contains(host)).unwrap();
    let others = Vec::from_iter(script.hosts().into_iter().filter(|host| *host != stale));
    let flows = others.iter().map(|from| (*from, stale, Traffic::Configurations));
    script.faults().lost_messages.extend(flows);
    // A planner need not restore the very same sets, so the script makes the target layouts.
    let set_of = |id| script.register(node(1), id).current;
    let back = Vec::from_iter(script.partitions().into_iter().map(set_of));
    let (mut away, mut nodes) = (back.clone(), Vec::from_iter(before.current.iter()));
    let pair = [1, 4].map(|number| script.id(node(number)));
    nodes.retain(|id| !pair.contains(id));
    nodes.extend(pair.into_iter().filter(|id| !before.current.contains(*id)));
    away[usize::from(moved.0)] = ReplicaSet::new(&nodes).unwrap();
    let away = WantedLayout::after(None, pair[0], Some(away));
    let back = WantedLayout::after(Some(&away), pair[0], Some(back));
    for target in [away, back] {
        for at in [node(1), stale] {
            script.receive(at, node(2), PeerMessage::WantedLayout { bytes: target.encode() });
        }
        script.wait(SECOND);
        script.await_rest_of(&others, AT_REST);
    }
    assert!(script.register(node(1), moved).epoch > before.epoch);
    assert_eq!(script.register(stale, moved), before);
    assert!(!follower.page(&mut script, stale).unwrap().has_quorum);
    script.faults().lost_messages.clear();
    zone().into_iter().for_each(|host| wipe(&mut script, host));
    assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost);
}

#[test]
fn at_most_half_of_the_members_do_not_end_a_cursor_of_another_layout() {
    for side in [&[node(1)][..], &[node(1), node(2), node(3)]] {
        let mut script = in_three_zones(Programs::New);
        let mut follower = follow_without_zone(&mut script);
        isolate_zone(&mut script, false);
        script.wait(10 * SECOND);
        script.split(side, true);
        committed(&script.change(node(1), &[script::reweight(node(1), 5)]));
        let refusal = follower.page(&mut script, node(1)).unwrap_err();
        assert!(matches!(*refusal, Reply::Failed(Failure::Overloaded { .. })), "{refusal:?}");
        follower.page(&mut script, node(4)).unwrap();
    }
}

#[test]
fn a_cursor_survives_new_disks_in_one_zone_but_not_in_two() {
    let mut script = in_three_zones(Programs::New);
    let mut follower = Follower::new(&mut script);
    put_all(&mut script, &[node(1)], &keys("k", 20));
    zone().into_iter().for_each(|host| wipe(&mut script, host));
    let (keys, missing) = follower.clone().read(&mut script, node(3));
    assert_eq!((keys.len(), missing), (20, 2));
    wipe(&mut script, node(2));
    assert_eq!(follower.refusal(&mut script), FeedRefusal::Lost);
}

/// The cursor that is asleep cannot know which nodes have logged the changes since its last page.
#[test]
fn after_a_join_or_an_upgrade_only_a_cursor_that_has_caught_up_survives_a_zone() {
    for programs in [Programs::New, Programs::Old(Format(6))] {
        let mut script = in_three_zones(programs);
        let mut asleep = Follower::new(&mut script);
        if programs == Programs::New {
            committed(&script.change(node(1), &[script::join(node(7))]));
        } else {
            assert!(asleep.0.cursor.as_ref().unwrap().starts_with("AQ"), "the released version");
            script.upgrade();
        }
        script.await_rest(AT_REST);
        let mut awake = asleep.clone();
        assert_eq!(awake.read(&mut script, node(1)), (named([]), 0));
        script.write(node(1), "k", "value", &[]);
        zone().into_iter().for_each(|host| wipe(&mut script, host));
        assert_eq!(awake.read(&mut script, node(1)), (named(["k"]), 2));
        assert_eq!(asleep.refusal(&mut script), FeedRefusal::Lost);
    }
}

/// Begins a long poll at node 1, which is no replica of the returned key.
fn wait_for_remote_key(programs: Programs) -> (Script, Asked, String) {
    let mut script = Script::lockstep_with(4, 3, |options| options.programs = programs);
    script.wait(3 * SECOND);
    let is_remote = |key: &String| !script.replicas_of(key).0.contains(&node(1));
    let key = keys("k", 50).into_iter().find(is_remote).unwrap();
    let Follower(mut request) = Follower::new(&mut script);
    request.wait_ms = 50_000;
    let asked = script.ask(node(1), Request::Changes(request));
    script.wait(milliseconds(500));
    (script, asked, key)
}

fn has_keys(script: &Script, asked: Asked) -> bool {
    matches!(script.answer(asked), Some(Reply::Changes(page)) if !page.keys.is_empty())
}

#[test]
fn an_idle_wait_costs_one_message_a_second_and_member_from_format_7() {
    for (programs, per_second) in [(Programs::New, 1), (Programs::Old(Format(6)), 40)] {
        let (mut script, asked, key) = wait_for_remote_key(programs);
        let busy = Bucket::new("busy").unwrap();
        keep_changes_of(&mut script, busy.clone(), Some(DAY));
        script.seen().sent.clear();
        for key in keys("other", 10) {
            let mut put = script.mutation(&key, Some("value"), &[]);
            put.name.bucket = busy.clone();
            assert!(is_stored(&script.request(node(2), Request::Mutate(put))));
            script.wait(SECOND);
        }
        let is_of_feed = |message: &PeerMessage| {
            use PeerMessage::{AskLog, AskLogEnds, LogEnds, WatchLogs};
            matches!(message, AskLog { .. } | AskLogEnds | LogEnds { .. } | WatchLogs { .. })
        };
        let sent = script.seen().sent.iter().filter(|(.., message)| is_of_feed(message));
        assert_eq!(sent.count(), 10 * 3 * per_second);

        script.write(node(2), &key, "value", &[]);
        script.wait(milliseconds(50));
        assert!(has_keys(&script, asked));
        script.wait(6 * SECOND);
        script.seen().sent.clear();
        script.write(node(2), "later", "value", &[]);
        script.wait(SECOND);
        assert!(!script.seen().sent.iter().any(|(.., message)| is_of_feed(message)));
    }
}

#[test]
fn a_wait_outlasts_lost_reports_and_restarts() {
    let (mut script, asked, key) = wait_for_remote_key(Programs::New);
    script.faults().silent_links = [2, 3, 4].map(|from| (node(from), node(1))).into();
    script.write(node(2), &key, "value", &[]);
    script.wait(milliseconds(100));
    script.faults().silent_links.clear();
    assert_eq!(script.answer(asked), None);
    script.wait(2 * SECOND);
    assert!(has_keys(&script, asked));

    let (mut script, asked, key) = wait_for_remote_key(Programs::New);
    [2, 3, 4].into_iter().for_each(|host| script.restart(node(host)));
    script.write(node(2), &key, "value", &[]);
    script.wait(milliseconds(100));
    assert!(has_keys(&script, asked));
}

/// Two members answer the round before the write, and report the write while the third holds the round up.
#[test]
fn a_report_during_a_round_is_not_forgotten() {
    let (mut script, _, key) = wait_for_remote_key(Programs::New);
    let Follower(mut request) = Follower::new(&mut script);
    request.wait_ms = 50_000;
    script.faults().silent_links.extend([1, 2, 3].map(|to| (node(4), node(to))));
    let asked = script.ask(node(1), Request::Changes(request));
    script.write(node(2), &key, "value", &[]);
    script.wait(milliseconds(100));
    script.isolate(node(4), true);
    script.wait(milliseconds(100));
    assert!(has_keys(&script, asked));
}
