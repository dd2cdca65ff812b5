//! Chains of transfers, for when no direct one is allowed.
//!
//! With tight zones, a member above its target may have no legal exchange with any member below its
//! target. A chain helps: the first member gives a copy to a second one in one row, the second
//! gives a copy to a third one in another row, and only the members at the ends change their number
//! of copies. Such a chain exists as long as the table is not balanced, because the difference to
//! any balanced table consists of chains and cycles.
//!
//! The solver takes the chain that adds the fewest copies to fetch, and among those the shortest.
//! This is the method of successive shortest paths for a minimum-cost flow. The old table costs
//! nothing, so at first no cycle of exchanges can lower the cost, and a cheapest chain keeps that
//! true.
//!
//! Then the exchanges of a chain do not hinder each other either. Suppose that i gives to j, and
//! later l gives to m in the same row. If the row had room for m's zone, i could have given to m
//! directly and l to j, at the same cost, so the chain would contain a needless cycle.
//!
//! The heuristics before this step may have broken these conditions. Therefore a chain that cannot
//! be applied as a whole is undone, and a shortest chain takes its place, which always works.

use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::exchanges::{Exchanges, NONE};
use super::shares::Share;
use super::table::Table;
use super::transfer::best_row;

/// How chains are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Prefer {
    /// By copies to fetch, then by length.
    Cheap,
    /// By length alone.
    Short,
}

/// Applies the chains that fetch no copy. After members had to leave rows with a crowded zone, some
/// can return in exchange for others. Transfers that do fetch copies come later, because they could
/// take these places.
pub(super) fn settle_free(table: &mut Table<'_>) {
    if !is_unsettled(table) {
        return;
    }
    let mut exchanges = Exchanges::of(table);
    loop {
        let chains = find_chains(&Ends::unsettled(table), &exchanges, Prefer::Cheap);
        if chains.first().is_none_or(|chain| chain.cost > 0)
            || !try_chains(table, &mut exchanges, &chains)
        {
            break;
        }
    }
}

/// Applies chains until every member holds its target and no place is vacant.
pub(super) fn settle(table: &mut Table<'_>) {
    if !is_unsettled(table) {
        return;
    }
    let mut exchanges = Exchanges::of(table);
    while is_unsettled(table) {
        let ends = Ends::unsettled(table);
        let cheap = find_chains(&ends, &exchanges, Prefer::Cheap);
        if !try_chains(table, &mut exchanges, &cheap) {
            let short = find_chains(&ends, &exchanges, Prefer::Short);
            let chain = short.first().expect("an unbalanced table has a chain that improves it");
            let done = try_chain(table, &mut exchanges, &chain.steps).is_some();
            assert!(done, "exchanges of a shortest chain do not hinder each other");
        }
    }
    debug_assert_eq!(table.total_deficit(), 0, "surplus and deficit are equal in sum");
}

/// Rounds other shares up where that saves copies, by chains from members whose share was rounded
/// up to members whose share was rounded down. This is needed only where full zones or full members
/// make one rounding cost more than another. So call it with a settled table that is known not to
/// be optimal.
pub(super) fn settle_rounding(table: &mut Table<'_>, shares: &[Share]) {
    let mut exchanges = Exchanges::of(table);
    loop {
        let ends = Ends::rounded(table, shares);
        let chains = find_chains(&ends, &exchanges, Prefer::Cheap);
        let Some(chain) = chains.first().filter(|chain| chain.cost < 0) else { break };
        if try_chain(table, &mut exchanges, &chain.steps).is_none() {
            break;
        }
        table.shift_target(chain.giver(), chain.taker());
    }
}

fn is_unsettled(table: &Table<'_>) -> bool {
    (0..=table.member_count()).any(|i| table.surplus(i) > 0)
}

/// Where chains may begin and end.
struct Ends {
    /// For each member, and last for the vacancy: whether it may give a copy away.
    gives: Vec<bool>,
    /// For each member: how many copies it needs, 0 if it may take none.
    takes: Vec<u32>,
}

impl Ends {
    /// The ends of chains that bring members to their targets.
    fn unsettled(table: &Table<'_>) -> Self {
        let count = table.member_count();
        Self {
            gives: (0..=count).map(|i| table.surplus(i) > 0).collect(),
            takes: (0..count).map(|i| table.deficit(i)).collect(),
        }
    }

    /// The ends of chains that round other shares up.
    fn rounded(table: &Table<'_>, shares: &[Share]) -> Self {
        let is_up = |i: usize| table.targets()[i] > shares[i].floor();
        let members = 0..table.member_count();
        let gives = members.clone().map(|i| shares[i].has_fraction() && is_up(i));
        Self {
            gives: gives.chain([false]).collect(),
            takes: members.map(|i| u32::from(shares[i].has_fraction() && !is_up(i))).collect(),
        }
    }
}

/// Exchanges from a member above its target, or a vacancy, to a member below.
struct Chain {
    cost: i32,
    /// The exchanges as (leaving, entering), the last one first.
    steps: Vec<(usize, usize)>,
}

impl Chain {
    fn giver(&self) -> usize {
        self.steps.last().expect("a chain has steps").0
    }

    fn taker(&self) -> usize {
        self.steps.first().expect("a chain has steps").1
    }
}

/// Returns the best chains, at most one for each end, the best one first. All of them cost the
/// same. Returns none if there is nothing to do, or if a cycle of exchanges lowers the cost, which
/// only [`Prefer::Cheap`] notices.
fn find_chains(ends: &Ends, exchanges: &Exchanges, prefer: Prefer) -> Vec<Chain> {
    let count = ends.takes.len();
    // For each member: the cost of the best chain to it, and that chain's length and last giver. A
    // chain begins with cost 0, so at its first member only a chain that saves copies is better.
    // Chains are found in order of their lengths, so a later chain has to cost less.
    let mut costs: Vec<i32> = vec![i32::MAX; count];
    let mut predecessors: Vec<Option<(usize, usize)>> = vec![None; count];
    for start in (0..count).filter(|i| ends.gives[*i]) {
        costs[start] = 0;
    }
    let mut active: Vec<usize> = (0..=count).filter(|i| ends.gives[*i]).collect();
    for length in 1..=count {
        let before = costs.clone();
        let mut improved = vec![false; count];
        for leaving in active {
            // Only the vacancy has no cost here, because it receives nothing: it counts as 0.
            let so_far = before.get(leaving).copied().unwrap_or(0);
            for (entering, least) in exchanges.least_costs(leaving).iter().enumerate() {
                let cost = if prefer == Prefer::Cheap { so_far + i32::from(*least) } else { 0 };
                if cost < costs[entering] && *least != NONE {
                    costs[entering] = cost;
                    predecessors[entering] = Some((length, leaving));
                    improved[entering] = true;
                }
            }
        }
        active = (0..count).filter(|i| improved[*i]).collect();
        if active.is_empty() {
            break;
        }
    }
    let mut reached: Vec<_> = (0..count)
        .filter(|i| ends.takes[*i] > 0)
        .filter_map(|i| {
            predecessors[i].map(|(length, _)| (costs[i], length, Reverse(ends.takes[i]), i))
        })
        .collect();
    reached.sort_unstable();
    let least = reached.first().map(|(cost, ..)| *cost);
    reached
        .into_iter()
        .take_while(|(cost, ..)| Some(*cost) == least)
        .map_while(|(cost, _, _, end)| Some(Chain { cost, steps: steps_to(end, &predecessors)? }))
        .collect()
}

/// The chain to an end, the last exchange first; none if it runs in a cycle.
fn steps_to(end: usize, predecessors: &[Option<(usize, usize)>]) -> Option<Vec<(usize, usize)>> {
    let (mut steps, mut entering) = (Vec::new(), end);
    while let Some((_, leaving)) = predecessors.get(entering).copied().flatten() {
        steps.push((leaving, entering));
        entering = leaving;
        if steps.len() > predecessors.len() {
            return None;
        }
    }
    Some(steps)
}

/// Applies chains that were found together, each as often as it helps. Every chain after the first
/// one must still cost what it did when it was found. Then it is a cheapest chain at its turn,
/// because the cheapest chains never become cheaper. Returns whether the first chain could be
/// applied.
fn try_chains(table: &mut Table<'_>, exchanges: &mut Exchanges, chains: &[Chain]) -> bool {
    let mut is_first = true;
    for chain in chains {
        while table.surplus(chain.giver()) > 0 && table.deficit(chain.taker()) > 0 {
            let Some(done) = try_chain(table, exchanges, &chain.steps) else { break };
            if !is_first && done.cost != chain.cost {
                undo(table, exchanges, done.exchanges);
                break;
            }
            is_first = false;
        }
        if is_first {
            return false;
        }
    }
    !is_first
}

/// A chain that was applied to the table.
struct Applied {
    cost: i32,
    /// The exchanges as (row, leaving, entering), in the order in which they were made.
    exchanges: Vec<(usize, usize, usize)>,
}

/// Applies a whole chain, or changes nothing.
fn try_chain(
    table: &mut Table<'_>,
    exchanges: &mut Exchanges,
    steps: &[(usize, usize)],
) -> Option<Applied> {
    let mut applied = Applied { cost: 0, exchanges: Vec::new() };
    for &(leaving, entering) in steps {
        let Some(row) = best_row(table, leaving, entering) else {
            undo(table, exchanges, applied.exchanges);
            return None;
        };
        applied.cost += table.cost(row, leaving, entering);
        exchanges.replace(table, row, leaving, entering);
        applied.exchanges.push((row, leaving, entering));
    }
    Some(applied)
}

fn undo(table: &mut Table<'_>, exchanges: &mut Exchanges, made: Vec<(usize, usize, usize)>) {
    for (row, leaving, entering) in made.into_iter().rev() {
        exchanges.replace(table, row, entering, leaving);
    }
}
