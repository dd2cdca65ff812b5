//! Sends pieces of records no faster than their receivers take them (protocol rule 7).
//!
//! The queue of a link's lane is bounded, and the sender does not learn what a full lane drops. So
//! pieces travel within a window for each peer and lane, and the next piece waits for the answers
//! to those before it:
//!
//! | pieces of | their answer |
//! |---|---|
//! | hints, orphaned data, large read repairs | the reply to the write |
//! | large answers to reads | the confirmation of a message without bucket settings, which is sent behind each piece |

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_coordination::put::Placement;
use dynamo_messages::{
    HintFor, KnownRequest, OperationId, PeerMessage, ReadOutcome, ReplicaReadReply, ReplicaWrite,
    VersionName,
};
use dynamo_repair::send_window::SendWindow;
use dynamo_types::limits::{OBJECT_BYTES_MAX, TIMEOUT_MS_MAX};
use dynamo_types::{Durability, Instant, NodeId, ObjectName};
use dynamo_versioning::Record;
use smallvec::SmallVec;

use super::Base;
use crate::effect::Lane;

/// Bytes of pieces under way to one peer on a lane, unless one piece is longer. The lane holds at
/// least 35 MiB, and must have room for other messages.
const WINDOW_BYTES: usize = 8 << 20;
/// A read repair or an answer to a read up to this size is sent at once and not confirmed. A lane
/// has room for a hundred of them beside the window.
const AT_ONCE_BYTES: usize = 256 << 10;
/// While more bytes of answers to reads wait for a peer, further large answers are refused. They
/// hold memory, and the peer can ask another replica.
const ANSWERS_WAITING_BYTES_MAX: usize = 64 << 20;
/// How long an answer may take before it counts as lost, and how long a repair may wait.
const PATIENCE: Duration = Duration::from_secs(5);

/// The windows that are in use.
#[derive(Debug, Default)]
pub(super) struct SendWindows(BTreeMap<(NodeId, Lane), SendWindow<OperationId, Piece>>);

/// A piece of a record, ready to be sent.
#[derive(Debug)]
struct Piece {
    /// The message with the piece. If that message gets no reply, a request for a confirmation
    /// follows.
    messages: Vec<PeerMessage>,
    /// When the piece expires. `None` for hints and orphaned data, which stay as long as their
    /// delivery is under way.
    until: Option<Instant>,
}

/// The pieces of one answer. Only a large record with siblings has several.
pub(crate) type Outcomes = SmallVec<ReadOutcome, 1>;

/// The fields of a [`ReplicaReadReply`] that all pieces of one answer share.
pub(crate) struct ReplyHeader {
    pub(crate) operation: OperationId,
    pub(crate) known: Option<KnownRequest>,
    pub(crate) settings_version: u64,
    pub(crate) queue: u32,
}

impl Base {
    /// The link to a node is gone, and with it all pieces on their way.
    pub(crate) fn link_broke(&mut self, node: NodeId) {
        self.health.disconnected(node, self.now.monotonic);
        self.send_windows.0.retain(|(to, _), _| *to != node);
        self.large_writes.disconnected(node);
        self.budget.disconnected(node);
        self.counters.peers_lost += 1;
    }

    /// Sends one piece of a record as a delayed message, for the holder's own copy or as a hint.
    /// This node removes its copy of the record only after the holder has confirmed the returned
    /// operation.
    pub(crate) fn send_delayed(
        &mut self,
        copy: Placement,
        name: &ObjectName,
        piece: Record,
    ) -> OperationId {
        let operation = self.new_operation();
        let bytes = piece.encoded_len();
        self.count_repair_sent(copy.holder, bytes);
        let mut write = delayed(Some(operation), name, piece, Durability::Synced);
        // The hint that it replaces may have counted towards w, so this one counts too.
        let hint = HintFor { intended: copy.member, acknowledging: true };
        write.hint = copy.is_hint().then_some(hint);
        let messages = Vec::from([PeerMessage::Write(write)]);
        self.send_in_turn(
            (copy.holder, Lane::Background),
            operation,
            bytes,
            Piece { messages, until: None },
        );
        operation
    }

    /// Sends a stale replica the versions that it lacks. While other pieces wait for the replica, a
    /// large repair is left out: the next get or anti-entropy makes up for it.
    /// A short `patch`, which comes with its base, takes the place of the pieces.
    pub(crate) fn send_repair(
        &mut self,
        to: NodeId,
        name: &ObjectName,
        pieces: Vec<Record>,
        patch: Option<(VersionName, Record)>,
    ) {
        // The replica that returned these versions keeps them, so the repaired copy need not be
        // synced at once.
        let durability = Durability::Buffered;
        let route = (to, Lane::Background);
        if let Some((base, patch)) = patch.filter(|(_, it)| it.encoded_len() <= AT_ONCE_BYTES) {
            self.count_repair_sent(to, patch.encoded_len());
            let write = delayed(None, name, patch, durability);
            return self.send(to, route.1, PeerMessage::Patch { write, base });
        }
        let total = pieces.iter().map(Record::encoded_len).sum();
        if total <= AT_ONCE_BYTES {
            self.count_repair_sent(to, total);
            for piece in pieces {
                let write = delayed(None, name, piece, durability);
                self.send(to, route.1, PeerMessage::Write(write));
            }
            return;
        }
        if self.send_windows.0.get(&route).is_some_and(|window| window.waiting_bytes() > 0) {
            return;
        }
        self.count_repair_sent(to, total);
        let until = Some(self.now.monotonic + PATIENCE);
        for piece in pieces {
            let operation = self.new_operation();
            let bytes = piece.encoded_len();
            let write = delayed(Some(operation), name, piece, durability);
            let messages = Vec::from([PeerMessage::Write(write)]);
            self.send_in_turn(route, operation, bytes, Piece { messages, until });
        }
    }

    /// Sends the pieces of an answer to a read. Those of a large answer wait for confirmations,
    /// until the asking node gives up. An older program confirms slowly, so it gets any object
    /// within the limit at once: a lane has room for two.
    pub(crate) fn send_read_replies(
        &mut self,
        to: NodeId,
        ReplyHeader { operation, known, settings_version, queue }: ReplyHeader,
        outcomes: Outcomes,
        until: Instant,
        confirms_quickly: bool,
    ) {
        let reply = |outcome| {
            PeerMessage::ReadReply(ReplicaReadReply {
                operation,
                outcome,
                known,
                settings_version,
                queue,
            })
        };
        let total: usize = outcomes.iter().map(value_bytes).sum();
        let lane = self.lane_for(total);
        let at_once = if confirms_quickly { AT_ONCE_BYTES } else { OBJECT_BYTES_MAX };
        if total <= at_once {
            for outcome in outcomes {
                self.send(to, lane, reply(outcome));
            }
            return;
        }
        let waiting = self.send_windows.0.get(&(to, lane)).map_or(0, SendWindow::waiting_bytes);
        if waiting > ANSWERS_WAITING_BYTES_MAX {
            return self.send(to, Lane::SMALL, reply(ReadOutcome::Overloaded));
        }
        for outcome in outcomes {
            let operation = self.new_operation();
            let bytes = value_bytes(&outcome);
            let confirm =
                PeerMessage::Buckets { acknowledge: Some(operation), entries: Vec::new() };
            let messages = Vec::from([reply(outcome), confirm]);
            let piece = Piece { messages, until: Some(until) };
            self.send_in_turn((to, lane), operation, bytes, piece);
        }
    }

    /// A node has answered something. Returns whether that was a piece in a window, and sends the
    /// pieces that there is room for now.
    pub(crate) fn piece_answered(&mut self, from: NodeId, operation: OperationId) -> bool {
        self.large_writes.answered(from, operation);
        let lanes = (from, Lane::Foreground(0))..=(from, Lane::Bulk);
        let mut windows = self.send_windows.0.range_mut(lanes);
        let answered =
            windows.find_map(|(route, window)| window.answered(&operation).then_some(*route));
        if let Some(route) = answered {
            self.send_waiting(route);
        }
        answered.is_some()
    }

    /// Drops pieces whose operations have ended, and goes on where answers were lost.
    pub(crate) fn prune_send_windows(&mut self) {
        let now = self.now.monotonic;
        self.large_writes.expire(now);
        let SendWindows(mut windows) = core::mem::take(&mut self.send_windows);
        for window in windows.values_mut() {
            window.give_up_after(now, PATIENCE);
            window.retain_waiting(|operation, piece| match piece.until {
                Some(until) => now < until,
                None => self.operations.owner(*operation).is_some(),
            });
        }
        windows.retain(|_, window| !window.is_empty());
        let routes: Vec<(NodeId, Lane)> = windows.keys().copied().collect();
        self.send_windows = SendWindows(windows);
        for route in routes {
            self.send_waiting(route);
        }
    }

    fn send_in_turn(
        &mut self,
        route: (NodeId, Lane),
        operation: OperationId,
        bytes: usize,
        piece: Piece,
    ) {
        let windows = &mut self.send_windows.0;
        let window = windows.entry(route).or_insert_with(|| SendWindow::new(WINDOW_BYTES));
        window.push(operation, bytes, piece);
        self.send_waiting(route);
    }

    fn send_waiting(&mut self, route: (NodeId, Lane)) {
        let now = self.now.monotonic;
        while let Some(window) = self.send_windows.0.get_mut(&route)
            && let Some(piece) = window.poll(now)
        {
            for message in piece.messages {
                self.send(route.0, route.1, message);
            }
        }
    }
}

/// A write that names no partition configuration: every current holder judges it as a delayed
/// message (protocol rule 4).
fn delayed(
    operation: Option<OperationId>,
    name: &ObjectName,
    piece: Record,
    durability: Durability,
) -> ReplicaWrite {
    ReplicaWrite {
        operation,
        name: name.clone(),
        register: None,
        hint: None,
        pieces: Vec::from([piece]),
        durability,
        remaining_ms: TIMEOUT_MS_MAX,
    }
}

pub(crate) fn value_bytes(outcome: &ReadOutcome) -> usize {
    match outcome {
        ReadOutcome::Piece { record, .. } => record.value_bytes(),
        ReadOutcome::Missing
        | ReadOutcome::Unsure
        | ReadOutcome::Overloaded
        | ReadOutcome::NoHint
        | ReadOutcome::Stale => 0,
    }
}
