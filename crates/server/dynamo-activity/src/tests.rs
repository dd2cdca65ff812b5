//! The log, the tracker and their reports, with made-up traffic.

use std::time::Duration;

use dynamo_messages::{Failure, Invalid, ObjectReply, Options, Reply, Request, SiblingReply};
use dynamo_types::{ActorId, Bucket, Instant, Key, ObjectName, WallTime};
use dynamo_versioning::Dot;

use super::*;
use crate::window::Window;

fn name(key: impl ToString) -> ObjectName {
    ObjectName { bucket: Bucket::new("carts").unwrap(), key: Key::new(key.to_string()).unwrap() }
}

fn second(number: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(number)
}

fn object(siblings: usize, bytes: usize) -> Reply {
    let sibling = SiblingReply {
        value: vec![0; bytes].into(),
        content_type: "".into(),
        dot: Dot::new(ActorId(1), 1),
        written_at: WallTime(1),
        expires_at: None,
    };
    Reply::Object(ObjectReply { siblings: vec![sibling; siblings], context: String::new() })
}

fn ask(tracker: &mut KeyTracker, now: Instant, key: impl ToString, reply: &Reply) {
    let request = Request::Get { name: name(key), options: Options::default() };
    let tracked = tracker.begin(now, &request).unwrap();
    tracker.end(now, &tracked, reply);
}

fn logged(bucket: Option<&str>, key: &[u8]) -> LoggedRequest {
    LoggedRequest {
        bucket: bucket.map(String::from),
        key: Key::new(key.to_vec()).ok().map(ReportedKey),
        ..LoggedRequest::new(WallTime(7), Duration::ZERO, "http", "get", "[::1]:1".into())
    }
}

#[test]
fn a_hot_key_and_one_large_value_stand_out_among_many_keys() {
    let (mut tracker, small) = (KeyTracker::default(), object(1, 10));
    // 3,200 requests per second. The hot key has every 32nd, which a regular stride would miss or overcount.
    for number in 0..160_000 {
        let key = if number % 32 == 5 { "hot".into() } else { number.to_string() };
        let reply = if number == 3_000 { &object(3, 9_000) } else { &small };
        ask(&mut tracker, second(number / 3_200), key, reply);
    }
    let report = tracker.report(second(50));
    assert_eq!(report.hottest[0].key.0, name("hot").key);
    assert!((70.0..130.0).contains(&report.hottest[0].reads_per_second), "{:?}", report.hottest[0]);
    assert!(report.hottest[1..].iter().all(|other| other.reads_per_second < 0.1));
    assert_eq!((&report.largest[0].key.0, report.largest[0].bytes), (&name(3_000).key, 27_000));
    assert_eq!(report.most_siblings.iter().map(|it| it.siblings).collect::<Vec<_>>(), [Some(3)]);
    assert_eq!(tracker.report(second(90)).hottest, []);
    assert_eq!(tracker.report(second(600)), Activity::default());
}

#[test]
fn the_figures_of_nodes_add_up_and_a_key_that_rejects_puts_comes_first() {
    let full = Failure::Invalid { reason: Invalid::TooManySiblings, detail: String::new() };
    let reports = [2, 9].map(|siblings| {
        let mut tracker = KeyTracker::default();
        ask(&mut tracker, second(0), "a", &object(siblings, 1));
        ask(&mut tracker, second(0), "b", &Reply::Failed(full.clone()));
        assert_eq!([59, 60].map(|at| tracker.has_hit_sibling_limit(second(at))), [true, false]);
        tracker.report(second(4))
    });
    let all = Activity::merged(reports.into());
    let conflicts: Vec<_> =
        all.most_siblings.iter().map(|it| (it.siblings, it.rejected_puts)).collect();
    assert_eq!(conflicts, [(None, 2), (Some(9), 0)]);
    assert_eq!(all.hottest.iter().map(|it| it.reads_per_second).collect::<Vec<_>>(), [0.5, 0.5]);
}

#[test]
fn a_full_table_keeps_its_highest_half_even_if_ranks_are_equal() {
    let mut window = Window::new(Duration::from_secs(1), 8, |rank: &u64| *rank);
    for number in 0..100 {
        window.update(&name(number), |rank| *rank = if number == 2 { 9 } else { 1 });
        assert!((number.min(4)..=8).contains(&window.iter().count()));
    }
    assert!(window.iter().any(|(_, rank)| *rank == 9));
}

#[test]
fn a_flood_of_long_keys_hides_no_other_kind_and_fits_a_message() {
    let mut log = RequestLog::default();
    log.add(Trouble::Slow, logged(Some("carts"), b"\xff"));
    (0..1_000).for_each(|_| log.add(Trouble::Rejected, logged(Some("carts"), &[1; 1024])));
    let whole = log.report("a");
    assert_eq!((whole.slow.len(), whole.rejected.len(), whole.rejected[0].id), (1, 128, 1_000));
    let json = whole.clone().into_json(64 << 10);
    let sent = Activity::from_json(&json).unwrap();
    assert!(json.len() <= 64 << 10);
    assert_eq!((sent.slow, &sent.rejected[..]), (whole.slow, &whole.rejected[..8]));
}
