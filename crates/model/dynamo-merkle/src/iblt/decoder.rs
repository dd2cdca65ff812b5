//! Decodes symbols into the difference of two sets.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use thiserror::Error;

use super::SYMBOLS_MAX;
use super::encoder::Encoder;
use super::item::{ItemId, ItemSet, sum};
use super::mapping::Mapping;
use super::symbol::Symbol;

/// The items that only one of two sets has.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Difference {
    /// Items that only the other side has.
    pub theirs: Vec<ItemId>,
    /// Items that only this side has.
    pub ours: Vec<ItemId>,
}

impl Difference {
    /// Whether the two sets are equal.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.theirs.is_empty() && self.ours.is_empty()
    }

    /// The number of differing items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.theirs.len() + self.ours.len()
    }

    /// The [sum](ItemSet::sum) that the other set must have if this difference is right.
    #[must_use]
    pub fn applied_to(&self, sum_of_ours: u64) -> u64 {
        sum_of_ours.wrapping_add(sum(&self.theirs)).wrapping_sub(sum(&self.ours))
    }

    /// Compares two sets without symbols.
    #[must_use]
    pub fn between(ours: &ItemSet, theirs: &ItemSet) -> Self {
        let only = |of: &ItemSet, other: &ItemSet| {
            of.items().iter().copied().filter(|item| !other.contains(*item)).collect()
        };
        Self { theirs: only(theirs, ours), ours: only(ours, theirs) }
    }
}

/// How far decoding has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// All of the difference is known.
    Done,
    /// More symbols are needed.
    More,
}

/// Why symbols cannot be decoded: no set makes such symbols, or there are too many of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// More than [`SYMBOLS_MAX`].
    #[error("more than {SYMBOLS_MAX} symbols")]
    TooMany,
    /// The symbols contain more items than there are symbols. Those of a real set never do.
    #[error("{symbols} symbols decode to more than {symbols} items, which no real set does")]
    Nonsense {
        /// How many symbols were received.
        symbols: usize,
    },
}

/// Removes our items from the other side's symbols, and finds the items that are left.
///
/// Decoding ends for any symbols, even forged ones: it finds each item at most once, and at most as
/// many items as there are symbols. Memory is bounded by the received symbols and our set.
#[derive(Debug, Clone)]
pub struct Decoder {
    ours: Encoder,
    /// The received symbols, without our items and without those found.
    symbols: Vec<Symbol>,
    /// The items found, each with its next symbol among those still to come.
    found: Vec<Found>,
    known: BTreeSet<ItemId>,
    first_count: i32,
    /// The sum of the symbols' estimates of the size of the difference.
    estimates: u128,
}

#[derive(Debug, Clone, Copy)]
struct Found {
    item: ItemId,
    count: i32,
    walk: Mapping,
}

impl Decoder {
    /// A decoder that has received no symbols yet.
    #[must_use]
    pub fn new(ours: ItemSet) -> Self {
        Self {
            ours: Encoder::new(ours),
            symbols: Vec::new(),
            found: Vec::new(),
            known: BTreeSet::new(),
            first_count: 0,
            estimates: 0,
        }
    }

    /// Takes the other side's next symbols.
    ///
    /// # Errors
    /// If there are too many symbols, or if no set has these. The decoder is useless afterwards.
    pub fn receive(&mut self, theirs: &[Symbol]) -> Result<Progress, DecodeError> {
        let start = self.symbols.len();
        if theirs.len() > SYMBOLS_MAX as usize - start {
            return Err(DecodeError::TooMany);
        }
        let count = u32::try_from(theirs.len()).expect("compared with SYMBOLS_MAX");
        for (theirs, ours) in theirs.iter().zip(self.ours.batch(count)) {
            let left = theirs.minus(ours);
            self.add_estimate(left.count);
            self.symbols.push(left);
        }
        for found in &mut self.found {
            Self::remove_item(&mut self.symbols, found, |_| {});
        }
        self.peel((start..self.symbols.len()).collect())?;
        let done = self.symbols.first().is_some_and(|first| *first == Symbol::default());
        Ok(if done { Progress::Done } else { Progress::More })
    }

    /// The items found so far. After [`Progress::Done`] this is the whole difference.
    #[must_use]
    pub fn difference(&self) -> Difference {
        let of = |count| {
            let found = self.found.iter().filter(move |found| found.count == count);
            found.map(|found| found.item).collect()
        };
        Difference { theirs: of(1), ours: of(-1) }
    }

    /// Estimates the size of the whole difference. With k symbols, the error is about sqrt(2/k) of
    /// it. With one symbol, the estimate is the difference of the sets' sizes.
    #[must_use]
    pub fn estimate(&self) -> u32 {
        let mean = self.estimates / (self.symbols.len().max(2) as u128 - 1);
        let at_least = self.first_count.unsigned_abs();
        u32::try_from(mean).unwrap_or(u32::MAX).max(at_least)
    }

    /// Symbols received so far.
    #[must_use]
    pub fn received(&self) -> u32 {
        u32::try_from(self.symbols.len()).expect("at most SYMBOLS_MAX")
    }

    /// The set that the decoder was created with. Decoding does not change it.
    #[must_use]
    pub fn ours(&self) -> &ItemSet {
        self.ours.set()
    }

    /// Adds one symbol's estimate of the difference. Let a items be only theirs and b only ours,
    /// and let `p = 2/(i+2)`. Then the count of symbol i has the mean `(a-b) p` and the variance
    /// `(a+b) p (1-p)`. The first symbol's count is `a-b`, so the squared deviation of each later
    /// count estimates `a+b`.
    fn add_estimate(&mut self, count: i32) {
        let number = i128::try_from(self.symbols.len()).expect("at most SYMBOLS_MAX");
        if number == 0 {
            self.first_count = count;
            return;
        }
        let deviation = (number + 2) * i128::from(count) - 2 * i128::from(self.first_count);
        let estimate = (deviation * deviation / (2 * number)).unsigned_abs();
        self.estimates = self.estimates.saturating_add(estimate);
    }

    fn peel(&mut self, mut changed: Vec<usize>) -> Result<(), DecodeError> {
        while let Some(number) = changed.pop() {
            let Some((item, count)) = self.symbols[number].single() else { continue };
            if !self.is_plausible(item, count, number) {
                continue;
            }
            if self.found.len() == self.symbols.len() {
                return Err(DecodeError::Nonsense { symbols: self.symbols.len() });
            }
            self.known.insert(item);
            let mut found = Found { item, count, walk: Mapping::new(item) };
            Self::remove_item(&mut self.symbols, &mut found, |number| changed.push(number));
            self.found.push(found);
        }
        Ok(())
    }

    /// Whether a symbol can contain this item alone. The 32-bit checksum misses one error in four
    /// billion. This check makes a false item far less likely still.
    fn is_plausible(&self, item: ItemId, count: i32, number: usize) -> bool {
        let is_ours = self.ours.set().contains(item);
        is_ours == (count < 0)
            && !self.known.contains(&item)
            && u32::try_from(number).is_ok_and(|number| Mapping::hits(item, number))
    }

    /// Removes a found item from its remaining symbols.
    fn remove_item(symbols: &mut [Symbol], found: &mut Found, mut changed: impl FnMut(usize)) {
        while let Some(symbol) = symbols.get_mut(found.walk.next() as usize) {
            symbol.change(found.item, -found.count);
            changed(found.walk.next() as usize);
            found.walk.advance();
        }
    }
}
