//! Reads canonical bytes from the front. Truncated fields are errors, and so are numbers that are
//! not in their shortest form.

use dynamo_types::cursor::CursorError;
use dynamo_types::varint::VarintError;
use thiserror::Error;

/// Why the next field could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ReadFieldError {
    /// The bytes end inside the field.
    #[error("bytes end inside a field")]
    Truncated,
    /// A number is written with more bytes than it needs, or does not fit 64 bits.
    #[error("number is not written in its shortest form")]
    Overlong,
}

impl CursorError for ReadFieldError {
    const TRUNCATED: Self = Self::Truncated;
}

impl VarintError for ReadFieldError {
    const OVERLONG: Self = Self::Overlong;
}

pub(crate) type Cursor<'a> = dynamo_types::cursor::Cursor<'a, ReadFieldError>;
