//! Feeds mutations of valid inputs to every parser. These tests are in this crate because it can
//! reach all parsers. `cargo xtask fuzz` runs them for longer.

mod bytes;
mod redis;
mod text;

use std::cell::Cell;

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed, TestError, TestRunner};

/// Inputs for each parser in an ordinary test run: a few seconds for all of them.
const EXECUTIONS: u32 = 1500;

/// Extreme numbers in binary and in text, and bytes with a meaning in some syntax.
#[rustfmt::skip]
const TOKENS: &[&[u8]] = &[
    &[0], &[0; 8], &[0x7f], &[0x80], &[0xff], &[0xff; 2], &[0xff; 4], &[0xff; 8],
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"0", b"-1", b"256", b"4294967296", b"18446744073709551615", b"1e999", b".5", b"null",
    b"\"", b"\\", b"\\ud800", b"%", b"%00", b"&", b"=", b"/", b",", b"[", b"]", b"{", b"}",
    b"\n", b"\r", b" ", "é".as_bytes(), "\u{feff}".as_bytes(),
];

#[derive(Debug, Clone)]
enum Mutation {
    Flip(u8),
    Overwrite(&'static [u8]),
    Insert(&'static [u8]),
    Remove(usize),
    /// Inserts a part of the input itself.
    Copy {
        from: Index,
        length: usize,
    },
    Truncate,
}

impl Mutation {
    fn any() -> impl Strategy<Value = Self> {
        prop_oneof![
            4 => (0..8_u8).prop_map(Self::Flip),
            4 => select(TOKENS).prop_map(Self::Overwrite),
            2 => select(TOKENS).prop_map(Self::Insert),
            1 => (1..32_usize).prop_map(Self::Remove),
            1 => (any::<Index>(), 1..64_usize).prop_map(|(from, length)| Self::Copy { from, length }),
            1 => Just(Self::Truncate),
        ]
    }

    fn apply(&self, at: Index, input: &mut Vec<u8>) {
        let end = input.len();
        let at = at.index(end + 1);
        let (removed, inserted) = match *self {
            Self::Flip(bit) => (1, vec![input.get(at).unwrap_or(&0) ^ (1 << bit)]),
            Self::Overwrite(token) => (token.len(), token.to_vec()),
            Self::Insert(token) => (0, token.to_vec()),
            Self::Remove(length) => (length, Vec::new()),
            Self::Copy { from, length } => {
                let from = from.index(end + 1);
                (0, input[from..end.min(from + length)].to_vec())
            }
            Self::Truncate => (end, Vec::new()),
        };
        input.splice(at..end.min(at + removed), inserted);
    }
}

/// Calls `accepts` with mutations of the samples, and fails if it panics. It must accept the samples
/// themselves, so that they cannot become outdated unnoticed.
#[expect(clippy::print_stdout, reason = "`cargo xtask fuzz` shows the counts")]
fn fuzz(parser: &str, samples: &[impl AsRef<[u8]>], accepts: impl Fn(&[u8]) -> bool) {
    for sample in samples.iter().map(AsRef::as_ref) {
        assert!(accepts(sample), "{parser}: invalid sample {}", sample.escape_ascii());
    }
    let cases = std::env::var("FUZZ_EXECUTIONS").map_or(EXECUTIONS, |text| text.parse().unwrap());
    let seed = std::env::var("FUZZ_SEED").map_or(0, |text| text.parse().unwrap());
    let mutations = prop::collection::vec((any::<Index>(), Mutation::any()), 1..4);
    let inputs = (0..samples.len(), mutations).prop_map(|(sample, mutations)| {
        let mut input = samples[sample].as_ref().to_vec();
        mutations.iter().for_each(|(at, mutation)| mutation.apply(*at, &mut input));
        input
    });
    let config = Config {
        cases,
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        ..Config::default()
    };
    let accepted = Cell::new(0);
    let outcome = TestRunner::new(config).run(&inputs, |input| {
        accepted.set(accepted.get() + u32::from(accepts(&input)));
        Ok(())
    });
    match outcome {
        Ok(()) => println!("{parser}: {cases} executions, {} accepted", accepted.get()),
        Err(TestError::Fail(why, input)) => {
            panic!("{parser}, seed {seed}: {why}\ninput: b\"{}\"", input.escape_ascii())
        }
        Err(TestError::Abort(why)) => panic!("{parser}, seed {seed}: {why}"),
    }
}
