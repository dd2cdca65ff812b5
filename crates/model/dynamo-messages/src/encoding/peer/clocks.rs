//! The encoding of messages about wall clocks.

use bytes::Bytes;
use dynamo_types::{Instant, WallTime};
use rkyv::{Archive, Serialize};

use crate::encoding::archive::{Head, read};
use crate::encoding::error::DecodeError;

#[derive(Archive, Serialize)]
struct ClockWire {
    asked_at: u64,
    wall: u64,
}

pub(super) fn encode(kind: u8, hlc: u64, asked_at: Instant, wall: WallTime) -> Bytes {
    let mut head = Head::new(kind, hlc, 0);
    head.archive(&ClockWire { asked_at: asked_at.0, wall: wall.0 });
    head.finish()
}

pub(super) fn decode(body: &[u8], frame: &Bytes) -> Result<(Instant, WallTime), DecodeError> {
    let (wire, _) = read::<ClockWire>("clock", body, frame)?;
    Ok((Instant(wire.asked_at.to_native()), WallTime(wire.wall.to_native())))
}
