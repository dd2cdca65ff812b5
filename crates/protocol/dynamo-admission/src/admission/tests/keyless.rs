//! Listings and administration.

use super::*;

fn sizes(timeout_ms: Option<u32>) -> Request {
    Request::BucketSizes { after: None, options: Options { timeout_ms, ..Options::default() } }
}

/// Admits `count` copies of a request, and returns how many start in the first 20 iterations.
fn flood(shell: &mut Shell, request: &Request, count: u64) -> usize {
    let starts = |client: &u64| shell.admit(*client, request.clone()) != Verdict::Wait;
    (0..count).filter(starts).count() + (0..20).flat_map(|ms| shell.poll_starts(ms)).count()
}

#[test]
fn each_iteration_starts_two_in_the_order_of_their_arrival_and_refuses_the_overdue() {
    let mut shell = Shell::new();
    let waits = [0, 1, 2, 3, 4].map(|client| shell.admit(client, Request::Ring) == Verdict::Wait);
    assert_eq!(waits, [false, false, true, true, true]);
    assert_eq!((shell.poll_starts(0), shell.wake_ms()), (vec![], Some(0)));
    assert_eq!(shell.poll_starts(1), [(2, true), (3, true)]);
    assert_eq!(shell.poll_starts(20_000), [(4, false)]);
    assert!(shell.wake_ms().is_none() && shell.admission.is_idle());
}

#[test]
fn an_iteration_that_follows_immediately_starts_the_next_requests() {
    let mut shell = Shell::new();
    (0..3).for_each(|client| drop(shell.admit(client, Request::Ring)));
    let next = Now { monotonic: Instant::ZERO + Duration::from_micros(1), ..at(0) };
    let started = (ClientId(2), Verdict::Start(Request::Ring));
    assert_eq!(shell.admission.poll(&mut shell.node, next), Some(started));
}

#[test]
fn a_listing_waits_only_for_its_own_timeout_or_the_default_wherever_it_stands() {
    let mut shell = Shell::with(Limits { listing_permits_max: 1, ..real_limits() });
    for (client, timeout_ms) in [(0, None), (1, Some(60_000)), (2, Some(0)), (3, Some(300))] {
        shell.admit(client, sizes(timeout_ms));
    }
    assert_eq!((shell.poll_starts(299), shell.wake_ms()), (vec![], Some(300)));
    assert_eq!(shell.poll_starts(300), [(3, false)]);
    assert_eq!(shell.poll_starts(20_000), [(1, false), (2, false)]);
}

#[test]
fn fewer_long_pages_than_short_ones_are_in_progress() {
    for (limit, started) in [(100, 16), (1000, 3), (u32::MAX, 3)] {
        let (bucket, prefix, options) = (name().bucket, Vec::new().into(), Options::default());
        let listing = Request::ListFrom { bucket, after: None, prefix, limit, options };
        assert_eq!(flood(&mut Shell::new(), &listing, 20), started);
    }
}

#[test]
fn six_deletions_take_all_permits() {
    let (bucket, options) = (name().bucket, Options::default());
    let deletion = Request::DeleteKeys { bucket, after: None, options };
    assert_eq!(flood(&mut Shell::new(), &deletion, 20), 6);
}

#[test]
fn a_listing_waits_until_another_ends_or_is_slow_and_administration_overtakes_it() {
    let mut shell = Shell::new();
    assert_eq!(flood(&mut shell, &sizes(None), 18), 16);
    assert_eq!(shell.wake_ms(), Some(1_000));
    assert_eq!(shell.admit(99, Request::Ring), Verdict::Start(Request::Ring));
    shell.finish(20, 3, failed());
    assert_eq!(shell.poll_starts(20), [(16, true)]);
    assert_eq!(shell.poll_starts(1_000), [(17, true)]);
}

#[test]
fn a_full_queue_refuses_immediately_but_the_liveness_probe_starts() {
    let mut shell = Shell::new();
    assert!((0..2 + 4096).all(|client| shell.admit(client, Request::Ring) != BUSY));
    assert_eq!(shell.admit(5_000, Request::Ring), BUSY);
    let probe = Request::GetBucket { bucket: name().bucket };
    assert_eq!(shell.admit(5_001, probe.clone()), Verdict::Start(probe));
}
