//! Finds the difference of two sets at a cost that grows with the difference, not with the sets.
//!
//! One side turns its set into an endless sequence of [`Symbol`]s, and sends as many as the other
//! side asks for. The other side makes the symbols of its own set and subtracts them. Items that
//! both sides have cancel out, so only differing items are left. A symbol with one item left
//! reveals that item. The item is then removed from its other symbols, which may leave one item in
//! some of these, and so on.
//!
//! No side has to estimate the difference first. The receiver asks for more symbols until it can
//! finish, and none are wasted (rateless IBLT, Yang et al., SIGCOMM 2024).
//!
//! ```text
//!   symbol       0    1    2    3    4    5  ...     an item falls into symbol i
//!   item a       x    x         x         x          with probability 2/(i+2):
//!   item b       x         x         x               into the first always, and
//!   item c       x    x    x                         ever more rarely
//! ```
//!
//! The first symbol contains every item, so decoding is complete when the first symbol is empty.
//!
//! Items are 64-bit hashes of digests, salted per exchange ([`ItemId`]). Two records whose hashes
//! collide in one exchange will not collide in the next. [`Index`] makes the items of keys and
//! values, and finds their keys again. A program that has digests can do without it:
//!
//! ```
//! use dynamo_merkle::iblt::{Decoder, Encoder, ItemId, ItemSet, Progress, Salt};
//! use dynamo_merkle::ItemDigest;
//!
//! let salt = Salt(7);
//! let set = |range: core::ops::Range<u128>| {
//!     ItemSet::new(range.map(|digest| ItemId::of(salt, ItemDigest(digest))))
//! };
//! let mut theirs = Encoder::new(set(2..1002)?);
//! let mut decoder = Decoder::new(set(0..1000)?);
//! while decoder.receive(&theirs.batch(4))? != Progress::Done {}
//! let difference = decoder.difference();
//! assert_eq!((difference.theirs.len(), difference.ours.len()), (2, 2));
//! assert!(decoder.received() < 20);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod decoder;
mod encoder;
mod index;
mod item;
mod mapping;
mod symbol;

pub use decoder::{DecodeError, Decoder, Difference, Progress};
pub use encoder::Encoder;
pub use index::Index;
pub use item::{DuplicateItem, ItemId, ItemSet, Salt};
pub use symbol::{Symbol, SymbolBytesError};

/// The most symbols in one exchange. They suffice for some 700,000 differences, where a list of all
/// items is much cheaper.
pub const SYMBOLS_MAX: u32 = 1 << 20;
