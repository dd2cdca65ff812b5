//! The limits that a script can meet, and the refusals that name them.

use std::time::Duration;

use crate::Refusal;

/// The longest text of a script. Nothing interrupts the compiler, so only this bounds its time.
pub const TEXT_BYTES_MAX: usize = 64 << 10;

/// The different names, strings and numbers of a text. Luau's hash functions have no seed, so
/// values that collide take quadratic time to compile.
pub(crate) const WORDS_MAX: usize = 2000;

/// The targets of one assignment that are fields of tables. Nothing interrupts their stores.
pub(crate) const STORES_MAX: u32 = 16;

/// The CPU time of a script, without its compilation and its long commands. The script's thread serves
/// no other request meanwhile.
pub const TIME_MAX: Duration = Duration::from_millis(10);

/// What a script may allocate, uncollected garbage included: four values of the largest size.
pub(crate) const MEMORY_BYTES_MAX: usize = 64 << 20;

/// The size of a reply, of the words of a command, and of a string that a library builds. These
/// live outside the interpreter, where a table that repeats one string takes far more memory.
pub(crate) const VALUE_BYTES_MAX: usize = 16 << 20;

/// What each element adds to the size of a reply or a command, so that empty elements count too.
pub(crate) const ELEMENT_BYTES: usize = 32;

/// The nesting of replies, JSON and MessagePack. Their conversions recurse on the thread's stack.
pub(crate) const DATA_DEPTH_MAX: usize = 100;

/// The nesting of a script's text and of a pattern's match, which recurse too. Lua 5.1 has the
/// same limit for its text.
pub(crate) const CODE_DEPTH_MAX: usize = 200;

/// The results of one function, as in Lua 5.1. Nothing interrupts the passing of values.
pub(crate) const RESULTS_MAX: usize = 8000;

/// A limit that ends a script with `ABORTED`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Limit {
    Text,
    Words,
    Stores,
    Time(Duration),
    Memory,
    ValueSize,
    DataDepth,
    TextDepth,
    PatternDepth,
    Stack,
}

impl From<Limit> for Refusal {
    fn from(limit: Limit) -> Self {
        let text = match limit {
            Limit::Text => format!(
                "the script is longer than {} KiB; pass its data in ARGV, or split it",
                TEXT_BYTES_MAX >> 10
            ),
            Limit::Words => format!(
                "the script has more than {WORDS_MAX} different names, strings and numbers; pass \
                 its data in ARGV"
            ),
            Limit::Stores => {
                format!("an assignment of the script sets more than {STORES_MAX} fields; split it")
            }
            Limit::Time(time) => format!(
                "the script used more than {} ms of CPU time; do less work in one script",
                time.as_millis()
            ),
            Limit::Memory => format!(
                "the script used more than {} MiB of memory; handle less data in one script",
                MEMORY_BYTES_MAX >> 20
            ),
            Limit::ValueSize => format!(
                "a string, command or reply of the script is larger than {} MiB; handle less data \
                 in one script",
                VALUE_BYTES_MAX >> 20
            ),
            Limit::DataDepth => format!(
                "the script's data is nested more than {DATA_DEPTH_MAX} levels deep; flatten it, \
                 and check that no table contains itself"
            ),
            Limit::TextDepth => format!(
                "the script's text is nested more than {CODE_DEPTH_MAX} levels deep; split long \
                 expressions and chains of elseif"
            ),
            Limit::PatternDepth => format!(
                "a pattern of the script has more than {CODE_DEPTH_MAX} repetitions and captures; \
                 split the pattern"
            ),
            Limit::Stack => "the script overflowed its stack; replace recursion with a loop".into(),
        };
        Self { code: "ABORTED", text }
    }
}
