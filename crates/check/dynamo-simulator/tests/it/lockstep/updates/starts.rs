//! The first moments of a process: it answers only what it knows (protocol rule 11).

use dynamo_checker::history::HostIndex;
use dynamo_datatypes::Outcome::Integer;
use dynamo_datatypes::{Command, CommandError, Kind, Outcome};
use dynamo_messages::{Failure, Options, Reply, Request, RequestExtras};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Asked, Script};
use dynamo_types::{Bucket, BucketPolicy, Format, Profile, QuorumMet};

use super::{INCR, Typed, add, members, updated, value};
use crate::lockstep::{MINUTE, SECOND, is_stored, node, put_with_w, settings_of};
use crate::steps::committed;

impl Typed {
    /// Restarts a node by `restart`, and sends it a command before its links are up.
    fn ask_at_start(&mut self, at: HostIndex, restart: Restart, command: Command) -> Asked {
        self.script.isolate(at, true);
        restart(&mut self.script, at);
        let update = self.update(&[command]);
        let asked = self.script.ask(at, Request::Update(update));
        self.script.wait(SECOND / 5);
        assert_eq!(self.script.answer(asked), None, "the node has tried no peer yet");
        self.script.isolate(at, false);
        asked
    }

    /// Leaves a deleted and collected set in the copy of the home's disk. Returns the home.
    fn with_deleted_set_on_old_disk(&mut self) -> HostIndex {
        let home = self.replicas[0];
        self.run(home, add("deleted"));
        self.script.back_up(home);
        self.run(home, Command::Delete);
        self.script.wait(2 * MINUTE);
        assert!(self.replicas.iter().all(|at| self.record(*at).is_empty()));
        home
    }
}

type Restart = fn(&mut Script, HostIndex);

fn is_refused_as_busy(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed(Failure::Overloaded { .. }))
}

#[test]
fn history_80_a_restarted_node_answers_from_a_quorum_in_every_format_with_typed_values() {
    for programs in [Programs::New, Programs::Old(Format(3))] {
        let mut cluster = Typed::of(Script::lockstep_with(3, 3, |of| of.programs = programs));
        let [home, second, _] = cluster.three();
        cluster.run(home, INCR);
        cluster.script.isolate(home, true);
        cluster.run(second, INCR);
        let asked = cluster.ask_at_start(home, Script::restart, INCR);
        let (reply, extras) = cluster.script.answer(asked).unwrap().clone().into_parts();
        assert_eq!(updated(&reply).outcomes, [Integer(3)]);
        assert_eq!(extras.quorum, QuorumMet::Regular);
    }
}

#[test]
fn history_80_a_node_that_was_paused_tries_its_peers_again() {
    let mut cluster = Typed::new(3);
    let [home, second, _] = cluster.three();
    cluster.run(home, INCR);
    cluster.script.pause(home);
    cluster.script.wait(10 * SECOND);
    cluster.run(second, INCR);
    let asked = cluster.ask_at_start(home, Script::resume, INCR);
    assert_eq!(updated(cluster.script.answer(asked).unwrap()).outcomes, [Integer(3)]);
}

#[test]
fn history_80_answers_from_before_a_pause_brief_nobody() {
    let (paused, one_way) = (node(1), SECOND / 50);
    let mut script = Script::lockstep_with(3, 3, |of| {
        (of.network.delay_min, of.network.delay_max) = (one_way, one_way);
    });
    // In one of these rounds, the second pause begins while the answers are on their way.
    for between_pauses in (0..10).map(|hops| one_way * hops + one_way / 2) {
        script.pause(paused);
        script.wait(2 * SECOND);
        script.resume(paused);
        script.wait(between_pauses);
        script.pause(paused);
        script.wait(5 * SECOND);
        script.isolate(paused, true);
        script.resume(paused);
        script.wait(SECOND);
        assert!(script.node(paused).is_starting(), "after {between_pauses:?}");
        script.isolate(paused, false);
        script.wait(5 * SECOND);
        assert!(!script.node(paused).is_starting());
    }
}

#[test]
fn history_81_an_old_disk_lends_no_deleted_member_to_the_first_update() {
    let mut cluster = Typed::new(3);
    let home = cluster.with_deleted_set_on_old_disk();
    let asked = cluster.ask_at_start(home, Script::restore, add("new"));
    cluster.script.wait(MINUTE);
    assert!(updated(cluster.script.answer(asked).unwrap()).receipt.is_some());
    assert_eq!(cluster.members(home), members(&["new"]));
}

#[test]
fn history_81_an_update_that_fails_on_an_isolated_old_disk_is_degraded_and_restores_nothing() {
    let mut cluster = Typed::new(3);
    let home = cluster.with_deleted_set_on_old_disk();
    cluster.script.isolate(home, true);
    cluster.script.restore(home);
    cluster.script.wait(10 * SECOND);
    let (reply, extras) = cluster.reply(home, &[INCR]).into_parts();
    assert_eq!(updated(&reply).outcomes, [Outcome::Failed(CommandError::WrongKind)]);
    assert_eq!(extras.quorum, QuorumMet::Degraded);

    cluster.script.isolate(home, false);
    cluster.script.wait(MINUTE);
    assert!(cluster.replicas.iter().all(|at| cluster.record(*at).is_empty()));
    assert_eq!(cluster.run(home, INCR), Integer(1));
}

/// The old disk reaches only a node that is no replica, and so cannot notice the rollback.
#[test]
fn history_81_an_unchecked_copy_answers_no_read_of_a_peer() {
    let mut cluster = Typed::new(4);
    let home = cluster.with_deleted_set_on_old_disk();
    let ([_, second, third], asker) = (cluster.three(), cluster.others[0]);
    cluster.script.split(&[second, third], true);
    cluster.script.restore(home);
    let mut read = cluster.update(&[Command::Members { kind: Kind::Set }]);
    read.options.r = Some(1);
    let reply = cluster.send(asker, read);
    assert!(matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. })), "{reply:?}");
}

#[test]
fn history_81_a_removed_node_that_starts_again_runs_no_command() {
    let mut cluster = Typed::new(4);
    let [home, second, _] = cluster.three();
    cluster.run(home, add("deleted"));
    cluster.script.isolate(home, true);
    cluster.script.wait(10 * SECOND);
    committed(&cluster.script.change(second, &[script::remove(home)]));
    cluster.run(second, Command::Delete);
    cluster.script.wait(3 * MINUTE);
    let asked = cluster.ask_at_start(home, Script::restart, add("new"));
    assert!(cluster.script.answer(asked).is_some_and(is_refused_as_busy));
    cluster.script.wait(MINUTE);
    assert_eq!(cluster.members(second), members(&[]));
}

#[test]
fn a_node_that_starts_alone_refuses_at_half_of_the_timeout_and_serves_after_three_seconds() {
    let mut cluster = Typed::new(3);
    cluster.run(node(1), INCR);
    cluster.script.wait(SECOND);
    cluster.script.isolate(node(1), true);
    cluster.script.restart(node(1));
    let began = cluster.script.elapsed();
    assert!(is_refused_as_busy(&cluster.reply(node(1), &[INCR])));
    assert_eq!(cluster.script.elapsed() - began, SECOND);
    assert!(matches!(cluster.script.request(node(1), Request::Cluster), Reply::Cluster(_)));
    cluster.script.wait_until(began + 3 * SECOND);
    assert!(is_stored(&put_with_w(&mut cluster.script, node(1), "k", "v", 1)));
    assert_eq!(cluster.run(node(1), Command::Get), value("1"), "its disk has had the settings");
}

#[test]
fn a_dead_member_delays_a_start_by_less_than_a_request_may_wait() {
    let mut cluster = Typed::new(3);
    let [home, second, dead] = cluster.three();
    cluster.script.isolate(dead, true);
    cluster.script.restart(home);
    assert!(cluster.script.node(home).is_starting());
    assert_eq!(cluster.run(second, INCR), Integer(1));
    assert!(cluster.script.node(home).is_starting(), "the next home has not waited");
    assert_eq!(cluster.run(home, INCR), Integer(2));
}

#[test]
fn a_held_request_ends_within_its_own_timeout() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(3), true);
    script.restart(node(1));
    script.faults().held_loads.insert(node(2));
    let options = Options { timeout_ms: Some(1_500), ..Options::default() };
    let asked = script.ask(node(1), Request::Get { name: script::name("k"), options });
    script.wait(SECOND * 3 / 2);
    let reply = script.answer(asked);
    assert!(matches!(reply, Some(Reply::Failed(Failure::NotEnoughReplicas { .. }))), "{reply:?}");
}

#[test]
fn a_pause_during_the_start_does_not_count_as_the_silence_of_the_peers() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(1), true);
    script.restart(node(1));
    script.pause(node(1));
    script.wait(MINUTE);
    script.resume(node(1));
    script.wait(SECOND);
    assert!(script.node(node(1)).is_starting());
}

/// How many of so many stalls of node 1 are followed by a put that it stores before the next one.
fn puts_between_stalls(script: &mut Script, stalls: usize) -> usize {
    let mut stored = 0;
    for stall in 0..stalls {
        script.pause(node(1));
        script.wait(SECOND * 22 / 10);
        script.resume(node(1));
        script.wait(SECOND * 12 / 10);
        assert!(script.node(node(1)).is_starting(), "a peer that has returned may still dial");
        script.wait(SECOND * 3 / 10);
        if !script.node(node(1)).is_starting() {
            stored +=
                usize::from(is_stored(&put_with_w(script, node(1), &stall.to_string(), "v", 1)));
        }
    }
    stored
}

#[test]
fn history_120_a_survivor_serves_between_its_stalls() {
    // One of three nodes is left, or two of five.
    for (nodes, survivors) in [(3, &[node(1)][..]), (5, &[node(1), node(2)])] {
        let mut script = Script::lockstep(nodes, 3);
        script.split(survivors, true);
        script.wait(5 * SECOND);
        assert_eq!(puts_between_stalls(&mut script, 4), 4, "of {nodes} nodes");
    }
}

#[test]
fn the_wait_for_absent_peers_adds_up_over_stalls() {
    let mut script = Script::lockstep(3, 3);
    script.isolate(node(1), true);
    script.restart(node(1));
    assert_eq!(puts_between_stalls(&mut script, 2), 0);
    assert_eq!(puts_between_stalls(&mut script, 2), 2);
}

#[test]
fn history_120_a_survivor_is_briefed_by_peers_that_have_returned_during_its_pause() {
    let mut cluster = Typed::new(3);
    let [home, second, _] = cluster.three();
    cluster.run(home, INCR);
    cluster.script.isolate(home, true);
    cluster.script.wait(10 * SECOND);
    cluster.script.pause(home);
    cluster.script.wait(10 * SECOND);
    cluster.run(second, INCR);
    let asked = cluster.ask_at_start(home, Script::resume, INCR);
    assert_eq!(updated(cluster.script.answer(asked).unwrap()).outcomes, [Integer(3)]);
}

#[test]
fn history_82_a_disk_without_the_settings_serves_nothing_degraded() {
    let mut cluster = Typed::new(3);
    let (bucket, settings) = (Bucket::redis(0), settings_of(Profile::BusinessLogic));
    let mut extras = RequestExtras::default();
    extras.policy = Some(BucketPolicy::default());
    cluster.script.request(node(1), Request::PutBucket { bucket, settings }.with(extras));
    cluster.script.isolate(node(3), true);
    cluster.script.lose_disk_unnoticed(node(3));
    // The second process finds rows of the first, but still none of the cluster's settings.
    for _ in 0..2 {
        cluster.script.restart(node(3));
        cluster.script.wait(MINUTE);
        let reply = cluster.reply(node(3), &[INCR]);
        assert!(matches!(reply, Reply::Failed(Failure::NotEnoughReplicas { .. })), "{reply:?}");
    }
}

#[test]
fn history_83_a_disk_that_is_lost_with_its_marker_hides_no_put() {
    let mut script = Script::lockstep(3, 3);
    let [away, emptied, stale] = [1, 2, 3].map(node);
    script.isolate(stale, true);
    script.write(away, "k", "milk", &[]);
    script.isolate(away, true);
    script.lose_disk_unnoticed(emptied);
    script.restart(emptied);
    script.cut(emptied, stale, false);
    script.wait(10 * SECOND);
    for at in [stale, emptied] {
        let asked =
            script.ask(at, Request::Get { name: script::name("k"), options: Options::default() });
        script.wait_for(3 * SECOND, SECOND / 10, |script| script.answer(asked).is_some());
        let reply = script.answer(asked);
        assert!(
            matches!(reply, Some(Reply::Failed(Failure::NotEnoughReplicas { .. }))),
            "{reply:?}"
        );
    }
    assert!(!script.node(emptied).has_caught_up());

    script.isolate(away, false);
    script.wait(MINUTE);
    assert!(script.node(emptied).has_caught_up() && script.has_row(emptied, "k"));
}

#[test]
fn a_node_without_partitions_catches_up_although_it_has_started_alone() {
    let mut script = Script::with_spares(3, 1);
    let spare = script.hosts()[3];
    script.isolate(spare, true);
    script.restart(spare);
    script.wait(10 * SECOND);
    assert!(!script.node(spare).is_starting() && !script.node(spare).has_caught_up());
    script.isolate(spare, false);
    assert!(script.wait_for(MINUTE, SECOND, |script| script.node(spare).has_caught_up()));
}

#[test]
fn a_node_that_has_joined_and_lost_its_disk_has_not_caught_up_before_it_is_refilled() {
    let mut script = Script::with_spares(3, 1);
    let hosts = script.hosts();
    let joined = hosts[3];
    committed(&script.change(hosts[0], &[script::join(joined)]));
    script.await_rest(MINUTE);
    script.isolate(joined, true);
    script.lose_disk_unnoticed(joined);
    script.wait(10 * SECOND);
    script.cut(joined, hosts[0], false);
    assert!(!script.wait_for(10 * SECOND, SECOND / 10_000, |it| it.node(joined).has_caught_up()));
    script.isolate(joined, false);
    assert!(script.wait_for(2 * MINUTE, SECOND, |script| script.node(joined).has_caught_up()));
}
