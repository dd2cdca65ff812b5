//! One node's copy of a partition's configuration, and its vote (protocol rule 8).
//!
//! A node's configuration only advances:
//!
//! - Any request with a later configuration advances it, from a driver or from a put's or get's
//!   coordinator.
//! - If the sender has an earlier configuration, the node answers with its own.
//! - The node says nothing that depends on an advance before it has synced that advance. Otherwise
//!   a restart would take the advance back (histories 19, 21).
//!
//! The vote is Paxos, except that a *promise* is also the fence of the reconfiguration: from then
//! on the node accepts no write that the next set does not get too. This takes two more rules than
//! Paxos has:
//!
//! - **A node that has voted makes no promise to a rival ballot**, and accepts no request under
//!   one, unless that ballot adopts a vote at least as late as its own. In plain Paxos the node
//!   would promise, and report its vote. But then writes would go to the old set and the rival's.
//!   Meanwhile the vote may have been the deciding one, so that gets ask the set that was voted
//!   for. The order of configurations carries this rule: it ranks votes before ballots.
//! - **A node votes for a ballot only if it has advanced to it from below and stayed there.** A
//!   node that followed another ballot in between could have accepted writes for another set, which
//!   the joining nodes of this one lack.

use alloc::collections::{BTreeSet, VecDeque};

use dynamo_types::NodeId;
use dynamo_types::planted::{PlantedBug, planted};

use crate::ballot::Ballot;
use crate::register::{Register, Stage, majority};
use crate::requests::is_stale;

/// What a driver asks of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Request {
    /// Promise the proposal in this fenced configuration.
    Promise(Register),
    /// Vote for the proposal in this configuration. The driver sends this only once the
    /// reconfiguration is synced.
    Accept(Register),
    /// Learn this configuration, and answer with the node's own.
    Learn(Register),
}

/// A node's answer to a driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Answer {
    /// The node's vote. `None` if it was not asked for one, or has forgotten its earlier votes.
    pub vote: Option<Vote>,
    /// The node's configuration, synced.
    pub register: Register,
    /// The highest ballot that the node has promised in this epoch. Lower ballots cannot win its
    /// vote.
    pub promised: Option<Ballot>,
}

/// What a node says about the ballot that it was asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Vote {
    /// The node is fenced at this ballot.
    Promised(Ballot),
    /// The node votes for this ballot.
    Accepted(Ballot),
    /// The node will never vote for this ballot. The driver needs a higher ballot, or the votes of
    /// other members.
    Barred(Ballot),
}

/// What the owner of the machine must do.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum AcceptorEffect {
    /// Write and sync this row, then call [`Acceptor::stored`] with the number.
    Store {
        /// The store's number, one more than that of the store before.
        number: u64,
        /// The row, which replaces the one stored before.
        state: AcceptorState,
    },
    /// Send an answer.
    Answer {
        /// The node whose driver sent the request.
        to: NodeId,
        /// The vote and the configuration. Both are synced by now.
        answer: Answer,
    },
}

/// Whether a node accepts a put or get that was sent under some configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "it is looked at once and never kept")]
pub enum Admission {
    /// The node accepts it.
    Now,
    /// The node accepts it once the store with this number has ended. The request's configuration
    /// was later than its own.
    AfterStore(u64),
    /// The node refuses it, because the coordinator's configuration is outdated. The coordinator
    /// starts again under this one.
    Stale(Register),
    /// The node refuses it, because it has forgotten its promises. Its copy does not count.
    Unsure,
}

/// The state that must survive a restart.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AcceptorState {
    /// The node's configuration.
    pub register: Register,
    /// The highest ballot promised in the configuration's epoch.
    pub promised: Option<Ballot>,
    /// Whether this node may vote for the configuration's ballot.
    pub may_vote: bool,
    /// Whether the node remembers its votes.
    pub memory: Memory,
}

/// Whether a node remembers its votes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Memory {
    /// The node remembers all its votes.
    Whole,
    /// The node's disk was rolled back. It asks other members which configuration they know.
    Asking {
        /// The members that have answered; at most those of two sets.
        told: BTreeSet<NodeId>,
    },
    /// The node knows the last epoch that its forgotten votes can belong to. It takes part in later
    /// ones.
    Abstains {
        /// That epoch's number.
        through: u64,
    },
}

impl AcceptorState {
    /// The state of a node that has never been asked anything.
    #[must_use]
    pub fn new(register: Register) -> Self {
        Self { register, promised: None, may_vote: false, memory: Memory::Whole }
    }
}

/// The most answers that wait for a store. Further ones are dropped, because drivers ask again.
const WAITING_MAX: usize = 64;

/// The state machine of one partition at one node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Acceptor {
    node: NodeId,
    state: AcceptorState,
    /// The number of the last store that was asked for.
    asked: u64,
    /// The number of the last store that ended.
    stored: u64,
    /// Answers that may be sent once the store with their number has ended.
    waiting: VecDeque<(u64, NodeId, Answer)>,
    effects: VecDeque<AcceptorEffect>,
}

impl Acceptor {
    /// Continues from the last stored state.
    #[must_use]
    pub fn new(node: NodeId, state: AcceptorState) -> Self {
        let (waiting, effects) = (VecDeque::new(), VecDeque::new());
        Self { node, state, asked: 0, stored: 0, waiting, effects }
    }

    /// Continues from a state that is older than the last stored one, so the node has forgotten
    /// promises and votes. It neither votes nor accepts requests until [`told`](Self::told) has
    /// shown it an epoch in which it cannot have acted (history 21).
    #[must_use]
    pub fn after_rollback(node: NodeId, state: AcceptorState) -> Self {
        let mut acceptor = Self::new(node, state);
        acceptor.rolled_back();
        acceptor
    }

    /// The node's configuration, synced or not.
    #[must_use]
    pub fn register(&self) -> &Register {
        &self.state.register
    }

    /// The state that is stored or being stored.
    #[must_use]
    pub fn state(&self) -> &AcceptorState {
        &self.state
    }

    /// Whether everything that the node knows is synced.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.asked == self.stored
    }

    /// Repeats a store that the disk refused.
    pub fn store_again(&mut self) {
        if !self.is_synced() {
            self.store();
        }
    }

    /// Notes that the disk is older than the last stored state: see
    /// [`after_rollback`](Self::after_rollback).
    pub fn rolled_back(&mut self) {
        self.state.memory = Memory::Asking { told: [].into() };
        self.state.may_vote = false;
        self.waiting.clear();
        self.effects.clear();
        self.store();
    }

    /// Whether the node takes part in votes and requests: it remembers its votes.
    #[must_use]
    pub fn takes_part(&self) -> bool {
        self.state.memory == Memory::Whole
    }

    /// Learns the request's configuration and votes. The answer waits until the state is synced.
    pub fn handle(&mut self, from: NodeId, request: Request) {
        let (Request::Promise(sent) | Request::Accept(sent) | Request::Learn(sent)) = request;
        self.learn(&sent);
        let ballot = sent.ballot().filter(|_| self.takes_part());
        let vote = ballot.and_then(|ballot| match request {
            Request::Promise(_) if self.may_vote_for(&sent, ballot) => Some(Vote::Promised(ballot)),
            Request::Accept(_) if self.accept(&sent, ballot) => Some(Vote::Accepted(ballot)),
            Request::Promise(_) | Request::Accept(_) => Some(Vote::Barred(ballot)),
            Request::Learn(_) => None,
        });
        let answer = Answer { vote, register: self.state.register, promised: self.state.promised };
        if self.is_synced() {
            self.effects.push_back(AcceptorEffect::Answer { to: from, answer });
        } else if self.waiting.len() < WAITING_MAX {
            self.waiting.push_back((self.asked, from, answer));
        }
    }

    /// Notes that all stores up to this number are synced, and sends the answers that waited.
    pub fn stored(&mut self, number: u64) {
        self.stored = self.stored.max(number);
        while self.waiting.front().is_some_and(|(awaited, ..)| *awaited <= self.stored) {
            if let Some((_, to, answer)) = self.waiting.pop_front() {
                self.effects.push_back(AcceptorEffect::Answer { to, answer });
            }
        }
    }

    /// Decides whether the node accepts a put or get that its coordinator sends under the
    /// configuration `sent`: [`learn`](Self::learn), then [`is_stale`], then
    /// [`takes_part`](Self::takes_part).
    ///
    /// A running node takes these steps in separate messages, because a request carries only a tag.
    /// If the node's configuration is the older one, the coordinator sends its own and repeats the
    /// request.
    pub fn admit(&mut self, sent: &Register) -> Admission {
        self.learn(sent);
        if is_stale(self.state.register.tag(), sent.tag()) {
            Admission::Stale(self.state.register)
        } else if !self.takes_part() {
            Admission::Unsure
        } else if self.asked > self.stored {
            Admission::AfterStore(self.asked)
        } else {
            Admission::Now
        }
    }

    /// Takes in the configuration of another node. This matters to a node that has forgotten its
    /// votes: once a majority of the set that holds the partition has answered, it knows the last
    /// epoch in which it can have voted. It takes part again from the next epoch on, which any
    /// other member can begin by proposing the current set anew.
    ///
    /// Voting again in the same epoch would be unsafe, whichever members have answered. An answer
    /// that this node gave before may still be on its way, and would count beside the new one.
    pub fn told(&mut self, from: NodeId, register: &Register) {
        self.learn(register);
        let holders = self.state.register.settled_set();
        let Memory::Asking { told } = &mut self.state.memory else { return };
        if !holders.contains(from) || from == self.node {
            return;
        }
        // A repeated answer is evaluated too. The set may have shrunk since the first one, so that the
        // members that have already answered are now its majority.
        let is_first_answer = told.insert(from);
        // Forget members of an earlier set, so that those of the present one count.
        let count = told.len();
        told.retain(|node| holders.contains(*node));
        let has_changed = is_first_answer || told.len() < count;
        // With one or two replicas, the one that has answered is in every majority. It knows everything
        // that this node has forgotten, and nothing was decided without it.
        let other_is_in_all = holders.len() <= 2;
        if told.len() >= majority(&holders) || other_is_in_all {
            let through = self.state.register.cleaned().epoch.number;
            self.state.memory =
                if other_is_in_all { Memory::Whole } else { Memory::Abstains { through } };
            if planted(PlantedBug::ForgetfulVotesOnceTold) {
                self.state.memory = Memory::Whole;
            }
        } else if !has_changed {
            return;
        }
        self.store();
    }

    /// Notes that no member of the cluster knows a later configuration than this node. That matters to a
    /// lone replica that has forgotten its votes, because it has no other replica to ask. It takes part
    /// again from the next epoch on, which only a forced plan can begin.
    pub fn told_by_all(&mut self) {
        let settled = self.state.register.cleaned();
        let is_alone = settled.current.len() == 1 && settled.current.contains(self.node);
        if is_alone && matches!(self.state.memory, Memory::Asking { .. }) {
            self.state.memory = Memory::Abstains { through: settled.epoch.number };
            self.store();
        }
    }

    /// The next effect to carry out.
    pub fn poll_effect(&mut self) -> Option<AcceptorEffect> {
        self.effects.pop_front()
    }

    /// Adopts a configuration if it is later than the node's own. Answers nothing.
    pub fn learn(&mut self, sent: &Register) {
        if *sent <= self.state.register {
            return;
        }
        let before = core::mem::replace(&mut self.state.register, *sent);
        if before.epoch != sent.epoch {
            self.state.promised = None;
        }
        let ballot = sent.ballot();
        if before.epoch != sent.epoch || before.ballot() != ballot {
            // The node may vote for a new ballot only if it comes from an earlier configuration
            // and has promised only lower ballots.
            self.state.may_vote = before < sent.at(Stage::Fenced) && ballot > self.state.promised;
        }
        self.state.promised = self.state.promised.max(ballot);
        if let Memory::Abstains { through } = self.state.memory
            && sent.epoch.number > through
        {
            self.state.memory = Memory::Whole;
        }
        self.store();
    }

    /// Whether the node is fenced at this ballot of the given epoch and may vote for it.
    fn may_vote_for(&self, sent: &Register, ballot: Ballot) -> bool {
        let register = &self.state.register;
        self.state.may_vote
            && register.epoch == sent.epoch
            && register.ballot() == Some(ballot)
            && self.state.promised == Some(ballot)
    }

    fn accept(&mut self, sent: &Register, ballot: Ballot) -> bool {
        if planted(PlantedBug::VotesBelowPromise) {
            let register = &self.state.register;
            if register.epoch == sent.epoch && register.stage() == Some(Stage::Fenced) {
                self.state.register = sent.at(Stage::Synced);
                self.store();
                return true;
            }
        }
        let votes = self.may_vote_for(sent, ballot);
        if votes && self.state.register.stage() == Some(Stage::Fenced) {
            self.state.register = self.state.register.at(Stage::Synced);
            self.store();
        }
        votes
    }

    fn store(&mut self) {
        self.asked += 1;
        let state = self.state.clone();
        // A later store replaces earlier ones that have not begun.
        self.effects.retain(|effect| !matches!(effect, AcceptorEffect::Store { .. }));
        self.effects.push_back(AcceptorEffect::Store { number: self.asked, state });
    }
}
