//! Requests that are refused say why, and change nothing.

use dynamo_messages::Invalid;
use dynamo_simulator::options::Programs;
use dynamo_simulator::script::{self, Traffic::Proposals};
use dynamo_types::{
    BucketPolicy, BucketSettings, Degraded, Durability, Format, Profile, QuorumScope,
};

use super::rig::ledger_name;
use super::*;
use crate::lockstep::{has_settings, node, settings_of};

fn each_sort() -> [Request; 5] {
    [get("k"), put("k", "refused"), delete("k"), renew("k", MINUTE), increment("k")]
}

fn set(settings: BucketSettings) -> Request {
    Request::PutBucket { bucket: bucket(), settings }
}

#[track_caller]
fn assert_invalid(rig: &mut Rig, request: Request, expected: Invalid, named: &str) {
    let reply = rig.send(node(2), request);
    let Reply::Failed(Failure::Invalid { reason, detail }) = &reply else { panic!("{reply:?}") };
    assert!(*reason == expected && detail.contains(named), "{reply:?}");
    assert_eq!(rig.script.object_rows_written(), 0);
    assert!(!has_settings(&rig.script, node(2), &bucket()));
}

#[test]
fn a_minority_of_the_replicas_refuses_although_it_has_fallbacks() -> Verdict {
    let (mut rig, [a, b, c, d, _]) = Rig::with(|options| options.founders = 5);
    rig.write(a, put("k", "old"));
    rig.script.split(&[b, c], true);
    rig.write(c, put("k", "new"));
    for request in each_sort() {
        assert_eq!([a, d].map(|at| rig.send(at, request.clone())), [NO_MAJORITY; 2]);
    }
    assert!(rig.script.hosts().iter().all(|at| rig.script.hints(*at) == 0));
    rig.script.split(&[b, c], false);
    rig.shows(d, "k", Some("new"))
}

#[test]
fn a_home_without_answers_doubts_only_the_write_that_it_has_proposed() -> Verdict {
    let (mut rig, [a, b, c]) = Rig::new();
    rig.lead(a);
    rig.hold(Proposals, a, &[b, c]);
    let asked = [put("k", "proposed"), put("k", "queued"), get("k")].map(|one| rig.ask(a, one));
    let [proposed, queued @ ..] = asked.map(|asked| rig.await_answer(asked));
    assert!(is_unknown(&proposed), "{proposed:?}");
    assert_eq!(queued, [NO_MAJORITY; 2]);
    rig.script.release_messages();
    rig.shows(b, "k", Some("proposed"))
}

#[test]
fn two_replicas_need_each_other() -> Verdict {
    let (mut rig, [a, b]) = Rig::new();
    rig.write(b, create("k", "v"));
    rig.script.cut(a, b, true);
    for request in each_sort() {
        assert_eq!([a, b].map(|at| rig.send(at, request.clone())), [NO_MAJORITY; 2]);
    }
    rig.script.cut(a, b, false);
    rig.shows(b, "k", Some("v"))
}

#[test]
fn quorum_options_are_refused_by_name() {
    let (mut rig, [a, ..]) = Rig::new::<3>();
    let usual = Options::default();
    for request in each_sort() {
        for (request, named) in [
            (with_options(Options { r: Some(2), ..usual }, request.clone()), "`r`"),
            (with_options(Options { w: Some(2), ..usual }, request.clone()), "`w`"),
            (extended(request, |extras| extras.quorum = Some(QuorumScope::Local)), "`quorum`"),
        ] {
            assert_invalid(&mut rig, request, Invalid::Option, named);
        }
    }
    rig.write(
        a,
        with_options(Options { strict: true, timeout_ms: Some(100), ..usual }, put("k", "v")),
    );
}

#[test]
fn settings_that_cannot_apply_are_refused_by_name() {
    let (mut rig, _) = Rig::new::<3>();
    let usual = settings_of(Profile::default());
    let reconciliation = settings_of(Profile::Timestamp).reconciliation;
    let with_policy = |policy| extended(set(usual), |extras| extras.policy = Some(policy));
    for (request, named) in [
        (set(settings_of(Profile::ReadEngine)), "`profile`"),
        (set(BucketSettings { reconciliation, ..usual }), "`reconciliation`"),
        (set(BucketSettings { r: 1, ..usual }), "`r`"),
        (set(BucketSettings { w: 3, ..usual }), "`w`"),
        (set(BucketSettings { durability: Durability::Buffered, ..usual }), "`durability`"),
        (with_policy(BucketPolicy::default().with_quorum(QuorumScope::Local)), "`quorum`"),
        (with_policy(BucketPolicy::default().with_degraded(Degraded::Serve)), "`degraded`"),
    ] {
        assert_invalid(&mut rig, request, Invalid::Settings, named);
    }
}

#[test]
fn other_buckets_and_gets_take_no_condition() {
    let (mut rig, _) = Rig::new::<3>();
    let plain = Request::Mutate(Mutation { name: script::name("k"), ..mutation("k", "v") });
    for request in [plain, get("k"), list(bucket())] {
        assert_invalid(
            &mut rig,
            only_if(Precondition::Absent, request),
            Invalid::Option,
            "condition",
        );
    }
}

#[test]
fn no_request_reaches_a_ledger() {
    let (mut rig, _) = Rig::new::<3>();
    let options = Options::default();
    for request in [
        Request::Get { name: ledger_name(), options },
        Request::Mutate(Mutation::new(ledger_name(), Content::Tombstone, NEW_ID)),
        Request::DeleteKeys { bucket: Bucket::ledgers(), after: None, options },
        list(Bucket::ledgers()),
    ] {
        assert_invalid(&mut rig, request, Invalid::Option, "reserved");
    }
}

#[test]
fn a_cluster_below_format_4_refuses_the_buckets() {
    let (mut rig, _) = Rig::with::<3>(|options| options.programs = Programs::Old(Format(3)));
    let others = [
        create("k", "v"),
        list(bucket()),
        set(settings_of(Profile::default())),
        Request::RemoveBucket { bucket: bucket() },
        Request::Explain { name: name("k"), timeout_ms: None },
    ];
    for request in each_sort().into_iter().chain(others) {
        assert_invalid(&mut rig, request, Invalid::Unsupported, "linearizable");
    }
}
