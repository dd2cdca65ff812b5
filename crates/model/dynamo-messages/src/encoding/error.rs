//! Why bytes are not a valid message.

use alloc::string::String;
use core::str::Utf8Error;

use dynamo_types::{BucketError, KeyError, ReplicationError};
use dynamo_versioning::{DecodeDotSetError, DecodeRecordError};
use thiserror::Error;

/// Why a frame is not a valid message. The receiver must close the link, because the sender does
/// not speak the agreed version.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The frame is too short for the kind and the number with which every message begins.
    #[error("a frame of {length} bytes is too short for a message")]
    Truncated {
        /// The length of the frame in bytes.
        length: usize,
    },
    /// The kind does not exist in this version, or belongs to messages for the other side.
    #[error("no such message: kind {kind}")]
    UnknownKind {
        /// The kind in the frame.
        kind: u8,
    },
    /// The archive is cut short, points outside the frame or overlaps itself.
    #[error("the layout of a {message} message is broken: {reason}")]
    Layout {
        /// The name of the message.
        message: &'static str,
        /// The first problem that the validation found.
        reason: String,
    },
    /// A field has a value that its type does not allow.
    #[error("field {field} of a {message} message is refused")]
    Field {
        /// The name of the message.
        message: &'static str,
        /// The name of the field.
        field: &'static str,
        /// What is wrong with it.
        source: FieldError,
    },
}

/// Why the value of a field is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FieldError {
    /// The bytes are not a valid bucket name.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// The bytes are not a valid key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The number is not a valid N.
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    /// The bytes are not the canonical encoding of a record.
    #[error(transparent)]
    Record(#[from] DecodeRecordError),
    /// The bytes are not the canonical encoding of a set of dots.
    #[error(transparent)]
    Dots(#[from] DecodeDotSetError),
    /// The message ends inside the field.
    #[error("the bytes end too early")]
    Short,
    /// A number is written with more bytes than it needs, or does not fit 64 bits.
    #[error("a number is not written in its shortest form")]
    Overlong,
    /// This many bytes follow the last field.
    #[error("{0} bytes follow")]
    Trailing(usize),
    /// The bytes are not UTF-8.
    #[error(transparent)]
    Text(#[from] Utf8Error),
    /// The number has no meaning in this field.
    #[error("{0} is not a valid value")]
    Number(u64),
    /// The field has more items or bytes than allowed.
    #[error("{found} items or bytes exceed the limit of {max}")]
    TooMany {
        /// How many items or bytes the field has.
        found: usize,
        /// How many are allowed.
        max: usize,
    },
    /// The length of a partition table is not a multiple of N.
    #[error("{found} replicas cannot be divided into sets of {n}")]
    Uneven {
        /// How many replicas the table lists.
        found: usize,
        /// The cluster's N.
        n: u8,
    },
}
