//! The replica set changes. Unless a plan is forced, j replaces a.

use std::collections::BTreeSet;

use dynamo_checker::history::HostIndex;
use dynamo_simulator::script::Traffic::{
    Configurations, Exchanges, Proposals, Reconfigurations, Writes,
};
use dynamo_simulator::script::{join, leave};

use super::*;
use crate::steps::{committed, stages};

/// a tries to create the key with the vote of b alone. Returns the value that it acknowledges.
fn create_in_old_set(rig: &mut Rig, a: HostIndex, b: HostIndex) -> Option<&'static str> {
    rig.block(&[Exchanges, Proposals, Writes]);
    rig.allow_between(Proposals, a, b);
    let reply = rig.send(a, create("k", "v"));
    assert!(is_stored(&reply) || is_unknown(&reply), "{reply:?}");
    is_stored(&reply).then_some("v")
}

#[test]
fn an_unpublished_entry_moves_with_its_partition() -> Verdict {
    let (mut rig, [a, b, c, j]) = Rig::new();
    rig.decide_unpublished(a, b);
    committed(&rig.script.change(b, &[join(j), leave(a)]));
    rig.script.isolate(a, true);
    rig.allow(&[Exchanges]);
    rig.wait_until("the transfer", |rig| rig.knows_as_replica(c, j));
    rig.script.wait(3 * SECOND);
    assert_eq!(rig.holders("k"), [a]);
    rig.script.isolate(b, true);
    rig.allow(&[Proposals]);
    rig.shows(j, "k", Some("v"))
}

#[test]
pub(crate) fn a_round_during_a_transfer_needs_a_majority_of_both_sets() -> Verdict {
    let (mut rig, [a, b, c, j]) = Rig::new();
    rig.lead(a);
    rig.block(&[Exchanges]);
    committed(&rig.script.change(a, &[join(j), leave(a)]));
    rig.wait_until("the fence", |rig| rig.script.incomplete_partitions(j) == 1);
    rig.block(&[Reconfigurations]);
    rig.allow(&[Exchanges]);
    rig.wait_until("the copy of j", |rig| rig.script.incomplete_partitions(j) == 0);
    assert!(!rig.knows_as_replica(a, j));
    let acknowledged = create_in_old_set(&mut rig, a, b);
    assert_eq!(rig.unfinished(), [a, b]);

    rig.allow(&[Reconfigurations]);
    rig.wait_until("the transfer", |rig| rig.knows_as_replica(c, j));
    rig.script.wait(3 * SECOND);
    rig.script.split(&[c, j], true);
    rig.allow(&[Proposals]);
    rig.shows(j, "k", acknowledged)
}

#[test]
fn a_home_that_missed_a_transfer_gets_no_vote() -> Verdict {
    let (mut rig, [a, b, c, j]) = Rig::new();
    rig.lead(a);
    let old = rig.script.register(a, PARTITION);
    rig.script.isolate(a, true);
    committed(&rig.script.change(b, &[join(j), leave(a)]));
    rig.wait_until("the transfer", |rig| rig.knows_as_replica(c, j));
    rig.script.wait(3 * SECOND);

    rig.block(&[Configurations, Reconfigurations, Exchanges]);
    rig.script.cut(a, b, false);
    assert_eq!(rig.script.register(a, PARTITION).epoch, old.epoch);
    assert!(!rig.knows_as_replica(a, j));
    let acknowledged = create_in_old_set(&mut rig, a, b);
    rig.script.split(&[c, j], true);
    rig.allow(&[Proposals]);
    rig.shows(j, "k", acknowledged)
}

#[test]
fn a_version_that_a_forced_plan_gave_up_matches_no_later_one() -> Verdict {
    let (mut rig, [a, b, c, d, e]) = Rig::with(|options| options.founders = 5);
    rig.write(a, put("k", "kept"));
    rig.script.split(&[a, b], true);
    let lost = rig.write(a, put("k", "given up"));
    rig.script.wait(10 * SECOND);
    committed(&rig.script.force(c, &[a, b]));
    rig.script.await_rest_of(&[c, d, e], 3 * MINUTE);
    assert_eq!(value(&rig.send(c, get("k"))), Some("kept"));

    let new = rig.write(c, put("k", "new"));
    let swap = only_if(Precondition::Version(lost), put("k", "swapped"));
    promised("a swap of the lost version", rig.send(c, swap), lost_to(new))?;
    promised("the fencing token has grown", new.counter > lost.counter, true)
}

#[test]
fn replicas_that_were_given_up_take_back_no_later_write_and_no_token() -> Verdict {
    let (mut rig, [a, b, c, d, e]) = Rig::with(|options| options.founders = 5);
    rig.write(a, put("k", "kept"));
    rig.script.split(&[a, b], true);
    rig.script.wait(10 * SECOND);
    committed(&rig.script.force(c, &[a, b]));
    rig.script.await_rest_of(&[c, d, e], 3 * MINUTE);
    let new = ["one", "two", "three", "new"].map(|value| rig.write(c, put("k", value)))[3];

    // The side that was given up makes the later ballot, and the later version.
    rig.script.wait(10 * SECOND);
    rig.script.restart(a);
    let lost = rig.write(a, patient(put("k", "given up")));
    rig.script.split(&[a, b], false);
    rig.wait_until("the orphaned data", |rig| {
        rig.record(c, &name("k")).sibling(lost).is_some()
            && [a, b].iter().all(|at| rig.script.object_rows(*at) == 0)
    });
    rig.shows(c, "k", Some("new"))?;
    let next = rig.write(c, only_if(Precondition::Version(new), put("k", "next")));
    promised("the next fencing token", next.counter, new.counter + 1)
}

#[test]
fn a_counter_is_exact_while_all_its_replicas_are_replaced() {
    let (mut rig, [a, b, c, j, k, l]) = Rig::new();
    assert_eq!(outcome(&rig.send(a, increment("k"))), Outcome::Integer(1));
    let hosts = rig.script.hosts();
    hosts.iter().for_each(|from| rig.hold(Reconfigurations, *from, &hosts));
    committed(&rig.script.change(a, &[[j, k, l].map(join), [a, b, c].map(leave)].concat()));
    let mut met = BTreeSet::new();
    for (count, to) in (2..100).zip(hosts.iter().cycle()) {
        met.extend(stages(&rig.script, a));
        assert_eq!(outcome(&rig.send(j, increment("k"))), Outcome::Integer(count));
        hosts.iter().for_each(|from| rig.script.deliver_messages(*from, *to, Reconfigurations));
        rig.script.wait(SECOND / 10);
    }
    assert_eq!(Vec::from_iter(met), ["Decided", "Fenced", "Synced"]);
    rig.script.split(&[a, b, c], true);
    assert_eq!(outcome(&rig.send(k, increment("k"))), Outcome::Integer(100));
}
