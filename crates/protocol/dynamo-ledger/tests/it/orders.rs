//! Three homes compete for three replicas. Messages are lost, doubled and overtaken, replicas exchange
//! their ledgers, and homes give up or restart at any moment.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use dynamo_ledger::{Fate, Proposer, Quorum, Round, Verdict, Won};
use dynamo_types::NodeId;
use dynamo_versioning::{Dot, DotSet, Record};
use proptest::prelude::prop;
use proptest::test_runner::{Config, TestRunner};

use crate::{NOW, UNFORCED, proposer, set, value, vote, write};

struct Home {
    proposer: Proposer,
    round: Option<(u64, Round, Quorum)>,
    /// The write whose fate is open.
    batch: Option<(Dot, u128)>,
    /// How many writes were decided when the present round began.
    decided_before: usize,
}

impl Home {
    fn new(process: u64) -> Self {
        Self { proposer: proposer(process), round: None, batch: None, decided_before: 0 }
    }
}

#[derive(Clone)]
enum Message {
    Vote { round: u64, replica: usize, proposal: Record },
    Voted { round: u64, replica: usize, report: Bytes },
}

#[derive(Default)]
struct World {
    homes: Vec<Home>,
    ledgers: [Record; 3],
    messages: Vec<Message>,
    last_id: u64,
    /// The request behind each number that some home has seen decided.
    decided: BTreeMap<Dot, u128>,
    published: DotSet,
    lost: BTreeSet<u128>,
}

impl World {
    fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn step(&mut self, kind: u8, choice: usize) {
        let (home, other) = (choice % 3, choice / 3 % 3);
        match kind {
            0..12 => self.begin_round(home, other),
            12..15 => {
                let proposer = &mut self.homes[home].proposer;
                if let Some(last) = proposer.unpublished().last().cloned() {
                    let of_key = proposer.unpublished().iter().filter(|v| v.name() == last.name());
                    of_key.for_each(|version| self.published.insert(version.dot()));
                    proposer.published(last.name(), last.dot());
                }
            }
            15 | 16 => _ = self.ledgers[home].merge(&self.ledgers[other].clone()),
            17 if other == 0 => self.homes[home] = Home::new(self.new_id()),
            17 | 18 => self.resign(home),
            _ if self.messages.is_empty() => {}
            19..25 => _ = self.messages.swap_remove(choice % self.messages.len()),
            25..28 => self.deliver(self.messages[choice % self.messages.len()].clone()),
            _ => {
                let message = self.messages.swap_remove(choice % self.messages.len());
                self.deliver(message);
            }
        }
    }

    /// A leading home writes one of two keys, or only reads.
    fn begin_round(&mut self, index: usize, key: usize) {
        let request = self.new_id().into();
        let home = &mut self.homes[index];
        if home.round.is_some() {
            return;
        }
        let round = if home.proposer.leads(UNFORCED) {
            home.batch = (key < 2)
                .then(|| (write(&mut home.proposer, key as u8, request, value(1)), request));
            home.proposer.propose(NOW)
        } else {
            home.proposer.take_over(UNFORCED, NOW)
        };
        self.send(index, round);
    }

    fn send(&mut self, home: usize, round: Round) {
        let id = self.new_id();
        self.messages.extend((0..3).map(|replica| Message::Vote {
            round: id,
            replica,
            proposal: round.proposal().clone(),
        }));
        let quorum = Quorum::new(set([0, 1, 2]), vec![set([0, 1, 2])]);
        self.homes[home].round = Some((id, round, quorum));
        self.homes[home].decided_before = self.decided.len();
    }

    fn resign(&mut self, home: usize) {
        if let Some((_, round, _)) = self.homes[home].round.take() {
            self.homes[home].proposer.resign(&round);
        }
    }

    fn deliver(&mut self, message: Message) {
        let (id, replica, report) = match message {
            Message::Vote { round, replica, proposal } => {
                let report = vote(&mut self.ledgers[replica], &proposal);
                return self.messages.push(Message::Voted { round, replica, report });
            }
            Message::Voted { round, replica, report } => (round, replica, report),
        };
        let waits = |home: &Home| home.round.as_ref().is_some_and(|round| round.0 == id);
        let Some(index) = self.homes.iter().position(waits) else { return };
        let home = &mut self.homes[index];
        let (_, round, quorum) = home.round.as_mut().unwrap();
        match round.judge(&report, replica == index).unwrap() {
            Verdict::Agrees => quorum.stored(NodeId(replica as u64), true),
            Verdict::Abstains => panic!("a ledger keeps each proposal, or a higher one"),
            Verdict::Reverted => panic!("no home forgets its proposals"),
            Verdict::Outbid => return self.resign(index),
        }
        if quorum.is_met() {
            match home.proposer.won(home.round.take().unwrap().1, NOW) {
                Won::Promise(next) => self.send(index, next),
                Won::Lead(fate) => self.check_decision(index, fate),
            }
        }
    }

    fn check_decision(&mut self, home: usize, fate: Fate) {
        let Home { proposer, batch, decided_before, .. } = &mut self.homes[home];
        for version in proposer.unpublished() {
            let request = version.sibling().request.0;
            assert_eq!(
                *self.decided.entry(version.dot()).or_insert(request),
                request,
                "a number names one write"
            );
        }
        let next = proposer.next_dot();
        assert!(self.decided.keys().all(|dot| dot.actor == next.actor), "there is one series");
        assert!(next.counter > *decided_before as u64, "a home knows all earlier decisions");
        assert!(
            proposer.published_dots().is_subset_of(&self.published),
            "no decided write is dropped"
        );
        match (batch.take(), fate) {
            (Some((dot, request)), Fate::Decided) => assert_eq!(self.decided[&dot], request),
            (Some((_, request)), Fate::Lost) => _ = self.lost.insert(request),
            (Some(_), Fate::Unknown) | (None, _) => {}
        }
        assert!(
            self.decided.values().all(|request| !self.lost.contains(request)),
            "a lost batch stays lost"
        );
    }
}

#[test]
fn all_homes_decide_the_same_writes_in_any_order_of_messages() {
    let totals = std::cell::Cell::new((0, 0));
    let steps = prop::collection::vec((0..100u8, 0..5040usize), 0..1000);
    let config = Config { failure_persistence: None, ..Config::with_cases(600) };
    let result = TestRunner::new(config).run(&steps, |steps| {
        let mut world =
            World { homes: Vec::from([1, 2, 3].map(Home::new)), last_id: 3, ..World::default() };
        steps.into_iter().for_each(|(kind, choice)| world.step(kind, choice));
        totals.update(|(decided, lost)| (decided + world.decided.len(), lost + world.lost.len()));
        Ok(())
    });
    result.unwrap();
    let (decided, lost) = totals.get();
    assert!(decided > 200 && lost > 200, "only {decided} writes were decided, and {lost} lost");
}
