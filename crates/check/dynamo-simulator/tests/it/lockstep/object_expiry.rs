//! Puts that name their own expiry.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Invalid, Mutation, Reply, Request, RequestExtras};
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::Script;
use dynamo_types::{Expiry, Format, WallTime};

use super::{HOUR, MINUTE, SECOND, is_invalid, is_stored, node};

fn send(script: &mut Script, at: HostIndex, put: Mutation, expiry: Expiry) -> Reply {
    let mut extras = RequestExtras::default();
    extras.expiry = Some(expiry);
    script.request(at, Request::Mutate(put).with(extras))
}

fn put(script: &mut Script, at: HostIndex, key: &str, expiry: Expiry) -> Reply {
    let put = script.mutation(key, Some("v"), &[]);
    send(script, at, put, expiry)
}

#[test]
fn a_forwarded_put_expires_by_its_own_expiry_and_is_collected() {
    let mut script = Script::lockstep(5, 3);
    script.expire_after(MINUTE);
    let later = WallTime(script.node(node(1)).cluster_time().latest.0 + 120_000_000);
    for (key, expiry) in [
        ("past", Expiry::At(WallTime(0))),
        ("short", Expiry::After(10 * SECOND)),
        ("long", Expiry::At(later)),
        ("endless", Expiry::Never),
    ] {
        let stranger = script.replicas_of(key).1[0];
        assert!(is_stored(&put(&mut script, stranger, key, expiry)), "{key}");
    }
    let keys = ["past", "short", "long", "endless"];
    for (expired, seconds) in [(1, 0), (2, 90), (3, 40)] {
        script.wait(seconds * SECOND);
        for (index, key) in keys.into_iter().enumerate() {
            assert_eq!(script.read(node(1), key).values.is_empty(), index < expired, "{key}");
        }
    }
    script.wait(3 * MINUTE);
    assert_eq!(keys.map(|key| script.holders(key).len()), [0, 0, 0, 3]);
}

#[test]
fn a_retry_keeps_the_first_expiry_and_must_name_the_same_one() {
    let mut script = Script::lockstep(3, 3);
    let first = script.mutation("k", Some("v"), &[]);
    let retry = Mutation { retry: true, ..first.clone() };
    assert!(is_stored(&send(&mut script, node(1), first, Expiry::After(HOUR))));
    let record = script.record(node(2), "k");
    script.wait(5 * SECOND);
    assert!(is_stored(&send(&mut script, node(2), retry.clone(), Expiry::After(HOUR))));
    assert_eq!(script.record(node(2), "k"), record);
    for other in [Expiry::After(MINUTE), Expiry::Never] {
        let reply = send(&mut script, node(2), retry.clone(), other);
        assert!(is_invalid(&reply, Invalid::RequestIdReused), "{reply:?}");
    }
    let reply = script.request(node(2), Request::Mutate(retry));
    assert!(is_invalid(&reply, Invalid::RequestIdReused), "{reply:?}");
}

#[test]
fn an_expiry_is_refused_for_a_delete_below_a_millisecond_and_in_an_older_format() {
    let mut script = Script::lockstep(3, 3);
    let delete = script.mutation("k", None, &[]);
    assert!(is_invalid(&send(&mut script, node(1), delete, Expiry::Never), Invalid::Option));
    let brief = Expiry::After(Duration::from_micros(999));
    assert!(is_invalid(&put(&mut script, node(1), "k", brief), Invalid::Option));
    assert_eq!(script.holders("k"), []);
    let mut old =
        Script::lockstep_with(3, 3, |options| options.programs = Programs::Old(Format(2)));
    assert!(is_invalid(&put(&mut old, node(1), "k", Expiry::Never), Invalid::Unsupported));
}
