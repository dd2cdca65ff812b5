//! Pipelined gets.

use super::*;

/// A connection whose gets weigh 512 KiB each, so that 16 take the whole capacity.
const LARGE: Pipelined = Pipelined { connection: 1, reply_bytes: 1 << 20, frame_bytes: 100 };
/// A connection that has had no reply yet.
const NEW: Pipelined = Pipelined { connection: 2, reply_bytes: SMALL, frame_bytes: 100 };

fn admit(shell: &mut Shell, client: u64, pipelined: Pipelined) -> Verdict {
    let Shell { admission, node, refused_reads } = shell;
    admission.admit_pipelined(node, at(0), (ClientId(client), get()), pipelined, *refused_reads)
}

/// Gets 0 to 15 are in progress, and get 16 waits.
fn saturated() -> Shell {
    let mut shell = Shell::new();
    assert!((0..16).all(|client| admit(&mut shell, client, LARGE) == Verdict::Start(get())));
    assert_eq!(admit(&mut shell, 16, LARGE), Verdict::Wait);
    shell
}

#[test]
fn a_get_starts_when_another_is_answered_or_is_refused_at_its_timeout() {
    let mut shell = saturated();
    assert_eq!(admit(&mut shell, 17, LARGE), Verdict::Wait);
    shell.finish(10, 0, absent());
    assert_eq!((shell.poll(10), shell.wake_ms()), (vec![(16, Some(1_000))], Some(1_000)));
    assert_eq!(shell.poll(1_000), [(17, None)]);
    (1..=16).for_each(|client| drop(shell.finish(1_000, client, absent())));
    assert!(shell.admission.is_idle());
}

#[test]
fn a_waiting_get_weighs_as_much_as_the_latest_estimate() {
    let mut shell = saturated();
    assert!((17..19).all(|client| admit(&mut shell, client, LARGE) == Verdict::Wait));
    shell.finish(0, 0, absent());
    shell.admission.note_reply_size(LARGE.connection, 256 << 10);
    assert_eq!(shell.poll_starts(0), [(16, true), (17, true)]);
}

#[test]
fn a_new_connection_overtakes_the_others_once_its_replies_are_small() {
    let mut shell = saturated();
    assert!((20..22).all(|client| admit(&mut shell, client, NEW) == Verdict::Wait));
    for bytes in [1, SMALL] {
        shell.admission.note_reply_size(NEW.connection, bytes);
    }
    assert_eq!(shell.poll_starts(0), [], "only the latest estimate counts");
    shell.admission.note_reply_size(NEW.connection, 1);
    assert_eq!(shell.poll_starts(0), [(20, true), (21, true)]);
    assert_eq!(admit(&mut shell, 22, Pipelined { reply_bytes: 1, ..NEW }), Verdict::Start(get()));
}

#[test]
fn a_shutdown_refuses_the_waiting_gets() {
    let mut shell = saturated();
    admit(&mut shell, 17, NEW);
    shell.admission.stop();
    assert_eq!(shell.poll_starts(0), [(16, false), (17, false)]);
    assert!(!shell.admission.has_waiting_pipelines());
}

#[test]
fn long_requests_fill_the_queue_sooner_than_short_ones() {
    let waiting = [100, SMALL, 2 * SMALL].map(|frame_bytes| {
        let (mut shell, get) = (saturated(), Pipelined { frame_bytes, ..LARGE });
        (17..100_000).take_while(|client| admit(&mut shell, *client, get) == Verdict::Wait).count()
    });
    assert_eq!(waiting, [9327, 157, 157]);
}

#[test]
fn a_get_of_a_large_key_then_waits_among_the_large_reads_and_a_refusal_releases_its_weight() {
    let mut shell = saturated();
    assert!((17..19).all(|client| admit(&mut shell, client, LARGE) == Verdict::Wait));
    shell.admission.keys.note_write(&name(), 2 * HALF);
    (0..2).for_each(|client| drop(shell.finish(0, client, failed())));
    assert_eq!(shell.poll_starts(0), [(16, true)]);
    // Get 18 inherits the weight of get 17, and waits for get 16 in turn.
    assert_eq!(shell.poll_starts(500), [(17, false)]);
    shell.finish(600, 16, failed());
    assert_eq!(shell.poll(600), [(18, Some(900))]);
}

#[test]
fn a_get_keeps_its_weight_during_its_second_attempt() {
    let mut shell = saturated();
    shell.refused_reads += 1;
    assert_eq!(shell.finish(0, 0, NO_REPLICAS), None);
    assert_eq!(shell.poll_starts(50), [(0, true)]);
    shell.finish(60, 0, absent());
    assert_eq!(shell.poll_starts(60), [(16, true)]);
    assert_eq!(shell.finish(70, 16, NO_REPLICAS), Some(NO_REPLICAS), "no read was refused since");
}
