//! The check of linearizability tells the two sorts of buckets apart: clients on both sides of a split
//! try to take one lock.

use core::time::Duration;

use dynamo_checker::linearizability::{Action, Call, Condition, End, Finding, Life, Shown, check};
use dynamo_datatypes::{Command, Outcome, Presence};
use dynamo_messages::{Failure, Reply, Request, Update};
use dynamo_simulator::script::{Script, name};
use dynamo_types::{Bucket, Instant, ObjectName, RequestId};

/// Cuts one of three nodes off, and sends `SET NX` to each node in turn.
fn set_nx_in_a_split(database: u32) -> Vec<Call> {
    let mut script = Script::new(3);
    let hosts = script.hosts();
    script.isolate(hosts[0], true);
    script.wait(Duration::from_secs(10));
    let bucket = Bucket::of_redis_database(database).expect("a database");
    let lock = ObjectName { bucket, ..name("lock") };
    let mut calls = Vec::new();
    for host in hosts {
        let (value, only_if) = (host.0.to_string().into(), Some(Presence::Absent));
        let set = Command::Set { value, expiry: None, only_if, returns_old: false };
        let update = Update::new(lock.clone(), vec![set], RequestId(1 + u128::from(host.0)));
        let put = Action::Put(host.0.into(), Life::Endless);
        let mut call =
            Call::new(host.0.into(), Instant::ZERO + script.elapsed(), put, Condition::Absent);
        let reply = script.request(host, Request::Update(update));
        let at = Instant::ZERO + script.elapsed();
        call.end = match reply.plain() {
            Reply::Updated(set) if set.outcomes == [Outcome::Flag(true)] => {
                End::done(at, Shown::Nothing)
            }
            Reply::Updated(_) => End::condition_failed(at, Shown::Nothing),
            Reply::Failed(Failure::NotEnoughReplicas { .. }) => End::Refused,
            other => panic!("{host} answers {other:?}"),
        };
        calls.push(call);
    }
    calls
}

#[test]
fn set_nx_in_a_split_is_not_linearizable_in_an_ordinary_bucket() {
    let verdict = check(&set_nx_in_a_split(0));
    let Err(Finding::NotLinearizable(finding)) = verdict else { panic!("{verdict:?}") };
    for winner in ["puts 0 if absent: done", "puts 1 if absent: done"] {
        assert!(finding.contains(winner), "{finding}");
    }
}

#[test]
fn set_nx_in_a_split_has_one_winner_in_a_linearizable_bucket() {
    let calls = set_nx_in_a_split(100);
    assert_eq!((calls[0].end, check(&calls)), (End::Refused, Ok(2)));
}
