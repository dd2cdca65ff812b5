//! A node's turns: events in, effects out, as in the shell's event loop.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::evidence::{RemovedHint, ReroutableHint};
use dynamo_checker::history::{HostIndex, WriteId};
use dynamo_messages::{Envelope, Forwarded, PeerMessage, Request};
use dynamo_protocol::{
    Column, Effect, Event, Lane, LoadedRow, StoreId, StoreResult, StoreWrite, rows,
};
use dynamo_types::{NodeId, ObjectName, Position};
use dynamo_versioning::{Record, StoredRecord};

use super::admission::Gate;
use super::lockstep::without_batch;
use super::{Cluster, ProcessEvent};
use crate::disk::{Committed, Crash, Scan};
use crate::markers::Marker;
use crate::wire;

/// The most events that one turn takes, as in the shell.
const TURN_EVENTS_MAX: usize = 256;

impl Cluster {
    /// Puts an event into a node's inbox. The inbox is bounded by what the node itself asked for
    /// and by what its connections carry.
    pub(super) fn deliver(&mut self, host: HostIndex, event: Event) {
        if self.machine(host).is_none() {
            return;
        }
        self.hosts[host].inbox.push_back(event);
        self.schedule_turn(host);
    }

    pub(super) fn deliver_all(&mut self, events: Vec<(HostIndex, Event)>) {
        events.into_iter().for_each(|(host, event)| self.deliver(host, event));
    }

    pub(super) fn schedule_turn(&mut self, host: HostIndex) {
        let state = &mut self.hosts[host];
        if state.turn_pending || state.paused {
            return;
        }
        state.turn_pending = true;
        let lag = self.random.duration(Duration::from_micros(1), Duration::from_micros(60));
        self.schedule_in_process(lag, host, ProcessEvent::Turn);
    }

    /// Hands the inbox to the state machine and carries out its effects.
    pub(super) fn turn(&mut self, host: HostIndex) {
        let now = self.now;
        let state = &mut self.hosts[host];
        state.turn_pending = false;
        if state.paused {
            return;
        }
        let clock = state.now(now);
        if let Some((work, machine)) = state.finished_work.take().zip(state.machine.as_mut()) {
            machine.finish_long_work(clock, work);
        }
        let count = state.inbox.len().min(TURN_EVENTS_MAX);
        let (mut events, mut effects) = core::mem::take(&mut self.turn_buffers);
        for _ in 0..count {
            let event = self.hosts[host].inbox.pop_front().expect("the events were counted");
            events.extend(self.pass_gate(host, event));
        }
        let mut first = true;
        // Loads from the cache end within the same turn, so their events are handled here too.
        while first || !events.is_empty() {
            first = false;
            for event in events.drain(..) {
                self.trace.note_event(now, host, &event);
                if let Event::Connected { node, .. } = event {
                    // A shell that has polled these messages has sent them on the former link.
                    effects.retain(|it| !matches!(it, Effect::Send { to, .. } if *to == node));
                }
                let state = &mut self.hosts[host];
                let clock = state.now(now);
                let Some(machine) = state.machine.as_mut() else { return };
                machine.handle(clock, event);
                machine.check_invariants();
                if let Some(changing) = &mut self.changing {
                    changing.note_settings(machine);
                }
                if self.options.drain_each_event {
                    effects.extend(core::iter::from_fn(|| machine.poll_effect()));
                }
                self.note_clock_errors(host);
            }
            let state = &mut self.hosts[host];
            let clock = state.now(now);
            let Some(machine) = state.machine.as_mut() else { return };
            if machine.poll_timeout().is_some_and(|at| at <= clock.monotonic) {
                self.trace.note(now, 2, [u64::from(host.0), 0]);
                machine.handle_timeout(clock);
                machine.check_invariants();
                if let Some(changing) = &mut self.changing {
                    changing.note_settings(machine);
                }
            }
            effects.extend(core::iter::from_fn(|| machine.poll_effect()));
            self.observe_types(host);
            self.refuse_revoked(host);
            self.check_divergent_keys(host);
            if !self.do_effects(host, &mut effects, &mut events) {
                return;
            }
            self.end_waits(host, &mut events);
        }
        self.turn_buffers = (events, effects);
        self.begin_long_work(host);
        self.arm_timer(host);
        if !self.hosts[host].inbox.is_empty() {
            self.schedule_turn(host);
        }
    }

    /// Carries out the state machine's effects; returns false if the node died meanwhile.
    fn do_effects(
        &mut self,
        host: HostIndex,
        effects: &mut Vec<Effect>,
        at_once: &mut Vec<Event>,
    ) -> bool {
        let mut dies = false;
        if self.hosts[host].dies_mid_turn && is_dangerous(effects) {
            dies = true;
            self.hosts[host].dies_mid_turn = false;
            // The shell sends messages and stores rows independently, so a crash may interrupt
            // either.
            match self.fault_random.below(3) {
                0 => effects.truncate(self.fault_random.index(effects.len())),
                1 => effects.retain(|effect| !matches!(effect, Effect::Store { .. })),
                // The shell records a newer format before it stores any row in that format.
                _ => effects.retain(|effect| {
                    matches!(effect, Effect::Store { .. } | Effect::FormatRaised { .. })
                }),
            }
        }
        if self.options.lockstep {
            *effects = effects.drain(..).flat_map(without_batch).collect();
        }
        for effect in effects.drain(..) {
            if let Some(effect) = self.intercept(host, effect) {
                self.do_effect(host, effect, at_once);
            }
            if self.machine(host).is_none() {
                return false;
            }
        }
        if dies {
            self.markers.hit(Marker::CrashedMidTurn);
            let crash = if self.fault_random.chance(500) { Crash::Process } else { Crash::Power };
            self.crash(host, crash);
        }
        !dies
    }

    pub(super) fn do_effect(&mut self, host: HostIndex, effect: Effect, at_once: &mut Vec<Event>) {
        self.trace.note_effect(self.now, host, &effect);
        match effect {
            Effect::Send { to, lane, envelope } => self.send(host, to, lane, envelope),
            Effect::Datagram { to, bytes } => match self.index_of(to) {
                Some(to) => self.links().send_datagram((host, to), bytes),
                None => self.report_anomaly(format!(
                    "{host} sends a datagram to {to}, which is not a member"
                )),
            },
            Effect::MemberChanged { node, member } => self.record_address(host, node, &member),
            Effect::LivenessChanged { .. } => {}
            Effect::Reply { client, reply } => self.finish(host, client, reply),
            Effect::Load { load, column, key } => match self.hosts[host].disk.load_delay() {
                None => {
                    let row = self.load(host, column, &key);
                    at_once.push(Event::Loaded { load, row });
                }
                Some(delay) => {
                    self.schedule_in_process(delay, host, ProcessEvent::Loaded(load, column, key));
                }
            },
            Effect::FormatRaised { format } => self.format_raised(host, format),
            Effect::Store { store, .. }
                if self.machine(host).is_some_and(|node| node.is_late_sync(store)) =>
            {
                let delay = self.hosts[host].disk.begin_late_sync();
                self.schedule_in_process(delay, host, ProcessEvent::Synced(store));
            }
            Effect::Store { store, writes, durability } => {
                self.check_stored_format(host, &writes);
                if let Some(delay) = self.hosts[host].disk.submit(store, writes, durability) {
                    self.schedule_in_process(delay, host, ProcessEvent::Committed);
                }
            }
            Effect::IncompletenessRecorded => self.hosts[host].disk_lost = false,
            Effect::EndProcess => self.process_ends_itself(host),
            Effect::Scan { scan, column, from, to, rows_max, bytes_max } => {
                let delay = self.hosts[host].disk.load_delay().unwrap_or_default();
                let is_backward =
                    self.machine(host).is_some_and(|node| node.is_backward_scan(scan));
                let range = Scan { column, from, to, rows_max, bytes_max, is_backward };
                self.schedule_in_process(delay, host, ProcessEvent::Scanned(scan, range));
            }
        }
    }

    fn send(&mut self, host: HostIndex, to: NodeId, lane: Lane, envelope: Envelope) {
        let Some(to) = self.index_of(to) else {
            self.report_anomaly(format!("{host} sends to {to}, which is not a member"));
            return;
        };
        self.check_sent_format(host, to, &envelope);
        let mut carried: Vec<WriteId> = Vec::new();
        for message in envelope.message.parts() {
            self.observe_message(host, to, message);
            if let PeerMessage::Write(write) = message {
                let siblings = write.pieces.iter().flat_map(Record::siblings);
                carried.extend(siblings.filter_map(|sibling| WriteId::of_request(sibling.request)));
            }
        }
        let envelope = if self.options.check_encoding {
            self.markers.hit(Marker::Encoded);
            wire::through_bytes(&envelope)
        } else {
            envelope
        };
        if self.links().send((host, to, lane), envelope) {
            self.evidence.doubled.extend(carried);
        }
    }

    /// Observes a message that is no batch.
    fn observe_message(&mut self, host: HostIndex, to: HostIndex, message: &PeerMessage) {
        if let PeerMessage::Write(write) = message {
            if let Some(key) = self.key_of_name(&write.name) {
                let partition = self.key(key).partition;
                for piece in &write.pieces {
                    self.observer.see(self.now, (partition, key), piece, host);
                }
            }
            write.pieces.iter().for_each(|piece| self.observe_linearizable(&write.name, piece));
        }
        if message.forwarded().is_some()
            && let Some(Forwarded { request: Request::Mutate(mutation), .. }) =
                Forwarded::of(message.clone())
            && let Some(write) = WriteId::of_request(mutation.request)
        {
            self.observer.asked(self.now, write, to);
        }
        self.mark_patches(message);
        self.observe_changing(host, to, message);
    }

    pub(super) fn load(&mut self, host: HostIndex, column: Column, key: &Bytes) -> LoadedRow {
        let row = self.hosts[host].disk.load(column, key);
        self.markers.hit_if(Marker::DamageRead, row == LoadedRow::Damaged);
        if let Some(gate) = &mut self.hosts[host].gate {
            gate.refused_reads += u64::from(row == LoadedRow::Failed);
        }
        row
    }

    pub(super) fn end_late_sync(&mut self, host: HostIndex, store: StoreId) {
        let result = self.hosts[host].disk.end_late_sync();
        self.report_store(host, store, result);
    }

    fn report_store(&mut self, host: HostIndex, store: StoreId, result: StoreResult) {
        self.trace.note(self.now, 4, [u64::from(host.0), store.0]);
        self.deliver(host, Event::Stored { store, result });
    }

    /// A group of stores has ended: observes what was stored, and tells the node.
    pub(super) fn commit(&mut self, host: HostIndex) {
        let (committed, next) = self.hosts[host].disk.commit();
        let Committed { results, applied, unreported, has_left_tails } = committed;
        if has_left_tails {
            self.report_anomaly(format!("{host} replaces a row and leaves its tails"));
        }
        if let Some(delay) = next {
            self.schedule_in_process(delay, host, ProcessEvent::Committed);
        }
        self.check_index(host, &applied);
        self.check_term_rows(host, &applied);
        for write in applied {
            match write {
                StoreWrite::Put {
                    column: column @ (Column::Objects | Column::Hints),
                    key,
                    value,
                } => {
                    self.object_rows_written += 1;
                    if let Some(record) = self.observe_store(host, column, &key, &value) {
                        self.observer.stored(self.now, host, &record);
                    }
                }
                StoreWrite::Delete { column: Column::Hints, key } => {
                    self.markers.hit(Marker::HintHandedOver);
                    self.hint_removed(host, &key);
                }
                StoreWrite::Delete { column: Column::Objects, key } => {
                    self.object_rows_written += 1;
                    self.markers.hit(Marker::RecordCollected);
                    self.observer.removed(self.now, host, &key);
                }
                StoreWrite::Put { column: Column::Meta, key, value } => {
                    self.observe_configuration(&key, &value);
                }
                StoreWrite::DeleteRange { column: Column::Objects, from, to } => {
                    self.markers.hit(Marker::CopyWiped);
                    self.observer.wiped(host, &from, &to);
                }
                StoreWrite::DeleteRange { column: Column::Meta, from, to } => {
                    self.check_journal_trim(host, &from, &to);
                }
                StoreWrite::Delete { column: Column::Meta, .. }
                | StoreWrite::DeleteRange { .. } => {}
            }
        }
        self.observe_unreported(host, unreported);
        for (store, result) in results {
            self.markers.hit_if(Marker::StoreRefused, result == StoreResult::Refused);
            self.report_store(host, store, result);
        }
    }

    /// Reports a deleted range of journal rows that overlaps an earlier one of the same process. On a
    /// real disk, such ranges cost time and memory by the square of their number.
    fn check_journal_trim(&mut self, host: HostIndex, from: &Bytes, to: &Bytes) {
        let Some((from, to)) = rows::parse_journal_key(from).zip(rows::parse_journal_key(to))
        else {
            return;
        };
        let process = self.hosts[host].process;
        let last = self.hosts[host].journal_trimmed.replace((process, to));
        if last.is_some_and(|(by, until)| by == process && from < until) {
            self.report_anomaly(format!("{host} deleted the journal from row {from} again"));
        }
    }

    fn hint_removed(&mut self, host: HostIndex, row: &Bytes) {
        let Some((target, position, name)) = rows::parse_hint_key(row) else { return };
        let Some(target) = self.index_of(target) else { return };
        let at_target = self.own_record(target, &name);
        for (write, dot) in self.observer.hint_removed(host, row) {
            let there = at_target.as_ref().is_some_and(|record| record.covers(dot));
            let removed = RemovedHint { at: self.now, by: host, target, write, there };
            if there || self.options.founders == self.options.nodes {
                self.evidence.hints_removed.push(removed);
                continue;
            }
            let covers =
                |at: &HostIndex| self.records(*at, position, &name).any(|held| held.covers(dot));
            let holders = self.host_indices().filter(covers).collect();
            let replicas =
                self.smallest_set_at(host, self.options.partitions.partition_of(position));
            self.evidence.reroutable_hints.push(ReroutableHint { removed, holders, replicas });
        }
    }

    /// All records of an object on a node's disk: its own copy and its hints.
    fn records(
        &self,
        host: HostIndex,
        position: Position,
        name: &ObjectName,
    ) -> impl Iterator<Item = Record> {
        let disk = &self.hosts[host].disk;
        let hints = self.hosts.iter().filter_map(move |target| {
            let row = disk.peek(Column::Hints, &rows::hint_key(target.id, position, name))?;
            Some(rows::decode_hint(row)?.1.record)
        });
        self.own_record(host, name).into_iter().chain(hints)
    }

    /// Observes writes that are on a disk although their node never learned that they succeeded.
    pub(super) fn observe_unreported(&mut self, host: HostIndex, writes: Vec<StoreWrite>) {
        for write in writes {
            match write {
                StoreWrite::Put { column, key, value } => {
                    self.observe_store(host, column, &key, &value);
                }
                StoreWrite::Delete { column: Column::Objects, key } => {
                    self.observer.removed(self.now, host, &key);
                }
                StoreWrite::Delete { column: Column::Hints | Column::Meta, .. }
                | StoreWrite::DeleteRange { .. } => {}
            }
        }
    }

    fn observe_store(
        &mut self,
        host: HostIndex,
        column: Column,
        row: &Bytes,
        value: &Bytes,
    ) -> Option<Record> {
        let (object, stored) = match column {
            Column::Objects => (row.clone(), StoredRecord::decode(value).ok()),
            Column::Hints => {
                let (_, _, name) = rows::parse_hint_key(row)?;
                self.markers.hit(Marker::HintKept);
                let hint = rows::decode_hint(value);
                if let Some((acknowledging, stored)) = &hint {
                    let row = row.clone();
                    self.observer.keeps_hint(host, row, *acknowledging, &stored.record);
                }
                (rows::object_key(&name), hint.map(|(_, stored)| stored))
            }
            Column::Meta => return None,
        };
        if let Some(stored) = stored.as_ref().filter(|_| column == Column::Objects) {
            self.observer.note_dots(row, &stored.record);
        }
        let Some(key) = self.key_of_row.get(&object).copied() else {
            let ((_, name), stored) = rows::parse_object_key(&object).zip(stored)?;
            self.observe_changing_record(&name, &stored.record);
            self.observe_linearizable(&name, &stored.record);
            self.check_equal_bytes(host, &name, &stored.record);
            if column == Column::Objects {
                self.observe_typed_row(host, &object, &stored.record);
            } else {
                self.observe_typed_hint(host, &name, &stored.record);
            }
            return None;
        };
        let partition = self.key(key).partition;
        let Some(stored) = stored else {
            self.report_anomaly(format!("{host} stores a row that does not decode"));
            return None;
        };
        self.observer.see(self.now, (partition, key), &stored.record, host);
        if column == Column::Objects {
            self.observer.holds(host, object, &stored.record);
        }
        Some(stored.record)
    }

    /// A node may call a key divergent only if two writes have really had one dot.
    fn check_divergent_keys(&mut self, host: HostIndex) {
        let Some(machine) = self.machine(host) else { return };
        let false_alarm =
            machine.divergent_keys().find(|(name, _)| !self.observer.has_reused_dot(name));
        if let Some((name, peer)) = false_alarm {
            self.report_anomaly(format!(
                "{host} wrongly finds that {peer} has another value of {name}"
            ));
        }
    }

    fn arm_timer(&mut self, host: HostIndex) {
        let now = self.now;
        let state = &mut self.hosts[host];
        let Some(machine) = &state.machine else { return };
        let admission = state.gate.as_ref().and_then(Gate::wake_at);
        let Some(at) = machine.poll_timeout().into_iter().chain(admission).min() else { return };
        let due = dynamo_types::Instant(at.0.saturating_sub(state.monotonic_base));
        // The shell's timer fires neither in the past nor twice within a microsecond.
        let due = due.max(now + Duration::from_micros(1));
        if state.armed.is_none_or(|armed| due < armed) {
            state.armed = Some(due);
            self.queue.push(due, self.in_process(host, ProcessEvent::Timer));
        }
    }

    /// What nodes have done so far that no correct node does, such as a second answer.
    pub(crate) fn anomalies(&self) -> &[String] {
        &self.evidence.odd_replies
    }

    pub(crate) fn report_anomaly(&mut self, what: String) {
        self.trace.line(self.now, || format!("ANOMALY {what}"));
        self.evidence.odd_replies.push(what);
    }
}

/// Whether a crash between these effects does the most harm: they store rows, or send writes or
/// acknowledgements of writes.
fn is_dangerous(effects: &[Effect]) -> bool {
    let stores = effects.iter().any(|effect| matches!(effect, Effect::Store { .. }));
    let is_about_write = |message: &PeerMessage| {
        use PeerMessage::{Patch, Vote, Voted, Write, WriteReply};
        matches!(message, Write(_) | WriteReply(_) | Patch { .. } | Vote(_) | Voted(_))
    };
    let sends = effects.iter().any(|effect| {
        matches!(effect, Effect::Send { envelope, .. } if envelope.message.parts().iter().any(is_about_write))
    });
    stores || sends
}
