//! A lower bound on the copies that any fair layout has to move, proven without searching for a
//! layout.
//!
//! A layout is fair if every set has N distinct members, no zone has more of a set than its cap,
//! and every node holds the floor or ceiling of its ideal share. Its cost is the number of copies
//! that were not there before. Now give every node a *price*, in copies, for each copy that it
//! holds. Then a fair layout costs
//!
//! ```text
//!   sum over rows of (copies that are new - prices of the row's members)   never below the best row
//! + sum over nodes of (price x copies held)                                never below the best rounding
//! ```
//!
//! The minimum of each sum is easy to find, because rows and nodes no longer depend on each other
//! (Lagrangian relaxation). So **any** prices give a number that no fair layout goes below, and the
//! bound holds even if the solver is wrong. Good prices give a close bound, and the best prices
//! give the exact minimum, since this is a minimum-cost flow. Three sets of prices are tried:
//!
//! - All prices are 0: a copy that has to leave a row must be replaced.
//! - Nodes that hold less than their share have the price 1: the copies that they lack must be
//!   fetched.
//! - The finished plan suggests prices by which no exchange in it would pay. If there are such
//!   prices, the bound equals the plan's cost, which proves that the plan is optimal.
//!
//! **Cost**: Q x N steps for each set of prices. Suggesting prices takes Q x (N x N + log Q) steps
//! in each round.

use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;

use super::shares::Share;
use super::zones::Zones;
use crate::member::RingMember;
use crate::replica_set::ReplicaSet;

/// Prices settle within a few rounds, or never if the plan is not optimal; then the other sets of
/// prices decide. Chains of more exchanges than this were never seen to matter.
const ROUNDS_MAX: usize = 40;

/// What is known of a change before there is a plan.
#[derive(Debug)]
pub(super) struct Change<'a> {
    zones: &'a Zones,
    shares: &'a [Share],
    /// N.
    width: usize,
    /// The members that held each row before and are still there.
    before: Vec<Vec<u16>>,
}

impl<'a> Change<'a> {
    pub(super) fn new(
        old: &[ReplicaSet],
        members: &'a [RingMember],
        zones: &'a Zones,
        shares: &'a [Share],
    ) -> Self {
        let number_of = |node| members.binary_search_by_key(&node, |m| m.node).ok();
        let before = old
            .iter()
            .map(|set| set.iter().filter_map(number_of).map(super::table::number).collect())
            .collect();
        Self { zones, shares, width: old[0].len(), before }
    }

    /// No fair layout moves fewer copies than this. `plan` has the numbers of the members of each
    /// row, N per row. It decides how close the bound is, not whether it holds.
    pub(super) fn lower_bound(&self, plan: &[u16]) -> u32 {
        let mut held = vec![0u32; self.shares.len()];
        for member in self.before.iter().flatten() {
            held[usize::from(*member)] += 1;
        }
        let unpaid = vec![0; held.len()];
        let lacking = held.iter().zip(self.shares).map(|(held, share)| *held <= share.floor());
        let mut best =
            self.bound(&unpaid).max(self.bound(&lacking.map(i32::from).collect::<Vec<_>>()));
        // First try prices by which no other rounding of shares pays either. Without them, the plan
        // may be the best one only for its own targets.
        for with_rounding in [true, false] {
            let cost = i64::from(self.cost(plan));
            if best == cost {
                break;
            }
            best = best.max(self.bound(&self.suggested_prices(plan, with_rounding)));
        }
        u32::try_from(best).expect("from nothing to all copies")
    }

    /// The lower bound that these prices give.
    fn bound(&self, prices: &[i32]) -> i64 {
        let mut by_price: Vec<u16> = (0..prices.len()).map(super::table::number).collect();
        by_price.sort_by_key(|m| (Reverse(prices[usize::from(*m)]), *m));
        let mut in_zone = vec![0; self.zones.count()];
        let rows = self.before.iter();
        let rows: i64 = rows.map(|row| self.best_row(row, &by_price, prices, &mut in_zone)).sum();
        rows + self.best_rounding(prices)
    }

    /// The cost of the cheapest N members for one row. Taking the cheapest member that still fits,
    /// N times, is optimal, because the caps of the zones and of the row form a matroid.
    fn best_row(
        &self,
        before: &[u16],
        by_price: &[u16],
        prices: &[i32],
        in_zone: &mut [usize],
    ) -> i64 {
        let price = |m: u16| i64::from(prices[usize::from(m)]);
        let mut stayers = before.to_vec();
        stayers.sort_by_key(|m| (Reverse(price(*m)), *m));
        let mut stayers = stayers.into_iter().peekable();
        let mut joiners = by_price.iter().copied().filter(|m| !before.contains(m)).peekable();
        in_zone.fill(0);
        let (mut taken, mut sum) = (0, 0);
        while taken < self.width {
            let stays = match (stayers.peek(), joiners.peek()) {
                (Some(stayer), Some(joiner)) => -price(*stayer) <= 1 - price(*joiner),
                (stayer, _) => stayer.is_some(),
            };
            let next = if stays { stayers.next() } else { joiners.next() };
            let next = next.expect("the cap lets N members find a place");
            let zone = &mut in_zone[self.zones.of_member[usize::from(next)]];
            if *zone < self.zones.cap {
                *zone += 1;
                taken += 1;
                sum += i64::from(!stays) - price(next);
            }
        }
        sum
    }

    /// The smallest sum of prices times copies, over all fair numbers of copies.
    fn best_rounding(&self, prices: &[i32]) -> i64 {
        let floors: i64 = self.shares.iter().map(|share| i64::from(share.floor())).sum();
        let total = i64::try_from(self.before.len() * self.width).expect("at most 7 x 65,536");
        let paid = self.shares.iter().zip(prices);
        let paid: i64 = paid.map(|(s, price)| i64::from(s.floor()) * i64::from(*price)).sum();
        let with_fraction =
            self.shares.iter().zip(prices).filter(|(share, _)| share.has_fraction());
        let mut ceilings: Vec<i64> = with_fraction.map(|(_, price)| i64::from(*price)).collect();
        ceilings.sort_unstable();
        let missing = usize::try_from(total - floors).expect("floors are no more than all copies");
        paid + ceilings.iter().take(missing).sum::<i64>()
    }

    /// Prices at which no exchange would make the plan cheaper, or the approximation after
    /// [`ROUNDS_MAX`] rounds. They are shortest paths, found by the Bellman-Ford algorithm.
    fn suggested_prices(&self, plan: &[u16], with_rounding: bool) -> Vec<i32> {
        let mut prices = vec![0; self.shares.len()];
        let mut held = vec![0u32; prices.len()];
        for member in plan {
            held[usize::from(*member)] += 1;
        }
        for _ in 0..ROUNDS_MAX {
            let mut settled = self.lower_for_exchanges(plan, &mut prices);
            if with_rounding {
                settled &= self.lower_for_rounding(&held, &mut prices);
            }
            if settled {
                break;
            }
        }
        prices
    }

    /// Lowers prices until no exchange pays: the price of a member that could enter a row must not
    /// exceed the price of the member that would leave, plus the cost of the exchange. Returns
    /// whether all prices were low enough already.
    fn lower_for_exchanges(&self, plan: &[u16], prices: &mut [i32]) -> bool {
        let zones = self.zones;
        let row_of = |row: usize| &plan[row * self.width..][..self.width];
        let of_zone = |members: &[u16], zone: usize| -> usize {
            members.iter().filter(|m| zones.of_member[usize::from(**m)] == zone).count()
        };
        let mut limits = prices.to_vec();
        // Limits on prices, each with its row. `within`: what a row with a full zone demands of the
        // other members of that zone. `across`: what a row demands of members whose zone is not
        // full there.
        let mut within: Vec<Vec<(i32, usize)>> = vec![Vec::new(); zones.count()];
        let mut across: Vec<(i32, usize)> = Vec::with_capacity(self.before.len());
        for (row, before) in self.before.iter().enumerate() {
            let members = row_of(row);
            let worth = |m: &u16| prices[usize::from(*m)] - i32::from(!before.contains(m));
            let least = members.iter().map(worth).min().expect("rows are not empty");
            across.push((least, row));
            let least_of = |zone: usize| {
                let inside = members.iter().filter(|m| zones.of_member[usize::from(**m)] == zone);
                inside.map(worth).min()
            };
            for (place, member) in members.iter().enumerate() {
                let zone = zones.of_member[usize::from(*member)];
                let is_full = of_zone(members, zone) >= zones.cap;
                if is_full && of_zone(&members[..place], zone) == 0 {
                    within[zone].push((least_of(zone).expect("it has a member here"), row));
                }
            }
            // Former members of the row return without fetching a copy.
            for member in before.iter().filter(|m| !members.contains(m)) {
                let zone = zones.of_member[usize::from(*member)];
                let is_full = of_zone(members, zone) >= zones.cap;
                let limit = if is_full { least_of(zone) } else { None }.unwrap_or(least);
                let own = &mut limits[usize::from(*member)];
                *own = limit.min(*own);
            }
        }
        across.sort_unstable();
        within.iter_mut().for_each(|limits| limits.sort_unstable());
        let is_open = |row: usize, zone: usize| of_zone(row_of(row), zone) < zones.cap;
        let open_from: Vec<usize> = (0..zones.count())
            .map(|zone| across.iter().position(|(_, row)| is_open(*row, zone)))
            .map(|first| first.unwrap_or(across.len()))
            .collect();
        for (member, own) in limits.iter_mut().enumerate() {
            let zone = zones.of_member[member];
            let is_out = |row: usize| !row_of(row).contains(&super::table::number(member));
            let inside = within[zone].iter().find(|(_, row)| is_out(*row));
            let mut outside = across[open_from[zone]..].iter();
            let outside = outside.find(|(_, row)| is_out(*row) && is_open(*row, zone));
            for (limit, _) in [inside, outside].into_iter().flatten() {
                *own = (limit + 1).min(*own);
            }
        }
        let settled = limits == prices;
        prices.copy_from_slice(&limits);
        settled
    }

    /// Lowers prices until no other rounding pays: the price of a member whose share was rounded up
    /// must not exceed that of a member whose share was rounded down. Returns whether that was so
    /// already.
    fn lower_for_rounding(&self, held: &[u32], prices: &mut [i32]) -> bool {
        let rounded = |i: usize, up: bool| {
            self.shares[i].has_fraction() && (held[i] > self.shares[i].floor()) == up
        };
        let down = (0..held.len()).filter(|i| rounded(*i, false)).map(|i| prices[i]).min();
        let Some(limit) = down else { return true };
        let mut settled = true;
        for i in (0..held.len()).filter(|i| rounded(*i, true)) {
            if prices[i] > limit {
                prices[i] = limit;
                settled = false;
            }
        }
        settled
    }

    /// Copies of the plan that were not there before.
    fn cost(&self, plan: &[u16]) -> u32 {
        let rows = plan.chunks(self.width).zip(&self.before);
        let new = rows.flat_map(|(row, before)| row.iter().filter(|m| !before.contains(m)));
        u32::try_from(new.count()).expect("at most 7 x 65,536")
    }
}
