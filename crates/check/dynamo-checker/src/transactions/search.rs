//! Walks through a history in order of time, and keeps every position that the group can be in. As in the
//! search for one key, steps take effect only when an answer needs them.

use core::fmt;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use dynamo_types::Instant;

use crate::history::seconds;
use crate::linearizability::{Condition, Finding};

/// How often a search may try a step: some seconds' worth, and more for a long history.
pub(super) const WORK_AT_LEAST: u64 = 50_000_000;
pub(super) const WORK_PER_ANSWER: u64 = 20_000;
/// The most positions at one answer, which take some hundred megabytes.
const POSITIONS_MAX: usize = 1 << 18;
/// Stands for the number of each value that no reply has shown. Real numbers begin at 1.
pub(super) const UNSEEN: u64 = 0;

/// What takes effect at one moment. Version numbers stand for values.
#[derive(Debug, Clone, Default)]
pub(super) struct Step {
    pub(super) invoked: Instant,
    /// Without an end, the step takes effect at any later time, or never.
    pub(super) ended: Option<Instant>,
    /// A key, a condition, and whether it holds.
    pub(super) conditions: Vec<(usize, Condition, bool)>,
    pub(super) writes: Vec<(usize, Option<u64>)>,
}

/// For each key, the number of its value and the highest number that it has had.
type State = Vec<(Option<u64>, u64)>;
/// The bits of the open steps that have taken effect, and the state.
type Position = (u128, State);
/// The steps without an end that a way to a position has used, and could otherwise use again.
type Spent = BTreeSet<usize>;
type Positions = BTreeMap<Position, Vec<Spent>>;
/// When the last step begins that needs a key to hold something that cannot return. Without this, each unknown
/// outcome on other keys would double the positions until the next snapshot.
type Needed = BTreeMap<(usize, Option<u64>), Instant>;

impl Step {
    pub(super) fn expiry(invoked: Instant, key: usize, number: u64) -> Self {
        let conditions = vec![(key, Condition::Version(number), true)];
        Self { invoked, ended: None, conditions, writes: vec![(key, None)] }
    }

    fn fits(&self, state: &State) -> bool {
        let holds = |held: Option<u64>, condition| match condition {
            Condition::Always => true,
            Condition::Absent => held.is_none(),
            Condition::Present => held.is_some(),
            Condition::Version(number) | Condition::Value(number) => held == Some(number),
        };
        self.conditions.iter().all(|&(key, it, held)| holds(state[key].0, it) == held)
    }

    /// The state after this step, unless a condition fails or a key's numbers would not grow.
    fn after(&self, state: &State) -> Option<State> {
        let mut state = self.fits(state).then(|| state.clone())?;
        for &(key, held) in &self.writes {
            let (highest, number) = (state[key].1, held.filter(|number| *number != UNSEEN));
            if number.is_some_and(|number| number <= highest) {
                return None;
            }
            state[key] = (held, number.unwrap_or(highest));
        }
        Some(state)
    }

    /// Whether the step needs a version that has gone for good, or the absence of a key that will stay.
    fn is_outdated(&self, state: &State, is_deletable: &[bool]) -> bool {
        self.conditions.iter().filter(|it| it.2).any(|&(key, condition, _)| {
            let (now, highest) = state[key];
            match condition {
                Condition::Version(number) => {
                    number != UNSEEN && number <= highest && now != Some(number)
                }
                Condition::Absent => now.is_some() && !is_deletable[key],
                _ => false,
            }
        })
    }
}

struct Search<'a> {
    steps: &'a [Step],
    /// The steps that await their end, by their bits.
    open: BTreeMap<u128, usize>,
    endless: Vec<usize>,
    needed: &'a Needed,
    /// For each key, whether any step deletes it or lets it expire.
    is_deletable: &'a [bool],
    /// How many ways to a position the search keeps. If it drops one, it may miss an order, but invents none.
    width: usize,
    has_dropped: bool,
    work: u64,
}

/// Looks for an order of all steps. A finding ends with `legend`.
pub(super) fn run(steps: &[Step], keys: usize, mut work: u64, legend: &str) -> Result<(), Finding> {
    // At one instant, steps begin before others end.
    let mut events = BTreeSet::new();
    for (index, step) in steps.iter().enumerate() {
        events.insert((step.invoked, false, index));
        events.extend(step.ended.map(|at| (at, true, index)));
    }
    let writes = BTreeSet::from_iter(steps.iter().flat_map(|step| step.writes.iter().copied()));
    let is_deletable = &Vec::from_iter((0..keys).map(|key| writes.contains(&(key, None))));
    let mut needed = Needed::new();
    for &(at, _, index) in events.iter().filter(|it| !it.1 && steps[it.2].ended.is_some()) {
        for &(key, condition, _) in steps[index].conditions.iter().filter(|it| it.2) {
            match condition {
                Condition::Version(number) => needed.insert((key, Some(number)), at),
                Condition::Absent if !is_deletable[key] => needed.insert((key, None), at),
                _ => None,
            };
        }
    }
    let (needed, mut width) = (&needed, 1);
    loop {
        let (open, endless, has_dropped) = Default::default();
        let mut search =
            Search { steps, open, endless, needed, is_deletable, width, has_dropped, work };
        let mut positions = Positions::from([((0, vec![(None, 0); keys]), vec![Spent::new()])]);
        let stop = events.iter().find(|(_, is_end, index)| {
            !if *is_end { search.end(*index, &mut positions) } else { search.begin(*index) }
        });
        let Some(&(now, _, index)) = stop else { return Ok(()) };
        if search.work > 0 && search.has_dropped {
            (width, work) = (width * 8, search.work);
            continue;
        }
        let begun = events.iter().rev().filter(|(at, is_end, _)| *at <= now && !is_end);
        let last = begun.take(24).map(|(.., index)| format!("\n  {}", steps[*index]));
        let (stuck, last) = (&steps[index], String::from_iter(last));
        let text = format!("\n  {stuck}\nthe steps that began last:{last}\nthe keys:{legend}");
        return Err(match search.work {
            0 => Finding::Undecided(format!("the search has used up its budget at{text}")),
            _ => Finding::NotLinearizable(format!("no order explains this step:{text}")),
        });
    }
}

impl Search<'_> {
    /// Returns whether the search can go on, as `end` does.
    fn begin(&mut self, index: usize) -> bool {
        let taken = self.open.keys().fold(0, |bits, bit| bits | bit);
        if self.steps[index].ended.is_none() {
            self.endless.push(index);
        } else if let Some(bit) = 1_u128.checked_shl(taken.trailing_ones()) {
            self.open.insert(bit, index);
        } else {
            self.work = 0;
        }
        self.work > 0
    }

    /// Replaces the positions by those that follow from them, and in which this step has taken effect.
    fn end(&mut self, index: usize, positions: &mut Positions) -> bool {
        let (steps, is_deletable, mut visited) = (self.steps, self.is_deletable, Positions::new());
        let bit = *self.open.iter().find(|(_, open)| **open == index).expect("it has begun").0;
        let mut queue = VecDeque::new();
        for (position, ways) in core::mem::take(positions) {
            queue.extend(ways.into_iter().map(|spent| (position.clone(), spent)));
        }
        while let Some(((mut done, state), spent)) = queue.pop_front() {
            self.work = self.work.saturating_sub((self.open.len() + self.endless.len()) as u64);
            if self.work == 0 || visited.len() + queue.len() > POSITIONS_MAX {
                self.work = 0;
                return false;
            }
            // A read that fits gains nothing by waiting, and an outdated step never takes effect.
            let mut is_hopeless = false;
            for (bit, step) in self.open.iter().map(|(bit, open)| (bit, &steps[*open])) {
                if done & bit == 0 && step.writes.is_empty() && step.fits(&state) {
                    done |= bit;
                }
                is_hopeless |= done & bit == 0 && step.is_outdated(&state, is_deletable);
            }
            if is_hopeless {
                continue;
            } else if done & bit != 0 {
                self.keep(positions.entry((done & !bit, state)).or_default(), &spent);
            } else if self.keep(visited.entry((done, state.clone())).or_default(), &spent) {
                for (bit, open) in self.open.iter().filter(|(bit, _)| done & *bit == 0) {
                    let Some(next) = steps[*open].after(&state) else { continue };
                    queue.push_front(((done | bit, next), spent.clone()));
                }
                let is_needed = |&(key, _): &(usize, _)| {
                    self.needed.get(&(key, state[key].0)).copied() > steps[index].ended
                };
                let may_run =
                    |it: &&usize| !spent.contains(it) && !steps[**it].writes.iter().any(is_needed);
                for endless in self.endless.iter().filter(may_run) {
                    let Some(next) = steps[*endless].after(&state) else { continue };
                    let mut spent = spent.clone();
                    spent.extend(
                        (!steps[*endless].is_outdated(&next, is_deletable)).then_some(endless),
                    );
                    queue.push_back(((done, next), spent));
                }
            }
        }
        self.open.remove(&bit);
        self.endless.retain(|it| {
            positions.keys().any(|(_, state)| !steps[*it].is_outdated(state, is_deletable))
        });
        !positions.is_empty()
    }

    /// Adds a way to those of a position. Returns whether it offers anything new.
    fn keep(&mut self, ways: &mut Vec<Spent>, spent: &Spent) -> bool {
        self.work = self.work.saturating_sub(ways.len() as u64);
        if ways.iter().any(|way| way.is_subset(spent)) {
            return false;
        }
        ways.retain(|way| !spent.is_subset(way));
        if ways.len() == self.width {
            self.has_dropped = true;
            ways.sort_by_key(Spent::len);
            if ways.pop_if(|dearest| dearest.len() > spent.len()).is_none() {
                return false;
            }
        }
        ways.push(spent.clone());
        true
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} to {}:",
            seconds(self.invoked),
            self.ended.map_or("unknown".into(), seconds)
        )?;
        for (key, condition, held) in self.conditions.iter().filter(|it| it.1 != Condition::Always)
        {
            write!(f, " k{key} is {}{condition:?},", if *held { "" } else { "not " })?;
        }
        self.writes.iter().try_for_each(|(key, held)| write!(f, " k{key} becomes {held:?},"))
    }
}
