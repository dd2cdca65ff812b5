//! The steps that can happen, and histories made of them from seeds.

use rand_core::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;

pub(crate) const FALLBACKS: usize = 2;
/// The most members of a partition.
pub(crate) const MEMBERS_MAX: usize = 5;

/// How far a put gets before a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// Stored and sent.
    Fine,
    /// Sent; then the process dies before its store, and starts again.
    SentNotStored,
    /// Sent; the local store fails, and the process lives on.
    StoreFailed,
    /// Stored; then the process dies before it has sent anything, and starts again.
    StoredNotSent,
    /// The process dies with nothing stored and nothing sent.
    Nothing,
    /// Abandoned with nothing stored and nothing sent; the process lives on.
    GivenUp,
}

/// What a client asks to write, and how the put goes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Write {
    pub(crate) key: usize,
    /// One of the contexts that were given out for the key, counted from the last, or none.
    pub(crate) context: Option<usize>,
    pub(crate) delete: bool,
    /// The number of steps until the version expires.
    pub(crate) expires_in: Option<u64>,
    pub(crate) newest_wins: bool,
    pub(crate) fate: Fate,
}

/// One step of a history. Numbers are taken modulo what exists, so any step can be left out of a
/// history.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step {
    /// A client reads a key from the members and fallbacks in these bit masks.
    Read {
        key: usize,
        members: usize,
        fallbacks: usize,
        newest_wins: bool,
        repair: bool,
    },
    /// A member answers a read that ends later.
    AnswerEarly {
        key: usize,
        member: usize,
    },
    /// A put or delete that a member coordinates.
    Put {
        at: usize,
        write: Write,
    },
    /// A put or delete that a fallback coordinates for a member.
    PutAtFallback {
        at: usize,
        intended: usize,
        write: Write,
    },
    /// A message arrives, and may arrive again later. The store that follows may fail.
    Deliver {
        message: usize,
        again: bool,
        fails: bool,
    },
    /// A message and the next one for the same record arrive in one turn.
    DeliverTwo {
        message: usize,
    },
    /// All messages to a member arrive, or they are lost.
    DeliverAll {
        to: usize,
    },
    DropAll {
        to: usize,
    },
    /// A message turns into a hint at a fallback.
    Divert {
        message: usize,
        fallback: usize,
        acknowledging: bool,
    },
    /// A message is lost.
    Drop {
        message: usize,
    },
    /// A fallback sends the members the hints that it holds for them.
    OfferHints {
        fallback: usize,
    },
    /// A fallback hears what the members did with its hints.
    HearOfHints {
        fallback: usize,
    },
    /// A fallback's hint space is full, so it drops the hints that it may drop.
    DropHints {
        fallback: usize,
    },
    /// Two members exchange everything at once.
    Exchange {
        a: usize,
        b: usize,
    },
    /// Two members open an exchange.
    OpenSession {
        a: usize,
        b: usize,
    },
    /// The two members of an open exchange send each other their records of one key.
    SessionKey {
        session: usize,
        key: usize,
    },
    /// An open exchange ends: completely if both sides went through all keys.
    EndSession {
        session: usize,
    },
    /// A member sends its record as state, piece by piece. Each piece may arrive at any time.
    SendState {
        key: usize,
        from: usize,
        to: usize,
    },
    /// A member sends the first pieces of its record as state, then breaks off.
    SendSomePieces {
        key: usize,
        from: usize,
        to: usize,
        pieces: usize,
    },
    /// A disk syncs.
    Sync {
        node: usize,
    },
    /// A member checkpoints its clock.
    Checkpoint {
        at: usize,
    },
    /// A member reports its durable clock to another.
    Report {
        from: usize,
        to: usize,
    },
    /// All members checkpoint and report their clocks to each other. Then one collects.
    ReportAndCollect {
        at: usize,
    },
    /// A member collects by the reports that it has received.
    Collect {
        at: usize,
    },
    /// All members checkpoint, report their clocks to each other, and collect.
    CollectEverywhere,
    /// All members exchange, two at a time.
    ExchangeEverywhere,
    /// All nodes are asked whether they hold a hint of a process.
    AskForHintsOf {
        process: usize,
    },
    /// A member closes the numbers that were asked about, if it may.
    CloseNumbers {
        closing: usize,
        at: usize,
    },
    /// A process loses what its disk has not synced, and starts again.
    Crash {
        node: usize,
    },
    /// A member finds a record damaged.
    Damage {
        key: usize,
        at: usize,
    },
    /// A member loses one record or both without noticing.
    LoseSilently {
        key: usize,
        both: bool,
        at: usize,
    },
    /// The disks of all members are copied.
    BackUp,
    /// A member starts with the copy of its disk.
    Restore {
        at: usize,
    },
    /// An incomplete member exchanges with another.
    RecoverWith {
        at: usize,
        other: usize,
    },
    /// An incomplete member exchanges with all others.
    Recover {
        at: usize,
    },
}

/// A cluster, and the steps that happen to it.
#[derive(Debug, Clone)]
pub(crate) struct History {
    pub(crate) members: usize,
    /// Whether disks sync only at steps of their own, instead of after every step.
    pub(crate) lazy: bool,
    /// How far each node's wall clock is ahead: members first, then fallbacks.
    pub(crate) skews: [u64; MEMBERS_MAX + FALLBACKS],
    pub(crate) steps: Vec<Step>,
}

impl History {
    /// Three members with equal clocks and disks that sync at once.
    #[cfg(not(planted_bugs))]
    pub(crate) fn calm(steps: Vec<Step>) -> Self {
        Self { members: 3, lazy: false, skews: [0; MEMBERS_MAX + FALLBACKS], steps }
    }

    /// The history of a seed: three to five members, and 10 to 80 steps. The frequency of each kind
    /// of step is drawn anew for each history, and most kinds may be missing altogether. So a
    /// failure that one kind of step hides shows in histories without that kind.
    pub(crate) fn from_seed(seed: u64) -> Self {
        let mut dice = Dice(Xoshiro256PlusPlus::seed_from_u64(seed));
        let workload = Workload {
            members: [3, 3, 3, 4, 5][dice.below(5)],
            keys: 1 + usize::from(!dice.one_in(3)),
            deletes: 2 + dice.below(3),
            failing: dice.one_in(2),
            lazy: dice.one_in(3),
            expiry: dice.one_in(4),
        };
        let classes = [
            (Class::Always, true),
            (Class::Failing, workload.failing || workload.lazy),
            (Class::Lazy, workload.lazy),
            (Class::Hints, dice.one_in(2)),
            (Class::Collection, !dice.one_in(4)),
            (Class::Exchange, !dice.one_in(3)),
            (Class::Damage, dice.one_in(3)),
            (Class::SilentLoss, dice.one_in(5)),
            (Class::Rollback, dice.one_in(6)),
        ];
        let recovers = [Class::Damage, Class::SilentLoss, Class::Rollback];
        let happens = |class: Class| match class {
            Class::Recovery => recovers.into_iter().any(|c| classes.contains(&(c, true))),
            class => classes.contains(&(class, true)),
        };
        let weights: Vec<usize> = KINDS
            .iter()
            .map(|(class, weight, _)| {
                let often = [0, 1, 1, 3][dice.below(4)];
                match class {
                    Class::Always => weight * often.max(1),
                    class => weight * often * usize::from(happens(*class)),
                }
            })
            .collect();
        let mut skews = [60; MEMBERS_MAX + FALLBACKS];
        if workload.expiry && dice.one_in(2) {
            skews = skews.map(|_| [0, 60, 60, 120][dice.below(4)]);
        }
        let length = 10 + dice.below(61);
        let mut steps: Vec<Step> = (0..length).map(|_| dice.step(&weights, &workload)).collect();
        if dice.one_in(2) {
            let lifecycle = dice.lifecycle(&weights, &workload, happens);
            let at = dice.below(steps.len());
            steps.splice(at..at, lifecycle);
        }
        Self { members: workload.members, lazy: workload.lazy, skews, steps }
    }
}

/// Groups of steps that a history has or lacks together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Always,
    Failing,
    Lazy,
    Hints,
    Collection,
    Exchange,
    Damage,
    SilentLoss,
    Rollback,
    /// Included in every history that has `Damage`, `SilentLoss` or `Rollback`.
    Recovery,
}

/// The choices from which the steps of one history are drawn.
struct Workload {
    members: usize,
    keys: usize,
    /// One put in this many is a delete.
    deletes: usize,
    /// Processes die, stores fail.
    failing: bool,
    lazy: bool,
    expiry: bool,
}

type Kind = (Class, usize, fn(&mut Dice, &Workload) -> Step);

/// The kinds of steps, each with its usual frequency.
const KINDS: &[Kind] = &[
    (Class::Always, 26, |dice, workload| Step::Put {
        at: dice.member(workload),
        write: dice.write(workload),
    }),
    (Class::Always, 20, |dice, workload| Step::Deliver {
        message: dice.below(64),
        again: dice.one_in(4),
        fails: workload.failing && dice.one_in(6),
    }),
    (Class::Always, 10, Dice::read),
    (Class::Always, 3, |dice, _| Step::DeliverTwo { message: dice.below(64) }),
    (Class::Always, 3, |dice, _| Step::Drop { message: dice.below(64) }),
    (Class::Always, 2, |dice, workload| Step::DeliverAll { to: dice.member(workload) }),
    (Class::Exchange, 1, |dice, workload| Step::DropAll { to: dice.member(workload) }),
    (Class::Exchange, 3, |dice, workload| Step::AnswerEarly {
        key: dice.key(workload),
        member: dice.member(workload),
    }),
    (Class::Exchange, 6, |dice, workload| Step::Exchange {
        a: dice.member(workload),
        b: dice.member(workload),
    }),
    (Class::Exchange, 2, |_, _| Step::ExchangeEverywhere),
    (Class::Exchange, 3, |dice, workload| Step::SendState {
        key: dice.key(workload),
        from: dice.member(workload),
        to: dice.member(workload),
    }),
    (Class::Exchange, 3, |dice, workload| Step::SendSomePieces {
        key: dice.key(workload),
        from: dice.member(workload),
        to: dice.member(workload),
        pieces: 1 + dice.below(3),
    }),
    (Class::Exchange, 3, |dice, workload| Step::OpenSession {
        a: dice.member(workload),
        b: dice.member(workload),
    }),
    (Class::Exchange, 8, |dice, workload| Step::SessionKey {
        session: dice.below(2),
        key: dice.key(workload),
    }),
    (Class::Exchange, 3, |dice, _| Step::EndSession { session: dice.below(2) }),
    (Class::Hints, 8, |dice, workload| Step::PutAtFallback {
        at: dice.below(FALLBACKS),
        intended: dice.member(workload),
        write: dice.write(workload),
    }),
    (Class::Hints, 6, |dice, _| Step::Divert {
        message: dice.below(64),
        fallback: dice.below(FALLBACKS),
        acknowledging: !dice.one_in(3),
    }),
    (Class::Hints, 4, |dice, _| Step::OfferHints { fallback: dice.below(FALLBACKS) }),
    (Class::Hints, 5, |dice, _| Step::HearOfHints { fallback: dice.below(FALLBACKS) }),
    (Class::Hints, 1, |dice, _| Step::DropHints { fallback: dice.below(FALLBACKS) }),
    (Class::Lazy, 5, |dice, workload| Step::Sync { node: dice.node(workload) }),
    (Class::Failing, 4, |dice, workload| Step::Crash { node: dice.node(workload) }),
    (Class::Collection, 3, |dice, workload| Step::Checkpoint { at: dice.member(workload) }),
    (Class::Collection, 3, |dice, workload| Step::Report {
        from: dice.member(workload),
        to: dice.member(workload),
    }),
    (Class::Collection, 3, |dice, workload| Step::ReportAndCollect { at: dice.member(workload) }),
    (Class::Collection, 3, |dice, workload| Step::Collect { at: dice.member(workload) }),
    (Class::Collection, 3, |_, _| Step::CollectEverywhere),
    (Class::Collection, 2, |dice, _| Step::AskForHintsOf { process: dice.below(16) }),
    (Class::Collection, 3, |dice, workload| Step::CloseNumbers {
        closing: dice.below(16),
        at: dice.member(workload),
    }),
    (Class::Damage, 4, |dice, workload| Step::Damage {
        key: dice.key(workload),
        at: dice.member(workload),
    }),
    (Class::SilentLoss, 4, |dice, workload| Step::LoseSilently {
        key: dice.key(workload),
        both: dice.one_in(2),
        at: dice.member(workload),
    }),
    (Class::Rollback, 4, |_, _| Step::BackUp),
    (Class::Rollback, 3, |dice, workload| Step::Restore { at: dice.member(workload) }),
    (Class::Recovery, 4, |dice, workload| Step::RecoverWith {
        at: dice.member(workload),
        other: dice.member(workload),
    }),
    (Class::Recovery, 2, |dice, workload| Step::Recover { at: dice.member(workload) }),
];

struct Dice(Xoshiro256PlusPlus);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.0.next_u64() % bound as u64).expect("below a usize")
    }

    fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    fn step(&mut self, weights: &[usize], workload: &Workload) -> Step {
        let mut at = self.below(weights.iter().sum());
        for (weight, (_, _, make)) in weights.iter().zip(KINDS) {
            match at.checked_sub(*weight) {
                None => return make(self, workload),
                Some(rest) => at = rest,
            }
        }
        unreachable!("the weights add up")
    }

    /// A version is written, spread, deleted and collected while old copies of it are in flight.
    /// Random steps seldom come in this order. Anything may happen in between.
    fn lifecycle(
        &mut self,
        weights: &[usize],
        workload: &Workload,
        happens: impl Fn(Class) -> bool,
    ) -> Vec<Step> {
        let key = self.key(workload);
        let write =
            Write { key, context: None, delete: false, newest_wins: false, ..self.write(workload) };
        let mut lifecycle = vec![Step::Put { at: self.member(workload), write }];
        if happens(Class::Hints) {
            let (message, fallback) = (self.below(64), self.below(FALLBACKS));
            lifecycle.push(Step::Divert { message, fallback, acknowledging: true });
        }
        lifecycle.extend(self.spread(workload));
        let old_copies = [
            (Class::Exchange, Step::AnswerEarly { key, member: self.member(workload) }),
            (
                Class::Exchange,
                Step::SendState { key, from: self.member(workload), to: self.member(workload) },
            ),
            (
                Class::Exchange,
                Step::OpenSession { a: self.member(workload), b: self.member(workload) },
            ),
            (Class::Rollback, Step::BackUp),
        ];
        lifecycle
            .extend(old_copies.into_iter().filter(|(class, _)| happens(*class)).map(|(_, s)| s));
        let delete = Write { context: Some(0), delete: true, expires_in: None, ..write };
        lifecycle.push(Step::Put { at: self.member(workload), write: delete });
        lifecycle.extend(self.spread(workload));
        lifecycle.push(Step::CollectEverywhere);
        let faults = [
            (Class::Damage, Step::Damage { key: self.key(workload), at: self.member(workload) }),
            (Class::Rollback, Step::Restore { at: self.member(workload) }),
            (Class::Failing, Step::Crash { node: self.member(workload) }),
        ];
        lifecycle
            .extend(faults.into_iter().filter(|(class, _)| happens(*class)).map(|(_, step)| step));
        for _ in 0..4 {
            lifecycle.push(Step::Deliver { message: self.below(64), again: false, fails: false });
        }
        lifecycle.push(self.read(workload));
        let whole = lifecycle.len();
        lifecycle
            .into_iter()
            .flat_map(|step| {
                let kept = (!self.one_in(whole)).then_some(step);
                let between = self.one_in(4).then(|| self.step(weights, workload));
                [kept, between].into_iter().flatten().collect::<Vec<_>>()
            })
            .collect()
    }

    /// A new version reaches all members, or most of them.
    fn spread(&mut self, workload: &Workload) -> Vec<Step> {
        match self.below(3) {
            0 => vec![Step::ExchangeEverywhere],
            1 => (0..workload.members).map(|to| Step::DeliverAll { to }).collect(),
            _ => (1..workload.members)
                .map(|_| Step::Exchange { a: self.member(workload), b: self.member(workload) })
                .collect(),
        }
    }

    fn key(&mut self, workload: &Workload) -> usize {
        self.below(workload.keys)
    }

    fn member(&mut self, workload: &Workload) -> usize {
        self.below(workload.members)
    }

    fn node(&mut self, workload: &Workload) -> usize {
        self.below(workload.members + FALLBACKS)
    }

    fn read(&mut self, workload: &Workload) -> Step {
        Step::Read {
            key: self.key(workload),
            members: self.below(1 << workload.members),
            fallbacks: self.below(1 << FALLBACKS),
            newest_wins: self.one_in(6),
            repair: self.one_in(2),
        }
    }

    fn write(&mut self, workload: &Workload) -> Write {
        Write {
            key: self.key(workload),
            context: self.context(),
            delete: self.one_in(workload.deletes),
            expires_in: (workload.expiry && self.one_in(2)).then(|| self.below(40) as u64),
            newest_wins: self.one_in(8),
            fate: if workload.failing { self.fate() } else { Fate::Fine },
        }
    }

    /// Mostly a recent context, sometimes any old or foreign one, sometimes none.
    fn context(&mut self) -> Option<usize> {
        match self.below(8) {
            0..2 => None,
            2..6 => Some(self.below(3)),
            _ => Some(self.below(64)),
        }
    }

    fn fate(&mut self) -> Fate {
        match self.below(16) {
            0 => Fate::SentNotStored,
            1 => Fate::StoreFailed,
            2 => Fate::StoredNotSent,
            3 => Fate::Nothing,
            4 => Fate::GivenUp,
            _ => Fate::Fine,
        }
    }
}
