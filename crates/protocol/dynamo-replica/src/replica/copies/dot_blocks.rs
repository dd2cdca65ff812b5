//! Consecutive dots for the busy keys of a fallback (protocol rule 1).
//!
//! A fallback extends no interval (history 7), and all keys of a partition share its counter. So each
//! version would add an interval to its key's context, and to the names in its hint (history 47).
//! Once a context has several such intervals, the fallback reserves a *block* of counters for that
//! key. Consecutive dots form one interval that covers no other version.
//!
//! The unused rest of a key's last block stays a gap in the dot clocks. No context spans that gap, so
//! it holds up no collection.

use alloc::collections::BTreeMap;
use core::time::Duration;

use dynamo_types::{Instant, Position};
use dynamo_versioning::{Dot, DotMint, DotSet};

/// How many intervals of this process a context has before its key gets a block. So many cost a
/// request nothing measurable, and keys that are seldom written leave no gap.
const SCATTERED_MIN: usize = 16;
/// Each block of a key is this many times as large as the one before.
const GROWTH: u32 = 16;
/// The keys of one partition that have blocks, at about 80 bytes each. More keys than that share
/// the partition's writes, so each of their contexts grows slowly.
const BLOCKS_MAX: usize = 256;
/// In a full table, a key loses its block if it was not written for this long.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The blocks of one partition. Each method takes the partition's `shared` mint.
#[derive(Debug, Default)]
pub(super) struct DotBlocks {
    by_key: BTreeMap<Position, Block>,
}

#[derive(Debug)]
struct Block {
    mint: DotMint,
    /// The block's last counter.
    end: u64,
    size: u32,
    used_at: Instant,
}

impl Block {
    /// A rise of the floor ends a block, because later versions must lie above the floor.
    fn is_current(&self, shared: &DotMint) -> bool {
        self.end > shared.floor()
    }

    fn has_room(&self, shared: &DotMint) -> bool {
        self.is_current(shared) && self.mint.last() < self.end
    }
}

impl DotBlocks {
    /// The next dot of a key's block, if it has one with room.
    pub(super) fn next_reserved(&self, shared: &DotMint, key: Position) -> Option<Dot> {
        let block = self.by_key.get(&key).filter(|block| block.has_room(shared))?;
        Some(next_of(&block.mint))
    }

    /// The dot that a key's next version gets.
    pub(super) fn next_dot(&self, shared: &DotMint, key: Position) -> Dot {
        self.next_reserved(shared, key).unwrap_or_else(|| next_of(shared))
    }

    /// The mint from which to take that dot, and no further one.
    pub(super) fn mint_for<'a>(
        &'a mut self,
        shared: &'a mut DotMint,
        key: Position,
    ) -> &'a mut DotMint {
        match self.by_key.get_mut(&key) {
            Some(block) if block.has_room(shared) => &mut block.mint,
            Some(_) | None => shared,
        }
    }

    /// Notes a key's new version, after which its record has this context. Reserves the key's next
    /// counters if it needs them.
    pub(super) fn minted(
        &mut self,
        shared: &mut DotMint,
        key: Position,
        context: &DotSet,
        now: Instant,
    ) {
        let size = match self.by_key.get_mut(&key).filter(|block| block.is_current(shared)) {
            Some(block) if block.has_room(shared) => {
                block.used_at = now;
                return;
            }
            Some(block) => block.size.max(1).saturating_mul(GROWTH),
            None if !is_scattered(context, shared) => return,
            // The first block is empty. A full disk raises the floor with each store, and every
            // block would leave a gap.
            None => 0,
        };
        if self.by_key.len() >= BLOCKS_MAX {
            self.by_key
                .retain(|_, block| block.is_current(shared) && now < block.used_at + IDLE_MAX);
        }
        if self.by_key.len() < BLOCKS_MAX || self.by_key.contains_key(&key) {
            let mint = shared.reserve(size);
            self.by_key.insert(key, Block { mint, end: shared.last(), size, used_at: now });
        }
    }
}

fn next_of(mint: &DotMint) -> Dot {
    Dot::new(mint.actor(), mint.last() + 1)
}

fn is_scattered(context: &DotSet, mint: &DotMint) -> bool {
    context.intervals().filter(|(actor, ..)| *actor == mint.actor()).count() >= SCATTERED_MIN
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use alloc::vec::Vec;

    use dynamo_types::ActorId;

    use super::*;

    struct Fallback {
        blocks: DotBlocks,
        shared: DotMint,
        contexts: Vec<DotSet>,
        all: DotSet,
    }

    impl Fallback {
        fn new(keys: usize) -> Self {
            let (blocks, all) = Default::default();
            Self {
                blocks,
                shared: DotMint::new(ActorId(1)),
                contexts: vec![DotSet::new(); keys],
                all,
            }
        }

        /// Mints a version of each of these keys, so many times. Each dot must be new, and above the
        /// floor and the earlier dots of its key.
        fn mint(&mut self, keys: core::ops::Range<usize>, rounds: usize, now: Instant) {
            for number in (0..rounds).flat_map(|_| keys.clone()) {
                let (key, context) = (Position(number as u128), &mut self.contexts[number]);
                let announced = self.blocks.next_dot(&self.shared, key);
                let dot = self.blocks.mint_for(&mut self.shared, key).next();
                let last = context.last_interval(dot.actor).map_or(0, |(_, last)| last);
                assert!(dot == announced && !self.all.contains(dot));
                assert!(dot.counter > last.max(self.shared.floor()));
                context.insert(dot);
                self.all.insert(dot);
                self.blocks.minted(&mut self.shared, key, context, now);
            }
        }
    }

    #[test]
    fn busy_keys_keep_short_contexts_and_leave_one_gap_each() {
        let mut fallback = Fallback::new(3);
        fallback.mint(0..3, 10_000, Instant(0));
        assert!(fallback.contexts.iter().all(|dots| dots.interval_count() <= SCATTERED_MIN + 4));
        assert!(fallback.all.interval_count() <= 3);
        fallback.shared.raise_floor();
        fallback.mint(0..3, 100, Instant(0));
        assert!(fallback.contexts.iter().all(|dots| dots.interval_count() <= SCATTERED_MIN + 8));
    }

    #[test]
    fn stores_that_keep_failing_leave_no_gap() {
        let mut fallback = Fallback::new(2);
        for _ in 0..100 {
            fallback.mint(0..2, 1, Instant(0));
            fallback.shared.raise_floor();
        }
        assert_eq!(fallback.all.interval_count(), 1);
    }

    #[test]
    fn a_full_table_gives_the_places_of_idle_keys_to_busy_ones() {
        let mut fallback = Fallback::new(BLOCKS_MAX + 2);
        fallback.mint(0..BLOCKS_MAX + 2, 2 * SCATTERED_MIN, Instant(0));
        assert_eq!(fallback.blocks.by_key.len(), BLOCKS_MAX);
        fallback.mint(BLOCKS_MAX..BLOCKS_MAX + 2, 1_000, Instant(0) + IDLE_MAX);
        assert!(fallback.contexts[BLOCKS_MAX].interval_count() <= 3 * SCATTERED_MIN);
    }
}
