//! Reads of this node's own rows, for itself and for other nodes.

use alloc::vec;
use alloc::vec::Vec;

use dynamo_messages::{KnownRequest, PeerMessage, PiecePlace, ReadOutcome, ReplicaRead};
use dynamo_register::requests;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId, ObjectName, Position};
use dynamo_versioning::{Record, StoredRecord};

use super::send_windows::ReplyHeader;
use super::{Node, PEER_READS_MAX};
use crate::effect::{Column, Effect, LoadId};
use crate::event::LoadedRow;
use crate::rows;

/// Records up to this size travel in one message. A larger one travels one sibling at a time, so
/// that no number of siblings outgrows a frame (protocol rule 7, history 30).
const WHOLE_RECORD_BYTES_MAX: usize = 256 << 10;
/// Rows that one question may read. A fallback looks for hints for each replica of the key, and
/// there are at most seven replicas.
pub(super) const READS_PER_QUESTION: usize = 7;

/// A read under way, and the node that asked for it.
#[derive(Debug)]
pub(super) struct PendingRead {
    asker: Asker,
    question: ReplicaRead,
    deadline: Instant,
    /// The hints found so far, if this node reads as a fallback.
    hints: Option<FoundHints>,
}

/// The hints that a fallback has found for one key.
#[derive(Debug)]
struct FoundHints {
    /// Replicas whose hints are still to be read, the one under way first.
    intended: Vec<NodeId>,
    found: Record,
    any: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Asker {
    Here,
    Peer(NodeId),
}

impl Node {
    /// Whether a load serves a read, and no change of a record. A shell that is short of memory may
    /// fail such a load: the coordinator then asks another replica.
    #[must_use]
    pub fn loads_for_read(&self, load: LoadId) -> bool {
        self.reads.contains_key(&load)
    }

    /// Whether a load serves anti-entropy or collection, which bound the number of their loads.
    #[must_use]
    pub fn loads_for_background(&self, load: LoadId) -> bool {
        self.repairs.loads.contains_key(&load) || self.replica.loads_for_background(load)
    }

    /// Asks a replica, which may be this node, what it has of an object.
    pub(super) fn ask_replica(&mut self, to: NodeId, question: ReplicaRead) {
        if to == self.config.node {
            // The read needs no deadline, because the operation that waits for it has one.
            let (deadline, hints) = (Instant(u64::MAX), self.hints_to_look_for(&question.name));
            self.load(PendingRead { asker: Asker::Here, question, deadline, hints });
        } else {
            self.send(to, Self::lane_of(&question.name), PeerMessage::Read(question));
        }
    }

    /// The replicas for which this node may keep hints of a key. `None` if this node is itself a
    /// replica.
    fn hints_to_look_for(&self, name: &ObjectName) -> Option<FoundHints> {
        let partition = self.partition_of(name);
        let intended = self.registers.holders(partition);
        let hints = FoundHints { intended, found: Record::new(), any: false };
        let involved = self.registers.is_involved(partition, self.config.node)
            || planted(PlantedBug::FormerMemberAnswers);
        (!involved).then_some(hints)
    }

    pub(super) fn replica_read_received(&mut self, from: NodeId, question: ReplicaRead) {
        if let Some(request) = question.known {
            self.replica.withdraw(&question.name, request);
        }
        let hints = self.hints_to_look_for(&question.name);
        let deadline = self.deadline_in(question.remaining_ms);
        let pending = PendingRead { asker: Asker::Peer(from), question, deadline, hints };
        if self.is_read_stale(&pending) {
            return self.answer_read(pending, vec![ReadOutcome::Stale]);
        }
        if self.reads.len() >= PEER_READS_MAX {
            return self.answer_read(pending, vec![ReadOutcome::Overloaded]);
        }
        self.load(pending);
    }

    fn load(&mut self, read: PendingRead) {
        let load = self.replica.next_load();
        let (column, key) = match &read.hints {
            None => (Column::Objects, rows::object_key(&read.question.name)),
            Some(hints) => {
                let intended = hints.intended.first().expect("a replica set is never empty");
                let position = Position::of_object(&read.question.name);
                (Column::Hints, rows::hint_key(*intended, position, &read.question.name))
            }
        };
        self.reads.insert(load, read);
        self.effects.push_back(Effect::Load { load, column, key });
    }

    /// A fallback has read one of the rows that may hold a hint of the key.
    fn hint_loaded(&mut self, mut read: PendingRead, row: &LoadedRow) {
        let Some(hints) = &mut read.hints else { return };
        match row {
            LoadedRow::Absent => {}
            LoadedRow::Found(bytes) => match rows::decode_hint(bytes) {
                Some((_, stored)) => {
                    hints.found.merge(&stored.record);
                    hints.any = true;
                }
                None => self.counters.rows_damaged += 1,
            },
            LoadedRow::Damaged => self.counters.rows_damaged += 1,
            LoadedRow::Failed => {
                self.counters.loads_failed += 1;
                return self.answer_read(read, vec![ReadOutcome::Overloaded]);
            }
        }
        hints.intended.remove(0);
        if !hints.intended.is_empty() {
            return self.load(read);
        }
        let outcomes = if hints.any {
            pieces(core::mem::take(&mut hints.found), read.question.value_bytes_max)
        } else {
            // Only a replica may say that a key is missing (history 14).
            vec![ReadOutcome::NoHint]
        };
        self.answer_read(read, outcomes);
    }

    pub(super) fn read_loaded(&mut self, read: PendingRead, row: LoadedRow) {
        if self.now.monotonic >= read.deadline {
            // The asker has given up, so nobody needs the answer.
            return;
        }
        // The partition configuration may have changed during the read.
        if self.is_read_stale(&read) {
            return self.answer_read(read, vec![ReadOutcome::Stale]);
        }
        if read.hints.is_some() {
            return self.hint_loaded(read, &row);
        }
        let outcomes = match row {
            // A holder outside the read set answers like a fallback: only for the requests that it
            // remembers.
            LoadedRow::Absent | LoadedRow::Found(_)
                if read.question.known.is_some() && !self.is_read_from(&read.question.name) =>
            {
                vec![ReadOutcome::NoHint]
            }
            // An incomplete copy cannot say what the key holds: it may lack the version that
            // replaced what it has (protocol rule 4).
            LoadedRow::Absent | LoadedRow::Found(_)
                if !self.is_complete_for(&read.question.name) =>
            {
                vec![ReadOutcome::Unsure]
            }
            LoadedRow::Absent => vec![ReadOutcome::Missing],
            LoadedRow::Found(bytes) => match StoredRecord::decode(&bytes) {
                Ok(stored) => pieces(stored.record, read.question.value_bytes_max),
                Err(_) => {
                    self.replica.found_corrupt_row(&read.question.name, &mut self.counters);
                    vec![ReadOutcome::Unsure]
                }
            },
            LoadedRow::Damaged => {
                self.replica.found_corrupt_row(&read.question.name, &mut self.counters);
                vec![ReadOutcome::Unsure]
            }
            LoadedRow::Failed => {
                self.counters.loads_failed += 1;
                vec![ReadOutcome::Overloaded]
            }
        };
        self.answer_read(read, outcomes);
    }

    /// Whether the asker acts under another partition configuration than this node.
    fn is_read_stale(&self, read: &PendingRead) -> bool {
        let own = self.registers.tag(self.partition_of(&read.question.name));
        read.question.register.is_some_and(|sent| requests::is_stale(own, sent))
            && !planted(PlantedBug::FormerMemberAnswers)
    }

    fn is_read_from(&self, name: &ObjectName) -> bool {
        let partition = self.partition_of(name);
        requests::is_read_from(self.registers.register(partition), self.config.node)
    }

    /// Whether this node can say that a version is missing: its copy is complete, and it remembers
    /// its promises for the partition.
    fn is_complete_for(&self, name: &ObjectName) -> bool {
        let partition = self.partition_of(name);
        let is_outside = !self.registers.is_involved(partition, self.config.node);
        self.replica.is_complete(partition) && self.registers.remembers_promises(partition)
            || is_outside && planted(PlantedBug::FormerMemberAnswers)
    }

    fn answer_read(&mut self, read: PendingRead, mut outcomes: Vec<ReadOutcome>) {
        let position = Position::of_object(&read.question.name);
        let known: Option<KnownRequest> =
            read.question.known.and_then(|request| self.replica.known_request(position, request));
        let is_in_doubt = |request| self.replica.is_in_doubt(position, request);
        if read.question.known.is_some_and(is_in_doubt)
            && !planted(PlantedBug::FailedDiskDeniesAttempt)
        {
            outcomes = vec![ReadOutcome::Unsure];
        }
        let settings_version = self.buckets.get(&read.question.name.bucket).version;
        let queue = u32::try_from(self.reads.len()).unwrap_or(u32::MAX);
        if let (Asker::Peer(node), [ReadOutcome::Stale]) = (read.asker, outcomes.as_slice()) {
            let partition = self.registers.partition_of(position);
            self.tell_register(node, Self::lane_of(&read.question.name), partition);
        }
        let operation = read.question.operation;
        match read.asker {
            Asker::Here => {
                for outcome in outcomes {
                    self.read_answered(operation, self.config.node, outcome, known);
                }
            }
            Asker::Peer(node) => {
                let header = ReplyHeader { operation, known, settings_version, queue };
                let route = (node, Self::lane_of(&read.question.name));
                self.send_read_replies(route, header, outcomes, read.deadline);
            }
        }
    }
}

/// Prepares a record for sending: whole if it is small, else one sibling per message.
pub(super) fn pieces(record: Record, value_bytes_max: u32) -> Vec<ReadOutcome> {
    let long = |bytes: usize| u32::try_from(bytes).map_or(true, |bytes| bytes > value_bytes_max);
    if record.siblings().iter().any(|sibling| long(sibling.value_bytes())) {
        let record = record.without_values();
        return vec![ReadOutcome::Piece { record, without_values: true, at: PiecePlace::ONLY }];
    }
    if record.siblings().len() <= 1 || record.value_bytes() <= WHOLE_RECORD_BYTES_MAX {
        return vec![ReadOutcome::Piece { record, without_values: false, at: PiecePlace::ONLY }];
    }
    // The limit on siblings keeps their number far below `u16::MAX`. If it were ever exceeded, the
    // answer would stay incomplete, but not become wrong.
    let count = u16::try_from(record.siblings().len()).unwrap_or(u16::MAX);
    let pieces = (0..count).zip(record.pieces());
    pieces
        .filter_map(|(place, record)| {
            let at = PiecePlace::new(place, count)?;
            Some(ReadOutcome::Piece { record, without_values: false, at })
        })
        .collect()
}
