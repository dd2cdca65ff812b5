//! The exchange of the records in which two replicas differ (protocol rule 4).
//!
//! Each side sends the differing records that it holds as *state*:
//!
//! - It reads a record when the record's turn comes, so it sends the record as it is at that time.
//! - It sends a record in pieces of one sibling each.
//! - At most [`WINDOW_BYTES`] and one piece are on their way to the other side's disk. As much is
//!   read ahead, estimated from the size of the last records.
//!
//! The other side answers each message once it is stored and synced. At the end each side says that
//! it has sent everything that it owes.
//!
//! A former member accepts no new writes, so where both sides hold a record, its copy is mostly the
//! older one. For such a record the member first lists the versions that it has, without values.
//! The former member then sends the record only if it would change the member's.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use dynamo_messages::repair::{StateMessage, StateRecord};
use dynamo_types::{ObjectName, Position};
use dynamo_versioning::{Dot, DotSet, Record};

use super::finding::{Differing, HeldBy, NameKey, Sides};

/// Bytes sent and not stored yet. This bound is part of the protocol: the receiver accepts no more.
/// It is enough to keep a disk busy that syncs every few milliseconds.
const WINDOW_BYTES: usize = 256 << 10;
/// Bytes of small records in one message, so that several messages fit the window.
const BATCH_BYTES: usize = 32 << 10;
/// Records in one message: far below what a receiver allows.
const BATCH_RECORDS: usize = 1024;
/// Records read at once: enough to keep a disk busy, and few enough in case all of them turn out to
/// be large after many small ones.
const READS_AT_ONCE: usize = 16;
/// The assumed size of a record before the first one is read.
const RECORD_BYTES_GUESS: usize = 1 << 10;
/// The bytes that a name may add to a record.
const NAME_BYTES: usize = 64;
/// The most bytes that a member lists for a record that both sides hold. If the list would be
/// longer, it lists nothing, and the former member sends the whole record. A list mostly takes some
/// 100 bytes, and an initiator settles up to 4,096 records at once.
const HELD_BYTES_MAX: usize = 1 << 10;
/// In an exchange with a former member, a side sends a message after at most this many reads. At
/// the lowest budget the reads take seconds, and a longer silence would abort the session.
const SILENT_MAX: usize = 16;

/// One side's part in the exchange of a session.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    /// Whether this side, or the other, is incomplete.
    here_incomplete: bool,
    there_incomplete: bool,
    /// Whether this side, or the other, is a former member.
    pub(super) sides: Sides,
    /// Names of records to read, and then to send or list. Bounded, like `expected`, by how many
    /// settled records an initiator allows before they are exchanged.
    to_read: VecDeque<ObjectName>,
    /// At a member: what this side holds of records that both sides hold, not listed to the former
    /// member yet.
    held: Vec<(ObjectName, Record)>,
    /// At a former member: records that the member will list first (`unlisted`), and what it listed
    /// for those that are now to be read (`listed`).
    unlisted: BTreeSet<NameKey>,
    listed: BTreeMap<ObjectName, Record>,
    /// Reads under way. Their estimated sizes together fit the window.
    reading: usize,
    /// Records that are read but not sent, with their sizes in bytes.
    outgoing: VecDeque<(StateRecord, usize)>,
    outgoing_bytes: usize,
    /// A guess of the next record's size: the last record's size, but at least half of the last
    /// guess.
    typical_bytes: usize,
    next_number: u32,
    /// Messages that the other side has not stored yet: the names of their records, and their
    /// bytes.
    in_flight: BTreeMap<u32, (Vec<ObjectName>, usize)>,
    in_flight_bytes: usize,
    /// Whether the lane to the other side is too full for more records.
    is_held_back: bool,
    /// Records that the other side owes.
    expected: BTreeSet<NameKey>,
    /// Whether this side has asked for records whose names it does not know, and stores any that arrive.
    accepts_pushes: bool,
    /// The position of the last pushed record that was stored here.
    pushed_until: Option<Position>,
    next_received: u32,
    /// The other side's messages that are being stored here; as many as fit the window.
    storing: BTreeMap<u32, Storing>,
    storing_bytes: usize,
    /// Records from which collected versions are being dropped; at most those of the messages in
    /// flight.
    dropping: usize,
    /// Whether all differing records are known.
    found: bool,
    /// Whether this side has said that it has sent everything.
    sent: bool,
    theirs: Option<Sent>,
    /// Everything that went wrong so far.
    faults: Faults,
    /// Whether the exchange has ended, and each side has offered the other all that it lacked.
    has_offered_all: bool,
    effects: VecDeque<ExchangeEffect>,
}

/// Why an exchange is not complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Faults {
    /// This side did not compare everything that differs, or could not read a record.
    pub(super) left_out_here: bool,
    /// The other side reported that it left something out.
    left_out_there: bool,
    /// One of the disks refused a record.
    refused: bool,
    /// One of the other side's messages is missing, or all arrived but lack a record that it owes.
    missing: bool,
}

/// The other side's last message: it has sent everything.
#[derive(Debug)]
struct Sent {
    horizon: Option<DotSet>,
}

/// A message whose records are being stored.
#[derive(Debug)]
struct Storing {
    /// Stores that are still under way.
    left: usize,
    bytes: usize,
    refused: bool,
    collected: Vec<(u32, Dot)>,
    /// Records that are here in full once this message is stored.
    whole: Vec<NameKey>,
    /// The position of the last record, if the message belongs to a fill.
    pushed_until: Option<Position>,
}

/// What the session must do.
#[derive(Debug)]
pub(super) enum ExchangeEffect {
    Send(StateMessage),
    Read(ObjectName),
    /// Merge the pieces, then call [`Exchange::stored`] with `number` and `place`.
    Store {
        number: u32,
        place: u32,
        name: ObjectName,
        pieces: Vec<Record>,
    },
    /// The other side has collected these versions, and this side's copy is incomplete: drop them.
    Drop {
        name: ObjectName,
        dots: Vec<Dot>,
    },
    /// Everything that this side owes is sent: call [`Exchange::say_sent`].
    AllSent,
}

impl Exchange {
    pub(super) fn new(here_incomplete: bool, sides: Sides) -> Self {
        Self { here_incomplete, sides, typical_bytes: RECORD_BYTES_GUESS, ..Self::default() }
    }

    /// The other side has agreed to take part.
    pub(super) fn opened(&mut self, there_incomplete: bool) {
        self.there_incomplete = there_incomplete;
    }

    /// Sets whether the lane to the other side is too full for more records. Returns whether the
    /// exchange goes on now.
    pub(super) fn hold_back(&mut self, is_held_back: bool) -> bool {
        let resumes = self.is_held_back && !is_held_back;
        self.is_held_back = is_held_back;
        if resumes {
            self.advance();
        }
        resumes
    }

    /// Whether records wait only for room on the lane.
    pub(super) fn waits_for_room(&self) -> bool {
        self.is_held_back && !self.outgoing.is_empty()
    }

    /// Bytes that were sent and that the other side has not stored yet.
    pub(super) fn bytes_in_flight(&self) -> usize {
        self.in_flight_bytes
    }

    /// Whether the other side is incomplete.
    pub(super) fn is_other_incomplete(&self) -> bool {
        self.there_incomplete
    }

    /// Whether this side was incomplete when the session began.
    pub(super) fn is_incomplete_here(&self) -> bool {
        self.here_incomplete
    }

    /// Whether one of the disks has refused a record.
    pub(super) fn was_refused(&self) -> bool {
        self.faults.refused
    }

    /// Stores all records that arrive from now on, expected or not.
    pub(super) fn accept_pushes(&mut self) {
        self.accepts_pushes = true;
    }

    /// How far the leaves that the other side streams have been stored.
    pub(super) fn pushed_until(&self) -> Option<Position> {
        self.pushed_until
    }

    /// Sends these records, which the other side has asked for without knowing their names.
    pub(super) fn push_names(&mut self, names: Vec<ObjectName>) {
        self.to_read.extend(names);
        self.advance();
    }

    /// Like [`push_names`](Self::push_names), for records that were just read.
    pub(super) fn push_records(&mut self, records: Vec<(ObjectName, Record)>) {
        for (name, record) in records {
            self.queue(name, Some(&record));
        }
        self.advance();
    }

    /// Whether so little waits to be sent that the next page of records should be read.
    pub(super) fn has_room_for_page(&self) -> bool {
        self.outgoing_bytes < WINDOW_BYTES / 2
    }

    /// Whether this side is a member and the other a former one, whose copy is complete.
    pub(super) fn takes_over_complete_copy(&self) -> bool {
        self.sides.there_left && !self.sides.here_left && !self.there_incomplete
    }

    /// Adds records that differ.
    pub(super) fn differ(&mut self, records: Vec<Differing>) {
        for Differing { name, held_by } in records {
            // An incomplete side sends all differing records that it holds, even to a former
            // member, because the answers tell it which versions were collected (history 11).
            let asks = !self.sides.here_left || self.there_incomplete;
            let offers = !self.sides.there_left || self.here_incomplete;
            if held_by != HeldBy::Here && asks {
                self.expected.insert(NameKey::of(&name));
            }
            let both_hold = held_by == HeldBy::Both;
            if both_hold && self.receives_lists() {
                self.unlisted.insert(NameKey::of(&name));
            } else if (held_by != HeldBy::There && offers) || (both_hold && self.sends_lists()) {
                self.to_read.push_back(name);
            }
        }
        self.advance();
    }

    /// No more records will be added. `complete` is whether this side compared everything that
    /// differs.
    pub(super) fn found(&mut self, complete: bool) {
        self.found = true;
        self.faults.left_out_here |= !complete;
        self.advance();
    }

    /// Sends or lists a record that was just read. `record` is `None` if it does not exist.
    pub(super) fn read(&mut self, name: ObjectName, mut record: Option<&Record>) {
        self.reading = self.reading.saturating_sub(1);
        let bytes = record.map_or(0, Record::encoded_len) + NAME_BYTES;
        self.typical_bytes = bytes.max(self.typical_bytes / 2);
        if self.sends_lists() {
            self.list(name, record);
            return self.advance();
        }
        if let Some(mut theirs) = self.listed.remove(&name) {
            record = record.filter(|record| theirs.merge(record));
        }
        self.queue(name, record);
        self.advance();
    }

    /// Queues a record to be sent, in pieces of one sibling each.
    fn queue(&mut self, name: ObjectName, record: Option<&Record>) {
        let pieces: Vec<Record> = record.into_iter().flat_map(Record::pieces).collect();
        if pieces.len() <= 1 {
            self.push(StateRecord { name, pieces, last: true });
        } else {
            let count = pieces.len();
            for (place, piece) in pieces.into_iter().enumerate() {
                let last = place + 1 == count;
                self.push(StateRecord { name: name.clone(), pieces: alloc::vec![piece], last });
            }
        }
    }

    /// Skips a record that cannot be read. If this side owes it, the exchange is not complete.
    pub(super) fn unreadable(&mut self, name: ObjectName) {
        self.reading = self.reading.saturating_sub(1);
        if self.sends_lists() {
            self.list(name, None);
        } else {
            self.faults.left_out_here = true;
        }
        self.advance();
    }

    /// Takes in a message of the other side. Returns false if the session must end, because the
    /// other side aborts or breaks a rule.
    pub(super) fn receive(&mut self, message: StateMessage) -> bool {
        let bytes = usize::try_from(message.cost().total()).unwrap_or(usize::MAX);
        match message {
            StateMessage::Held { records } => {
                for (name, record) in records {
                    if self.unlisted.remove(&NameKey::of(&name)) {
                        let is_small = record.encoded_len() <= HELD_BYTES_MAX;
                        self.listed
                            .insert(name.clone(), if is_small { record } else { Record::new() });
                        self.to_read.push_back(name);
                    }
                }
            }
            StateMessage::State { number, records } => {
                if number < self.next_received {
                    return true; // a duplicate
                }
                if self.storing_bytes >= WINDOW_BYTES {
                    return false;
                }
                // Messages in between were lost: the records in them count as not sent.
                self.faults.missing |= number > self.next_received;
                self.next_received = number.saturating_add(1);
                self.store(number, records, bytes);
            }
            StateMessage::Stored { number, refused, collected } => {
                let Some((names, bytes)) = self.in_flight.remove(&number) else { return true };
                self.in_flight_bytes -= bytes;
                self.faults.refused |= refused;
                self.drop_collected(&names, collected);
            }
            StateMessage::Sent { complete, horizon } => {
                if self.theirs.is_none() {
                    self.faults.left_out_there |= !complete;
                    self.theirs = Some(Sent { horizon });
                }
            }
            StateMessage::Aborted => return false,
        }
        self.advance();
        true
    }

    /// A store that [`ExchangeEffect::Store`] asked for has ended.
    pub(super) fn stored(&mut self, number: u32, place: u32, outcome: Result<Vec<Dot>, ()>) {
        let Some(storing) = self.storing.get_mut(&number) else { return };
        storing.left = storing.left.saturating_sub(1);
        match outcome {
            Ok(collected) if self.there_incomplete => {
                storing.collected.extend(collected.into_iter().map(|dot| (place, dot)));
            }
            Ok(_) => {}
            Err(()) => storing.refused = true,
        }
        self.end_stored(number);
        self.advance();
    }

    /// Versions that the other side has collected were dropped here, or the disk refused to drop
    /// them.
    pub(super) fn dropped(&mut self, outcome: Result<(), ()>) {
        self.dropping = self.dropping.saturating_sub(1);
        self.faults.refused |= outcome.is_err();
    }

    /// Tells the other side that everything was sent. `horizon` is what this side has incorporated
    /// and collected, if its horizon has grown since the session began.
    pub(super) fn say_sent(&mut self, horizon: Option<DotSet>) {
        if self.sent {
            return;
        }
        self.sent = true;
        let complete = !self.faults.left_out_here;
        self.effects.push_back(ExchangeEffect::Send(StateMessage::Sent { complete, horizon }));
    }

    pub(super) fn poll_effect(&mut self) -> Option<ExchangeEffect> {
        self.effects.pop_front()
    }

    /// How many settled records are not exchanged yet, in both directions.
    pub(super) fn backlog(&self) -> usize {
        let in_flight: usize = self.in_flight.values().map(|(names, _)| names.len()).sum();
        let to_send = self.unlisted.len() + self.to_read.len() + self.reading + self.outgoing.len();
        to_send + in_flight + self.expected.len()
    }

    /// Whether this exchange waits for the other side or the disk.
    pub(super) fn is_waiting(&self) -> bool {
        self.found || self.backlog() > 0 || !self.storing.is_empty() || self.dropping > 0
    }

    /// The result, once both sides have finished: the horizon that the other side sent, if any, or
    /// the faults if the exchange is not complete. `None` while the exchange goes on.
    pub(super) fn outcome(&mut self) -> Option<Result<Option<DotSet>, Faults>> {
        let is_over = self.found
            && self.sent
            && self.in_flight.is_empty()
            && self.storing.is_empty()
            && self.dropping == 0;
        if !is_over {
            return None;
        }
        let horizon = self.theirs.as_ref()?.horizon.clone();
        self.faults.missing |= !self.expected.is_empty();
        self.has_offered_all = Faults { refused: false, ..self.faults } == Faults::default();
        let is_complete = self.faults == Faults::default();
        Some(if is_complete { Ok(horizon) } else { Err(self.faults) })
    }

    /// Whether two complete copies have ended the exchange with no fault but refused stores.
    pub(super) fn has_offered_all(&self) -> bool {
        self.has_offered_all && !self.here_incomplete && !self.there_incomplete
    }

    /// Whether this side is a member and the other a former one: this side lists what it has, and
    /// sends no records.
    fn sends_lists(&self) -> bool {
        self.sides.there_left && !self.sides.here_left && !self.here_incomplete
    }

    /// Whether this side is a former member and the other a member, which lists what it has.
    fn receives_lists(&self) -> bool {
        self.sides.here_left && !self.sides.there_left && !self.there_incomplete
    }

    fn list(&mut self, name: ObjectName, record: Option<&Record>) {
        let record = record.map(Record::without_values);
        let small = record.filter(|record| record.encoded_len() <= HELD_BYTES_MAX);
        self.held.push((name, small.unwrap_or_default()));
    }

    fn push(&mut self, record: StateRecord) {
        let length: usize = record.pieces.iter().map(Record::encoded_len).sum();
        let bytes = length + record.name.key.as_bytes().len() + NAME_BYTES;
        self.outgoing_bytes += bytes;
        self.outgoing.push_back((record, bytes));
    }

    /// Reads and sends as much as the window allows.
    fn advance(&mut self) {
        while !self.to_read.is_empty() && self.reading < READS_AT_ONCE {
            let held = self.in_flight_bytes + self.outgoing_bytes;
            let under_way = held + self.reading * self.typical_bytes;
            if under_way > 0 && under_way + self.typical_bytes > WINDOW_BYTES {
                break;
            }
            let Some(name) = self.to_read.pop_front() else { break };
            self.reading += 1;
            self.effects.push_back(ExchangeEffect::Read(name));
        }
        if !self.held.is_empty() && (self.reading == 0 || self.held.len() >= SILENT_MAX) {
            let records = core::mem::take(&mut self.held);
            self.effects.push_back(ExchangeEffect::Send(StateMessage::Held { records }));
        }
        while self.in_flight_bytes < WINDOW_BYTES
            && !self.is_held_back
            && !self.outgoing.is_empty()
            && (self.reading == 0
                || self.outgoing_bytes >= BATCH_BYTES
                || self.receives_lists() && self.outgoing.len() >= SILENT_MAX)
        {
            self.send_batch();
        }
        let is_read = self.unlisted.is_empty() && self.to_read.is_empty() && self.reading == 0;
        if self.found && is_read && self.outgoing.is_empty() && !self.sent {
            self.effects.push_back(ExchangeEffect::AllSent);
        }
    }

    fn send_batch(&mut self) {
        let mut records = Vec::new();
        let mut gathered = 0;
        while let Some((_, bytes)) = self.outgoing.front()
            && (records.is_empty() || gathered + bytes <= BATCH_BYTES)
            && records.len() < BATCH_RECORDS
        {
            let (record, bytes) = self.outgoing.pop_front().expect("the queue has a front");
            self.outgoing_bytes -= bytes;
            gathered += bytes;
            records.push(record);
        }
        let names = records.iter().map(|record| record.name.clone()).collect();
        let number = self.next_number;
        self.next_number += 1;
        let message = StateMessage::State { number, records };
        let bytes = usize::try_from(message.cost().total()).expect("it is in memory");
        self.in_flight.insert(number, (names, bytes));
        self.in_flight_bytes += bytes;
        self.effects.push_back(ExchangeEffect::Send(message));
    }

    fn store(&mut self, number: u32, records: Vec<StateRecord>, bytes: usize) {
        let is_fill = self.accepts_pushes && self.here_incomplete && self.expected.is_empty();
        let pushed_until =
            records.last().filter(|_| is_fill).map(|last| Position::of_object(&last.name));
        let (collected, whole) = (Vec::new(), Vec::new());
        let mut storing =
            Storing { left: 0, bytes, refused: false, collected, whole, pushed_until };
        for (place, StateRecord { name, pieces, last }) in (0..).zip(records) {
            // Hashing the name is needless while only pushed records arrive.
            let key = (!self.expected.is_empty()).then(|| NameKey::of(&name));
            let expected = key.filter(|key| self.expected.contains(key));
            if expected.is_none() && !self.accepts_pushes {
                continue;
            }
            storing.whole.extend(expected.filter(|_| last));
            if !pieces.is_empty() {
                storing.left += 1;
                self.effects.push_back(ExchangeEffect::Store { number, place, name, pieces });
            }
        }
        self.storing_bytes += bytes;
        self.storing.insert(number, storing);
        self.end_stored(number);
    }

    fn end_stored(&mut self, number: u32) {
        if self.storing.get(&number).is_none_or(|storing| storing.left > 0) {
            return;
        }
        let Some(Storing { bytes, refused, collected, whole, pushed_until, .. }) =
            self.storing.remove(&number)
        else {
            return;
        };
        self.storing_bytes -= bytes;
        self.faults.refused |= refused;
        if self.faults == Faults::default() {
            self.pushed_until = self.pushed_until.max(pushed_until);
        }
        for key in whole {
            self.expected.remove(&key);
        }
        let stored = StateMessage::Stored { number, refused, collected };
        self.effects.push_back(ExchangeEffect::Send(stored));
    }

    fn drop_collected(&mut self, names: &[ObjectName], collected: Vec<(u32, Dot)>) {
        if !self.here_incomplete {
            return;
        }
        let mut by_name: BTreeMap<&ObjectName, Vec<Dot>> = BTreeMap::new();
        for (place, dot) in collected {
            if let Some(name) = names.get(place as usize) {
                by_name.entry(name).or_default().push(dot);
            }
        }
        self.dropping += by_name.len();
        for (name, dots) in by_name {
            self.effects.push_back(ExchangeEffect::Drop { name: name.clone(), dots });
        }
    }
}

#[cfg(test)]
mod tests;
