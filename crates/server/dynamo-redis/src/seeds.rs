//! The seeds of commands that choose at random.

/// A series of seeds. Those of different series repeat each other only by chance.
#[derive(Debug)]
pub(crate) struct Seeds(u64);

impl Seeds {
    pub(crate) fn new(series: u64) -> Self {
        // An odd factor keeps the numbers distinct, and spreads them over all bits.
        Self(series.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }

    /// The generators that take a seed scramble it, so counting is enough.
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(1);
        self.0
    }
}
