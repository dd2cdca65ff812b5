//! The random draws of the experiments. They use only integers, so no result depends on the platform.

use rand::{Rng, SeedableRng as _};
use rand_xoshiro::Xoshiro256PlusPlus;

/// The random numbers with this name under this seed.
pub(super) fn stream(seed: u64, name: &str) -> Xoshiro256PlusPlus {
    let hash = blake3::hash(&[&seed.to_le_bytes(), name.as_bytes()].concat());
    let first = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
    Xoshiro256PlusPlus::seed_from_u64(u64::from_le_bytes(*first))
}

/// A number from 0 to `bound - 1`.
pub(super) fn below(rng: &mut impl Rng, bound: usize) -> usize {
    ((u128::from(rng.next_u64()) * bound as u128) >> 64) as usize
}
