//! The steps of a run: always as a hash, and as text on request.
//!
//! The hash covers every effect in full, and a run adds the final counters. So if two versions of
//! the node give equal hashes, they sent, stored and answered the same bytes at the same times.

use dynamo_checker::history::{HostIndex, seconds};
use dynamo_checker::random::nanoseconds;
use dynamo_messages::ClientFrame;
use dynamo_messages::encoding::{encode_client, encode_peer};
use dynamo_protocol::{Effect, Event, Lane, StoreWrite};
use dynamo_types::Instant;

/// How many bytes to gather before hashing them. BLAKE3 hashes the parts of a large block in
/// parallel, at a tenth of the cost of hashing each step by itself.
const GATHERED_MAX: usize = 32 * 1024;

/// The longest line of text. Only values longer than a few pages exceed it.
const LINE_BYTES_MAX: usize = 256 * 1024;

/// The trace of one run.
#[derive(Debug)]
pub struct Trace {
    hasher: blake3::Hasher,
    /// Steps that are not hashed yet.
    gathered: Vec<u8>,
    events: u64,
    lines: Option<Vec<String>>,
}

impl Trace {
    /// An empty trace. `readable` also keeps the steps as text.
    #[must_use]
    pub fn new(readable: bool) -> Self {
        Self {
            hasher: blake3::Hasher::new(),
            gathered: Vec::with_capacity(GATHERED_MAX),
            events: 0,
            lines: readable.then(Vec::new),
        }
    }

    /// Records a step.
    pub fn note(&mut self, now: Instant, kind: u8, words: [u64; 2]) {
        let mut bytes = [0; 25];
        bytes[..8].copy_from_slice(&now.0.to_le_bytes());
        bytes[8] = kind;
        bytes[9..17].copy_from_slice(&words[0].to_le_bytes());
        bytes[17..].copy_from_slice(&words[1].to_le_bytes());
        self.note_bytes(&bytes);
        self.events += 1;
    }

    /// Records that a node takes in an event. Its content follows from the earlier steps.
    pub fn note_event(&mut self, now: Instant, host: HostIndex, event: &Event) {
        let kind = match event {
            Event::Connected { node, .. } => mix(16, node.0, 0),
            Event::Disconnected { node } => mix(17, node.0, 0),
            Event::Received { from, envelope } => mix(18, from.0, envelope.hlc.0),
            Event::Requested { client, .. } => mix(19, client.0, 0),
            Event::Loaded { load, .. } => mix(20, load.0, 0),
            Event::Stored { store, .. } => mix(21, store.0, 0),
            Event::Scanned { scan, .. } => mix(22, scan.0, 0),
            Event::Datagram { from, bytes } => mix(23, from.0, bytes.len() as u64),
            Event::LoopLag(lag) => mix(24, nanoseconds(*lag), 0),
            Event::Stopping => mix(25, 0, 0),
        };
        self.note(now, 1, [u64::from(host.0), kind]);
        self.line(now, || format!("{host} <- {event:?}"));
    }

    /// Records an effect of a node with all of its content.
    pub fn note_effect(&mut self, now: Instant, host: HostIndex, effect: &Effect) {
        let kind = match effect {
            Effect::Send { to, lane, envelope } => {
                self.note_bytes(&encode_peer(envelope));
                let lane = match lane {
                    Lane::Foreground(number) => u64::from(*number),
                    Lane::Background => 256,
                    Lane::Bulk => 257,
                };
                mix(1, to.0, lane)
            }
            Effect::Reply { client, reply } => {
                let frame = ClientFrame::Reply { id: client.0, reply: reply.clone() };
                self.note_bytes(&encode_client(&frame));
                2
            }
            Effect::Load { load, column, key } => {
                self.note_bytes(key);
                mix(3, load.0, *column as u64)
            }
            Effect::Store { store, writes, durability } => {
                for write in writes {
                    self.note_write(write);
                }
                mix(4, store.0, *durability as u64)
            }
            Effect::Scan { scan, column, from, to, rows_max, bytes_max } => {
                self.note_bytes(from);
                self.note_bytes(to.as_deref().unwrap_or_default());
                mix(5, scan.0, mix(*column as u64, (*rows_max).into(), (*bytes_max).into()))
            }
            Effect::Datagram { to, bytes } => {
                self.note_bytes(bytes);
                mix(6, to.0, 0)
            }
            Effect::MemberChanged { node, member } => {
                mix(7, node.0, mix(member.status as u64, member.stamp.lamport, 0))
            }
            Effect::LivenessChanged { node, liveness } => mix(8, node.0, *liveness as u64),
            Effect::IncompletenessRecorded => 9,
            Effect::FormatRaised { format } => mix(10, format.0.into(), 0),
            Effect::EndProcess => 11,
        };
        self.note(now, 3, [u64::from(host.0), kind]);
        self.line(now, || format!("{host} -> {effect:?}"));
    }

    fn note_write(&mut self, write: &StoreWrite) {
        let (kind, column, first, second) = match write {
            StoreWrite::Put { column, key, value } => (0, column, key, &value[..]),
            StoreWrite::Delete { column, key } => (1, column, key, &[][..]),
            StoreWrite::DeleteRange { column, from, to } => (2, column, from, &to[..]),
        };
        self.note_bytes(&[kind, *column as u8]);
        self.note_bytes(first);
        self.note_bytes(second);
    }

    /// Adds bytes to the hash, without counting a step.
    pub fn note_bytes(&mut self, mut bytes: &[u8]) {
        // Hash only whole blocks: they keep BLAKE3's own chunks aligned, which makes it fast.
        while self.gathered.len() + bytes.len() >= GATHERED_MAX {
            let (fitting, rest) = bytes.split_at(GATHERED_MAX - self.gathered.len());
            self.gathered.extend_from_slice(fitting);
            self.hasher.update(&self.gathered);
            self.gathered.clear();
            bytes = rest;
        }
        self.gathered.extend_from_slice(bytes);
    }

    /// Adds a line of text, if the trace is readable.
    pub fn line(&mut self, now: Instant, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            let mut line = format!("{} {}", seconds(now), text());
            line.truncate(line.floor_char_boundary(LINE_BYTES_MAX));
            line.shrink_to_fit();
            lines.push(line);
        }
    }

    /// How many steps were recorded so far.
    #[must_use]
    pub fn events(&self) -> u64 {
        self.events
    }

    /// The hash of all steps in order.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        *self.hasher.clone().update(&self.gathered).finalize().as_bytes()
    }

    /// Takes the lines of text out of the trace; none if it is not readable.
    pub fn take_lines(&mut self) -> Vec<String> {
        self.lines.take().unwrap_or_default()
    }
}

/// Combines three numbers into one for the hash.
fn mix(kind: u64, first: u64, second: u64) -> u64 {
    (kind ^ first.rotate_left(8)).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ second
}

#[cfg(test)]
mod tests {
    use dynamo_messages::{Envelope, PeerMessage, Reply};
    use dynamo_protocol::ClientId;
    use dynamo_types::NodeId;
    use dynamo_versioning::Hlc;

    use super::*;

    fn hash_of(effect: &Effect) -> [u8; 32] {
        let mut trace = Trace::new(false);
        trace.note_effect(Instant::ZERO, HostIndex(0), effect);
        trace.hash()
    }

    #[test]
    fn another_reply_message_or_lane_changes_the_hash() {
        let reply =
            |moves| Effect::Reply { client: ClientId(1), reply: Reply::Cancelled { moves } };
        assert_eq!(hash_of(&reply(1)), hash_of(&reply(1)));
        assert_ne!(hash_of(&reply(1)), hash_of(&reply(2)));

        let send = |lane, number| {
            let message = PeerMessage::ClockReportsStored { number };
            Effect::Send { to: NodeId(1), lane, envelope: Envelope { hlc: Hlc::ZERO, message } }
        };
        assert_ne!(hash_of(&send(Lane::Bulk, 1)), hash_of(&send(Lane::Bulk, 2)));
        assert_ne!(hash_of(&send(Lane::Bulk, 1)), hash_of(&send(Lane::Background, 1)));
    }
}
