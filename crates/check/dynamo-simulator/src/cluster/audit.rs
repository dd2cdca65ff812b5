//! After the faults: waits until the nodes have repaired each other, reads every key, and looks at
//! the disks.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::causality::Ancestry;
use dynamo_checker::evidence::{CLOCK_SKEW_MAX, HeldRecord};
use dynamo_checker::history::{HostIndex, KeyIndex, Outcome, WriteId, WriteKind};
use dynamo_membership::MemberStatus;
use dynamo_messages::{Mutation, Options, Reply, Request};
use dynamo_protocol::{Column, Node, rows};
use dynamo_register::Epoch;
use dynamo_types::{PartitionId, QuorumMet, QuorumScope, RequestId};
use dynamo_versioning::{Dot, DotSet, Sibling, StoredRecord};

use super::{Cluster, PlacedKey};
use crate::markers::Marker;
use crate::requests::text;
use crate::theme::Theme;
use crate::wall_clock::WallClock;

/// How many windows the replicas get to agree and fall silent, besides one pass of the scrub.
/// In one window, anti-entropy and a checkpoint run at least once.
const WINDOWS_MAX: u32 = 24;
/// How many gets the audit sends to one node at a time: fewer than any seed's limit.
const GETS_AT_ONCE: usize = 2;
/// How long a node may take for a get of the largest key.
const GET_TIMEOUT_MS: u32 = 5_000;
/// How long a leaving node may take to see its clients off: far above four request timeouts.
const DEPARTURE_WITHIN: Duration = Duration::from_secs(120);
/// The client number of the audit's reads.
const AUDITOR: usize = 999;

impl Cluster {
    pub(super) fn audit(&mut self) {
        self.await_agreement();
        self.audit_linearizable_keys();
        self.await_silence();
        self.await_departures();
        let before = self.read_repairs();
        let reads_before = self.history.reads.len();
        self.read_everything();
        self.pass(Duration::from_secs(2));
        let repairs = self.read_repairs() - before;
        if repairs > 0 {
            let what = format!("{repairs} repairs were sent after reads of equal replicas");
            self.evidence.failures_after_healing.push(what);
        }
        for read in &mut self.history.reads[reads_before..] {
            read.after_convergence = true;
        }
        self.compare_listings();
        self.audit_indexes();
        self.inspect_disks();
        self.audit_followers();
        self.write_everywhere();
        self.audit_typed_keys();
        self.race_at_rest();
        self.audit_gates();
    }

    fn read_repairs(&self) -> u64 {
        let machines = self.machines();
        machines.map(|machine| machine.counters().read_repairs_sent).sum()
    }

    /// Lets time pass without requests until the nodes have repaired each other and fall silent.
    fn await_silence(&mut self) {
        let timing = self.options.timing;
        let mut window = timing.anti_entropy_interval
            + timing.anti_entropy_pause
            + timing.checkpoint_interval
            + Duration::from_secs(1);
        if self.options.expiry.is_some() {
            // Only the scrub finds values that have expired, and reads one partition at a time.
            window += timing.scrub_interval * (self.options.partitions.get() / 8);
        }
        // The scrub may shorten one record after another for a whole pass over the partitions.
        let pass =
            (timing.scrub_interval + timing.background_interval) * self.options.partitions.get();
        let windows_of_pass =
            u32::try_from(pass.as_millis() / window.as_millis()).expect("few windows");
        for round in 1..=WINDOWS_MAX + windows_of_pass {
            let before = self.object_rows_written;
            self.pass(window);
            let written = self.object_rows_written - before;
            self.evidence.quiet.rounds = round;
            self.evidence.quiet.writes_in_last_round = written;
            if written > 0 {
                self.markers.hit(Marker::RepairedAfterHealing);
            } else if self.unfinished_healing().is_none() {
                self.evidence.quiet.reached = true;
                break;
            }
        }
        if let Some(why) = self.unfinished_healing() {
            self.evidence.strays.push(why);
        }
    }

    /// Waits for the removal of each leaving node that has handed everything over. Such a node tells
    /// its clients to go, and refuses them soon after.
    pub(super) fn await_departures(&mut self) {
        let until = self.now + DEPARTURE_WITHIN;
        while self.host_indices().any(|host| self.own_status(host) == Some(MemberStatus::Leaving)) {
            // A node looks at its own status once in this interval.
            self.pass(self.options.timing.move_interval * 2);
            let retiring = self
                .serving_hosts()
                .into_iter()
                .find(|host| self.machine(*host).is_some_and(Node::is_retiring));
            match retiring {
                None => return,
                Some(host) if self.now >= until => {
                    return self.evidence.strays.push(format!("{host} never ends its leave"));
                }
                Some(_) => {}
            }
        }
    }

    /// Why the nodes cannot be at rest yet; none if they can.
    pub(super) fn unfinished_healing(&self) -> Option<String> {
        for host in self.host_indices() {
            let state = &self.hosts[host];
            let Some(machine) = &state.machine else { return Some(format!("{host} does not run")) };
            if machine.unsettled_partitions() > 0 {
                let transfers_of = |host: HostIndex| {
                    let machine = self.machine(host);
                    machine.map(|machine| format!("\n    {host}: {}", machine.moves_told()))
                };
                let why: String = self.host_indices().filter_map(transfers_of).collect();
                let count = machine.unsettled_partitions();
                return Some(format!("{host} knows of {count} unfinished transfers:{why}"));
            }
            if machine.leftover_partitions() > 0 {
                let count = machine.leftover_partitions();
                return Some(format!("{host} still has orphaned data in {count} partitions"));
            }
            if machine.incomplete_partitions() > 0 {
                let count = machine.incomplete_partitions();
                return Some(format!("{host} is incomplete in {count} partitions"));
            }
            if let Some((row, _)) = state.disk.rows(Column::Hints).next() {
                return Some(format!("{host} still keeps the hint {row:?}"));
            }
            if let Some((row, _)) = state.disk.rows(Column::Objects).find(|(_, v)| v.is_none()) {
                return Some(format!("{host} has not repaired the damaged row {row:?}"));
            }
            let elsewhere = |row: &bytes::Bytes| {
                self.hosts.iter().any(|other| other.disk.has(Column::Objects, row))
            };
            let is_replica = |row: &bytes::Bytes| {
                let key = self.key_of_row.get(row);
                key.is_some_and(|key| self.history.key(*key).replicas.contains(&host))
            };
            let mut vanished = state.disk.vanished(Column::Objects);
            if let Some(row) = vanished.find(|row| is_replica(row) && elsewhere(row)) {
                return Some(format!("{host} has not restored the vanished row {row:?}"));
            }
            if let Some(why) = self.uncollected_row(host) {
                return Some(why);
            }
        }
        None
    }

    /// Describes a row that the node should have garbage-collected: a record without a visible
    /// version, or a journal row after its retry window. If only the network has failed, also
    /// reports a record that could never be collected.
    fn uncollected_row(&self, host: HostIndex) -> Option<String> {
        let disk = &self.hosts[host].disk;
        // Values that expire soon count too, or their collection would disturb the audit.
        let soon = self.options.expiry.map(|knobs| knobs.short_renewal_max()).unwrap_or_default();
        let expired_by = WallClock::default().at(self.now + soon + CLOCK_SKEW_MAX);
        let nothing_was_lost = self.options.theme == Some(Theme::NetworkOnly);
        for (row, value) in disk.rows(Column::Objects) {
            let Some(Ok(StoredRecord { record, .. })) = value.map(StoredRecord::decode) else {
                continue;
            };
            let key = self.key_of_row.get(row);
            let newest_wins = key.is_some_and(|key| self.history.key(*key).last_write_wins);
            let is_hidden = !record.has_living_value(expired_by)
                || newest_wins && record.newest().is_some_and(Sibling::is_tombstone);
            let mut named: DotSet = record.renewals().map(|(_, version)| version).collect();
            named.union_with(record.context());
            let is_known = self.all_have_incorporated(row, &named);
            if is_hidden && is_known {
                return Some(format!("{host} still holds what was deleted or expired: {row:?}"));
            }
            if nothing_was_lost && !is_known {
                return Some(format!("{host} could never collect {row:?}: {:?}", record.context()));
            }
        }
        let is_journal = |(row, _): (&bytes::Bytes, _)| rows::parse_journal_key(row).is_some();
        let is_due = self.options.theme == Some(Theme::ShortRetryWindow);
        (is_due && disk.rows(Column::Meta).any(is_journal))
            .then(|| format!("{host} still holds journal rows"))
    }

    /// Whether all replicas of a row's key have incorporated all of these dots. A crash between two
    /// effects can leave a dot without a version. A record whose context covers such a dot is never
    /// garbage-collected.
    fn all_have_incorporated(&self, row: &bytes::Bytes, dots: &DotSet) -> bool {
        let Some(key) = self.key_of_row.get(row).copied() else { return false };
        let partition = self.key(key).partition;
        self.history.key(key).replicas.iter().all(|host| {
            let machine = self.machine(*host);
            machine.is_some_and(|machine| machine.has_incorporated(partition, dots))
        })
    }

    /// Reads every key from all its replicas, through every node.
    fn read_everything(&mut self) {
        let keys: Vec<KeyIndex> = self.history.key_indices().collect();
        let (r, timeout_ms) = (self.shown_replication().get(), Some(GET_TIMEOUT_MS));
        let options = Options { r: Some(r), strict: true, timeout_ms, ..Options::default() };
        for chunk in keys.chunks(GETS_AT_ONCE) {
            let hosts = self.serving_hosts().into_iter();
            let about =
                Vec::from_iter(hosts.flat_map(|host| chunk.iter().map(move |key| (host, *key))));
            let get = |key| Request::Get { name: self.key(key).name.clone(), options };
            let questions = about.iter().map(|&(host, key)| (host, get(key))).collect();
            let asked = self.now;
            for ((host, key), reply) in about.into_iter().zip(self.ask(questions)) {
                self.evidence.requests_after_healing += 1;
                let reply = reply.map(without_local_mark);
                if let Some(Reply::Object(object)) = reply {
                    self.note_read((AUDITOR, host), key, (r, true, asked), object);
                } else {
                    let name = &self.key(key).name;
                    let failure = format!("{host} answers a get of {name} (r={r}): {reply:?}");
                    self.evidence.failures_after_healing.push(failure);
                }
            }
        }
    }

    /// Checks that a healed cluster accepts a write to each key, over the present value, and
    /// returns it to a read.
    fn write_everywhere(&mut self) {
        for key in self.history.key_indices() {
            let PlacedKey { name, bucket, .. } = self.key(key).clone();
            let serving = self.serving_hosts();
            let host = *self.random.pick(&serving);
            // A slow lane cannot carry several large versions within every seed's default timeout.
            let timeout_ms = (self.options.workload.large_per_mille > 0).then_some(GET_TIMEOUT_MS);
            let options = Options { timeout_ms, ..Options::default() };
            let get = Request::Get { name: name.clone(), options };
            let before = self.ask_one(host, get.clone()).map(without_local_mark);
            let Some(Reply::Object(before)) = before else {
                self.evidence.failures_after_healing.push(format!("{host}: {before:?}"));
                continue;
            };
            let bytes = bytes::Bytes::from(format!("after healing {}", key.0));
            // Only replicas may count: otherwise a faster fallback could store the value, and the
            // read would miss it.
            let strict = Options { strict: true, ..Options::default() };
            let content = text(bytes.clone());
            let request = RequestId(u128::from(self.random.bits()) << 64 | 1);
            let mutation = Mutation {
                contexts: vec![before.context],
                options: strict,
                ..Mutation::new(name, content, request)
            };
            let stored = self.ask_one(host, self.with_extras(Request::Mutate(mutation), None));
            let after = self.ask_one(host, get);
            self.evidence.requests_after_healing += 3;
            let stored_fine = matches!(stored, Some(Reply::Stored { .. }));
            let reads_back = matches!(&after, Some(Reply::Object(object))
                if object.siblings.iter().map(|s| &s.value).eq([&bytes]));
            // With r + w <= N, a read may come from a replica that does not have the write yet.
            let n = self.shown_replication();
            let settings = self.buckets[bucket].settings.translated(self.options.replication, n);
            // So may a local read, since the strict write had no local quorum.
            let overlap = settings.r + settings.w > n.get()
                && self.buckets[bucket].policy.quorum == QuorumScope::Any;
            if !stored_fine || (overlap && !reads_back) {
                let failure = format!("{host} after healing: {stored:?}, then {after:?}");
                self.evidence.failures_after_healing.push(failure);
            }
        }
    }

    fn inspect_disks(&mut self) {
        for host in self.host_indices() {
            self.compare_counts(host);
            let rows: Vec<(bytes::Bytes, Option<bytes::Bytes>)> = self.hosts[host]
                .disk
                .rows(Column::Objects)
                .map(|(key, value)| (key.clone(), value.cloned()))
                .collect();
            for (row, value) in rows {
                let of_changing = rows::parse_object_key(&row).zip(self.changing.as_ref());
                let is_linearizable = rows::parse_object_key(&row)
                    .is_some_and(|(_, name)| name.bucket.is_linearizable());
                if rows::is_of_typed_bucket(Column::Objects, &row)
                    || is_linearizable
                    || of_changing.is_some_and(|((_, name), changing)| changing.owns(&name))
                {
                    continue;
                }
                let Some(key) = self.key_of_row.get(&row).copied() else {
                    self.evidence
                        .strays
                        .push(format!("{host} has a row of an unknown key: {row:?}"));
                    continue;
                };
                let replicas = &self.history.key(key).replicas;
                if !replicas.contains(&host) {
                    let stray =
                        format!("{host} has a row of {key:?}, whose replicas are {replicas:?}");
                    self.evidence.strays.push(stray);
                }
                let partition = self.key(key).partition;
                let held = match value.as_ref().map(StoredRecord::decode) {
                    Some(Ok(stored)) => self.observer.held((partition, key), &stored.record),
                    Some(Err(error)) => unreadable(error.to_string()),
                    None => unreadable("damaged, and not repaired".to_owned()),
                };
                self.evidence.disks.insert((key, host), held);
            }
        }
    }

    /// Compares a node's counts of records and bytes with its disk, because transfer plans rely on
    /// these counts.
    fn compare_counts(&mut self, host: HostIndex) {
        let state = &self.hosts[host];
        let Some(machine) = &state.machine else { return };
        let mut on_disk: BTreeMap<PartitionId, (u64, u64)> = BTreeMap::new();
        for (row, value) in state.disk.rows(Column::Objects) {
            let stored = value.and_then(|value| StoredRecord::decode(value).ok());
            if let (Some((position, _)), Some(stored)) = (rows::parse_object_key(row), stored) {
                let (records, bytes) =
                    on_disk.entry(self.options.partitions.partition_of(position)).or_default();
                *records += 1;
                *bytes += (row.len() + stored.record.encoded_len()) as u64;
            }
        }
        for partition in self.options.partitions.partitions() {
            let on_disk = on_disk.get(&partition).copied().unwrap_or_default();
            let counted = machine.counted(partition);
            if counted != on_disk {
                let what = format!("{host} counts {counted:?} in {partition}, but has {on_disk:?}");
                self.evidence.strays.push(what);
            }
        }
    }

    /// Gathers the evidence that was not recorded during the run.
    pub(crate) fn with_evidence(mut self) -> Self {
        for host in self.host_indices() {
            if let Some(machine) = self.hosts[host].machine.take() {
                self.add_counters(&machine);
            }
        }
        let ancestry = |sure| Ancestry::new(&self.history, &self.hidden_parents(sure));
        let any_twice = self.observer.first_contexts.values().any(|versions| versions.len() > 1);
        let sure_ancestry = any_twice.then(|| ancestry(true));
        self.evidence.ancestry = ancestry(false);
        self.evidence.sure_ancestry = sure_ancestry;
        let observer = core::mem::take(&mut self.observer);
        for dots in observer.minted.values() {
            self.markers.hit_if(Marker::MintedTwice, dots.len() > 1);
        }
        let has_moved = |key: &KeyIndex| {
            self.epochs
                .keys()
                .any(|(of, epoch)| *of == self.key(*key).partition && *epoch != Epoch::FIRST)
        };
        self.evidence.moved_keys = self.history.key_indices().filter(has_moved).collect();
        self.evidence.resized = self.resized();
        self.evidence.linearizable_keys = self.linearizable.take_histories();
        self.evidence.minted = observer.minted;
        let unlisted =
            observer.listed_when_replaced.into_iter().filter(|(_, is_listed)| !is_listed);
        self.evidence.replaced_unlisted = unlisted.map(|(write, _)| write).collect();
        self.evidence.stored = observer.stored;
        self.evidence.asked = observer.asked;
        self.evidence.collected = observer.collected;
        observer.removed_values.iter().for_each(|_| self.markers.hit(Marker::ExpiredCollected));
        self.evidence.removed_values = observer.removed_values;
        self.evidence.ended = Some(self.right_time());
        self.evidence.dot_conflicts = observer.conflicts;
        self.evidence.history = core::mem::take(&mut self.history);
        self
    }

    /// Parents that clients cannot name: tombstones that their contexts cover, and what deletes
    /// without context covered. If such a delete was minted more than once, `sure` takes only what
    /// all its versions covered, and otherwise what any of them covered.
    fn hidden_parents(&self, sure: bool) -> BTreeMap<WriteId, Vec<WriteId>> {
        let mut hidden: BTreeMap<WriteId, Vec<WriteId>> = BTreeMap::new();
        let mut deletes: BTreeMap<KeyIndex, Vec<(Dot, WriteId)>> = BTreeMap::new();
        for (id, dots) in &self.observer.minted {
            let write = self.history.write(*id);
            if write.kind != WriteKind::Value {
                let of_key = deletes.entry(write.key).or_default();
                of_key.extend(dots.iter().map(|minted| (minted.dot, *id)));
            }
        }
        for (id, context) in &self.contexts {
            let key = self.history.write(*id).key;
            let behind = deletes.get(&key).map_or(&[][..], Vec::as_slice);
            let seen = behind.iter().filter(|(dot, _)| context.contains(*dot)).map(|(_, d)| *d);
            hidden.entry(*id).or_default().extend(seen);
        }
        for (id, versions) in &self.observer.first_contexts {
            let write = self.history.write(*id);
            if write.kind != WriteKind::DeleteUnseen || write.outcome == Outcome::Failed {
                continue;
            }
            let partition = self.key(write.key).partition;
            let of = |dot: &Dot| self.observer.write_of(partition, write.key, *dot);
            let covered = versions.iter().map(|dots| dots.iter().filter_map(of).collect());
            let both =
                |a: BTreeSet<WriteId>, b: BTreeSet<WriteId>| if sure { &a & &b } else { &a | &b };
            hidden.entry(*id).or_default().extend(covered.reduce(both).unwrap_or_default());
        }
        hidden
    }
}

fn unreadable(why: String) -> HeldRecord {
    HeldRecord { unreadable: Some(why), ..HeldRecord::default() }
}

/// Unwraps a local answer. A degraded one stays wrapped, and so counts as a failure after healing.
fn without_local_mark(reply: Reply) -> Reply {
    match reply.into_parts() {
        (plain, extras) if extras.quorum == QuorumMet::Local => plain,
        (plain, extras) => plain.with(extras),
    }
}
