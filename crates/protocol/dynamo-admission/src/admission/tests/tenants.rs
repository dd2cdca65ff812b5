//! Several tenants in one queue.

use dynamo_protocol::sharing::Tenant;

use super::*;

fn id(tenant: u16, number: u64) -> u64 {
    Tenant::new(tenant).request_id(number).0
}

#[test]
fn tenants_take_turns_and_each_keeps_its_order() {
    let mut shell = Shell::new();
    let large = || put(2 * HALF, None);
    assert!(matches!(shell.admit(id(2, 0), large()), Verdict::Start(_)));
    for client in [id(2, 1), id(2, 2), id(2, 3), id(1, 4), id(1, 5), id(3, 6)] {
        assert_eq!(shell.admit(client, large()), Verdict::Wait);
    }
    let mut running = id(2, 0);
    for next in [id(3, 6), id(1, 4), id(2, 1), id(1, 5), id(2, 2), id(2, 3)] {
        shell.finish(1, running, NO_REPLICAS);
        assert_eq!(shell.poll_starts(1), [(next, true)]);
        running = next;
    }
}

#[test]
fn a_full_queue_refuses_the_tenant_that_has_filled_it_and_takes_another() {
    let mut shell = Shell::with(Limits { waiting_keyless_max: 32, ..real_limits() });
    let verdicts = Vec::from_iter((0..40).map(|n| shell.admit(id(1, n), Request::ListBuckets)));
    assert_eq!(verdicts.iter().filter(|verdict| **verdict == Verdict::Wait).count(), 32);
    assert_eq!(shell.admit(id(2, 40), Request::ListBuckets), Verdict::Wait);
    assert_eq!(shell.admit(id(1, 41), Request::ListBuckets), BUSY);
    assert_eq!(shell.poll_starts(1), [(id(2, 40), true), (id(1, 2), true)]);
}
