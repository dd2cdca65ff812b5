//! Replicas garbage-collect records that no client can see any more (protocol rule 5).

use dynamo_checker::history::HostIndex;
use dynamo_simulator::disk::Crash;
use dynamo_simulator::script::{Script, leave};
use dynamo_types::Profile;

use crate::steps::{AT_REST, COLLECTED, SETTLED, committed, one_copy, stored};

const KEY: &str = "cart";

/// A fallback that is cut off takes a put. Returns a member, that fallback, and the put's context.
fn put_at_a_lone_fallback() -> (Script, HostIndex, HostIndex, String) {
    let mut script = Script::new(5);
    let hosts = script.replicas_first(KEY);
    let (member, fallback) = (hosts[0], hosts[3]);
    script.isolate(fallback, true);
    script.wait(SETTLED);
    let context = stored(&script.mutate(fallback, KEY, Some("first"), &[], one_copy()));
    (script, member, fallback, context)
}

fn the_second_value_is_deleted_for_good(mut script: Script, at: HostIndex) {
    script.wait(SETTLED);
    let shown = script.read(at, KEY);
    assert_eq!(shown.values, ["second"]);
    stored(&script.mutate(at, KEY, None, &[&shown.context], one_copy()));
    script.wait(COLLECTED * 2);
    assert_eq!(script.holders(KEY), []);
}

#[test]
fn history_47_a_tombstone_over_what_a_fallback_replaced_is_collected() {
    let (mut script, member, fallback, first) = put_at_a_lone_fallback();
    stored(&script.mutate(fallback, KEY, Some("second"), &[&first], one_copy()));
    // The next process has another actor, and knows of the first put only from the hint's row.
    script.crash(fallback, Crash::PowerAtWorst);
    script.wait(SETTLED);
    script.isolate(fallback, false);
    the_second_value_is_deleted_for_good(script, member);
}

#[test]
fn history_47_a_tombstone_over_a_hint_that_came_late_is_collected() {
    let (mut script, member, fallback, first) = put_at_a_lone_fallback();
    script.write(member, KEY, "second", &[&first]);
    script.isolate(fallback, false);
    the_second_value_is_deleted_for_good(script, member);
}

/// The fallback leaves while all members are away, and three other fallbacks could take its hint.
#[test]
fn history_47_a_leaving_fallback_waits_to_name_what_it_replaced() {
    let mut script = Script::new(7);
    let hosts = script.replicas_first(KEY);
    let (members, fallback) = (&hosts[..3], hosts[3]);
    script.isolate(fallback, true);
    script.wait(SETTLED);
    let first = stored(&script.mutate(fallback, KEY, Some("first"), &[], one_copy()));
    stored(&script.mutate(fallback, KEY, Some("second"), &[&first], one_copy()));
    for member in members {
        script.pause(*member);
    }
    script.wait(SETTLED);
    script.isolate(fallback, false);
    script.wait(SETTLED);
    committed(&script.change(hosts[4], &[leave(fallback)]));
    script.wait(COLLECTED);
    for member in members {
        script.resume(*member);
    }
    script.await_rest(AT_REST * 2);
    script.wait(COLLECTED);
    the_second_value_is_deleted_for_good(script, members[0]);
}

#[test]
fn history_42_a_value_that_lost_against_a_delete_is_collected() {
    let mut script = Script::new(3);
    script.set_profile(Profile::Timestamp);
    let [one, other, _] = script.hosts()[..] else { panic!("three nodes") };
    let seen = script.write(one, KEY, "logged in", &[]);
    script.isolate(one, true);
    script.wait(SETTLED);
    stored(&script.mutate(one, KEY, Some("refreshed"), &[&seen], one_copy()));
    script.wait(SETTLED);
    stored(&script.mutate(other, KEY, None, &[&seen], one_copy()));
    script.isolate(one, false);
    script.wait(COLLECTED * 3);
    assert_eq!(script.holders(KEY), []);
}
