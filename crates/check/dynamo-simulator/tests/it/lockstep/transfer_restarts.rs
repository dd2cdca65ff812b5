//! A node reports transfers that it starts again and again, but not those that are merely slow.

use dynamo_simulator::script::{self, Script, Traffic};
use dynamo_types::{PartitionCount, PartitionId};

use super::{MINUTE, SECOND, node};
use crate::steps::committed;

const PARTITION: PartitionId = PartitionId(0);

/// Node 1 grows to three copies, and the joining nodes receive no data until the faults are cleared.
fn with_unfinished_growth() -> Script {
    let mut script = Script::lockstep_with(3, 1, |options| {
        (options.founders, options.partitions) = (1, PartitionCount::new(1).unwrap());
    });
    script.wait(3 * SECOND);
    let [a, b, c] = [1, 2, 3].map(node);
    script.write(a, "k", "v", &[]);
    script.faults().lost_messages.extend([b, c].map(|to| (a, to, Traffic::Exchanges)));
    committed(&script.resize(a, &[script::join(b), script::join(c)], 3));
    await_transfer(&mut script, true);
    script
}

fn await_transfer(script: &mut Script, is_running: bool) {
    let has_state = |it: &Script| it.next_set(node(1), PARTITION).is_some() == is_running;
    assert!(script.wait_for(MINUTE, SECOND, has_state));
}

/// Disconnects both joining nodes until the transfer is cancelled, then lets it start again.
fn interrupt(script: &mut Script) {
    for is_isolated in [true, false] {
        [2, 3].into_iter().for_each(|number| script.isolate(node(number), is_isolated));
        await_transfer(script, !is_isolated);
    }
}

fn restarting(script: &Script) -> usize {
    (1..=3).map(|number| script.node(node(number)).restarting_transfers()).sum()
}

#[test]
fn a_transfer_is_reported_only_while_it_keeps_restarting() {
    let mut script = with_unfinished_growth();
    script.wait(5 * MINUTE);
    interrupt(&mut script);
    assert_eq!(restarting(&script), 0, "a long transfer with one interruption is normal");
    (0..8).for_each(|_| interrupt(&mut script));
    assert_eq!(restarting(&script), 1);
    script.wait(2 * MINUTE);
    assert_eq!(restarting(&script), 0, "the latest attempt is still running");
    interrupt(&mut script);
    assert_eq!(restarting(&script), 1);

    script.faults().lost_messages.clear();
    script.await_rest(5 * MINUTE);
    script.wait(2 * SECOND);
    assert_eq!(restarting(&script), 0);
}

#[test]
fn successful_transfers_in_quick_succession_are_no_restarts() {
    let mut script = with_unfinished_growth();
    script.faults().lost_messages.clear();
    script.await_rest(5 * MINUTE);
    for n in [1, 3].repeat(12) {
        committed(&script.resize(node(1), &[], n));
        script.await_rest(MINUTE);
        script.wait(2 * SECOND);
        assert_eq!(restarting(&script), 0);
    }
    let begun: u64 = (1..=3).map(|number| script.counters(node(number)).moves_begun).sum();
    assert!(begun >= 24, "{begun}");
}
