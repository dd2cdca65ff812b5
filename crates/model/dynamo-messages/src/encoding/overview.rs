//! The encoding of the members' figures and of the overview.
//!
//! Both are JSON documents that `dynamo-node` defines, so a release can add a figure without a new
//! format.

use alloc::string::String;

use bytes::Bytes;
use rkyv::{Archive, Serialize};

use super::archive::{Head, read};
use super::error::DecodeError;
use super::numbers::kind;
use super::request::text_bytes;
use crate::peer::PeerMessage;

/// The longest figures of one member: about 100 bytes for each of 2,048 other members.
const FIGURES_BYTES_MAX: usize = 256 << 10;
/// The longest overview: 4 KiB for each of 2,048 members.
const OVERVIEW_BYTES_MAX: usize = 8 << 20;

#[derive(Archive, Serialize)]
struct AskFiguresWire {
    round: u64,
}

#[derive(Archive, Serialize)]
struct FiguresWire {
    round: u64,
    json: Bytes,
}

#[derive(Archive, Serialize)]
struct OverviewWire {
    json: Bytes,
}

pub(super) fn encode_ask_figures(hlc: u64, round: u64) -> Bytes {
    let mut head = Head::new(kind::ASK_FIGURES, hlc, 0);
    head.archive(&AskFiguresWire { round });
    head.finish()
}

pub(super) fn decode_ask_figures(body: &[u8], frame: &Bytes) -> Result<PeerMessage, DecodeError> {
    let (wire, _) = read::<AskFiguresWire>("ask figures", body, frame)?;
    Ok(PeerMessage::AskFigures { round: wire.round.to_native() })
}

pub(super) fn encode_figures(hlc: u64, round: u64, json: &str) -> Bytes {
    let mut head = Head::new(kind::FIGURES, hlc, json.len());
    head.archive(&FiguresWire { round, json: text_bytes(json) });
    head.finish()
}

pub(super) fn decode_figures(body: &[u8], frame: &Bytes) -> Result<PeerMessage, DecodeError> {
    let (wire, fields) = read::<FiguresWire>("figures", body, frame)?;
    let json = fields.text("json", &wire.json, FIGURES_BYTES_MAX)?;
    Ok(PeerMessage::Figures { round: wire.round.to_native(), json })
}

pub(super) fn encode(json: &str, head: &mut Head) {
    head.archive(&OverviewWire { json: text_bytes(json) });
}

pub(super) fn decode(body: &[u8], frame: &Bytes) -> Result<String, DecodeError> {
    let (wire, fields) = read::<OverviewWire>("overview", body, frame)?;
    fields.text("json", &wire.json, OVERVIEW_BYTES_MAX)
}
