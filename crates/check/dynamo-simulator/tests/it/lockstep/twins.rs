//! A put that was sent once gets two versions, because its first coordinator falls silent (protocol rule 15).

use dynamo_checker::history::HostIndex;
use dynamo_messages::{
    Attempt, Mutation, Options, REPLACED_REQUESTS_MAX, Reply, Request, RequestExtras,
};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{Script, Traffic};
use dynamo_types::{Format, Profile};

use super::{HOUR, MINUTE, SECOND, is_stored};
use crate::steps::{shown, stored, strict};

const PROFILES: [Profile; 2] = [Profile::BusinessLogic, Profile::Timestamp];

struct Twins {
    script: Script,
    /// The first coordinator, which is cut off.
    mute: HostIndex,
    entry: HostIndex,
    /// The context of the second coordinator's answer.
    context: String,
}

fn keep_versions_from(script: &mut Script, to: HostIndex) {
    for from in script.hosts() {
        let lost = [Traffic::Writes, Traffic::Exchanges].map(|traffic| (from, to, traffic));
        script.faults().lost_messages.extend(lost);
    }
}

/// Waits up to an hour for a condition, which must then hold for thirty settling periods.
fn wait_until_stable(script: &mut Script, condition: impl Fn(&Script) -> bool) {
    assert!(script.wait_for(HOUR, SECOND, &condition), "the condition never holds");
    let is_undone = script.wait_for(5 * MINUTE, SECOND, |script| !condition(script));
    assert!(!is_undone, "the condition no longer holds");
}

impl Twins {
    /// Both coordinators have stored "v" under the key "k".
    fn new(profile: Profile) -> Self {
        let mut script = Script::lockstep_with(5, 3, |options| {
            options.settling_period = 10 * SECOND;
            options.timing.retry_window = 2 * SECOND;
        });
        script.set_profile(profile);
        script.wait(2 * MINUTE);
        let (replicas, others) = script.replicas_of("k");
        let entry = others[0];
        let context = script.write(entry, "k", "old", &[]);
        let has_coordinated = |at: &HostIndex| script.counters(*at).puts_coordinated > 0;
        let (mute, heard): (Vec<_>, Vec<_>) = replicas.into_iter().partition(has_coordinated);
        let mute = mute[0];
        let links = script.hosts().into_iter().filter(|to| *to != mute).map(|to| (mute, to));
        script.faults().silent_links.extend(links);
        keep_versions_from(&mut script, mute);
        let put = Mutation { options: strict(), ..script.mutation("k", Some("v"), &[&context]) };
        let asked = script.ask(entry, Request::Mutate(put));
        script.wait(SECOND);
        let context = stored(script.answer(asked).expect("the second coordinator has answered"));
        let [first, second] = [mute, heard[0]].map(|at| script.record(at, "k"));
        assert!(
            first.dots().all(|dot| !second.covers(dot)) && second.has_twins(),
            "{first:?} {second:?}"
        );
        script.isolate(mute, true);
        script.faults().silent_links.clear();
        script.faults().lost_messages.clear();
        Self { script, mute, entry, context }
    }

    /// Replaces the first version, on the side of its coordinator alone.
    fn replace_first(&mut self, value: Option<&str>) {
        let alone = Options { r: Some(1), w: Some(1), ..strict() };
        let Reply::Object(read) = self.script.get_with(self.mute, "k", alone) else { panic!() };
        assert_eq!(read.siblings.len(), 1);
        stored(&self.script.mutate(self.mute, "k", value, &[&read.context], alone));
    }

    /// Heals the cut. From its first moment on, all replicas together must show these values.
    fn heal_and_expect(&mut self, values: &[&str]) {
        self.script.isolate(self.mute, false);
        for wait in [SECOND / 10, SECOND, MINUTE, 5 * MINUTE] {
            self.script.wait(wait);
            let reply = self.script.get_with(self.entry, "k", Options { r: Some(3), ..strict() });
            assert_eq!(shown(&reply).unwrap(), values, "after {wait:?}");
        }
    }

    fn expect_nothing_left(&mut self) {
        wait_until_stable(&mut self.script, |script| script.holders("k").is_empty());
        assert_eq!(self.script.holders("k"), []);
    }
}

#[test]
fn history_130_a_delete_of_the_second_version_removes_the_first_after_a_cut_of_any_length() {
    for (profile, cut) in PROFILES.into_iter().zip([SECOND, HOUR]) {
        let mut twins = Twins::new(profile);
        stored(&twins.script.mutate(twins.entry, "k", None, &[&twins.context], strict()));
        twins.script.wait(cut);
        twins.heal_and_expect(&[]);
        twins.expect_nothing_left();
    }
}

#[test]
fn history_131_a_delete_of_the_first_version_removes_the_second_after_a_cut_and_a_restart() {
    for profile in PROFILES {
        let mut twins = Twins::new(profile);
        twins.replace_first(None);
        twins.script.wait(HOUR);
        twins.script.restart(twins.mute);
        twins.script.await_start(twins.mute);
        twins.heal_and_expect(&[]);
        twins.expect_nothing_left();
    }
}

#[test]
fn a_get_leaves_out_the_second_version_before_it_has_reached_the_first_coordinator() {
    let mut twins = Twins::new(Profile::BusinessLogic);
    twins.replace_first(Some("next"));
    keep_versions_from(&mut twins.script, twins.mute);
    twins.heal_and_expect(&["next"]);
    assert!(!twins.script.record(twins.mute, "k").has_twins());
}

#[test]
fn a_put_over_the_second_version_at_the_first_coordinator_removes_both_once_the_cut_heals() {
    let mut twins = Twins::new(Profile::BusinessLogic);
    let alone = Options { r: Some(1), w: Some(1), ..strict() };
    stored(&twins.script.mutate(twins.mute, "k", Some("next"), &[&twins.context], alone));
    // Nothing at this node says that its version and the replaced one are the same write.
    assert_eq!(shown(&twins.script.get_with(twins.mute, "k", alone)).unwrap(), ["next", "v"]);
    twins.heal_and_expect(&["next"]);
}

#[test]
fn both_versions_show_as_one_and_the_list_goes_with_the_next_put() {
    for profile in PROFILES {
        let mut twins = Twins::new(profile);
        twins.heal_and_expect(&["v"]);
        twins.script.write(twins.entry, "k", "next", &[&twins.context]);
        wait_until_stable(&mut twins.script, |script| {
            script.holders("k").into_iter().all(|at| !script.record(at, "k").has_twins())
        });
        for at in twins.script.holders("k") {
            let record = twins.script.record(at, "k");
            assert!(record.siblings().len() == 1 && !record.has_twins(), "{record:?}");
        }
    }
}

#[test]
fn where_the_last_write_wins_a_put_in_doubt_wins_but_replaces_nothing_unseen() {
    let mut script = Script::lockstep(3, 3);
    script.set_profile(Profile::Timestamp);
    let at = script.hosts()[0];
    let mut extras = RequestExtras::default();
    extras.attempt = Some(Attempt::InDoubt { age_ms: 1000 });
    for pause in [2 * SECOND, SECOND / 2] {
        script.write(at, "k", "earlier", &[]);
        script.wait(pause);
        let retry = Mutation { retry: true, ..script.mutation("k", Some("v"), &[]) };
        stored(&script.request(at, Request::Mutate(retry).with(extras)));
        assert_eq!(script.record(at, "k").siblings().len(), 2);
        assert_eq!(script.read(at, "k").values, ["v"]);
    }
}

#[test]
fn a_native_clients_own_retry_counts_as_sent_once() {
    let mut script = Script::lockstep(3, 3);
    let (replicas, _) = script.replicas_of("k");
    let alone = Options { w: Some(1), ..Options::default() };
    let put = Mutation { options: alone, ..script.mutation("k", Some("v"), &[]) };
    script.isolate(replicas[0], true);
    assert!(is_stored(&script.request(replicas[0], Request::Mutate(put.clone()))));
    let mut extras = RequestExtras::default();
    extras.attempt = Some(Attempt::InDoubt { age_ms: 1000 });
    let retry = Request::Mutate(Mutation { retry: true, ..put }).with(extras);
    let context = stored(&script.request(replicas[1], retry));
    script.delete(replicas[1], "k", &[&context]);
    script.isolate(replicas[0], false);
    script.wait(MINUTE);
    assert_eq!(script.read(replicas[0], "k").values, [""; 0]);
}

#[test]
fn history_136_a_first_version_that_is_deleted_in_its_hint_takes_its_twin_along() {
    let mut script = Script::lockstep_with(4, 3, |options| options.settling_period = 10 * SECOND);
    script.wait(SECOND);
    let (replicas, others) = script.replicas_of("k");
    let fallback = others[0];
    script.isolate(fallback, true);
    let alone = Options { w: Some(1), ..Options::default() };
    let put = Mutation { options: alone, ..script.mutation("k", Some("v"), &[]) };
    let context = stored(&script.request(fallback, Request::Mutate(put.clone())));
    let mut extras = RequestExtras::default();
    extras.attempt = Some(Attempt::InDoubt { age_ms: 1000 });
    let retry = Request::Mutate(Mutation { retry: true, ..put }).with(extras);
    stored(&script.request(replicas[0], retry));
    stored(&script.mutate(fallback, "k", None, &[&context], alone));
    script.isolate(fallback, false);
    script.wait(MINUTE);
    assert_eq!(script.read(replicas[0], "k").values, [""; 0]);
    script.wait(HOUR);
    assert_eq!(script.holders("k"), []);
}

#[test]
fn history_160_a_fallback_with_a_full_list_reports_the_request_of_a_deleted_version() {
    for second_coordinator in 0..3 {
        for restarts in [false, true] {
            let values = after_unlisted_duplicate(Programs::New, 70, second_coordinator, restarts);
            assert_eq!(values, [""; 0]);
        }
    }
    let several_pages = 2 * REPLACED_REQUESTS_MAX;
    assert_eq!(after_unlisted_duplicate(Programs::New, several_pages, 0, false), [""; 0]);
    // Format 5 has only the list, so this shows that the history needs the report.
    assert_eq!(after_unlisted_duplicate(Programs::Old(Format(5)), 70, 0, false), ["v"]);
}

/// An isolated fallback coordinates many puts, and then one that a replica repeats. The client deletes
/// the key at the fallback. The replica with the duplicate returns last, so the duplicate reaches the
/// hint's target after the hint, unless that replica is the target.
fn after_unlisted_duplicate(
    programs: Programs,
    puts: usize,
    second_coordinator: usize,
    restarts: bool,
) -> Vec<String> {
    let mut script = Script::lockstep_with(4, 3, |options| options.programs = programs);
    script.config().retries_remembered_max = 10 * REPLACED_REQUESTS_MAX;
    for host in script.hosts() {
        script.restart(host);
        script.await_start(host);
    }
    script.wait(10 * SECOND);
    let (replicas, others) = script.replicas_of("k");
    let (fallback, second) = (others[0], replicas[second_coordinator]);
    let restart = |script: &mut Script, host: HostIndex| {
        if restarts {
            script.restart(host);
            script.await_start(host);
        }
    };
    script.isolate(fallback, true);
    script.isolate(second, true);
    script.wait(10 * SECOND);
    let alone = Options { w: Some(1), ..Options::default() };
    let mut context = stored(&script.mutate(fallback, "k", Some("old"), &[], alone));
    for _ in 0..puts {
        context = stored(&script.mutate(fallback, "k", Some("old"), &[&context], alone));
    }
    let put = Mutation { options: alone, ..script.mutation("k", Some("v"), &[&context]) };
    let context = stored(&script.request(fallback, Request::Mutate(put.clone())));
    let mut extras = RequestExtras::default();
    extras.attempt = Some(Attempt::InDoubt { age_ms: 1000 });
    stored(&script.request(second, Request::Mutate(Mutation { retry: true, ..put }).with(extras)));
    stored(&script.mutate(fallback, "k", None, &[&context], alone));
    restart(&mut script, fallback);

    script.isolate(fallback, false);
    script.wait(MINUTE);
    for replica in replicas.into_iter().filter(|replica| *replica != second) {
        restart(&mut script, replica);
    }
    script.isolate(second, false);
    script.wait(MINUTE);
    let reply = script.get(second, "k", Some(3));
    shown(&reply).unwrap().iter().map(ToString::to_string).collect()
}

#[test]
fn history_142_a_delayed_attempt_in_doubt_does_not_replace_the_delete_of_its_twin() {
    let mut script = Script::lockstep(3, 3);
    script.set_profile(Profile::Timestamp);
    let [a, b, c] = script.hosts()[..] else { panic!() };
    // c hears of the delete, but never of the put.
    keep_versions_from(&mut script, c);
    let put = script.mutation("k", Some("v"), &[]);
    let context = stored(&script.request(a, Request::Mutate(put.clone())));
    script.faults().lost_messages.retain(|(.., traffic)| *traffic == Traffic::Exchanges);
    script.delete(b, "k", &[&context]);
    script.isolate(c, true);
    script.wait(10 * SECOND);

    let mut extras = RequestExtras::default();
    extras.attempt = Some(Attempt::InDoubt { age_ms: 100 });
    let options = Options { w: Some(1), ..Options::default() };
    stored(
        &script.request(c, Request::Mutate(Mutation { retry: true, options, ..put }).with(extras)),
    );
    script.faults().lost_messages.clear();
    script.isolate(c, false);
    script.wait(MINUTE);
    assert_eq!(shown(&script.get(a, "k", Some(3))).unwrap(), [""; 0]);
}

#[test]
fn history_146_a_retry_that_is_outlived_takes_no_later_write_with_it() {
    assert_eq!(after_unrecognised_retry(Some("first"), Programs::Old(Format(5))), ["third"]);
    assert_eq!(after_unrecognised_retry(Some("first"), Programs::New), ["first"]);
}

#[test]
fn history_151_a_repeated_delete_without_a_context_takes_no_later_write_with_it() {
    assert_eq!(after_unrecognised_retry(None, Programs::Old(Format(5))), ["third"]);
    assert_eq!(after_unrecognised_retry(None, Programs::New), [""; 0]);
}

/// Either the third write or the retry must win, and never the second write.
fn after_unrecognised_retry(first: Option<&str>, programs: Programs) -> Vec<String> {
    let mut script = Script::lockstep_with(3, 3, |options| options.programs = programs);
    script.set_profile(Profile::Timestamp);
    let [a, _, c] = script.hosts()[..] else { panic!() };
    script.isolate(c, true);
    script.wait(10 * SECOND);
    let options = Options { r: Some(1), w: Some(1), ..Options::default() };
    let put = Mutation { options, ..script.mutation("k", first, &[]) };
    stored(&script.request(a, Request::Mutate(put.clone())));
    for (at, value) in [(a, "second"), (c, "third")] {
        script.wait(SECOND);
        stored(&script.mutate(at, "k", Some(value), &[], options));
    }
    stored(&script.request(c, Request::Mutate(Mutation { retry: true, ..put })));
    assert_eq!(shown(&script.get(c, "k", Some(1))).unwrap(), Vec::from_iter(first));
    script.isolate(c, false);
    script.wait(MINUTE);
    shown(&script.get(a, "k", Some(3))).unwrap().iter().map(ToString::to_string).collect()
}

#[test]
fn a_delete_in_doubt_without_a_twin_hides_the_value_until_both_are_collected() {
    let mut script = Script::lockstep(3, 3);
    script.set_profile(Profile::Timestamp);
    let [a, _, c] = script.hosts()[..] else { panic!() };
    script.write(a, "k", "v", &[]);
    script.isolate(c, true);
    script.wait(10 * SECOND);
    let delete = Mutation { retry: true, ..script.mutation("k", None, &[]) };
    stored(&script.request(a, Request::Mutate(delete)));
    script.isolate(c, false);
    while script.hosts().iter().any(|host| script.has_row(*host, "k")) {
        assert!(script.elapsed() < HOUR, "the rows stay");
        script.wait(10 * SECOND);
        assert!(shown(&script.get(a, "k", Some(3))).unwrap().is_empty());
    }
}

#[test]
fn history_155_a_key_takes_any_number_of_possible_retries_while_a_node_is_down() {
    let mut script = Script::lockstep(4, 3);
    script.set_profile(Profile::Timestamp);
    let (replicas, others) = script.replicas_of("k");
    script.isolate(replicas[2], true);
    let first = Mutation { retry: true, ..script.mutation("k", Some("first"), &[]) };
    stored(&script.request(others[0], Request::Mutate(first.clone())));
    for at in [replicas[0], others[0]].repeat(150) {
        let put = Mutation { retry: true, ..script.mutation("k", Some("later"), &[]) };
        stored(&script.request(at, Request::Mutate(put)));
    }
    // A real retry is still recognised.
    stored(&script.request(replicas[1], Request::Mutate(first)));
    assert_eq!(script.read(replicas[0], "k").values, ["later"]);
    assert_eq!(script.record(replicas[0], "k").siblings().len(), 1);
}

#[test]
fn an_original_in_a_hint_stays_deleted_after_its_retry_is_deleted_and_collected() {
    let by_native_client = Some(Attempt::InDoubt { age_ms: u32::MAX });
    for (may_be_retry, attempt) in [(false, None), (true, None), (true, by_native_client)] {
        let mut script = Script::lockstep(4, 3);
        script.set_profile(Profile::Timestamp);
        let (replicas, others) = script.replicas_of("k");
        script.isolate(others[0], true);
        let options = Options { w: Some(1), ..Options::default() };
        let put = Mutation { retry: may_be_retry, options, ..script.mutation("k", Some("v"), &[]) };
        stored(&script.request(others[0], Request::Mutate(put.clone())));
        script.wait(SECOND);
        let mut extras = RequestExtras::default();
        extras.attempt = attempt;
        let retry = Request::Mutate(Mutation { retry: true, ..put }).with(extras);
        let context = stored(&script.request(replicas[0], retry));
        script.delete(replicas[0], "k", &[&context]);
        script.wait(2 * MINUTE);
        script.isolate(others[0], false);
        script.wait(MINUTE);
        assert_eq!(shown(&script.get(replicas[0], "k", Some(3))).unwrap(), [""; 0]);
    }
}

#[test]
fn history_154_a_first_attempt_that_runs_late_loses_against_the_next_write() {
    for is_next_write_known in [false, true] {
        let mut script = Script::lockstep(4, 3);
        script.set_profile(Profile::Timestamp);
        let (replicas, others) = script.replicas_of("k");
        let (late, entry, other) = (replicas[0], others[0], replicas[1]);
        let context = script.write(late, "k", "old", &[]);
        // Only the forwarded put reaches its coordinator, and much later.
        keep_versions_from(&mut script, late);
        for host in script.hosts() {
            script.faults().lost_messages.insert((late, host, Traffic::Reads));
        }
        script.faults().held_messages.insert((entry, late, Traffic::Forwards));
        let options = Options { w: Some(1), ..Options::default() };
        let put = Mutation { options, ..script.mutation("k", Some("first"), &[&context]) };
        let asked = script.ask(entry, Request::Mutate(put));
        script.wait(SECOND);
        stored(script.answer(asked).unwrap());

        // A write in doubt replaces nothing, so only its timestamp protects it.
        let mut extras = RequestExtras::default();
        extras.attempt = Some(Attempt::InDoubt { age_ms: 0 });
        let next = Mutation { retry: true, options, ..script.mutation("k", Some("next"), &[]) };
        let at = if is_next_write_known { late } else { other };
        let asked = script.ask(at, Request::Mutate(next).with(extras));
        script.wait(SECOND / 2);
        stored(script.answer(asked).unwrap());
        script.release_messages();
        script.wait(SECOND);
        script.faults().lost_messages.clear();
        script.wait(MINUTE);
        assert_eq!(shown(&script.get(other, "k", Some(3))).unwrap(), ["next"]);
    }
}

#[test]
fn history_161_a_third_attempt_replaces_nothing_that_was_written_after_the_first() {
    let mut script = Script::lockstep(4, 3);
    script.set_profile(Profile::Timestamp);
    script.wait(SECOND);
    let [mute, deaf, last, entry] = script.preference_list("k")[..] else { panic!() };
    let links = [deaf, last, entry].map(|to| (mute, to));
    script.faults().silent_links.extend(links);
    script.faults().lost_messages.insert((entry, deaf, Traffic::Forwards));

    let options = Options { w: Some(1), ..Options::default() };
    let put = Mutation { options, ..script.mutation("k", Some("first"), &[]) };
    let asked = script.ask(entry, Request::Mutate(put));
    stored(&script.mutate(mute, "k", Some("second"), &[], options));
    // A node whose clock was ahead can make timestamps stay this close for minutes.
    script.wait(SECOND / 1_000_000);
    stored(&script.mutate(last, "k", Some("third"), &[], options));
    script.wait(2 * SECOND);
    stored(script.answer(asked).expect("the third coordinator has answered"));
    assert_eq!([mute, deaf, last].map(|at| script.counters(at).puts_coordinated), [2, 0, 2]);

    script.faults().silent_links.clear();
    script.faults().lost_messages.clear();
    script.wait(MINUTE);
    assert_eq!(shown(&script.get(last, "k", Some(3))).unwrap(), ["third"]);
}

#[test]
fn history_162_a_first_attempt_that_waited_for_a_paused_node_takes_no_later_write_with_it() {
    for (pause, first) in [SECOND / 2, 10 * SECOND]
        .into_iter()
        .flat_map(|pause| [Some("first"), None].map(|first| (pause, first)))
    {
        let mut script = Script::lockstep(3, 3);
        script.set_profile(Profile::Timestamp);
        script.wait(10 * SECOND);
        let [paused, other, _] = script.hosts()[..] else { panic!() };
        keep_versions_from(&mut script, paused);
        script.pause(paused);
        script.wait(pause);

        let write = script.mutation("k", first, &[]);
        let mut extras = RequestExtras::default();
        extras.attempt = Some(Attempt::InDoubt { age_ms: 500 });
        let second_attempt = Mutation { retry: true, ..write.clone() };
        let asked = script.ask(other, Request::Mutate(second_attempt).with(extras));
        assert!(script.wait_for(SECOND, SECOND / 100, |script| script.answer(asked).is_some()));
        stored(script.answer(asked).unwrap());
        script.write(other, "k", "second", &[]);
        script.wait(SECOND / 100);

        script.resume(paused);
        let third = script.mutation("k", Some("third"), &[]);
        let asked = [third, write].map(|it| script.ask(paused, Request::Mutate(it)));
        script.wait(5 * SECOND);
        for asked in asked {
            stored(script.answer(asked).expect("the resumed node has answered"));
        }
        script.faults().lost_messages.clear();
        script.wait(MINUTE);
        let reply = script.get(other, "k", Some(3));
        assert_eq!(shown(&reply).unwrap(), ["third"], "{first:?} after {pause:?}");
    }
}

#[test]
fn after_a_pause_a_first_attempt_needs_no_answers_about_other_attempts() {
    let mut script = Script::lockstep(5, 3);
    script.set_profile(Profile::Timestamp);
    script.wait(10 * SECOND);
    let paused = script.preference_list("k")[0];
    script.pause(paused);
    script.wait(SECOND / 2);
    for host in script.hosts().into_iter().filter(|host| *host != paused) {
        script.faults().lost_messages.insert((paused, host, Traffic::Reads));
    }
    script.resume(paused);
    let put = script.mutation("k", Some("v"), &[]);
    let asked = script.ask(paused, Request::Mutate(put));
    script.wait(SECOND / 2);
    stored(script.answer(asked).expect("the put waits only briefly"));
    assert!(!script.record(paused, "k").has_twins());
}

#[test]
fn history_163_a_late_duplicate_does_not_win_against_a_write_in_a_hint() {
    // After 70 puts the fallback's list is full, so only its report names the first version.
    let cases = [(Programs::New, 0), (Programs::New, 70), (Programs::Old(Format(5)), 0)];
    for ((programs, earlier_puts), next) in
        cases.into_iter().flat_map(|case| [None, Some("next")].map(|next| (case, next)))
    {
        let mut script = Script::lockstep_with(4, 3, |options| options.programs = programs);
        script.set_profile(Profile::Timestamp);
        let (replicas, others) = script.replicas_of("k");
        let fallback = others[0];
        script.isolate(fallback, true);
        script.wait(10 * SECOND);
        let alone = Options { w: Some(1), ..Options::default() };
        for _ in 0..earlier_puts {
            stored(&script.mutate(fallback, "k", Some("old"), &[], alone));
        }
        let put = Mutation { options: alone, ..script.mutation("k", Some("v"), &[]) };
        let context = stored(&script.request(fallback, Request::Mutate(put.clone())));
        stored(&script.mutate(fallback, "k", next, &[&context], alone));

        script.wait(SECOND);
        let mut extras = RequestExtras::default();
        extras.attempt = Some(Attempt::InDoubt { age_ms: 500 });
        let second_attempt = Request::Mutate(Mutation { retry: true, ..put }).with(extras);
        stored(&script.request(replicas[0], second_attempt));
        script.isolate(fallback, false);
        script.wait(MINUTE);
        let reply = script.get(replicas[0], "k", Some(3));
        let case = format!("{programs:?} after {earlier_puts} puts");
        assert_eq!(shown(&reply).unwrap(), Vec::from_iter(next), "{case}");
    }
}

#[test]
fn a_late_original_ends_with_its_retry_that_was_deleted_in_a_hint() {
    for is_in_doubt in [false, true] {
        let mut script = Script::lockstep(6, 3);
        script.set_profile(Profile::Timestamp);
        script.wait(SECOND);
        let [deaf, b, c, fallback, spare, entry] = script.preference_list("k")[..] else {
            panic!()
        };
        script.isolate(deaf, !is_in_doubt);
        script.split(&[b, c], true);
        script.wait(10 * SECOND);
        // While a replica is connected, the entry node tries it first and gets no reply.
        script.faults().silent_links.extend([fallback, spare, entry].map(|from| (from, deaf)));
        // No other node learns of the retry's version before it is deleted.
        let lost = [spare, entry].map(|to| (fallback, to, Traffic::Writes));
        script.faults().lost_messages.extend(lost);
        let alone = Options { w: Some(1), ..Options::default() };
        let original = Mutation { options: alone, ..script.mutation("k", Some("v"), &[]) };
        let retry = Request::Mutate(Mutation { retry: true, ..original.clone() });
        let asked = script.ask(if is_in_doubt { entry } else { fallback }, retry);
        assert!(script.wait_for(SECOND, SECOND / 100, |script| script.answer(asked).is_some()));
        let context = stored(script.answer(asked).expect("the fallback has answered"));
        assert_eq!(script.counters(fallback).puts_in_doubt, u64::from(is_in_doubt));
        stored(&script.mutate(fallback, "k", None, &[&context], alone));

        script.isolate(deaf, true);
        script.wait(10 * SECOND);
        stored(&script.request(b, Request::Mutate(original)));
        script.faults().silent_links.clear();
        script.faults().lost_messages.clear();
        script.hosts().into_iter().for_each(|host| script.isolate(host, false));
        script.wait(MINUTE);
        let reply = script.get(b, "k", Some(3));
        assert_eq!(shown(&reply).unwrap(), [""; 0], "in doubt: {is_in_doubt}");
    }
}
