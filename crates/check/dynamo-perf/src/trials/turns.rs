//! What all comparisons share: the order of the turns, and the notes below the results.

use super::options::Options;

pub(super) const STILL_BUSY: &str = "  warning: the store is still busy; raise --settle";
pub(super) const MEDIANS: &str =
    "\nEach figure is the median of the rounds, with the lowest and the highest in brackets.";

/// What Dynamo guarantees beside a store with one primary, so that readers can judge the ratios.
pub(super) fn own_guarantees(options: &Options) -> String {
    let copies = options.replication();
    let quorum = copies / 2 + 1;
    format!(
        "Dynamo answers a write when {quorum} of {copies} nodes have synced it, so it survives the loss of {} disk(s).
  A read asks {quorum} node(s). Every node takes writes.",
        quorum - 1
    )
}

/// The round, row and side of each turn. The order of the sides alternates, so that a drift of the
/// machine hits all of them.
pub(super) fn order(rounds: u32, rows: usize, sides: usize) -> Vec<(u32, usize, usize)> {
    let mut turns = Vec::new();
    for round in 1..=rounds {
        let side = |turn| if round % 2 == 0 { sides - 1 - turn } else { turn };
        for row in 0..rows {
            turns.extend((0..sides).map(|turn| (round, row, side(turn))));
        }
    }
    turns
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_sides_take_turns_at_going_first() {
        assert_eq!(super::order(2, 1, 2), [(1, 0, 0), (1, 0, 1), (2, 0, 1), (2, 0, 0)]);
    }
}
