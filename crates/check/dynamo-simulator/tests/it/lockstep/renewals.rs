//! Renewals of an expiry.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{HintFor, Invalid, Options, Reply, Request};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{Script, name};
use dynamo_types::{BucketSettings, Bytes, Expiry, Format, Profile, WallTime};

use super::{HOUR, MINUTE, SECOND, bucket, is_invalid, node, replica_write, settings_of};

/// Renews "k" with this r and w. Waits for the answer if it does not come at once.
pub(super) fn renew(script: &mut Script, at: HostIndex, expiry: Expiry, quorum: u8) -> Reply {
    let options = Options { r: Some(quorum), w: Some(quorum), ..Options::default() };
    let asked = script.ask(at, Request::Renew { name: name("k"), expiry, options });
    script.wait_for(3 * SECOND, SECOND / 2, |script| script.answer(asked).is_some());
    script.answer(asked).expect("every request is answered").clone()
}

/// Renews "k" for this long, which must succeed. Returns the new expiry.
pub(super) fn renew_for(
    script: &mut Script,
    at: HostIndex,
    time: Duration,
    quorum: u8,
) -> WallTime {
    match renew(script, at, Expiry::After(time), quorum) {
        Reply::Renewed { expires_at: Some(moment), .. } => moment,
        other => panic!("{at} answers a renewal with {other:?}"),
    }
}

fn listed(script: &mut Script) -> usize {
    let (prefix, options) = (Bytes::new(), Options::default());
    let list = Request::List { bucket: bucket(), after: None, prefix, limit: 9, options };
    let Reply::Page(page) = script.request(node(1), list) else { panic!("no page") };
    page.keys.len()
}

#[test]
fn a_forwarded_renewal_lengthens_a_life_for_gets_and_listings_and_never_shortens_it() {
    for profile in [Profile::BusinessLogic, Profile::Timestamp] {
        let mut script = Script::lockstep(5, 3);
        script.set_bucket(BucketSettings { expiry: Some(MINUTE), ..settings_of(profile) });
        let stranger = script.replicas_of("k").1[0];
        script.write(stranger, "k", "v", &[]);
        let until = renew_for(&mut script, stranger, 3 * MINUTE, 2);
        assert_eq!(renew_for(&mut script, stranger, SECOND, 2), until);
        assert_eq!(script.hints(stranger), 0, "a replica has coordinated");
        script.wait(3 * MINUTE - SECOND);
        let Reply::Object(object) = script.get(stranger, "k", None) else { panic!("no object") };
        assert_eq!((object.siblings[0].expires_at, listed(&mut script)), (Some(until), 1));
        script.wait(2 * SECOND);
        assert_eq!(listed(&mut script), 0);
        let late = renew(&mut script, stranger, Expiry::Never, 2);
        assert_eq!(late, Reply::NotRenewed { values: 0 });
        script.wait(MINUTE);
        assert_eq!(script.holders("k"), []);
    }
}

#[test]
fn a_renewal_needs_exactly_one_value_a_millisecond_and_format_3() {
    let mut script = Script::lockstep(3, 3);
    let hour = Expiry::After(HOUR);
    assert_eq!(renew(&mut script, node(1), hour, 2), Reply::NotRenewed { values: 0 });
    script.write(node(1), "k", "v", &[]);
    assert!(is_invalid(
        &renew(&mut script, node(1), Expiry::After(Duration::ZERO), 2),
        Invalid::Option
    ));
    let endless = renew(&mut script, node(1), hour, 2);
    assert!(matches!(endless, Reply::Renewed { expires_at: None, .. }), "{endless:?}");
    script.write(node(2), "k", "w", &[]);
    let written = script.object_rows_written();
    assert_eq!(renew(&mut script, node(1), hour, 2), Reply::NotRenewed { values: 2 });
    assert_eq!(script.object_rows_written(), written);

    let mut script =
        Script::lockstep_with(3, 3, |options| options.programs = Programs::Old(Format(2)));
    script.write(node(1), "k", "v", &[]);
    assert!(is_invalid(&renew(&mut script, node(1), hour, 2), Invalid::Unsupported));
    assert_eq!(script.read(node(1), "k").values, ["v"]);
}

#[test]
fn history_66_a_renewal_loses_against_a_concurrent_delete_or_put() {
    for profile in [Profile::BusinessLogic, Profile::Timestamp] {
        for value in [None, Some("new")] {
            let mut script = Script::lockstep(3, 3);
            script.set_bucket(BucketSettings { expiry: Some(MINUTE), ..settings_of(profile) });
            let seen = script.write(node(1), "k", "old", &[]);
            script.isolate(node(3), true);
            script.mutate(node(1), "k", value, &[&seen], Options::default());
            script.wait(SECOND);
            renew(&mut script, node(3), Expiry::Never, 1);
            script.isolate(node(3), false);
            script.wait(30 * SECOND);
            assert_eq!(script.read(node(3), "k").values, Vec::from_iter(value));
            script.wait(2 * MINUTE);
            assert_eq!(script.holders("k"), [], "the renewal keeps nothing");
        }
    }
}

#[test]
fn history_14_a_fallback_with_only_a_renewal_does_not_say_that_the_key_is_missing() {
    let mut script = Script::lockstep(5, 3);
    script.expire_after(MINUTE);
    let (replicas, others) = script.replicas_of("k");
    script.write(replicas[0], "k", "v", &[]);
    renew_for(&mut script, replicas[0], HOUR, 2);
    let record = script.record(replicas[0], "k");
    let renewal = record.version(record.renewals().next().unwrap().0.dot).unwrap();
    script.split(&others, true);
    let hint = HintFor { intended: script.id(replicas[0]), acknowledging: true };
    script.receive(others[0], others[1], replica_write(name("k"), &renewal, Some(hint)));
    assert_eq!(script.hints(others[0]), 1);
    let reply = script.get(others[0], "k", Some(1));
    assert!(matches!(reply, Reply::Failed(_)), "{reply:?}");
}

#[test]
fn renewals_through_many_restarts_do_not_grow_a_record() {
    let mut script = Script::lockstep(3, 3);
    script.expire_after(MINUTE);
    script.write(node(1), "k", "v", &[]);
    for round in 0..24 {
        for at in [1, 2, 3, 1] {
            renew_for(&mut script, node(at), MINUTE, 2);
        }
        script.restart(node(1 + round % 3));
        script.wait(25 * SECOND);
        let record = script.record(node(1), "k");
        assert!(record.siblings().len() == 2 && record.encoded_len() < 400, "{round}: {record:?}");
    }
    assert_eq!(script.read(node(2), "k").values, ["v"]);
}
