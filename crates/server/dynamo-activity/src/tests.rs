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

#[test]
fn a_monitor_that_repeats_a_mistake_takes_one_entry() {
    let mut log = RequestLog::default();
    (0..2).for_each(|_| log.add(Trouble::Rejected, logged(Some("carts"), b"a")));
    for port in 0..1_000 {
        let client = format!("10.0.0.{}:{port}", port % 2);
        log.add(Trouble::Rejected, LoggedRequest { client, ..logged(None, b"") });
    }
    let clients: Vec<_> = log.report("a").rejected.into_iter().map(|it| it.client).collect();
    assert_eq!(clients, ["10.0.0.1:999", "10.0.0.0:998", "[::1]:1", "[::1]:1"]);
}

fn count(
    tracker: &mut LoadTracker,
    client: ClientName<'_>,
    bucket: &str,
    trouble: Option<Trouble>,
) {
    let bucket = (bucket.as_bytes(), || Bucket::new(bucket.to_owned()).ok());
    tracker.count(client, bucket, Usage::of_request(trouble, 10, 100));
}

/// The subject and the request rate of each row.
fn rates(rows: &[LoadRow]) -> Vec<(String, f64)> {
    let subject = |row: &LoadRow| {
        [&row.client, &row.bucket].map(|it| it.clone().unwrap_or_default()).concat()
    };
    rows.iter().map(|row| (subject(row), row.requests_per_second)).collect()
}

#[test]
fn a_flood_stands_out_whether_it_spreads_over_buckets_or_over_addresses() {
    let mut tracker = LoadTracker::new(7);
    for number in 0..10_000_u32 {
        count(&mut tracker, ClientName::Principal("crawler"), &format!("b{number}"), None);
        let address = ClientName::Address(std::net::Ipv4Addr::from_bits(number).into());
        count(&mut tracker, address, "carts", Some(Trouble::Failed));
    }
    let load = tracker.report(second(10));
    assert_eq!([&load.clients, &load.buckets, &load.clients_by_bucket].map(Vec::len), [128; 3]);
    assert_eq!(rates(&load.clients[..1]), [("crawler".into(), 1_000.0)]);
    assert_eq!(rates(&load.buckets[..1]), [("carts".into(), 1_000.0)]);
    let LoadRow { failed_per_second, received_bytes_per_second, sent_bytes_per_second, .. } =
        load.buckets[0];
    assert_eq!(
        [failed_per_second, received_bytes_per_second, sent_bytes_per_second],
        [1e3, 1e4, 1e5]
    );
}

#[test]
fn the_load_expires_although_nobody_asks_for_a_report() {
    let mut tracker = LoadTracker::new(7);
    count(&mut tracker, ClientName::Principal("shop"), "carts", None);
    tracker.advance(second(30));
    assert_eq!(rates(&tracker.report(second(50)).clients), [("shop".into(), 0.02)]);
    assert_eq!(tracker.report(second(60)), Load::default());
}

#[test]
fn the_load_of_nodes_adds_up_and_a_tenant_sees_only_the_use_of_its_buckets() {
    let mut tracker = LoadTracker::new(7);
    for (client, bucket) in [("ops", "carts"), ("ops", "wages"), ("ops", ""), ("hr", "wages")] {
        count(&mut tracker, ClientName::Principal(client), bucket, None);
    }
    let new = Activity { load: Some(tracker.report(second(1))), ..Activity::default() };
    let old = r#"{"missing_nodes": [], "slow": [], "failed": [], "rejected": [], "hottest": [],
                  "largest": [], "most_siblings": []}"#;
    let old = Activity::from_json(old).unwrap();
    assert_eq!(old.load, None);
    let mut all = Activity::merged(vec![new.clone(), old, new]);
    assert_eq!(
        rates(&all.load.as_ref().unwrap().clients),
        [("ops".into(), 6.0), ("hr".into(), 2.0)]
    );
    all.restrict(|it| if it == Some("carts") { Visibility::Keys } else { Visibility::Nothing });
    let Load { clients, buckets, clients_by_bucket, .. } = all.load.unwrap();
    let expected = ["ops", "carts", "opscarts"].map(|subject| (subject.to_owned(), 2.0));
    assert_eq!(rates(&[clients, buckets, clients_by_bucket].concat()), expected);
}
