//! One state of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dynamo_register::{
    Acceptor, AcceptorState, Answer, Ballot, Driver, Register, Request, requests,
};
use dynamo_ring::ReplicaSet;
use dynamo_types::NodeId;

use super::Scope;
use super::scope::{Begun, Mistake, RESTARTS};

/// One node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub(crate) acceptor: Acceptor,
    /// The state that a restart finds.
    pub(crate) disk: AcceptorState,
    /// A store that is under way.
    pub(crate) storing: Option<(u64, AcceptorState)>,
    /// Whether the node has the put's version.
    pub(crate) has_version: bool,
}

/// A driver and the number of steps that it may still take.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Proposer {
    pub(crate) driver: Driver,
    pub(crate) steps_left: u8,
}

/// The coordinator of a put or a get, with w and r of a majority.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Coordinator {
    /// The configuration that it knows.
    pub(crate) view: Register,
    /// The nodes that have answered under it: to a put, that they have stored the version; to a
    /// get, that they lack it.
    pub(crate) answered: BTreeSet<NodeId>,
}

/// A message. Requests never leave the network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Message {
    ToNode { to: NodeId, driver: u8, request: Request },
    ToDriver { driver: u8, from: NodeId, answer: Answer },
}

/// An event in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// A driver begins, or its timeout passes.
    Step(u8),
    Deliver(Message),
    /// A store ends.
    Sync(u64),
    /// A node restarts and loses what is not synced, or its disk is set back to the first state.
    Restart(u64),
    /// A node whose disk was set back hears from another node.
    Tell {
        to: u64,
        from: u64,
    },
    /// A joining node copies a member's data.
    Copy {
        ballot: Ballot,
        joiner: NodeId,
        source: NodeId,
    },
    /// The put reaches a node, and the answer reaches the coordinator.
    Put(NodeId),
    /// The get reaches a node that lacks the version, and the answer reaches the coordinator.
    Get(NodeId),
    /// A coordinator learns a configuration: the put's until the get begins, then the get's.
    Hear(Register),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    /// `Arc`s share what an action leaves unchanged with the state before.
    pub(crate) members: Vec<Arc<Member>>,
    pub(crate) proposers: Vec<Arc<Proposer>>,
    pub(crate) network: Arc<BTreeSet<Message>>,
    pub(crate) restarts_left: u8,
    /// The votes for each ballot. Only the checker knows them all.
    pub(crate) votes: BTreeMap<Ballot, BTreeSet<NodeId>>,
    /// The set that each ballot proposes.
    pub(crate) sets: BTreeMap<Ballot, ReplicaSet>,
    pub(crate) copied: BTreeSet<(Ballot, NodeId, NodeId)>,
    pub(crate) put: Coordinator,
    /// The get, which begins once the put is acknowledged.
    pub(crate) get: Option<Coordinator>,
}

impl Cluster {
    pub(crate) fn new(scope: &Scope) -> Self {
        let first = scope.first();
        let member = |node| {
            let disk = AcceptorState::new(first);
            let acceptor = Acceptor::new(NodeId(node), disk.clone());
            Member { acceptor, disk, storing: None, has_version: false }
        };
        let proposer =
            |goal: &_| Proposer { driver: Driver::new(first, *goal), steps_left: scope.steps };
        let mut cluster = Self {
            members: (0..scope.nodes).map(member).map(Arc::new).collect(),
            proposers: scope.goals.iter().map(proposer).map(Arc::new).collect(),
            network: Arc::default(),
            restarts_left: scope.restarts,
            votes: BTreeMap::new(),
            sets: BTreeMap::new(),
            copied: BTreeSet::new(),
            put: Coordinator { view: first, answered: BTreeSet::new() },
            get: None,
        };
        if scope.begun != Begun::Nothing {
            cluster.begin(scope);
        }
        cluster
    }

    fn begin(&mut self, scope: &Scope) {
        for number in (0..).take(scope.goals.len()) {
            assert!(self.act(scope, Action::Step(number)));
        }
        let has_heard = |message: &Message| match (scope.begun, message) {
            (Begun::NodeZeroPromised, Message::ToNode { to, .. }) => *to == NodeId(0),
            (Begun::FirstSynced, Message::ToNode { to, driver, .. }) => to.0 <= 1 && *driver == 0,
            _ => false,
        };
        for message in self.network.as_ref().clone().into_iter().filter(has_heard) {
            self.act(scope, Action::Deliver(message));
        }
        if scope.begun == Begun::FirstSynced {
            while let Some(copy) = self.copies(scope).pop() {
                assert!(self.act(scope, copy));
            }
        }
    }

    pub(crate) fn member(&self, node: NodeId) -> &Member {
        &self.members[usize::try_from(node.0).unwrap()]
    }

    pub(crate) fn member_mut(&mut self, node: NodeId) -> &mut Member {
        Arc::make_mut(&mut self.members[usize::try_from(node.0).unwrap()])
    }

    pub(crate) fn proposer_mut(&mut self, number: u8) -> &mut Proposer {
        Arc::make_mut(&mut self.proposers[usize::from(number)])
    }

    /// All configurations that a node or driver knows.
    pub(crate) fn registers(&self) -> BTreeSet<Register> {
        let nodes = self.members.iter().map(|member| *member.acceptor.register());
        nodes.chain(self.proposers.iter().map(|proposer| *proposer.driver.known())).collect()
    }

    /// The actions that are possible now.
    pub(crate) fn actions(&self, scope: &Scope) -> Vec<Action> {
        let mut actions = Vec::new();
        for (number, proposer) in (0..).zip(&self.proposers) {
            if proposer.steps_left > 0 {
                actions.push(Action::Step(number));
            }
        }
        actions.extend(self.network.iter().cloned().map(Action::Deliver));
        for (node, member) in (0..).zip(&self.members) {
            if member.storing.is_some() {
                actions.push(Action::Sync(node));
            }
            if NodeId(node) == RESTARTS && self.restarts_left > 0 {
                actions.push(Action::Restart(node));
            }
            if scope.rollback && !member.acceptor.takes_part() {
                let others = (0..scope.nodes).filter(|other| *other != node);
                actions.extend(others.map(|from| Action::Tell { to: node, from }));
            }
        }
        if scope.requests {
            actions.extend(self.copies(scope));
            self.requests(&mut actions);
        }
        actions
    }

    /// The copies that joining nodes may make for a proposal, from members that have synced their
    /// promise.
    fn copies(&self, scope: &Scope) -> Vec<Action> {
        let mut copies = Vec::new();
        for proposal in self.proposers.iter().filter_map(|proposer| proposer.driver.proposal()) {
            let Some(movement) = proposal.movement else { continue };
            for source in proposal.current.iter() {
                let disk = &self.member(source).disk.register;
                let fenced = disk.epoch == proposal.epoch
                    && !disk.is_decided()
                    && disk.movement.is_some_and(|there| there.ballot == movement.ballot);
                if fenced || scope.has(Mistake::CopiesBeforeFence) {
                    let ballot = movement.ballot;
                    let joiners = proposal.joiners().into_iter();
                    let copy = |joiner| Action::Copy { ballot, joiner, source };
                    let needed = joiners.filter(|joiner| {
                        let has = |copied: &&(Ballot, NodeId, NodeId)| {
                            (copied.0, copied.1) == (ballot, *joiner)
                        };
                        let count = self.copied.iter().filter(has).count();
                        count < scope.majority()
                            && !self.copied.contains(&(ballot, *joiner, source))
                    });
                    copies.extend(needed.map(copy));
                }
            }
        }
        copies
    }

    fn requests(&self, actions: &mut Vec<Action>) {
        let coordinator = self.get.as_ref().unwrap_or(&self.put);
        if self.get.is_some() {
            let holders = requests::read_set(&coordinator.view);
            let left = holders.iter().filter(|node| !coordinator.answered.contains(node));
            actions.extend(left.map(Action::Get));
        } else {
            let sets = requests::write_sets(&coordinator.view);
            let holders: BTreeSet<NodeId> = sets.iter().flat_map(ReplicaSet::iter).collect();
            let left = holders.difference(&coordinator.answered);
            actions.extend(left.copied().map(Action::Put));
        }
        // Learning several configurations in turn has the same result as learning the last.
        let ahead = self.registers().into_iter().filter(|register| *register > coordinator.view);
        actions.extend(ahead.map(Action::Hear));
    }
}
