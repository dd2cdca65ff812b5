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

    /// The next seed as a random number, by the mixing function of SplitMix64.
    pub(crate) fn random(&mut self) -> u64 {
        let mut bits = self.next().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^ (bits >> 31)
    }

    /// A random place in a list of this length, which must not be 0.
    pub(crate) fn place(&mut self, length: usize) -> usize {
        (self.random() % length as u64) as usize
    }
}
