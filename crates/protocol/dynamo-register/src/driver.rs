//! Takes a reconfiguration from stage to stage.
//!
//! A driver has no state that must survive: a new driver asks again. It sends requests, counts
//! answers, and enters the next stage when the answers allow it. It may run at any member of either
//! set, and several may run at once, because every stage rests on what majorities of the current
//! set have said (protocol rule 8). Two drivers with different proposals outbid each other's
//! ballots, so callers of [`step`](Driver::step) first wait for a random time.
//!
//! Hints do not count here: only the member itself can promise, vote or exchange (history 18).

use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use dynamo_ring::ReplicaSet;
use dynamo_types::NodeId;
use dynamo_types::planted::{PlantedBug, planted};

use crate::acceptor::{Answer, Request, Vote};
use crate::ballot::{Ballot, Epoch};
use crate::register::{Move, ProposeError, Register, Stage, majority};

/// What the operator wants of the partition in its present epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Goal {
    /// Finish a reconfiguration that is under way.
    Finish,
    /// Change to this replica set. The current set is allowed: that begins a new epoch for a member
    /// that has forgotten its votes.
    Move(ReplicaSet),
    /// Keep the current set, whatever other drivers propose.
    Cancel,
}

/// What the owner of the machine must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum DriverEffect {
    /// Send a request to a node.
    Send {
        /// A node of the current or the next replica set, perhaps this one.
        to: NodeId,
        /// The request may be lost, because [`Driver::step`] asks again.
        request: Request,
    },
    /// The reconfiguration has reached this configuration: pass it on, also to this node's own
    /// acceptor.
    Entered(Register),
}

/// The state machine of one driver, for one partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Driver {
    goal: Goal,
    /// The epoch that the goal is for. In any other epoch, the driver only finishes what is under
    /// way.
    goal_epoch: Epoch,
    /// The latest configuration seen.
    known: Register,
    /// The proposal that the driver asks votes for: a fenced configuration of the known epoch.
    proposal: Option<Register>,
    /// The highest ballot seen in this epoch.
    highest: Option<Ballot>,
    promised: BTreeSet<NodeId>,
    /// Whether the driver has asked for votes since the last step.
    asked_votes: bool,
    accepted: BTreeSet<NodeId>,
    /// Members that will not vote for the proposal.
    barred: BTreeSet<NodeId>,
    /// Members of the current set that know the decision.
    recorded: BTreeSet<NodeId>,
    /// Pairs of receiver and member of the current set; at most N * N.
    exchanged: BTreeSet<(NodeId, NodeId)>,
    /// Pairs of leaving node and member of the next set; at most N * N.
    compared: BTreeSet<(NodeId, NodeId)>,
    /// Nodes that the driver no longer waits for; at most those of both sets.
    given_up: BTreeSet<NodeId>,
    /// At most four for each node of both sets, if the owner drains it after each call.
    effects: VecDeque<DriverEffect>,
}

impl Driver {
    /// Creates a driver from this node's configuration. It does nothing before the first
    /// [`step`](Self::step).
    #[must_use]
    pub fn new(known: Register, goal: Goal) -> Self {
        Self {
            goal,
            goal_epoch: known.cleaned().epoch,
            known,
            proposal: None,
            highest: known.ballot(),
            promised: BTreeSet::new(),
            asked_votes: false,
            accepted: BTreeSet::new(),
            barred: BTreeSet::new(),
            recorded: BTreeSet::new(),
            exchanged: BTreeSet::new(),
            compared: BTreeSet::new(),
            given_up: BTreeSet::new(),
            effects: VecDeque::new(),
        }
    }

    /// The latest configuration that the driver knows.
    #[must_use]
    pub fn known(&self) -> &Register {
        &self.known
    }

    /// The proposal that the driver asks votes for.
    #[must_use]
    pub fn proposal(&self) -> Option<&Register> {
        self.proposal.as_ref()
    }

    /// Whether the driver has nothing left to do: no reconfiguration is under way, and none is
    /// wanted.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.known.movement.is_none() && self.goal() == Goal::Finish
    }

    /// Takes the next step, or repeats requests that were not answered. Call it at the start, and
    /// whenever a timeout has passed without progress.
    ///
    /// # Errors
    /// The goal cannot be proposed.
    pub fn step(&mut self) -> Result<(), ProposeError> {
        let cleaned = self.known.cleaned();
        let committed = self.known.stage() == Some(Stage::Committed);
        if committed && self.goal != Goal::Finish && self.goal_epoch == cleaned.epoch {
            // The next reconfiguration does not wait for leaving nodes that are not done.
            self.learn(&cleaned, None);
        }
        if self.known.is_decided() {
            self.send_all(self.known.everyone(), Request::Learn(self.known));
            return Ok(());
        }
        let Some(proposal) = self.choose_proposal()? else { return Ok(()) };
        self.asked_votes = self.is_synced();
        if self.asked_votes {
            self.send_all(&self.voters(), Request::Accept(proposal));
        } else {
            self.send_all(&self.voters(), Request::Promise(proposal));
            self.send_all(proposal.joiners(), Request::Learn(proposal));
        }
        Ok(())
    }

    /// The last goal that the driver was given.
    #[must_use]
    pub fn wish(&self) -> Goal {
        self.goal
    }

    /// Sets a new goal, and drops the present proposal with its votes.
    pub fn want(&mut self, goal: Goal) {
        self.goal = goal;
        self.goal_epoch = self.known.cleaned().epoch;
        self.drop_proposal();
    }

    /// Counts a node's vote, learns its configuration, and enters the stages that this allows.
    pub fn answered(&mut self, from: NodeId, answer: &Answer) {
        self.learn(&answer.register, answer.promised);
        if let Some(vote) = answer.vote.filter(|_| self.voters().contains(from)) {
            let (ballot, voters) = match vote {
                Vote::Promised(ballot) => (ballot, &mut self.promised),
                Vote::Accepted(ballot) => (ballot, &mut self.accepted),
                Vote::Barred(ballot) => (ballot, &mut self.barred),
            };
            if self.proposal.is_some_and(|proposal| proposal.ballot() == Some(ballot)) {
                voters.insert(from);
            }
        }
        let records = answer.register.epoch == self.known.epoch && answer.register.is_decided();
        if records && self.known.current.contains(from) {
            self.recorded.insert(from);
        }
        self.advance();
    }

    /// A [receiver](Register::receivers) has copied all data of a member of the current set, or is that
    /// member. The copying began after the member had synced its promise of this ballot.
    pub fn exchanged(&mut self, ballot: Ballot, joiner: NodeId, source: NodeId) {
        let Some(proposal) = self.proposal else { return };
        let is_asked = proposal.ballot() == Some(ballot);
        if is_asked && proposal.receivers().contains(&joiner) && proposal.current.contains(source) {
            self.exchanged.insert((joiner, source));
            self.advance();
        }
    }

    /// A leaving node has compared its copy with that of a member of the next set, and has handed
    /// over everything that only it had, hints included.
    pub fn compared(&mut self, leaver: NodeId, member: NodeId) {
        let Some(movement) = self.known.movement else { return };
        if self.known.leavers().contains(&leaver) && movement.next.contains(member) {
            self.compared.insert((leaver, member));
            self.advance();
        }
    }

    /// An operator has removed a node from the cluster, so the driver stops waiting for it:
    ///
    /// - As a leaving node, its data is no longer awaited. If it returns, it offers the data as a
    ///   former member does (protocol rule 8).
    /// - As a joining node, it need not receive anything. If a member has voted for its set, that
    ///   set must still be decided before another can replace it. The removed node never answers a
    ///   get.
    pub fn give_up(&mut self, node: NodeId) {
        if self.known.everyone().contains(&node) && self.given_up.insert(node) {
            self.advance();
        }
    }

    /// The (receiver, current member) pairs whose exchange has not ended yet. Receivers
    /// that already have the data of a majority are left out.
    #[must_use]
    pub fn missing_exchanges(&self) -> Vec<(NodeId, NodeId)> {
        let Some(proposal) = self.proposal else { return Vec::new() };
        let missing = |joiner: NodeId| {
            let all = proposal.current.iter().map(move |source| (joiner, source));
            all.filter(|pair| pair.0 != pair.1 && !self.exchanged.contains(pair))
        };
        let waiting = proposal.receivers().into_iter().filter(|joiner| !self.has_joined(*joiner));
        waiting.flat_map(missing).collect()
    }

    /// The (leaving node, member of the next set) pairs that have not compared their copies yet. A
    /// dead member stays in this list until another reconfiguration replaces it (history 24).
    #[must_use]
    pub fn missing_comparisons(&self) -> Vec<(NodeId, NodeId)> {
        let Some(movement) = self.known.movement else { return Vec::new() };
        if movement.stage != Stage::Committed {
            return Vec::new();
        }
        let leavers = self.known.leavers().into_iter();
        let awaited = leavers.filter(|leaver| !self.given_up.contains(leaver));
        awaited
            .flat_map(|leaver| movement.next.iter().map(move |member| (leaver, member)))
            .filter(|pair| !self.compared.contains(pair) && !self.given_up.contains(&pair.1))
            .collect()
    }

    /// The next effect to carry out.
    pub fn poll_effect(&mut self) -> Option<DriverEffect> {
        self.effects.pop_front()
    }

    /// The proposal to continue with: the present one if it can still win, else a new one.
    fn choose_proposal(&mut self) -> Result<Option<Register>, ProposeError> {
        // A proposal can no longer win if there are votes for another ballot, or a promise to a
        // higher one. A single member that will not vote does not matter while a majority has
        // promised. A new ballot would make the joining nodes exchange everything again.
        let can_win = |proposal: &Register| {
            let promised = self.promised.difference(&self.barred).count();
            self.known <= proposal.at(Stage::Synced)
                && proposal.ballot() >= self.highest
                && (self.barred.is_empty() || promised >= proposal.majority())
        };
        if self.proposal.as_ref().is_some_and(can_win) {
            return Ok(self.proposal);
        }
        let next = match self.goal() {
            Goal::Move(next) => next,
            Goal::Cancel => self.known.current,
            Goal::Finish => match self.known.movement {
                Some(movement) => movement.next,
                None => {
                    self.drop_proposal();
                    return Ok(None);
                }
            },
        };
        let known = self.known.at(Stage::Fenced);
        let same = self.known.movement.is_some_and(|movement| movement.next == next);
        let is_barred = !self.barred.is_empty();
        self.drop_proposal();
        let proposal = if same && known.ballot() == self.highest && !is_barred {
            // Another driver began this proposal: help to finish it, under its ballot.
            known
        } else {
            let lamport = self.highest.map_or(0, |highest| highest.lamport).saturating_add(1);
            self.known.propose_any_size(lamport, next)?
        };
        self.proposal = Some(proposal);
        self.learn(&proposal, None);
        Ok(Some(proposal))
    }

    /// Takes in a configuration and the highest ballot that its sender has promised.
    fn learn(&mut self, register: &Register, promised: Option<Ballot>) {
        if register.epoch > self.known.epoch {
            self.drop_proposal();
            self.recorded.clear();
            self.compared.clear();
            self.given_up.clear();
            self.highest = None;
        }
        let newly_decided = register.is_decided() && !self.known.is_decided();
        self.known.merge(register);
        if register.epoch == self.known.epoch {
            self.highest = self.highest.max(register.ballot()).max(promised);
        }
        if newly_decided && self.known.is_decided() {
            self.drop_proposal();
        }
    }

    /// Enters all stages that the answers allow.
    fn advance(&mut self) {
        if !self.known.is_decided() {
            let Some(proposal) = self.proposal else { return };
            if self.is_synced() && !self.asked_votes {
                self.asked_votes = true;
                self.send_all(&self.voters(), Request::Accept(proposal));
            }
            if self.accepted.len() < proposal.majority() {
                return;
            }
            self.enter(proposal.at(Stage::Decided));
        }
        if self.known.stage() == Some(Stage::Decided) {
            let mut enough = self.known.majority();
            if planted(PlantedBug::CommitsWhenOneRecorded) {
                enough = 1;
            }
            if self.recorded.len() < enough {
                return;
            }
            self.enter(self.known.at(Stage::Committed));
        }
        let is_handed_over = self.missing_comparisons().is_empty();
        if self.known.stage() == Some(Stage::Committed) && is_handed_over {
            self.enter(self.known.cleaned());
        }
    }

    fn enter(&mut self, register: Register) {
        let everyone = self.known.everyone();
        self.learn(&register, None);
        self.effects.push_back(DriverEffect::Entered(register));
        self.send_all(everyone, Request::Learn(register));
    }

    /// Whether a majority of the current set is fenced, and every receiver has the data of a majority.
    fn is_synced(&self) -> bool {
        let Some(proposal) = self.proposal else { return false };
        self.promised.len() >= proposal.majority()
            && proposal.receivers().into_iter().all(|joiner| self.has_joined(joiner))
            && !self.lacks_next_majority(&proposal)
    }

    /// Whether the proposal changes the size, has no vote yet, and names a set whose majority is removed.
    /// Its decision would stop a partition that still works.
    fn lacks_next_majority(&self, proposal: &Register) -> bool {
        proposal.movement.is_some_and(|Move { next, .. }| {
            next.len() != proposal.current.len()
                && self.known.evidence().is_none()
                && next.iter().filter(|node| !self.given_up.contains(node)).count()
                    < majority(&next)
        })
    }

    fn has_joined(&self, joiner: NodeId) -> bool {
        if self.given_up.contains(&joiner) {
            return true;
        }
        let sources = self.exchanged.iter().filter(|(node, _)| *node == joiner).count();
        if planted(PlantedBug::JoinsFromOneSource) {
            return sources >= 1;
        }
        sources >= self.known.majority()
    }

    fn goal(&self) -> Goal {
        if self.goal_epoch == self.known.epoch { self.goal } else { Goal::Finish }
    }

    /// The members whose votes count.
    fn voters(&self) -> ReplicaSet {
        if planted(PlantedBug::NextSetVotes) {
            let movement = self.proposal.and_then(|proposal| proposal.movement);
            return movement.map_or(self.known.current, |movement| movement.next);
        }
        self.known.current
    }

    fn drop_proposal(&mut self) {
        self.proposal = None;
        self.asked_votes = false;
        self.promised.clear();
        self.accepted.clear();
        self.barred.clear();
        self.exchanged.clear();
    }

    fn send_all(&mut self, nodes: impl IntoIterator<Item = NodeId>, request: Request) {
        self.effects.extend(nodes.into_iter().map(|to| DriverEffect::Send { to, request }));
    }
}
