//! Carries out actions on the cluster.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use dynamo_coordination::put::Placement;
use dynamo_register::{
    Acceptor, AcceptorEffect, AcceptorState, Admission, Ballot, DriverEffect, Register, Request,
    Vote,
};
use dynamo_types::NodeId;

use super::Scope;
use super::cluster::{Action, Cluster, Coordinator, Member, Message};
use super::scope::Mistake;
use crate::copies::acknowledges;

/// Drivers are not members of the cluster. Node ids from here on stand for them.
const DRIVERS: u64 = 100;

impl Cluster {
    /// Carries out an action. Returns false if nothing came of it.
    pub(crate) fn act(&mut self, scope: &Scope, action: Action) -> bool {
        match action {
            Action::Step(number) => self.step(scope, number),
            Action::Deliver(Message::ToNode { to, driver, request }) => {
                let from = NodeId(DRIVERS + u64::from(driver));
                self.member_mut(to).acceptor.handle(from, request);
                self.settle(scope, to);
            }
            Action::Deliver(Message::ToDriver { driver, from, answer }) => {
                // Deliver each answer once: drivers keep sets of nodes, so a second delivery
                // changes nothing.
                Arc::make_mut(&mut self.network).remove(&Message::ToDriver {
                    driver,
                    from,
                    answer,
                });
                self.proposer_mut(driver).driver.answered(from, &answer);
                self.pump(scope, driver);
            }
            Action::Sync(node) => {
                let member = self.member_mut(NodeId(node));
                let Some((number, state)) = member.storing.take() else { return false };
                member.disk = state;
                member.acceptor.stored(number);
                self.settle(scope, NodeId(node));
            }
            Action::Restart(node) => self.restart(scope, NodeId(node)),
            Action::Tell { to, from } => {
                let register = *self.member(NodeId(from)).acceptor.register();
                self.member_mut(NodeId(to)).acceptor.told(NodeId(from), &register);
                self.settle(scope, NodeId(to));
            }
            Action::Copy { ballot, joiner, source } => {
                if !self.copied.insert((ballot, joiner, source)) {
                    return false;
                }
                let has_version = self.member(source).has_version;
                self.member_mut(joiner).has_version |= has_version;
                for number in (0..).take(self.proposers.len()) {
                    self.proposer_mut(number).driver.exchanged(ballot, joiner, source);
                    self.pump(scope, number);
                }
            }
            Action::Put(node) => self.put(scope, node),
            Action::Get(node) => return self.get(scope, node),
            Action::Hear(register) => {
                self.get.as_mut().unwrap_or(&mut self.put).see(&register);
            }
        }
        true
    }

    fn step(&mut self, scope: &Scope, number: u8) {
        let proposer = self.proposer_mut(number);
        proposer.steps_left -= 1;
        proposer.driver.step().expect("the sets have one size");
        let ballot = proposer.driver.proposal().and_then(|proposal| proposal.movement);
        if let Some(movement) = ballot {
            self.sets.insert(movement.ballot, movement.next);
            let known: Vec<(Ballot, NodeId, NodeId)> = self.copied.iter().copied().collect();
            for (ballot, joiner, source) in known {
                self.proposer_mut(number).driver.exchanged(ballot, joiner, source);
            }
        }
        self.pump(scope, number);
    }

    fn restart(&mut self, scope: &Scope, node: NodeId) {
        self.restarts_left -= 1;
        let first = AcceptorState::new(scope.first());
        let member = self.member_mut(node);
        member.storing = None;
        member.acceptor = if scope.rollback {
            member.disk = first.clone();
            Acceptor::after_rollback(node, first)
        } else {
            Acceptor::new(node, member.disk.clone())
        };
        self.settle(scope, node);
    }

    fn put(&mut self, scope: &Scope, node: NodeId) {
        let view = self.put.view;
        let admission = self.member_mut(node).acceptor.admit(&view);
        self.settle(scope, node);
        match admission {
            Admission::Stale(register) => self.put.see(&register),
            Admission::Unsure => return,
            Admission::Now | Admission::AfterStore(_) => {
                self.member_mut(node).has_version = true;
                self.put.answered.insert(node);
            }
        }
        if self.put.is_acknowledged() {
            // The get's coordinator may know only the first configuration.
            self.get = Some(Coordinator { view: scope.first(), answered: [].into() });
        }
    }

    fn get(&mut self, scope: &Scope, node: NodeId) -> bool {
        let Some(view) = self.get.as_ref().map(|get| get.view) else { return false };
        let admission = self.member_mut(node).acceptor.admit(&view);
        self.settle(scope, node);
        let has_version = self.member(node).has_version;
        let Some(get) = &mut self.get else { return false };
        match admission {
            Admission::Stale(register) => get.see(&register),
            Admission::Unsure => return false,
            // A get that finds the version cannot break the property.
            Admission::Now | Admission::AfterStore(_) if has_version => return false,
            Admission::Now | Admission::AfterStore(_) => {
                get.answered.insert(node);
            }
        }
        true
    }

    /// Carries out an acceptor's effects.
    fn settle(&mut self, scope: &Scope, node: NodeId) {
        let at_once = !scope.delays_stores(node) || scope.has(Mistake::AnswersBeforeSync);
        while let Some(effect) = self.member_mut(node).acceptor.poll_effect() {
            match effect {
                AcceptorEffect::Store { number, state } => {
                    let member = self.member_mut(node);
                    if at_once {
                        member.acceptor.stored(number);
                    }
                    if scope.delays_stores(node) {
                        member.storing = Some((number, state));
                    } else {
                        member.disk = state;
                    }
                }
                AcceptorEffect::Answer { to, answer } => {
                    if let Some(Vote::Accepted(ballot)) = answer.vote {
                        self.votes.entry(ballot).or_default().insert(node);
                    }
                    let driver = u8::try_from(to.0 - DRIVERS).unwrap();
                    if scope.delays_answers(node) {
                        Arc::make_mut(&mut self.network).insert(Message::ToDriver {
                            driver,
                            from: node,
                            answer,
                        });
                    } else {
                        self.proposer_mut(driver).driver.answered(node, &answer);
                        self.pump(scope, driver);
                    }
                }
            }
        }
        let member = self.member_mut(node);
        if member.storing.is_none() {
            // Reset the numbers of stores, so that states that differ only in them count as one.
            member.acceptor = Acceptor::new(node, member.disk.clone());
        }
    }

    /// Carries out a driver's effects.
    fn pump(&mut self, scope: &Scope, number: u8) {
        loop {
            let driver = &mut self.proposer_mut(number).driver;
            if !scope.requests {
                // Without requests there is no data, so joining nodes have everything at once.
                if let Some(proposal) = driver.proposal().copied() {
                    let ballot = proposal.movement.map(|movement| movement.ballot);
                    for (joiner, source) in driver.missing_exchanges() {
                        driver.exchanged(ballot.unwrap(), joiner, source);
                    }
                }
            }
            // With requests, reconfigurations stay at *committed*: the next stage asks the same of
            // requests.
            for (leaver, member) in driver.missing_comparisons() {
                if !scope.requests {
                    driver.compared(leaver, member);
                }
            }
            match driver.poll_effect() {
                // Without requests there is no data, so joining nodes need no messages.
                Some(DriverEffect::Send { to, request: Request::Learn(_) })
                    if !scope.requests && !scope.current.contains(to) => {}
                Some(DriverEffect::Send { to, request }) => {
                    Arc::make_mut(&mut self.network).insert(Message::ToNode {
                        to,
                        driver: number,
                        request,
                    });
                }
                Some(DriverEffect::Entered(_)) => {}
                None => return,
            }
        }
    }
}

impl Coordinator {
    /// Whether a node would acknowledge the put now.
    fn is_acknowledged(&self) -> bool {
        thread_local! {
            /// Millions of states share a few coordinators, and tests build the counting machine
            /// without optimisation.
            static KNOWN: RefCell<BTreeMap<Coordinator, bool>> = RefCell::default();
        }
        let count = || {
            let copies: Vec<_> = self.answered.iter().copied().map(Placement::own).collect();
            acknowledges(&self.view, u8::try_from(self.view.majority()).unwrap(), true, &copies)
        };
        KNOWN.with_borrow_mut(|known| *known.entry(self.clone()).or_insert_with(count))
    }

    /// Adopts a later configuration, and starts again under it.
    fn see(&mut self, register: &Register) {
        if self.view.merge(register) {
            self.answered.clear();
        }
    }
}

impl Member {
    /// Whether no store is under way, so that a restart would lose nothing.
    pub(crate) fn is_settled(&self) -> bool {
        self.storing.is_none()
    }
}
