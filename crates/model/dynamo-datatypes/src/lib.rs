//! Strings, counters, sets, hashes and sorted sets that merge.
//!
#![doc = include_str!("../README.md")]
//!
//! # Building a store
//! [`Replica`] is a [`State`] with a counter and a clock. A store calls [`State::update`] itself,
//! and keeps each result as a version of `dynamo-versioning` that replaces the versions it has
//! read. Readers merge concurrent versions with [`State::of_record`]. [`Writer`] lists what the
//! store must guarantee.
//!
//! # Map, in reading order
//! - `contents`, `command` and `outcome`: what callers see.
//! - `state`: what is stored, its merge and its bytes; `view`: what a state shows at one moment.
//! - `batch`: runs the commands of an update. `reads` and `writes` give them their meaning.
//! - `budget`: what each command costs, and the bound on the work of an update.
//! - `collection`: keeps a large value decoded, and makes its versions as patches.
//! - `recap`: the outcomes that are stored with a version, for retries.
//! - `scripts`: what an interpreter of scripts must do.
//! - `editor`: the changes that writes are made of, forgetting, and the folding of counters.
//! - `numbers`: numbers as text; `codec` and `layouts`: the bytes of commands and outcomes.
#![no_std]

extern crate alloc;

mod batch;
mod budget;
mod codec;
mod collection;
mod command;
mod contents;
mod editor;
mod layouts;
mod lives;
mod numbers;
mod outcome;
mod ranges;
mod reads;
mod recap;
mod repeats;
mod replica;
mod scripts;
#[cfg(feature = "testing")]
pub mod specification;
mod state;
mod versions;
mod view;
mod writes;

pub use batch::{Applied, BATCH_BYTES_MAX};
pub use budget::Budget;
pub use codec::DecodeError;
pub use collection::{Collection, NextBytes, NextVersion};
pub use command::{Command, Comparison, Condition, Presence, Range};
pub use contents::{Contents, Kind, Score, Snapshot, Summary};
pub use editor::Writer;
pub use numbers::parse_integer;
pub use outcome::{CommandError, Outcome};
pub use recap::Recap;
pub use replica::Replica;
pub use scripts::{Interpreter, Script, ScriptKey, ScriptRun};
pub use state::State;

pub use dynamo_types::{ActorId, Bytes, Expiry, WallTime};
pub use dynamo_versioning::{self as versioning, Dot, DotSet, Hlc};
