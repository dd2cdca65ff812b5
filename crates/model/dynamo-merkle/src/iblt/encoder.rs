//! Encodes a set as symbols.

use alloc::vec;
use alloc::vec::Vec;

use super::SYMBOLS_MAX;
use super::item::ItemSet;
use super::mapping::Mapping;
use super::symbol::Symbol;

/// Makes the symbols of a set, in order, as many as the caller asks for.
///
/// Each batch visits every item once, and takes one step for each symbol that an item falls into.
/// If each batch is about as large as all earlier ones together, the visits cost less than the
/// steps. The encoder takes 24 bytes per item.
#[derive(Debug, Clone)]
pub struct Encoder {
    set: ItemSet,
    walks: Vec<Mapping>,
    made: u32,
}

impl Encoder {
    /// An encoder that has made no symbols yet.
    #[must_use]
    pub fn new(set: ItemSet) -> Self {
        let walks = set.items().iter().copied().map(Mapping::new).collect();
        Self { set, walks, made: 0 }
    }

    /// The next `count` symbols, or fewer if [`SYMBOLS_MAX`] is reached. An empty batch ends the
    /// exchange: the difference is too large, so compare the sets themselves.
    pub fn batch(&mut self, count: u32) -> Vec<Symbol> {
        let start = self.made;
        let end = start.saturating_add(count).min(SYMBOLS_MAX);
        let mut symbols = vec![Symbol::default(); (end - start) as usize];
        for (item, walk) in self.set.items().iter().zip(&mut self.walks) {
            while walk.next() < end {
                symbols[(walk.next() - start) as usize].change(*item, 1);
                walk.advance();
            }
        }
        self.made = end;
        symbols
    }

    /// The number of symbols made so far.
    #[must_use]
    pub fn made(&self) -> u32 {
        self.made
    }

    /// The set that is encoded.
    #[must_use]
    pub fn set(&self) -> &ItemSet {
        &self.set
    }
}
