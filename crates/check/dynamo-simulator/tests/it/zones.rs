//! Several nodes run on one machine, each machine is a zone, and one machine is lost with all its
//! disks. Copies count by zone.

use dynamo_checker::history::HostIndex;
use dynamo_messages::Reply;
use dynamo_simulator::script::Script;

use crate::steps::{COLLECTED, SETTLED, shown};

const KEY: &str = "cart";
const VALUE: &str = "milk";

/// Checks that a read shows the value.
fn is_there(script: &mut Script, at: HostIndex) -> Result<(), String> {
    let reply = script.get(at, KEY, None);
    let values = shown(&reply).ok_or_else(|| format!("{at} answers {reply:?}"))?;
    if values == [VALUE] { Ok(()) } else { Err(format!("{at} shows {values:?}")) }
}

/// Splits the key's replicas into those that share a zone with a fallback, and the others. The
/// nodes are dealt out to this many zones in turn.
fn beside(script: &Script, fallback: HostIndex, zones: u8) -> (Vec<HostIndex>, Vec<HostIndex>) {
    let replicas = script.replicas_first(KEY).into_iter().take(3);
    replicas.partition(|replica| replica.0 % zones == fallback.0 % zones)
}

/// One replica is down, another misses the write, and the machine of the third is lost.
/// By the usual order, the fallback would run on that machine too.
#[test]
fn history_39_a_lost_machine_takes_no_acknowledged_write() -> Result<(), String> {
    let mut script = Script::in_zones(6, 3);
    let fallback = script.preference_list(KEY)[3];
    let (on_its_machine, others) = beside(&script, fallback, 3);
    let (coordinator, down, late) = (on_its_machine[0], others[0], others[1]);
    script.isolate(down, true);
    script.wait(SETTLED);
    script.pause(late);
    script.write(coordinator, KEY, VALUE, &[]);
    script.lose_disks(&[coordinator, fallback]);
    // Connections to the paused node break meanwhile, with what was sent over them.
    script.wait(SETTLED);
    script.resume(late);
    script.isolate(down, false);
    script.wait(COLLECTED);
    is_there(&mut script, late)
}

/// A fallback in another zone hands its hint over to the zone of the other copy, and
/// that zone is lost.
#[test]
fn history_40_a_hint_counts_in_the_zone_that_it_goes_to() -> Result<(), String> {
    let mut script = Script::in_zones(4, 2);
    // The only fallback shares its zone with one replica, and the other two share theirs.
    let fallback = script.preference_list(KEY)[3];
    let (beside_it, together) = beside(&script, fallback, 2);
    let (late, coordinator, down) = (beside_it[0], together[0], together[1]);
    script.isolate(down, true);
    script.wait(SETTLED);
    script.pause(late);
    let reply = script.put(coordinator, KEY, VALUE, &[]);
    assert_eq!(script.hints_of(fallback, KEY), [down]);
    script.isolate(down, false);
    script.wait(SETTLED);
    assert!(script.hints(fallback) == 0 && script.has_row(down, KEY), "the hint was handed over");
    script.lose_disks(&together);
    script.wait(SETTLED);
    script.resume(late);
    script.wait(COLLECTED);
    // Only an acknowledged write must have survived.
    if matches!(reply, Reply::Stored { .. }) { is_there(&mut script, late) } else { Ok(()) }
}
