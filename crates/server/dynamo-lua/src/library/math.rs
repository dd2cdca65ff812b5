//! The functions of `math` that have state, or take any number of arguments.

use crate::call::{Call, Functions, Results};

pub(super) const FUNCTIONS: Functions = &[
    ("random", random),
    ("randomseed", randomseed),
    ("max", |call| extreme(call, f64::gt)),
    ("min", |call| extreme(call, f64::lt)),
];

/// The generator `lrand48` of POSIX, so that a seed gives the same numbers as in Redis.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        // The state has 48 bits. The product lets every bit of the seed change them.
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16)
    }

    /// What `srand48` does.
    fn from_script(seed: u32) -> Self {
        Self((u64::from(seed) << 16) | 0x330e)
    }

    fn next(self) -> Self {
        Self(self.0.wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & ((1 << 48) - 1))
    }

    /// At least 0, and less than 1.
    fn fraction(self) -> f64 {
        f64::from((self.0 >> 17) as i32 % i32::MAX) / f64::from(i32::MAX)
    }
}

fn random(call: &Call<'_>) -> Results {
    call.state.random.update(Random::next);
    let fraction = call.state.random.get().fraction();
    let (low, high) = match call.count() {
        0 => return call.returns(fraction),
        1 => (1, call.integer(1)? as i32),
        2 => (call.integer(1)? as i32, call.integer(2)? as i32),
        _ => return Err(call.error("wrong number of arguments")),
    };
    if low > high {
        return Err(call.bad_argument(call.count(), "interval is empty"));
    }
    let (low, high) = (f64::from(low), f64::from(high));
    call.returns((fraction * (high - low + 1.0)).floor() + low)
}

fn randomseed(call: &Call<'_>) -> Results {
    call.state.random.set(Random::from_script(call.integer(1)? as u32));
    call.returns(())
}

fn extreme(call: &Call<'_>, beats: fn(&f64, &f64) -> bool) -> Results {
    let mut best = call.number(1)?;
    for position in 2..=call.count() {
        let number = call.number(position)?;
        if beats(&number, &best) {
            best = number;
        }
    }
    call.returns(best)
}
