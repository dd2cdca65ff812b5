//! The guards of an ordinary put hold for the writes of a ledger too.

use dynamo_datatypes::CommandError;
use dynamo_simulator::script::Traffic::Proposals;
use dynamo_types::{BucketSettings, Profile};

use super::*;
use crate::lockstep::{node, settings_of};

#[test]
fn a_put_is_not_acknowledged_under_an_expiry_that_its_voter_knows_to_be_old() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    let with_expiry = |expiry| Request::PutBucket {
        bucket: bucket(),
        settings: BucketSettings { expiry, ..settings_of(Profile::default()) },
    };
    rig.send(b, with_expiry(Some(20 * SECOND)));
    rig.lead(a);
    // The home proposes the put, and its voters learn of the change before the proposal arrives.
    rig.hold(Proposals, a, &[b, c]);
    let asked = rig.ask(a, put("k", "v"));
    rig.script.faults().silent_links.extend([(b, a), (c, a)]);
    rig.ask(b, with_expiry(None));
    rig.script.faults().silent_links.clear();
    rig.script.release_messages();
    let reply = rig.await_answer(asked);
    assert!(is_unknown(&reply), "{reply:?}");
    rig.write(a, put("k", "again"));
    rig.script.wait(MINUTE);
    rig.shows(c, "k", Some("again"))
}

#[test]
fn a_write_needs_votes_in_two_zones_and_a_read_does_not() -> Verdict {
    let (mut rig, [a, ..]) = Rig::with::<3>(|options| options.zones = Some(2));
    let (alone, entry) = (node(2), node(1));
    rig.lead(a);
    rig.script.faults().held_disks.insert(alone);
    let asked = rig.ask(entry, put("k", "v"));
    rig.script.wait(SECOND / 10);
    assert_eq!(rig.script.answer(asked), None, "two votes lie in one zone");
    rig.script.release_disks();
    assert!(is_stored(&rig.await_answer(asked)));
    rig.script.isolate(alone, true);
    rig.script.wait(10 * SECOND);
    promised("the put", rig.send(entry, put("k", "refused")), NO_MAJORITY)?;
    rig.shows(entry, "k", Some("v"))
}

#[test]
fn an_update_of_which_one_command_exceeds_a_limit_changes_nothing() {
    let (mut rig, [a, b, _]) = Rig::new();
    let limit = rig.script.config().limits.value_bytes_max;
    rig.write(a, update("k", Command::set("100")));
    let commands = vec![Command::set("90"), Command::Append { value: vec![0; limit].into() }];
    let mut transaction = Update::new(typed_name("k"), commands, NEW_ID);
    transaction.atomic = false;
    let reply = rig.send(b, Request::Update(transaction));
    assert_eq!(outcome(&reply), Outcome::Failed(CommandError::TooLarge));
    assert_eq!(
        outcome(&rig.send(b, update("k", Command::Get))),
        Outcome::Value(Some("100".into()))
    );
}
