//! The initiator's side of finding differences: it asks the questions and decodes the answers.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_merkle::iblt::{Difference, ItemId, Salt};
use dynamo_merkle::{Descent, NodePath, Sum, SumTree};
use dynamo_messages::repair::{Answer, Opening, Question, SessionId, ShortId, Unable};
use dynamo_types::{Instant, ObjectName};

use super::event::LeafItem;
use super::finding::{
    Effect, Event, FindingConfig, LEAF_ITEMS_MAX, NameKey, Outcome, ScannedLeaf, Snapshot,
    differing,
};
use super::large_leaves::{CostlyLeaves, EqualParts};
use super::leaf_solver::{LeafSolver, Step};

/// Tree nodes in one question for sums: the answer takes some 8 KiB.
const SUMS_AT_ONCE: usize = 64;
/// Items that one question settles: with names of 1 KiB it takes a megabyte.
const SETTLE_AT_ONCE: usize = 1024;
/// Records whose names either side keeps between settling and exchanging them. A leaf with more is
/// split if possible, and otherwise settled when no other leaf is.
const SETTLED_MAX: usize = 4096;
/// If more items than this wait for the end of the pause, at 8 bytes each, no further leaf is
/// begun.
const FOUND_MAX: usize = 1 << 16;
/// The most items that wait for the end of the pause. They take a megabyte here and 1.5 MiB at the
/// responder. A leaf that would exceed this is compared again later. One leaf always fits beside
/// [`FOUND_MAX`] items.
const FOUND_CEILING: usize = 1 << 17;
/// Splits in one session: enough for a hundred million records. Without a bound, a faulty responder could
/// keep a session splitting for days.
const SPLITS_MAX: u32 = 1 << 15;

/// The state machine of the initiator:
///
/// - After each call, carry out every effect from [`poll_effect`](Self::poll_effect).
/// - Pass in the results with [`handle`](Self::handle).
/// - Call [`handle_timeout`](Self::handle_timeout) when [`poll_timeout`](Self::poll_timeout) says
///   so.
/// - Drop the machine after its last effect.
#[derive(Debug)]
pub struct Initiator {
    config: FindingConfig,
    salt: Salt,
    mine: Snapshot,
    /// `None` until the other side takes part.
    descent: Option<Descent>,
    pause: Duration,
    /// Tree nodes whose sums were asked for, not answered yet.
    asked: BTreeSet<NodePath>,
    /// Whether the differing leaves are left to the catch-up phase for now.
    deferral: Deferral,
    /// How many of the leaves that `descent` found were begun.
    begun: usize,
    /// Parts of split leaves, then leaves that were deferred or had too many differences to wait.
    again: VecDeque<NodePath>,
    equal_parts: EqualParts,
    leaf_items_max: usize,
    may_split: bool,
    splits: u32,
    /// Leaves that were left to a later session, because they keep changing.
    pub(super) postponed: u32,
    /// Leaves that are being read, compared or settled; at most `leaves_at_once`.
    leaves: BTreeMap<NodePath, Leaf>,
    /// Solved leaves in the order in which their pauses end.
    pausing: VecDeque<(Instant, NodePath, Found)>,
    /// The number of items in `pausing`.
    pausing_items: usize,
    /// The number of items in leaves that are being settled.
    settling_items: usize,
    /// Settled records that are not exchanged yet, as the session reports them.
    backlog: usize,
    /// The number of symbols that solved leaves took, and the number of these leaves.
    taken: (u64, u64),
    outcome: Outcome,
    is_done: bool,
    effects: VecDeque<Effect<Question>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deferral {
    None,
    /// No leaf is scanned until the walk down the tree has ended, and the session has taken the leaves.
    Wanted,
    /// The session has taken the leaves, and has not returned them.
    Taken,
}

/// The state of a leaf that is under way.
#[derive(Debug)]
enum Leaf {
    /// Its records are being read for the first time.
    Reading,
    /// Its symbols or its list are asked for.
    Solving { solver: LeafSolver, names: Vec<NameKey>, scanned: Sum },
    /// After the pause, its records are being read again.
    ReadingAgain(Found),
    /// The other side is asked which items still differ.
    Settling { items: usize, chunk: Chunk, rest: VecDeque<Chunk> },
}

/// The differences of a leaf when it was solved.
#[derive(Debug)]
struct Found {
    /// Items that only the other side had, in the order in which the other side was told of them.
    theirs: Vec<ItemId>,
    /// The names of the items that only this side had. Their records may change before they are
    /// settled.
    ours: Vec<NameKey>,
}

impl Found {
    fn len(&self) -> usize {
        self.theirs.len() + self.ours.len()
    }
}

/// The items that one question settles.
#[derive(Debug)]
struct Chunk {
    from: u32,
    wanted: Vec<bool>,
    offered: Vec<(ItemId, ObjectName)>,
}

impl Initiator {
    /// Begins a session. The session's id salts its items, so every session needs an id of its own.
    #[must_use]
    pub fn new(config: FindingConfig, session: SessionId, mine: Snapshot) -> Self {
        let opening = Opening {
            register: mine.register,
            partition: mine.partition,
            depth: mine.tree.depth(),
            root: mine.tree.root(),
            clock: mine.clock.clone(),
            known: mine.known.clone(),
        };
        let mut initiator = Self {
            config,
            salt: Salt(session.0),
            mine,
            descent: None,
            pause: config.pause,
            asked: BTreeSet::new(),
            deferral: Deferral::None,
            begun: 0,
            again: VecDeque::new(),
            equal_parts: EqualParts::default(),
            leaf_items_max: LEAF_ITEMS_MAX,
            may_split: false,
            splits: 0,
            postponed: 0,
            leaves: BTreeMap::new(),
            pausing: VecDeque::new(),
            pausing_items: 0,
            settling_items: 0,
            backlog: 0,
            taken: (0, 0),
            outcome: Outcome::default(),
            is_done: false,
            effects: VecDeque::new(),
        };
        initiator.ask(Question::Open(opening));
        initiator
    }

    /// Sets the [most records](super::LargeLeaves::items_max) of a leaf that is compared as a whole.
    pub fn limit_leaves(&mut self, items_max: usize) {
        self.leaf_items_max = items_max;
    }

    /// Lets it compare a large leaf in parts, which the responder's release must know.
    pub fn allow_splits(&mut self) {
        self.may_split = true;
    }

    /// How many leaves and parts it has split.
    #[must_use]
    pub fn splits(&self) -> u32 {
        self.splits
    }

    /// Takes in an event.
    pub fn handle(&mut self, now: Instant, event: Event<Answer>) {
        if self.is_done {
            return;
        }
        match event {
            Event::Received(answer) => {
                self.outcome.traffic.count(answer.cost());
                self.handle_answer(now, answer);
            }
            // Such a read may have stopped early, so it cannot settle a leaf that has grown either.
            Event::Leaf { leaf, items } if items.len() > self.leaf_items_max => {
                self.split_or_give_up(leaf);
            }
            Event::Leaf { leaf, items } => self.handle_leaf(now, leaf, &items),
            Event::LeafUnreadable { leaf } => self.give_up(leaf),
        }
        self.advance(now);
    }

    /// Leaves the differing leaves to the catch-up phase, unless the responder turns out to be incomplete.
    pub(super) fn defer_leaves(&mut self) {
        self.deferral = Deferral::Wanted;
    }

    /// The deferred leaves and the session's pause, once the walk down the tree has ended.
    pub(super) fn take_deferred(&mut self) -> Option<(Vec<NodePath>, Duration)> {
        let is_due = self.deferral == Deferral::Wanted && self.asked.is_empty();
        let leaves = self.descent.as_ref().filter(|_| is_due)?.leaves().to_vec();
        (self.deferral, self.begun) = (Deferral::Taken, leaves.len());
        Some((leaves, self.pause))
    }

    /// Compares the deferred leaves that still differ. The catch-up phase has already paused.
    pub(super) fn resume(&mut self, now: Instant, leaves: Vec<NodePath>) {
        (self.deferral, self.pause) = (Deferral::None, Duration::ZERO);
        self.again.extend(leaves);
        self.advance(now);
    }

    /// Removes the resting leaves whose sums have changed since the opening, and leaves them to a later session.
    pub(super) fn postpone_changing(
        &mut self,
        leaves: &mut Vec<NodePath>,
        resting: CostlyLeaves,
        present: &SumTree,
    ) {
        let changing = leaves.extract_if(.., |leaf| {
            resting.contains(*leaf) && present.sum(*leaf) != self.mine.tree.sum(*leaf)
        });
        self.postponed += u32::try_from(changing.count()).expect("at most 65,536 leaves");
    }

    /// How many leaves differed at the opening.
    pub(super) fn differing_leaves(&self) -> usize {
        self.descent.as_ref().map_or(0, |descent| descent.leaves().len())
    }

    /// Tells the machine how many settled records are not exchanged yet. While there are many, it
    /// settles no more.
    pub fn set_backlog(&mut self, now: Instant, records: usize) {
        self.backlog = records;
        self.advance(now);
    }

    /// Continues with the leaves whose pause is over.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance(now);
    }

    /// When [`handle_timeout`](Self::handle_timeout) is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let (due, _, found) = self.pausing.front()?;
        let has_room = self.leaves.len() < self.config.leaves_at_once;
        (!self.is_done && has_room && self.may_settle(found)).then_some(*due)
    }

    /// The next effect to carry out.
    pub fn poll_effect(&mut self) -> Option<Effect<Question>> {
        self.effects.pop_front()
    }

    /// Whether the other side has neither agreed nor refused to take part.
    #[must_use]
    pub fn is_opening(&self) -> bool {
        !self.is_done && self.descent.is_none()
    }

    /// Whether an answer of the disk or of the other side is outstanding.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.is_done
            && (self.descent.is_none() || !self.asked.is_empty() || !self.leaves.is_empty())
    }

    /// The result so far.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.outcome
    }

    fn handle_answer(&mut self, now: Instant, answer: Answer) {
        match answer {
            Answer::Refused(why) if self.descent.is_none() => self.end(Effect::Refused(why)),
            Answer::Agreed { clock, .. } if self.descent.is_none() => {
                self.outcome.complete = true;
                self.end(Effect::Agreed { clock });
            }
            Answer::Opened { depth, clock, sums, .. } if self.descent.is_none() => {
                if clock.is_none() || self.mine.clock.is_none() {
                    self.pause = Duration::ZERO;
                }
                if clock.is_none() {
                    self.deferral = Deferral::None;
                }
                // `Descent` needs a root that differs from ours. The other side's does, or it would
                // have agreed.
                let other = Sum(!self.mine.tree.root().0);
                let mut descent = Descent::new(&self.mine.tree, other, depth);
                // The answer to the opening already contains the sums below the root.
                if let Some(sums) = sums
                    && let Some(root) = descent.question()
                {
                    descent.answered(&self.mine.tree, root, &sums);
                }
                self.descent = Some(descent);
                self.effects.push_back(Effect::Opened { clock });
            }
            // A duplicate, or late.
            Answer::Refused(_) | Answer::Agreed { .. } | Answer::Opened { .. } => {}
            Answer::Sums { sums } => {
                let Some(descent) = &mut self.descent else { return };
                for (node, theirs) in &sums {
                    if self.asked.remove(node) {
                        descent.answered(&self.mine.tree, *node, theirs);
                    }
                }
            }
            Answer::Symbols { leaf, totals, symbols } => {
                if let Some(Leaf::Solving { solver, .. }) = self.leaves.get_mut(&leaf) {
                    let step = solver.symbols(totals, &symbols);
                    self.take_step(now, leaf, step);
                }
            }
            Answer::List { leaf, items } => {
                if let Some(Leaf::Solving { solver, .. }) = self.leaves.get(&leaf) {
                    let step = solver.list(items);
                    self.outcome.lists += 1;
                    self.take_step(now, leaf, step);
                }
            }
            Answer::Settled { leaf, from, named, arrived } => {
                self.handle_settled(leaf, from, &named, &arrived);
            }
            Answer::Unable { leaf, why: Unable::TooLarge } => self.split_or_give_up(leaf),
            Answer::Unable { leaf, .. } => self.give_up(leaf),
        }
    }

    fn handle_leaf(&mut self, now: Instant, leaf: NodePath, items: &[LeafItem]) {
        match self.leaves.remove(&leaf) {
            Some(Leaf::Reading) => match ScannedLeaf::of(self.salt, items) {
                Ok(ScannedLeaf { set, names, sum: scanned }) => {
                    let mut solver = LeafSolver::new(set);
                    let first = solver.first(self.usual_symbols());
                    self.leaves.insert(leaf, Leaf::Solving { solver, names, scanned });
                    self.take_step(now, leaf, first);
                }
                // A leaf with two equal items under this salt will probably have none next time.
                Err(_) => self.outcome.unresolved += 1,
            },
            Some(Leaf::ReadingAgain(found)) => self.settle(leaf, &found, items),
            Some(other) => {
                self.leaves.insert(leaf, other);
            }
            None => {}
        }
    }

    fn take_step(&mut self, now: Instant, leaf: NodePath, step: Step) {
        match step {
            Step::Symbols(until) => self.ask(Question::Symbols { leaf, until }),
            Step::List => self.ask(Question::List { leaf }),
            Step::Solved(difference) => self.solved(now, leaf, difference),
            Step::Failed => self.give_up(leaf),
        }
    }

    fn solved(&mut self, now: Instant, leaf: NodePath, difference: Difference) {
        let Some(Leaf::Solving { solver, names, scanned }) = self.leaves.remove(&leaf) else {
            return;
        };
        // The responder reads the leaf again for each question that settles it, so the cost of many
        // differences would grow with the square of their number.
        if difference.len() > SETTLED_MAX && self.split(leaf) {
            return self.ask(Question::Leave { leaf });
        }
        if !difference.is_empty()
            && !self.pausing.is_empty()
            && self.pausing_items + difference.len() > FOUND_CEILING
        {
            self.ask(Question::Leave { leaf });
            self.again.push_back(leaf);
            return;
        }
        self.outcome.leaves += 1;
        self.taken.0 += u64::from(solver.received());
        self.taken.1 += 1;
        if difference.is_empty() {
            self.ask(Question::Agrees { leaf });
            let depth =
                self.descent.as_ref().and_then(|it| it.leaves().first()).unwrap_or(&leaf).depth();
            if let Some((leaf, scanned)) = self.equal_parts.add(depth, leaf, scanned) {
                self.effects.push_back(Effect::LeafAgrees { leaf, scanned });
            }
            return;
        }
        let wanted = difference.theirs.iter().copied().map(ShortId::from).collect();
        self.ask(Question::Solved { leaf, wanted });
        let items = solver.ours().items();
        let places = difference.ours.iter().filter_map(|id| items.binary_search(id).ok());
        let mut ours: Vec<NameKey> = places.map(|place| names[place]).collect();
        ours.sort_unstable();
        let found = Found { theirs: difference.theirs, ours };
        self.outcome.found += found.len() as u64;
        self.pausing_items += found.len();
        self.pausing.push_back((now + self.pause, leaf, found));
    }

    /// After the pause, asks the other side about all items that differed, except those that have
    /// arrived here.
    fn settle(&mut self, leaf: NodePath, found: &Found, items: &[LeafItem]) {
        let mut here = BTreeSet::new();
        let mut offered = Vec::new();
        for item in items {
            let id = ItemId::of(self.salt, item.digest);
            here.insert(id);
            // Offer the record under its name, even if it has changed since.
            if found.ours.binary_search(&NameKey::at(item.position)).is_ok() {
                offered.push((id, item.name.clone()));
            }
        }
        let wanted: Vec<bool> = found.theirs.iter().map(|id| !here.contains(id)).collect();
        let came = wanted.iter().filter(|wanted| !**wanted).count();
        let gone = found.ours.len().saturating_sub(offered.len());
        self.outcome.settled += (came + gone) as u64;
        if came == wanted.len() && offered.is_empty() {
            self.settling_items -= found.len();
            self.ask(Question::Leave { leaf });
            return;
        }
        let mut rest = chunks(&wanted, offered);
        let chunk = rest.pop_front().expect("there is something to settle");
        self.ask(chunk.question(leaf, rest.is_empty()));
        self.leaves.insert(leaf, Leaf::Settling { items: found.len(), chunk, rest });
    }

    fn handle_settled(
        &mut self,
        leaf: NodePath,
        from: u32,
        named: &[Option<ObjectName>],
        arrived: &[bool],
    ) {
        let Some(Leaf::Settling { items, chunk, rest }) = self.leaves.get_mut(&leaf) else {
            return;
        };
        if from != chunk.from {
            return;
        }
        let asked = chunk.wanted.iter().filter(|wanted| **wanted).count();
        if named.len() != asked || arrived.len() != chunk.offered.len() {
            // The answer does not fit the question, so nothing is known of the items.
            return self.give_up(leaf);
        }
        let there: Vec<&ObjectName> = named.iter().flatten().collect();
        let here: Vec<&ObjectName> = chunk
            .offered
            .iter()
            .zip(arrived)
            .filter(|(_, arrived)| !**arrived)
            .map(|((_, name), _)| name)
            .collect();
        self.outcome.settled += (asked + chunk.offered.len() - there.len() - here.len()) as u64;
        let records = differing(here, there);
        if !records.is_empty() {
            self.effects.push_back(Effect::Differ { leaf, records });
        }
        if let Some(next) = rest.pop_front() {
            *chunk = next;
            let question = chunk.question(leaf, rest.is_empty());
            self.ask(question);
        } else {
            self.settling_items -= *items;
            self.leaves.remove(&leaf);
        }
    }

    fn give_up(&mut self, leaf: NodePath) {
        self.outcome.unresolved += u32::from(self.leave(leaf));
    }

    fn split_or_give_up(&mut self, leaf: NodePath) {
        if self.leave(leaf) && !self.split(leaf) {
            self.outcome.unresolved += 1;
        }
    }

    /// Queues the parts of a leaf, and returns whether that was possible. They go to the front, which
    /// keeps the queue short.
    fn split(&mut self, leaf: NodePath) -> bool {
        let may_split =
            self.may_split && leaf.depth() < NodePath::PART_DEPTH_MAX && self.splits < SPLITS_MAX;
        if may_split {
            self.splits += 1;
            leaf.parts().rev().for_each(|part| self.again.push_front(part));
        }
        may_split
    }

    /// Makes both sides forget a leaf. Returns false if it was not in progress.
    fn leave(&mut self, leaf: NodePath) -> bool {
        match self.leaves.remove(&leaf) {
            Some(Leaf::ReadingAgain(found)) => self.settling_items -= found.len(),
            Some(Leaf::Settling { items, .. }) => self.settling_items -= items,
            Some(Leaf::Reading | Leaf::Solving { .. }) => {}
            None => {
                let place = self.pausing.iter().position(|(_, pausing, _)| *pausing == leaf);
                let Some((.., found)) = place.and_then(|at| self.pausing.remove(at)) else {
                    return false;
                };
                self.pausing_items -= found.len();
            }
        }
        self.ask(Question::Leave { leaf });
        true
    }

    /// Asks and begins as much as the bounds allow.
    fn advance(&mut self, now: Instant) {
        if self.is_done {
            return;
        }
        let Some(descent) = &mut self.descent else { return };
        let nodes: Vec<NodePath> = core::iter::from_fn(|| descent.question()).collect();
        self.asked.extend(nodes.iter().copied());
        for nodes in nodes.chunks(SUMS_AT_ONCE) {
            self.ask(Question::Sums { nodes: nodes.to_vec() });
        }
        if self.deferral != Deferral::None {
            return;
        }
        while self.leaves.len() < self.config.leaves_at_once {
            // Prefer leaves whose pause is over, since their differences hold memory.
            if let Some((due, _, found)) = self.pausing.front()
                && *due <= now
                && self.may_settle(found)
            {
                let (_, leaf, found) = self.pausing.pop_front().expect("the queue has a front");
                self.pausing_items -= found.len();
                self.settling_items += found.len();
                self.leaves.insert(leaf, Leaf::ReadingAgain(found));
                self.effects.push_back(Effect::NeedLeaf { leaf });
            } else if let Some(leaf) = self.next_leaf() {
                self.leaves.insert(leaf, Leaf::Reading);
                self.effects.push_back(Effect::NeedLeaf { leaf });
            } else {
                break;
            }
        }
        if !self.is_waiting() && self.pausing.is_empty() && self.again.is_empty() {
            self.ask(Question::Close);
            self.outcome.complete = self.outcome.unresolved == 0 && self.postponed == 0;
            self.end(Effect::Ended(self.outcome));
        }
    }

    fn may_settle(&self, found: &Found) -> bool {
        let under_way = self.backlog + self.settling_items;
        under_way == 0 || under_way + found.len() <= SETTLED_MAX
    }

    fn next_leaf(&mut self) -> Option<NodePath> {
        if self.pausing_items >= FOUND_MAX {
            return None;
        }
        if let Some(leaf) = self.descent.as_ref()?.leaves().get(self.begun) {
            self.begun += 1;
            return Some(*leaf);
        }
        self.again.pop_front()
    }

    /// How many symbols to ask for first: a quarter less than earlier leaves took on average, so
    /// that few are wasted.
    fn usual_symbols(&self) -> u32 {
        let (symbols, leaves) = self.taken;
        u32::try_from(symbols * 3 / 4 / leaves.max(1)).unwrap_or(u32::MAX)
    }

    fn ask(&mut self, question: Question) {
        self.outcome.traffic.count(question.cost());
        self.effects.push_back(Effect::Send(question));
    }

    fn end(&mut self, effect: Effect<Question>) {
        self.is_done = true;
        self.effects.push_back(effect);
    }
}

impl Chunk {
    fn question(&self, leaf: NodePath, last: bool) -> Question {
        Question::Settle {
            leaf,
            from: self.from,
            wanted: self.wanted.clone(),
            offered: self.offered.clone(),
            last,
        }
    }
}

/// Divides the items to settle into questions.
fn chunks(wanted: &[bool], offered: Vec<(ItemId, ObjectName)>) -> VecDeque<Chunk> {
    let mut chunks = VecDeque::new();
    let (mut wanted, mut offered) = (wanted, offered.into_iter());
    let mut from = 0;
    loop {
        let (now, later) = wanted.split_at(wanted.len().min(SETTLE_AT_ONCE));
        wanted = later;
        let offered: Vec<_> = offered.by_ref().take(SETTLE_AT_ONCE - now.len()).collect();
        if now.is_empty() && offered.is_empty() {
            return chunks;
        }
        let count = now.len() + offered.len();
        chunks.push_back(Chunk { from, wanted: now.to_vec(), offered });
        from += u32::try_from(count).expect("at most SETTLE_AT_ONCE");
    }
}
