//! Dotted versions: which version replaced which, and what may be forgotten.
//!
#![doc = include_str!("../README.md")]
//!
//! # Building a store
//! [`Versions`] is made of the parts below. A store uses them directly for expiry, retried requests
//! and the collection of tombstones. Their rule for writers differs from that of [`Versions`]: **a
//! [`DotMint`] needs a new random [`ActorId`] at every start**, or merges lose the new values.
//! Records stay small only if puts [may extend](Put::may_extend) intervals and the store calls
//! [`shrink`], which removes the actors of earlier starts.
//!
//! Every put gets a *dot*, the name of its version. A replica keeps one [`Record`] per object: the
//! versions that no put has replaced, and a *context* of all dots that the record knows of. A dot
//! in the context without its version means that the version was replaced. That suffices to merge
//! any two records, in any order, without clocks, and without losing a write that no client has
//! seen (Paper §4.4, with dots in place of vector clocks).
//!
//! Two devices fill one cart while its replicas are cut off from each other. The next put merges
//! the two carts:
//!
//! ```
//! use dynamo_versioning::*;
//!
//! let cart = |items: &'static str| Content::Value {
//!     bytes: items.into(),
//!     content_type: "text/plain".into(),
//! };
//! let put = |content: Content, context: DotSet, hlc: Hlc, request: u128| Put {
//!     digest: BodyDigest::of(&content, None, &context),
//!     context, context_hlc: hlc, content, expires_at: None, request: RequestId(request),
//!     covers_all_held: false, may_extend: true,
//! };
//! let now = WallTime(1_000_000);
//!
//! // Two replicas coordinate one put each, cut off from one another.
//! let mut left = (StoredRecord::default(), DotMint::new(ActorId(0xa)), HybridClock::new());
//! let mut right = (StoredRecord::default(), DotMint::new(ActorId(0xb)), HybridClock::new());
//! let milk = put(cart("milk"), DotSet::new(), Hlc::ZERO, 1);
//! let bread = put(cart("bread"), DotSet::new(), Hlc::ZERO, 2);
//! let sent = apply_put(&mut left.0, &mut left.1, &mut left.2, now, milk, 100).unwrap();
//! apply_put(&mut right.0, &mut right.1, &mut right.2, now, bread, 100).unwrap();
//!
//! // The replica write arrives late: both carts are there, and the client sees both.
//! receive_delayed(&mut right.0, &sent.write, &DotClock::new());
//! let view = View::of(&right.0.record, Reconciliation::Siblings, now);
//! assert_eq!(view.visible.len(), 2);
//!
//! // The application merges them; its put replaces exactly what it saw.
//! let both = put(cart("milk, bread"), view.context, view.hlc_max, 3);
//! let sent = apply_put(&mut right.0, &mut right.1, &mut right.2, now, both, 100).unwrap();
//! receive_delayed(&mut left.0, &sent.write, &DotClock::new());
//! assert_eq!(left.0.record, right.0.record);
//! assert_eq!(left.0.record.siblings().len(), 1);
//! ```
//!
//! # Map, in reading order
//! - [`dot`]: names of versions, and the mint that gives them out; [`dot_set`]: sets of dots.
//! - [`hybrid_clock`]: timestamps; [`sibling`]: one version; [`record`]: the versions of an object,
//!   their merge and their canonical bytes; [`stored_record`]: a replica's row.
//! - [`put`]: a put at its coordinator; [`object_size`]: when a put is refused as too large;
//!   [`dot_clock`] and [`receive`]: how a replica judges a message; [`collect`]: garbage collection.
//! - [`renew`]: how a value gets a later expiry.
//! - [`versions_digest`]: whether two replicas hold the same versions.
//! - [`view`]: what a client sees; [`client_context`]: what a client carries to its next put.
//!
//! # What it does not do
//! This crate has no IO, no clock and no randomness, and never looks into a value. Its callers
//! serialise the changes of a record (one slot per key), recognise retried requests, and decide
//! which dots are causally stable.
#![no_std]

extern crate alloc;
#[cfg(any(test, feature = "testing"))]
extern crate std;

pub mod client_context;
pub mod collect;
mod cursor;
pub mod dot;
pub mod dot_clock;
pub mod dot_set;
mod encoded_record;
pub mod hybrid_clock;
pub mod object_size;
pub mod put;
pub mod receive;
pub mod record;
pub mod renew;
pub mod sibling;
pub mod stored_record;
#[cfg(feature = "testing")]
pub mod testing;
mod versions;
pub mod versions_digest;
pub mod view;

pub use client_context::{ClientContext, ContextError, ContextKey, SealContextError};
pub use collect::{collectable, replace_lost, settled_history, shrink};
pub use cursor::ReadFieldError;
pub use dot::{Dot, DotMint};
pub use dot_clock::{DecodeDotClockError, DotClock};
pub use dot_set::{DecodeDotSetError, DotSet};
pub use encoded_record::EncodedRecord;
pub use hybrid_clock::{Hlc, HybridClock};
pub use object_size::{ObjectTooLarge, check_object_size};
pub use put::{Applied, Put, TooManySiblings, apply_late_put, apply_put};
pub use receive::{Received, drop_refused, receive_delayed, receive_state};
pub use record::{DecodeRecordError, Record, RecordPartsError};
pub use renew::{apply_renewal, later_expiry};
pub use sibling::{BodyDigest, Content, Sibling};
pub use stored_record::{DecodeStoredRecordError, OwnWrite, StoredRecord};
pub use versions::{Versions, WriteVersionError, WriterReused};
pub use versions_digest::VersionsDigest;
pub use view::View;

pub use dynamo_types::{
    ActorId, Bucket, BucketError, Bytes, ClusterId, Key, KeyError, NodeId, ObjectName,
    ParseIdError, Reconciliation, RequestId, WallTime,
};
