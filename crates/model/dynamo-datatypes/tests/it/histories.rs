//! Random histories of one key on three replicas, compared with the specification at every step.
//!
//! Versions arrive late and in any order. Processes restart, and stores fail after the version has
//! left. An update counts as settled at the first moment that [`Writer::settled`] allows.

use dynamo_datatypes::specification::{Effect, Specification};
use dynamo_datatypes::*;
use dynamo_types::RequestId;
use proptest::prelude::*;
use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

use crate::words::*;

/// A set of updates, with one bit for each.
type Updates = u128;

const STEPS: usize = 150;

struct Version {
    dot: Dot,
    state: State,
    effect: Effect,
    /// The version itself, and all that it has seen.
    known: Updates,
}

#[derive(Default)]
struct Node {
    actor: u64,
    previous: Option<Dot>,
    siblings: Vec<usize>,
    known: Updates,
}

pub(crate) struct History {
    rng: Xoshiro256PlusPlus,
    theme: u64,
    second: u64,
    nodes: [Node; 3],
    versions: Vec<Version>,
}

impl History {
    /// Plays a history, and returns the first difference from the specification.
    pub(crate) fn play(seed: u64) -> Result<Self, String> {
        let nodes = [1, 2, 3].map(|actor| Node { actor, ..Node::default() });
        let rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut history = Self { rng, theme: seed % 7, second: 10, nodes, versions: Vec::new() };
        for _ in 0..STEPS {
            let (node, other) = (history.below(3) as usize, history.below(3) as usize);
            match history.below(16) {
                0..8 if history.versions.len() < Updates::BITS as usize => history.update(node)?,
                0..12 => history.send(other, node),
                12 => history.second += history.below(5),
                13 => {
                    history.nodes[node].actor += 3;
                    history.nodes[node].previous = None;
                }
                _ => history.heal(),
            }
            history.compare(node).map_err(|why| format!("seed {seed}: {why}"))?;
        }
        Ok(history)
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.rng.next_u64() % bound
    }

    fn command(&mut self) -> Command {
        let name = ["a", "b"][self.below(2) as usize];
        let (seconds, by) = ([2, 6, 15, 40][self.below(4) as usize], self.below(7) as i64 - 2);
        let theme = if self.theme == 6 { self.below(6) } else { self.theme };
        match (theme, self.below(12)) {
            (_, 0) => Command::Delete,
            (0, _) => incr(by),
            (_, 1) => expire(seconds),
            (_, 2) => Command::expire(Expiry::Never),
            (1, 3..6) => expire_once(seconds),
            (1, _) | (5, 3..6) => incr(by),
            (2, 3..8) => sadd(name),
            (2, _) => remove(Kind::Set, name),
            (3, 3..5) => hset(name, ["10", "x"][self.below(2) as usize]),
            (3, 5..9) => hincr(name, by),
            (3, _) => remove(Kind::Hash, name),
            (4, 3..8) => zadd(name, by as i32),
            (4, _) => remove(Kind::SortedSet, name),
            (_, choice) => {
                let expiry = (choice > 6).then(|| after(seconds));
                let only_if = (choice == 11).then_some(Presence::Absent);
                let value = if by == 0 { "text".into() } else { by.to_string().into() };
                Command::Set { value, expiry, only_if, returns_old: false }
            }
        }
    }

    fn update(&mut self, at_node: usize) -> Result<(), String> {
        let commands: Vec<Command> = (0..=self.below(4) / 3 * 2).map(|_| self.command()).collect();
        let (number, now, node) = (self.versions.len(), at(self.second), &self.nodes[at_node]);
        let dot = Dot::new(ActorId(node.actor), number as u64 + 1);
        let (timestamp, settled) = (Hlc(Hlc::at(now).0 + number as u64), self.settled(node));
        let mut writer = Writer::new(dot, timestamp, now);
        (writer.previous, writer.settled, writer.folds_above) = (node.previous, Some(&settled), 0);
        writer.generation = Writer::generation_of(RequestId(number as u128), &commands, dot);
        writer.limits_unseen_increments = number % 5 > 0;
        let mut state = self.state(node);
        let applied = state.update(writer, &commands);
        let (outcomes, effect) = self.specified(node).update_by(&writer, &commands);
        if applied.outcomes != outcomes {
            return Err(format!("{commands:?} gave {:?}, not {outcomes:?}", applied.outcomes));
        }
        if applied.has_changed {
            self.versions.push(Version { dot, state, effect, known: node.known | 1 << number });
            let is_stored = self.below(10) > 0;
            self.nodes[at_node].previous = is_stored.then_some(dot);
            self.deliver(number, if is_stored { at_node } else { (at_node + 1) % 3 });
        }
        Ok(())
    }

    fn deliver(&mut self, number: usize, to: usize) {
        let (node, known) = (&mut self.nodes[to], self.versions[number].known);
        if node.known >> number & 1 == 0 {
            node.siblings.retain(|sibling| known >> sibling & 1 == 0);
            node.siblings.push(number);
            node.known |= known;
        }
    }

    fn send(&mut self, from: usize, to: usize) {
        self.nodes[from].siblings.clone().into_iter().for_each(|number| self.deliver(number, to));
    }

    fn heal(&mut self) {
        [(0, 1), (1, 2), (2, 0), (2, 1)].into_iter().for_each(|(from, to)| self.send(from, to));
    }

    /// The updates that all nodes have, and that all versions unknown to this node have seen.
    fn settled(&self, node: &Node) -> DotSet {
        let numbered = || self.versions.iter().enumerate();
        let unknown = numbered().filter(|(number, _)| node.known >> number & 1 == 0);
        let sets =
            unknown.map(|(_, version)| version.known).chain(self.nodes.iter().map(|n| n.known));
        let settled = sets.fold(Updates::MAX, |all, one| all & one);
        numbered().filter(|(number, _)| settled >> number & 1 == 1).map(|(_, v)| v.dot).collect()
    }

    fn state(&self, node: &Node) -> State {
        merged(node.siblings.iter().map(|number| &self.versions[*number].state))
    }

    fn specified(&self, node: &Node) -> Specification {
        let known =
            self.versions.iter().enumerate().filter(|(number, _)| node.known >> number & 1 == 1);
        Specification::after(known.map(|(_, version)| &version.effect))
    }

    fn compare(&self, node: usize) -> Result<(), String> {
        let (node, now) = (&self.nodes[node], at(self.second));
        let found = self.state(node).read(now, &[Command::Read]);
        let wanted = [Outcome::Snapshot(self.specified(node).snapshot(now))];
        if found == wanted {
            Ok(())
        } else {
            Err(format!("a replica shows {found:?}, not {wanted:?}"))
        }
    }

    /// The states of the last versions.
    pub(crate) fn last_states(&self) -> impl Iterator<Item = &State> {
        self.versions.iter().rev().take(12).map(|version| &version.state)
    }
}

fn merged<'a>(states: impl IntoIterator<Item = &'a State>) -> State {
    let mut merged = State::default();
    states.into_iter().for_each(|state| merged.merge(state));
    merged
}

#[test]
fn every_outcome_and_every_replica_matches_the_specification() {
    for seed in 0..140 {
        assert_eq!(History::play(seed).err(), None);
    }
}

/// Runs one update in a new process, for which all earlier ones are settled.
fn update_after_restart(
    state: &mut State,
    settled: &mut DotSet,
    second: u64,
    commands: &[Command],
) {
    let dot = Dot::new(ActorId(second), 1);
    let mut writer = Writer::new(dot, Hlc(second), at(second));
    writer.settled = Some(settled);
    state.update(writer, commands);
    settled.insert(dot);
}

#[test]
fn a_counter_stays_small_and_exact_through_a_thousand_restarts() {
    let (mut state, mut settled) = Default::default();
    for second in 1..=1000 {
        update_after_restart(&mut state, &mut settled, second, &[incr(1)]);
        assert!(state.entries() < 100, "{} entries after {second} restarts", state.entries());
    }
    assert_eq!(state.read(at(1000), &[Command::Get]), [value("1000")]);
}

#[test]
fn removed_members_and_ended_runs_are_forgotten_once_settled() {
    let (mut state, mut settled) = Default::default();
    for second in 1..=100 {
        update_after_restart(&mut state, &mut settled, second, &[Command::Delete, hincr("a", 1)]);
        assert!(state.entries() <= 5, "{state:?}");
    }
}

#[test]
fn a_limiter_keeps_one_share_although_nothing_settles() {
    let mut replica = Replica::new(ActorId(1));
    for second in 0..200 {
        assert_eq!(replica.run_all(at(second), &[incr(1), expire_once(1)])[0], Outcome::Integer(1));
    }
    assert_eq!(replica.state().entries(), 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// The states forget nothing here: after that, a store must not merge a replaced version.
    #[test]
    fn merge_is_commutative_associative_and_idempotent(seed: u64) {
        let mut history = History::play(seed).unwrap();
        let mut replicas = [4_001, 4_002, 4_003].map(|actor| Replica::new(ActorId(actor)));
        let base = history.state(&history.nodes[0]);
        replicas.iter_mut().for_each(|replica| replica.merge(&base));
        let mut states = Vec::new();
        for step in 0..30 {
            let replica = &mut replicas[history.below(3) as usize];
            if step > 0 && history.below(3) == 0 {
                replica.merge(&states[history.below(step) as usize]);
            }
            replica.run(at(history.second + step / 4), history.command());
            states.push(replica.state().clone());
        }
        for _ in 0..100 {
            let [a, b, c] = [(); 3].map(|()| &states[history.below(30) as usize]);
            prop_assert_eq!(merged([a, b]), merged([b, a]));
            prop_assert_eq!(merged([a, &merged([b, c])]), merged([&merged([a, b]), c]));
            prop_assert_eq!(&merged([a, a]), a);
        }
    }
}
