//! Runs the commands of an update in the key's slot, on the merge of the row and of what the
//! coordinator has read. The new state becomes an ordinary put that replaces both.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_datatypes::{Applied, Command, Outcome, Recap, State, Writer};
use dynamo_messages::{ATTEMPTS_FROM, KnownRequest};
use dynamo_types::limits::OBJECT_BYTES_MAX;
use dynamo_types::{Instant, ObjectName, WallTime};
use dynamo_versioning::{Content, Dot, DotMint, Record, apply_put};

use super::Turn;
use crate::replica::copies::collected_of;
use crate::replica::slots::{Place, RowContent, SlotKey};
use crate::replica::{LocalPut, PutRefusal, ReplicaEffect, with_recap};
use crate::trace::{CommandRun, TypeTrace};

/// The longest state that is sure to pass the limit on an object, which counts its version too.
const STATE_BYTES_MAX: usize = OBJECT_BYTES_MAX - 1024;

/// What a state that had to shed shares leaves free for the next updates.
const ROOM_AFTER_SHEDDING: usize = 1 << 20;

/// An update that this node coordinates.
#[derive(Debug, Clone)]
pub(crate) struct LocalUpdate {
    pub(crate) name: ObjectName,
    pub(crate) commands: Arc<[Command]>,
    /// What the commands and the record hold in memory.
    pub(crate) bytes: usize,
    pub(crate) atomic: bool,
    /// Whether another attempt was made. It must find this one, even if nothing changes.
    pub(crate) has_rival: bool,
    /// Whether this is a first attempt that its sender no longer waits for.
    pub(crate) is_overdue: bool,
    /// From when the slot refuses the update as stale, because its get is too old.
    pub(crate) stale_at: Option<Instant>,
    /// Whether the commands have changed nothing in a record that was not stored yet. They run again
    /// when that store has ended.
    pub(crate) awaits_store: bool,
    /// What the update's get has found.
    pub(crate) read: Record,
    pub(crate) has_read_replica: bool,
    /// The cluster's time.
    pub(crate) now: WallTime,
    /// By how much that time may be behind. The commands are lengthened already, but not their scripts' calls.
    pub(crate) clock_doubt: Duration,
    pub(crate) value_bytes_max: usize,
    pub(crate) collection_bytes_max: Option<usize>,
}

impl Turn<'_> {
    /// Runs the commands, and fills in the job's put. Returns whether there is a version to mint.
    pub(super) fn run_commands(
        &mut self,
        held: &RowContent,
        update: LocalUpdate,
        job: &mut LocalPut,
    ) -> Result<bool, PutRefusal> {
        let (now, id, &SlotKey { position, place, .. }) = (self.now, self.partition, self.key);
        if update.stale_at.is_some_and(|stale_at| now.monotonic >= stale_at) {
            return Err(PutRefusal::Stale);
        }
        // If this machine was reverted, the get may show versions that this process has forgotten.
        self.check_own_dots(update.read.context());
        let is_complete = place == Place::Own && self.copies.is_complete(id);
        let base = self.base_of(&held.stored.record, update.read, is_complete);
        // The next coordinator may have answered, and this attempt would replace a later write.
        if update.is_overdue && job.stamp.is_some_and(|stamp| base.hlc_max() > stamp) {
            return Err(PutRefusal::Overtaken);
        }
        // `apply_put` will give the version this dot and this timestamp.
        let (mut clock, wall) = self.clock_for(job);
        let timestamp = clock.tick(wall, base.hlc_max().max(held.stored.record.hlc_max()));
        let partition = self.copies.partition(id);
        let dot = partition.next_dot(position);
        let mut writer = Writer::new(dot, timestamp, update.now);
        writer.previous = last_own_write(held, place, partition.mint());
        writer.settled = is_complete.then(|| partition.settled_dots());
        writer.is_partial = !is_complete && !update.has_read_replica;
        writer.bytes_max = update.value_bytes_max;
        writer.stores_unchanged = update.has_rival;
        (writer.interpreter, writer.clock_doubt) = (self.interpreter, update.clock_doubt);
        writer.collection_bytes_max = update.collection_bytes_max;
        let has_failed = |outcome: &Outcome| matches!(outcome, Outcome::Failed(_));
        let is_wanted =
            |applied: &Applied| !(update.atomic && applied.outcomes.iter().any(has_failed));
        let (outcomes, version) = self
            .chains
            .update((position, &update.name), &base, writer, &update.commands, is_wanted)
            .map_err(PutRefusal::UnreadableState)?;

        let version =
            version.map(|version| fitted(version, &update.commands, update.now)).transpose()?;

        let makes_version = version.is_some();
        if update.awaits_store && !makes_version {
            return Ok(false);
        }
        let traced_state = match &version {
            Some((Content::Value { bytes, .. }, _)) if self.traces.is_some() => {
                Some(State::decode(bytes).map_err(PutRefusal::UnreadableState)?)
            }
            Some(_) | None => None,
        };
        if let Some(version) = version {
            (job.put.content, job.put.expires_at) = version;
            // Without this, each update would bring back what a replica has cut from its context.
            let history =
                self.copies.settled_history(id, place, &held.stored.record, base.context());
            job.put.context = base.context().clone();
            job.put.context.subtract(&history);
            job.put.context_hlc = base.hlc_max();
            if job.format >= ATTEMPTS_FROM {
                job.put.digest = with_recap(job.put.digest, Recap::of(&update.commands, &outcomes));
            }
        }
        if let Some(traces) = &mut self.traces {
            let run = CommandRun {
                request: Some(job.put.request),
                commands: update.commands.to_vec(),
                now: update.now,
                outcomes: outcomes.clone(),
                version: traced_state.map(|state| (dot, timestamp, state)),
            };
            let settled = self.copies.partition(id).settled_dots().clone();
            let (name, base) = (update.name, base.dots().collect());
            traces.push(TypeTrace { name, base, settled, is_complete, run: Some(run) });
        }
        let operation = job.operation;
        self.effects.push_back(ReplicaEffect::CommandsRan { operation, outcomes, makes_version });
        Ok(makes_version)
    }

    /// Replaces settled versions that merge to nothing by the state of an absent key, which is collected
    /// like that of any delete. Returns whether it did.
    ///
    /// The replica cannot just collect them: members send each other single versions, and one that arrives
    /// alone shows its value (history 135).
    pub(super) fn replace_void_versions(&mut self, held: &mut RowContent) -> bool {
        let (id, SlotKey { name, position, .. }) = (self.partition, self.key);
        let record = &held.stored.record;
        let void = self.copies.void_state(id, name, record);
        let Some((mut state, now)) = void.filter(|_| self.is_complete_copy()) else { return false };
        let timestamp = self.clock.clone().tick(self.now.wall, record.hlc_max());
        let partition = self.copies.partition(id);
        let dot = partition.next_dot(*position);
        let mut writer = Writer::new(dot, timestamp, now);
        (writer.settled, writer.stores_unchanged) = (Some(partition.settled_dots()), true);
        let outcomes = state.update(writer, &[]).outcomes;
        let Ok(version) = fitted(state.to_version(now), &[], now) else { return false };
        if let Some(traces) = &mut self.traces {
            let version = Some((dot, timestamp, state));
            let run =
                Some(CommandRun { request: None, commands: Vec::new(), now, outcomes, version });
            let (name, base) = (name.clone(), record.dots().collect());
            let settled = partition.settled_dots().clone();
            traces.push(TypeTrace { name, base, settled, is_complete: true, run });
        }
        let put = self.own_put(held, record.context().clone(), version);
        let (request, digest) = (put.request, put.digest);
        let (mint, _) = self.copies.mint_for(id, *position);
        apply_put(&mut held.stored, mint, self.clock, self.now.wall, put, usize::MAX)
            .expect("the put replaces every version");
        self.note_own_version(held, KnownRequest { request, digest, dot });
        true
    }

    /// The versions that an update builds on.
    fn base_of(&mut self, row: &Record, mut read: Record, is_complete: bool) -> Record {
        let partition = self.copies.partition(self.partition);
        if is_complete {
            // The get may be older than a collection here.
            for dot in collected_of(row, partition.clock(), read.dots()) {
                read.forget(dot);
            }
            read.merge(row);
        } else {
            // The rest of such a row may be data that was deleted, and whose delete was collected.
            let own = row.dots().filter(|dot| dot.actor == partition.mint().actor());
            for version in own.filter_map(|dot| row.version(dot)) {
                read.merge(&version);
            }
        }
        read
    }
}

/// Refuses a version that no message could carry. A removal sheds the shares of removed counters instead,
/// which are all that a deleted key holds (history 122).
fn fitted(
    (content, expires_at): (Content, Option<WallTime>),
    commands: &[Command],
    now: WallTime,
) -> Result<(Content, Option<WallTime>), PutRefusal> {
    let bytes = match &content {
        Content::Value { bytes, .. } if bytes.len() > STATE_BYTES_MAX => bytes,
        Content::Value { .. } | Content::Tombstone => return Ok((content, expires_at)),
    };
    let only_removes = commands.iter().all(|one| one.is_read() || one.is_removal());
    if !only_removes && expires_at != Some(State::DELETED_AT) {
        return Err(PutRefusal::MergedStateTooLarge);
    }
    let mut state = State::decode(bytes).map_err(PutRefusal::UnreadableState)?;
    state.shed_removed_shares(bytes.len() - STATE_BYTES_MAX + ROOM_AFTER_SHEDDING);
    match state.to_version(now) {
        (Content::Value { bytes, .. }, _) if bytes.len() > STATE_BYTES_MAX => {
            Err(PutRefusal::MergedStateTooLarge)
        }
        version => Ok(version),
    }
}

/// This process's last version in the row, unless a later one may exist that the row does not show.
fn last_own_write(held: &RowContent, place: Place, mint: &DotMint) -> Option<Dot> {
    let counter = match place {
        Place::Own => held.stored.own.filter(|own| own.actor == mint.actor())?.counter,
        Place::Hint(_) => held.minted.last_interval(mint.actor())?.1,
    };
    (counter > mint.floor()).then(|| Dot::new(mint.actor(), counter))
}
