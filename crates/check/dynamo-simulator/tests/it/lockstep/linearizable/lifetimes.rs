//! Locks that are taken while the cluster's time is uncertain (history 121).
//!
//! The home knows two clocks, which are an hour apart, and cannot tell which is right.

use dynamo_checker::history::HostIndex;
use dynamo_datatypes::Comparison;
use dynamo_simulator::options::Programs;
use dynamo_simulator::toy_scripts;
use dynamo_types::Format;

use super::*;

const LIFE: Duration = Duration::from_secs(40);

/// The seconds by which the home's clock is wrong.
const ERRORS: [i64; 2] = [3600, -3600];

/// c is away, and the home a starts with a wrong clock.
fn begin_doubt(rig: &mut Rig, [a, _, c]: [HostIndex; 3], error: i64) {
    rig.script.isolate(c, true);
    rig.script.shift_clock(a, error);
    rig.script.restart(a);
    rig.script.await_start(a);
    let time = rig.script.node(a).cluster_time();
    assert!(time.latest.0 - time.likely.0 > 3_000_000_000, "{time:?}");
}

fn in_doubt(error: i64) -> (Rig, [HostIndex; 3]) {
    let (mut rig, hosts) = Rig::new();
    // A clock cannot be set back beyond the beginning.
    hosts.iter().for_each(|at| rig.script.shift_clock(*at, 7200));
    rig.script.wait(12 * SECOND);
    begin_doubt(&mut rig, hosts, error);
    (rig, hosts)
}

fn set_with(expiry: Expiry) -> Command {
    Command::Set { value: "1".into(), expiry: Some(expiry), only_if: None, returns_old: false }
}

/// The time to live of a typed key; `None` if it is absent.
fn time_to_live(rig: &mut Rig, at: HostIndex, key: &str) -> Option<Duration> {
    let reply = rig.send(at, patient(update(key, Command::Describe)));
    let Outcome::Summary(summary) = outcome(&reply) else { panic!("{reply:?}") };
    summary.map(|summary| summary.expires_in.unwrap())
}

/// Takes a lock in each way: two objects, and three typed keys.
fn take_locks(rig: &mut Rig, at: HostIndex) -> Dot {
    let set = set_with(Expiry::After(LIFE));
    rig.write(at, expiring(SECOND, create("renewed", "v")));
    rig.write(at, renew("renewed", LIFE));
    rig.write(at, update("set", set.clone()));
    rig.write(at, update("script", toy_scripts::script(core::slice::from_ref(&set))));
    rig.write(at, update("changed", set));
    rig.write(at, increment("changed"));
    rig.write(at, expiring(LIFE, create("put", "v")))
}

fn held_locks(rig: &mut Rig, at: HostIndex) -> usize {
    let objects = ["put", "renewed"].map(|key| value(&rig.send(at, patient(get(key)))).is_some());
    let typed = ["set", "script", "changed"].map(|key| time_to_live(rig, at, key).is_some());
    objects.into_iter().chain(typed).filter(|is_held| *is_held).count()
}

#[test]
fn history_121_a_lock_lasts_its_lifetime_whichever_clock_is_wrong() {
    type Step = fn(&mut Rig, [HostIndex; 3], i64);
    let steps: [(&str, Step); 4] = [
        ("the doubt stays", |_, _, _| {}),
        ("the third clock returns", |rig, [.., c], _| rig.script.isolate(c, false)),
        ("the home restarts with a right clock", |rig, [a, _, c], error| {
            rig.script.shift_clock(a, -error);
            rig.script.restart(a);
            rig.script.isolate(c, false);
        }),
        ("another home takes over", |rig, [a, _, c], _| {
            rig.script.isolate(a, true);
            rig.script.cut(c, rig.script.replicas_first("any")[1], false);
        }),
    ];
    for (error, (what, step)) in ERRORS.into_iter().flat_map(|it| steps.map(|step| (it, step))) {
        let (mut rig, hosts @ [_, b, _]) = in_doubt(error);
        let version = take_locks(&mut rig, b);
        let taken_at = rig.script.elapsed();
        rig.script.wait(3 * SECOND);
        step(&mut rig, hosts, error);
        rig.script.wait_until(taken_at + LIFE - SECOND);
        assert_eq!(held_locks(&mut rig, b), 5, "{what}, off by {error}");
        assert_eq!(rig.send(b, create("put", "w")), lost_to(version), "the fencing token stays");
        // After a restart, a lifetime counts from the start.
        rig.script.wait_until(taken_at + LIFE + 4 * SECOND);
        assert_eq!(held_locks(&mut rig, b), 0, "{what}, off by {error}");
    }
}

#[test]
fn a_lock_in_doubt_shows_what_is_left_of_its_lifetime_and_can_be_renewed() {
    for error in ERRORS {
        let (mut rig, [a, _, c]) = in_doubt(error);
        take_locks(&mut rig, a);
        rig.script.wait(LIFE / 2);
        rig.write(a, increment("changed"));
        let left = time_to_live(&mut rig, a, "changed").unwrap();
        assert!(left.abs_diff(LIFE / 2) < SECOND / 10, "{left:?}");
        rig.write(a, renew("put", LIFE));
        rig.script.isolate(c, false);
        rig.script.wait(LIFE / 4);
        rig.write(a, renew("renewed", LIFE * 3 / 4));
        rig.script.wait(LIFE * 3 / 4 - SECOND);
        assert_eq!(held_locks(&mut rig, a), 2, "off by {error}");
        rig.script.wait(2 * SECOND);
        assert_eq!(held_locks(&mut rig, a), 0, "off by {error}");
    }
}

#[test]
fn a_doubt_shortens_no_deadline_that_was_named_or_set_earlier() {
    for error in ERRORS {
        let (mut rig, hosts @ [a, b, c]) = Rig::new();
        hosts.iter().for_each(|at| rig.script.shift_clock(*at, 7200));
        rig.script.wait(12 * SECOND);
        let (began, end) = (rig.script.elapsed(), rig.script.node(b).cluster_time().likely);
        let end = Expiry::At(Expiry::After(LIFE).moment(end).unwrap());
        rig.write(a, expiring(LIFE, create("renewed", "v")));
        rig.write(a, update("changed", set_with(Expiry::After(LIFE))));
        begin_doubt(&mut rig, hosts, error);
        rig.write(a, renew("renewed", SECOND));
        let (expiry, comparison) = (Expiry::After(SECOND), Some(Comparison::Greater));
        rig.send(a, update("changed", Command::Expire { expiry, only_if: None, comparison }));
        rig.write(a, extended(create("put", "v"), |extras| extras.expiry = Some(end)));
        rig.write(a, update("set", set_with(end)));
        rig.write(a, update("script", toy_scripts::script(&[set_with(end)])));
        rig.script.isolate(c, false);
        rig.script.wait_until(began + LIFE - SECOND);
        assert_eq!(held_locks(&mut rig, a), 5, "off by {error}");
        rig.script.wait(2 * SECOND);
        assert_eq!(held_locks(&mut rig, a), 0, "off by {error}");
    }
}

#[test]
fn a_lock_in_doubt_shows_and_compares_no_moment_before_its_end() {
    for error in ERRORS {
        let (mut rig, [a, ..]) = in_doubt(error);
        rig.write(a, update("set", set_with(Expiry::After(LIFE))));
        // The right clock is that of b.
        let time = rig.script.node(a).cluster_time();
        let now = if error > 0 { time.likely } else { time.latest };
        let soon = Expiry::After(LIFE / 4).moment(now).unwrap();

        let reply = rig.send(a, patient(update("set", Command::Read)));
        let Outcome::Snapshot(Some(snapshot)) = outcome(&reply) else { panic!("{reply:?}") };
        assert!(snapshot.expires_at > Some(soon), "off by {error}");
        for (comparison, passes) in [(Comparison::Greater, false), (Comparison::Less, true)] {
            let (expiry, comparison) = (Expiry::At(soon), Some(comparison));
            let expire = Command::Expire { expiry, only_if: None, comparison };
            let reply = rig.send(a, patient(update("set", expire)));
            assert_eq!(outcome(&reply), Outcome::Flag(passes), "{comparison:?}, off by {error}");
        }
    }
}

#[test]
fn a_lifetime_in_doubt_replaces_a_distant_deadline() {
    for error in ERRORS {
        let (mut rig, [a, ..]) = in_doubt(error);
        let now = rig.script.node(a).cluster_time().latest;
        let distant = Expiry::After(86_400 * SECOND).moment(now).unwrap();
        rig.write(a, update("set", set_with(Expiry::At(distant))));
        rig.write(a, update("set", set_with(Expiry::After(2 * SECOND))));
        let left = time_to_live(&mut rig, a, "set").unwrap();
        assert!(SECOND < left && left <= 2 * SECOND, "off by {error}: {left:?}");
        rig.script.wait(3 * SECOND);
        assert_eq!(time_to_live(&mut rig, a, "set"), None, "off by {error}");
    }
}

#[test]
fn no_lifetime_is_stored_while_the_clocks_agree_or_before_format_5() {
    for (programs, error) in [(Programs::New, None), (Programs::Old(Format(4)), Some(3600))] {
        let (mut rig, hosts @ [a, _, c]) = Rig::with(|options| options.programs = programs);
        rig.script.isolate(c, true);
        rig.script.restart(a);
        error.into_iter().for_each(|error| begin_doubt(&mut rig, hosts, error));
        rig.write(a, patient(expiring(LIFE, create("k", "v"))));
        rig.await_rest();
        assert!(rig.holders("k").contains(&a) && !rig.record(a, &name("k")).has_lifetimes());
    }
}
