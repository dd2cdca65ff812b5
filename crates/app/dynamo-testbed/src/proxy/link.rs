//! One direction between two nodes: decides what happens to each packet, without any socket.

use core::iter::Sum;
use core::ops::Add;
use std::time::{Duration, Instant};

use rand::{RngExt as _, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

/// The rule that decides what happens to the packets of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    /// Whether the link is cut, so that no packet passes.
    pub cut: bool,
    /// How many packets in a thousand are lost.
    pub loss_per_mille: u32,
    /// The shortest and the longest delay of a packet.
    pub delay: (Duration, Duration),
    /// How many packets in a thousand get an extra delay, so that later ones overtake them. All
    /// others keep their order, however long each takes.
    pub reorder_per_mille: u32,
    /// How many packets in a thousand arrive twice.
    pub duplicate_per_mille: u32,
}

impl Rule {
    /// Every packet passes without delay.
    pub const CLEAR: Self = Self {
        cut: false,
        loss_per_mille: 0,
        delay: (Duration::ZERO, Duration::ZERO),
        reorder_per_mille: 0,
        duplicate_per_mille: 0,
    };

    /// No packet passes.
    pub const CUT: Self = Self { cut: true, ..Self::CLEAR };
}

/// How many packets of a link passed, and what happened to the others.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkCounters {
    /// Packets that passed. Duplicates do not count.
    pub passed: u64,
    /// The bytes of all packets that the proxy received for this link.
    pub bytes: u64,
    /// Packets lost by the rule's loss rate.
    pub lost: u64,
    /// Packets lost to a cut.
    pub cut: u64,
    /// How many of the passed packets were delayed.
    pub delayed: u64,
    /// How many of the passed packets got an extra delay, so that others overtake them.
    pub reordered: u64,
    /// How many of the passed packets arrive twice.
    pub duplicated: u64,
    /// Packets dropped because too many were waiting.
    pub overflowed: u64,
    /// Packets dropped because the receiver has not started yet.
    pub homeless: u64,
}

impl LinkCounters {
    /// All packets that the proxy received for this link.
    #[must_use]
    pub fn arrived(&self) -> u64 {
        self.passed + self.lost + self.cut + self.overflowed + self.homeless
    }
}

impl Add for LinkCounters {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            passed: self.passed + other.passed,
            bytes: self.bytes + other.bytes,
            lost: self.lost + other.lost,
            cut: self.cut + other.cut,
            delayed: self.delayed + other.delayed,
            reordered: self.reordered + other.reordered,
            duplicated: self.duplicated + other.duplicated,
            overflowed: self.overflowed + other.overflowed,
            homeless: self.homeless + other.homeless,
        }
    }
}

impl Sum for LinkCounters {
    fn sum<I: Iterator<Item = Self>>(links: I) -> Self {
        links.fold(Self::default(), Add::add)
    }
}

/// When a packet and its duplicate are due; both are none if the packet is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Passage {
    pub(super) first: Option<Instant>,
    pub(super) second: Option<Instant>,
}

/// One direction between two nodes.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) rule: Rule,
    pub(super) counters: LinkCounters,
    random: Xoshiro256PlusPlus,
    /// When the latest packet without extra delay is due.
    last_due: Option<Instant>,
}

impl Link {
    pub(super) fn new(seed: u64) -> Self {
        let random = Xoshiro256PlusPlus::seed_from_u64(seed);
        Self { rule: Rule::CLEAR, counters: LinkCounters::default(), random, last_due: None }
    }

    /// Decides when an arriving packet leaves.
    pub(super) fn admit(&mut self, now: Instant) -> Passage {
        const STOPPED: Passage = Passage { first: None, second: None };
        let rule = self.rule;
        if rule.cut {
            self.counters.cut += 1;
            return STOPPED;
        }
        if self.chance(rule.loss_per_mille) {
            self.counters.lost += 1;
            return STOPPED;
        }
        let (least, most) = rule.delay;
        let mut due = now + self.duration(least, most);
        if self.chance(rule.reorder_per_mille) {
            // Long enough for packets that arrive now, without an extra delay, to overtake it.
            due += most + self.duration(Duration::from_millis(1), most.max(EXTRA_DELAY));
            self.counters.reordered += 1;
        } else {
            due = self.last_due.map_or(due, |last| last.max(due));
            self.last_due = Some(due);
        }
        if due > now {
            self.counters.delayed += 1;
        }
        let doubled = self.chance(rule.duplicate_per_mille);
        let second = doubled.then(|| due + self.duration(least, most.max(EXTRA_DELAY)));
        if doubled {
            self.counters.duplicated += 1;
        }
        self.counters.passed += 1;
        Passage { first: Some(due), second }
    }

    fn chance(&mut self, per_mille: u32) -> bool {
        self.random.random_range(0..1000) < per_mille
    }

    fn duration(&mut self, least: Duration, most: Duration) -> Duration {
        self.random.random_range(least..=most.max(least))
    }
}

/// The extra delay of a reordered or duplicated packet may reach this, even on a link without delay.
const EXTRA_DELAY: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    const PACKETS: u64 = 10_000;

    fn link(rule: Rule) -> Link {
        let mut link = Link::new(7);
        link.rule = rule;
        link
    }

    #[test]
    fn a_clear_link_passes_everything_at_once_and_a_cut_one_nothing() {
        let now = clock::now();
        let mut link = link(Rule::CLEAR);
        assert_eq!(link.admit(now), Passage { first: Some(now), second: None });
        link.rule = Rule::CUT;
        assert_eq!(link.admit(now), Passage { first: None, second: None });
        let expected = LinkCounters { passed: 1, cut: 1, ..LinkCounters::default() };
        assert_eq!(link.counters, expected);
    }

    #[test]
    fn loss_and_doubling_come_about_as_often_as_the_rule_says() {
        let rule = Rule { loss_per_mille: 300, duplicate_per_mille: 100, ..Rule::CLEAR };
        let mut link = link(rule);
        let now = clock::now();
        let passages: Vec<Passage> = (0..PACKETS).map(|_| link.admit(now)).collect();
        let LinkCounters { lost, passed, duplicated, .. } = link.counters;
        assert!((2850..3150).contains(&lost), "{lost}");
        assert_eq!(lost + passed, PACKETS);
        assert!((600..800).contains(&duplicated), "{duplicated}");
        let doubled = passages.iter().filter(|passage| passage.second.is_some()).count();
        assert_eq!(u64::try_from(doubled).unwrap(), duplicated);
    }

    #[test]
    fn delays_keep_the_order_except_of_those_that_are_to_be_overtaken() {
        let ms = Duration::from_millis;
        let rule = Rule { delay: (ms(50), ms(500)), reorder_per_mille: 50, ..Rule::CLEAR };
        let mut link = link(rule);
        let now = clock::now();
        let mut last = now;
        let mut late = 0;
        for packet in 0..1000 {
            // A packet every millisecond.
            let now = now + ms(packet);
            let reordered = link.counters.reordered;
            let due = link.admit(now).first.unwrap();
            assert!(due >= now + ms(50));
            if link.counters.reordered == reordered {
                assert!(due >= last && due <= now + ms(500).max(last - now));
                last = due;
            } else {
                assert!(due > now + ms(500));
                late += 1;
            }
        }
        assert!((20..100).contains(&late), "{late}");
    }

    #[test]
    fn a_seed_decides_the_faults_of_a_link() {
        let rule = Rule { loss_per_mille: 500, ..Rule::CLEAR };
        let fate = |seed| {
            let mut link = Link::new(seed);
            link.rule = rule;
            let now = clock::now();
            (0..64).map(|_| link.admit(now).first.is_some()).collect::<Vec<_>>()
        };
        assert_eq!(fate(3), fate(3));
        assert_ne!(fate(3), fate(4));
    }
}
