//! The bytes of messages on the wire.
//!
//! A frame that `dynamo-transport` carries holds one message:
//!
//! ```text
//! kind: u8 | number: u64, little endian | archive
//! ```
//!
//! `kind` names the message (`layouts.rs` lists the numbers). `number` is the sender's
//! hybrid clock in messages between nodes, and the request's id in messages between client and
//! node. The archive is one flat rkyv structure of integers, byte strings and vectors of flat
//! structures, without maps, shared pointers or recursion.
//!
//! Decoding first validates the archive, then checks each field while converting it to its domain
//! type. What [`decode_peer`] and [`decode_client`] return needs no further check.
//!
//! Decoding copies neither values nor records. They are slices of the frame, which stays in memory
//! as long as any of them does. Names of objects are copied, because they are short and some live
//! long. A [batch](crate::Batch) has no archive, but a compact encoding.
//!
//! rkyv tolerates unused bytes, so a frame is **not** canonical: never hash or compare frames.
//! Encoding copies a value once, and a record twice: into its canonical bytes, then into the frame.
//!
//! Begin with `layouts.rs`, which lists every message with its fields.

mod archive;
mod batch;
mod bounds;
mod codec;
mod compact;
mod error;
mod extras;
mod feed;
mod frame;
mod index;
mod layouts;
mod listed_objects;
mod range;
mod repair;
mod tables;
mod updates;
mod values;
mod variants;

pub use error::{DecodeError, FieldError};
pub use frame::{
    BULK_ID_BIT, ClientFrame, decode_client, decode_peer, encode_client, encode_peer,
    is_forward_reply,
};

/// The version of the messages of release 0.1.0.
#[deprecated(note = "links agree on a `dynamo_types::Format`, from `FIRST` to `NEWEST`")]
pub const PROTOCOL_VERSION: u16 = 1;
