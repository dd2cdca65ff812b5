//! Walks through a history in order of time, and keeps every position that the key can be in.
//!
//! Calls take effect as late as possible: only when an answer arrives does the search try the orders
//! of the open calls that lead up to it. So its memory does not grow with the length of the history.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use dynamo_types::Instant;

use super::call::{Action, Call, Condition};
use super::model::State;
use super::plan::{Event, Plan};

/// The most positions at one answer, which take some hundred megabytes.
const POSITIONS_MAX: usize = 1 << 20;

/// What the search keeps if several ways to one position have spent different unknown outcomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Precision {
    /// This many ways that have spent least. The search may miss an order, but invents none.
    Cheapest(usize),
    /// Only what all ways have spent. The search may invent an order, but misses none.
    Generous,
}

/// Why a search has ended at the answer of `call`.
#[derive(Debug)]
pub(super) enum Stop {
    /// `is_certain` says that the search has dropped no way before.
    NoOrder {
        call: usize,
        states: BTreeSet<State>,
        is_certain: bool,
    },
    OutOfSteps {
        call: usize,
    },
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    /// The bits of the open calls that have taken effect.
    done: u128,
    state: State,
}

/// How many calls of each pool have taken effect. Pools beyond the end have given none.
#[derive(Clone, Default, PartialEq, Eq)]
struct Spent(Rc<Vec<u32>>);

impl Spent {
    fn of(&self, pool: usize) -> u32 {
        self.0.get(pool).copied().unwrap_or(0)
    }

    fn with_one_of(&self, pool: usize) -> Self {
        let pools = 0..self.0.len().max(pool + 1);
        Self(Rc::new(pools.map(|other| self.of(other) + u32::from(other == pool)).collect()))
    }

    fn is_within(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
            || (0..self.0.len()).all(|pool| self.0[pool] <= other.of(pool))
    }

    fn shared_with(&self, other: &Self) -> Self {
        Self(Rc::new(self.0.iter().zip(other.0.iter()).map(|(a, b)| *a.min(b)).collect()))
    }
}

/// The calls of unknown outcome that have begun so far, and have one action and one condition.
struct Pool<'a> {
    call: &'a Call,
    size: u32,
    /// Its place in [`Spent`]; `None` if its condition lets only one call take effect anyway.
    index: Option<usize>,
}

/// A call that awaits its answer.
struct Open<'a> {
    index: usize,
    bit: u128,
    call: &'a Call,
    only_reads: bool,
    found_value: Option<u64>,
    version: Option<u64>,
}

type Positions = BTreeMap<Position, Vec<Spent>>;

struct Search<'a> {
    plan: &'a Plan,
    precision: Precision,
    steps: &'a mut u64,
    open: Vec<Open<'a>>,
    pools: BTreeMap<(Condition, Action), Pool<'a>>,
    counted_pools: usize,
    has_dropped: bool,
}

/// Looks for an order of the whole history, and takes its work from `steps`.
pub(super) fn run(plan: &Plan, precision: Precision, steps: &mut u64) -> Result<(), Stop> {
    let (open, pools, counted_pools, has_dropped) = Default::default();
    let mut search = Search { plan, precision, steps, open, pools, counted_pools, has_dropped };
    let mut positions = Positions::from([(Position::default(), vec![Spent::default()])]);
    for &(now, event) in &plan.events {
        match event {
            Event::JoinsPool(call) => search.join_pool(call),
            Event::Begins(call) => search.begin(call),
            Event::Ends(call) => positions = search.end(call, now, &positions)?,
        }
    }
    Ok(())
}

impl Search<'_> {
    fn join_pool(&mut self, index: usize) {
        let call = &self.plan.calls[index];
        let pool = self.pools.entry((call.condition, call.action)).or_insert_with(|| {
            let index = (!self.plan.cannot_repeat(call)).then_some(self.counted_pools);
            self.counted_pools += usize::from(index.is_some());
            Pool { call, size: 0, index }
        });
        pool.size += 1;
    }

    fn begin(&mut self, index: usize) {
        let call = &self.plan.calls[index];
        let taken = self.open.iter().fold(0, |bits, open| bits | open.bit);
        self.open.push(Open {
            index,
            bit: 1 << taken.trailing_ones(),
            call,
            only_reads: call.only_reads(),
            found_value: call.found_value(),
            version: call.shown().1,
        });
    }

    /// The positions that follow from `before`, and in which `call` has just taken effect, or had.
    fn end(&mut self, call: usize, now: Instant, before: &Positions) -> Result<Positions, Stop> {
        let place = self.open.iter().position(|open| open.index == call).expect("it has begun");
        let bit = self.open[place].bit;
        let (mut visited, mut after) = (Positions::new(), Positions::new());
        let mut queue = VecDeque::new();
        for (position, ways) in before {
            queue.extend(ways.iter().map(|spent| (*position, spent.clone())));
        }
        while let Some((position, spent)) = queue.pop_front() {
            if *self.steps == 0 || visited.len() + queue.len() > POSITIONS_MAX {
                return Err(Stop::OutOfSteps { call });
            }
            let position = self.with_reads(position);
            if position.done & bit != 0 {
                let position = Position { done: position.done & !bit, ..position };
                self.keep(after.entry(position).or_default(), spent);
            } else if let Some(spent) = self.keep(visited.entry(position).or_default(), spent) {
                self.expand(position, &spent, now, &mut queue);
            }
        }
        self.open.remove(place);
        if after.is_empty() {
            let states = before.keys().map(|position| position.state).collect();
            return Err(Stop::NoOrder { call, states, is_certain: !self.has_dropped });
        }
        Ok(after)
    }

    /// Lets all reads take effect that fit the state as it is. Waiting could gain them nothing.
    fn with_reads(&self, Position { mut done, state }: Position) -> Position {
        for open in &self.open {
            if open.only_reads && done & open.bit == 0 && state.after(open.call)[0] == Some(state) {
                done |= open.bit;
            }
        }
        Position { done, state }
    }

    /// Adds a way to those of a position. Returns the way to go on with, unless it offers nothing new.
    fn keep(&mut self, ways: &mut Vec<Spent>, mut spent: Spent) -> Option<Spent> {
        *self.steps = self.steps.saturating_sub(1 + ways.len() as u64);
        if ways.iter().any(|way| way.is_within(&spent)) {
            return None;
        }
        ways.retain(|way| !spent.is_within(way));
        match self.precision {
            Precision::Generous => {
                spent = ways.drain(..).fold(spent, |all, way| all.shared_with(&way))
            }
            Precision::Cheapest(width) if ways.len() == width => {
                self.has_dropped = true;
                let total = |way: &Spent| way.0.iter().sum::<u32>();
                ways.sort_by_key(total);
                ways.pop_if(|dearest| total(dearest) > total(&spent))?;
            }
            Precision::Cheapest(_) => {}
        }
        ways.push(spent.clone());
        Some(spent)
    }

    /// Queues the positions that are one step away. Those that spend nothing go first.
    fn expand(
        &self,
        from: Position,
        spent: &Spent,
        now: Instant,
        queue: &mut VecDeque<(Position, Spent)>,
    ) {
        let mut step = |states: [Option<State>; 2], bit: u128, pool: Option<usize>| {
            for state in states {
                let Some(state) = state else { continue };
                let to = Position { done: from.done | bit, state };
                match pool {
                    _ if to == from || self.is_hopeless(from.state, to) => {}
                    None => queue.push_front((to, spent.clone())),
                    Some(pool) => queue.push_back((to, spent.with_one_of(pool))),
                }
            }
        };
        step([from.state.expired(now), None], 0, None);
        for open in self.open.iter().filter(|open| from.done & open.bit == 0) {
            step(from.state.after(open.call), open.bit, None);
        }
        for pool in self.pools_for(from.state) {
            if pool.index.is_none_or(|index| spent.of(index) < pool.size) {
                step(from.state.after(pool.call), 0, pool.index);
            }
        }
    }

    /// All pools but those that ask for another value, or for an earlier version.
    fn pools_for(&self, state: State) -> impl Iterator<Item = &Pool<'_>> {
        let value = Condition::Value(state.value().unwrap_or(0));
        let version = Condition::Version(state.highest.unwrap_or(0));
        let general = self.pools.range(..(Condition::Value(0), Action::Read));
        let of_value = self.pools.range((value, Action::Read)..=(value, Action::Increment));
        let of_version = self.pools.range((version, Action::Read)..);
        // Strict conditions first: that saves the calls that can explain more.
        of_version.chain(of_value).chain(general.rev()).map(|(_, pool)| pool)
    }

    /// Whether a step has passed, for good, a value or a version that an open call still needs.
    fn is_hopeless(&self, from: State, to: Position) -> bool {
        let (old, new) = (from.value(), to.state.value());
        let is_gone = |value: u64| {
            (self.plan.only_grows && new > Some(value))
                || (old == Some(value) && new != old && self.plan.unique.contains(&value))
        };
        self.open.iter().any(|open| {
            to.done & open.bit == 0
                && (open.found_value.is_some_and(is_gone)
                    || (open.version.is_some() && open.version < to.state.highest))
        })
    }
}
