//! The value of the row with the cluster's time.

use bytes::Bytes;
use dynamo_types::{Format, WallTime};

/// The cluster's time when the row was written. Only a node whose clock may be behind keeps this row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeRow(pub WallTime);

impl TimeRow {
    /// The format that introduced the row.
    pub const KNOWN_FROM: Format = Format(2);

    /// The microseconds since 1970, in eight bytes.
    #[must_use]
    pub fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.0.to_be_bytes())
    }

    /// What [`encode`](Self::encode) wrote; `None` if the row is not that.
    #[must_use]
    pub fn decode(row: &[u8]) -> Option<Self> {
        Some(Self(WallTime(u64::from_be_bytes(row.try_into().ok()?))))
    }
}
