//! Clients that send commands for typed values, and the evidence by which the checker judges them.
//!
//! In the theme of typed values, every such key is deleted at the end, and must then be collected.
//! Where collections get patches, equal versions must have equal bytes on all disks, and no replaced
//! row may leave a tail.

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_checker::typed::{ClientUpdate, End, Run, Step, TypedKey};
use dynamo_datatypes::{Command, Kind, Presence};
use dynamo_messages::patches::takes_patches;
use dynamo_messages::{Options, PeerMessage, Reply, Request, RequestExtras, Update};
use dynamo_protocol::trace::{CommandRun, TypeTrace};
use dynamo_protocol::{Node, rows};
use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, Degraded, Expiry, ObjectName, Profile, QuorumScope,
    RequestId,
};
use dynamo_versioning::{Dot, Record, Sibling};

use super::Cluster;
use crate::markers::Marker;
use crate::requests::object;
use crate::workload::Goal;

/// What the clients use each key for. A key's number selects its entry.
const USES: [Use; 6] = [Use::Counter, Use::Limiter, Use::Set, Use::Hash, Use::Session, Use::Any];
/// Tells the request ids of updates from all others.
const REQUEST_PREFIX: u128 = 0x7e << 120;
/// How long replicas may take to collect a deleted key, in settling periods and rounds of
/// anti-entropy.
const COLLECTION_ROUNDS_MAX: u32 = 12;

#[derive(Clone, Copy)]
enum Use {
    Counter,
    Limiter,
    Set,
    Hash,
    Session,
    Any,
}

impl Cluster {
    /// Names the typed keys of a seed that has any. They are in a bucket of Redis, which serves
    /// degraded, and in another one, which has local quorums if there are sites.
    pub(super) fn declare_typed_keys(&mut self) {
        if self.options.workload.updates_per_mille == 0 {
            return;
        }
        let buckets = [Bucket::redis(0), self.options.bucket("@carts")];
        let mut random = Stream::new(self.options.seed, "typed keys");
        for number in 0..USES.len() {
            let name = object(random.pick(&buckets).clone(), self.options.key("k", number));
            self.evidence.typed_keys.push(TypedKey::new(name, self.options.settling_period));
        }
        self.fill_dormant_key();
        if self.options.network.sites.is_some() {
            let [_, bucket] = buckets;
            let settings = BucketSettings::of_profile(Profile::default(), self.options.replication);
            let mut extras = RequestExtras::default();
            let policy = BucketPolicy::default().with_quorum(QuorumScope::Local);
            extras.policy = Some(policy.with_degraded(Degraded::Serve));
            let reply =
                self.ask_one(HostIndex(0), Request::PutBucket { bucket, settings }.with(extras));
            if !matches!(reply.as_ref().map(Reply::plain), Some(Reply::Bucket { .. })) {
                self.report_anomaly(format!("a typed bucket takes no settings: {reply:?}"));
            }
        }
    }

    /// Begins an update, if the client draws one. Returns whether it has.
    pub(super) fn begin_update(&mut self, client: usize) -> bool {
        let (random, keys) = (&mut self.clients[client].random, &mut self.evidence.typed_keys);
        if keys.is_empty() || !random.chance(self.options.workload.updates_per_mille) {
            return false;
        }
        let number = random.index(USES.len());
        let count = *random.pick(&[1, 1, 1, 3]);
        let commands = (0..count).flat_map(|_| draw_commands(random, USES[number])).collect();
        let key = &mut keys[number];
        let request = RequestId(REQUEST_PREFIX | key.updates.len() as u128);
        let mut update = Update::new(key.name.clone(), commands, request);
        if !update.is_read() {
            let only_overwrites = Command::only_overwrite(&update.commands);
            key.updates.insert(
                request,
                ClientUpdate { only_overwrites, was_sent_again: false, end: End::Unknown },
            );
        }
        update.options = self.draw_options(client, true);
        let goal = Goal::Update { key: number, request: (!update.is_read()).then_some(request) };
        self.begin(client, goal, Request::Update(update));
        true
    }

    /// The record of a client's update; `None` if the update only reads.
    pub(super) fn client_update(&mut self, goal: &Goal) -> Option<&mut ClientUpdate> {
        let Goal::Update { key, request } = goal else { return None };
        self.evidence.typed_keys[*key].updates.get_mut(request.as_ref()?)
    }

    pub(super) fn note_update_answered(&mut self, host: HostIndex, goal: &Goal, reply: Reply) {
        let Reply::Updated(updated) = reply else {
            return self.report_anomaly(format!("{host} answers an update with {reply:?}"));
        };
        self.operations.ok += 1;
        self.markers.hit_if(Marker::UpdateRecognised, updated.is_repeat);
        self.markers.hit_if(Marker::Updated, !updated.is_repeat);
        if let Goal::Update { key, request: Some(request) } = *goal {
            let majority = self.greatest_replication() / 2 + 1;
            let key = &mut self.evidence.typed_keys[key];
            if updated.receipt.is_some_and(|it| it.synced.saturating_sub(it.hints) >= majority) {
                key.on_majority_at.insert(request, self.now);
            }
            let name = key.name.clone();
            self.maybe_list_around(&name, 30);
        }
        if let Some(update) = self.client_update(goal) {
            update.end = End::Answered(updated);
        }
    }

    /// Takes what a node has done with typed values, before any of its effects is carried out.
    pub(super) fn observe_types(&mut self, host: HostIndex) {
        let Some(machine) = &mut self.hosts[host].machine else { return };
        for TypeTrace { name, base, settled, is_complete, run, .. } in machine.take_type_traces() {
            self.trace.line(self.now, || format!("{host} takes {base:?} of {name}: {run:?}"));
            self.markers.hit_if(Marker::StatesMerged, base.len() > 1);
            let run = run.map(to_evidence);
            if run.as_ref().is_some_and(|run| self.is_forwarded_write(host, &name, run)) {
                self.maybe_stall_coordinator(host);
            }
            let partition = self.partition_of(&name);
            let is_degraded = run.as_ref().is_some_and(|it| !it.has_read_quorum);
            let made = run.as_ref().and_then(|run| Some(run.version.as_ref()?.0));
            let is_revival = is_degraded && self.merges_forgotten_version(host, &name, &base);
            if is_revival && made.is_none() && run.as_ref().is_some_and(|it| it.request.is_none()) {
                // A get shows the old contents, but writes no version.
                continue;
            }
            let is_outdated = is_complete
                && is_degraded
                && made.is_none()
                && self.serves_isolated_outdated_copy(host, partition);
            self.markers.hit_if(Marker::OutdatedCopyRead, is_outdated);
            let is_complete = is_complete && !is_outdated;
            let made = made.filter(|_| self.has_outdated_copy_in_service(partition));
            let wall = self.right_time();
            if let Some(key) = self.evidence.typed_keys.iter_mut().find(|key| key.name == name) {
                key.made_beside_outdated_copy.extend(made);
                if is_revival && is_complete && made.is_some() {
                    key.revived_in_only_copy_at.get_or_insert(self.now);
                }
                key.steps.push(Step { at: self.now, wall, base, settled, is_complete, run });
            }
        }
    }

    /// Whether the run makes a version for a client that first asked another node.
    fn is_forwarded_write(&self, host: HostIndex, name: &ObjectName, run: &Run) -> bool {
        let mut operations = self.clients.iter().filter_map(|client| client.current.as_ref());
        run.version.is_some()
            && operations.any(|operation| {
                let Request::Update(update) = &operation.request else { return false };
                operation.first_host != host
                    && Some(update.request) == run.request
                    && update.name == *name
            })
    }

    /// Notes a replica's new row, if it is that of a typed key.
    pub(super) fn observe_typed_row(&mut self, host: HostIndex, row: &Bytes, record: &Record) {
        let Some((position, name)) = rows::parse_object_key(row) else { return };
        let dots: Vec<Dot> = record.dots().collect();
        let is_revival = self.merges_forgotten_version(host, &name, &dots);
        let has_old_disk = self.was_rolled_back(host);
        if let Some(key) = self.evidence.typed_keys.iter_mut().find(|key| key.name == name) {
            key.holders.insert(host);
            key.rows.push((self.now, dots.clone()));
            let partition = self.options.partitions.partition_of(position);
            // A node learns during its start that its disk is old.

            let is_complete = |node: &Node| {
                !(has_old_disk && node.awaits_rollback_check(partition))
                    && node.incomplete_copies().all(|id| id != partition)
            };
            if dots.len() > 1
                && !is_revival
                && self.hosts[host].machine.as_ref().is_some_and(is_complete)
            {
                key.merges.insert(dots);
            }
        }
    }

    /// Reports a stored version whose bytes differ from those that any disk has had under its name.
    pub(super) fn check_equal_bytes(
        &mut self,
        host: HostIndex,
        name: &ObjectName,
        record: &Record,
    ) {
        if !takes_patches(&name.bucket) {
            return;
        }
        for Sibling { dot, hlc, content, .. } in record.siblings() {
            let first = self.typed_contents.entry((name.clone(), *dot, *hlc));
            if first.or_insert_with(|| content.clone()) != content {
                self.report_anomaly(format!("{host} stores other bytes for {dot} of {name}"));
            }
        }
    }

    pub(super) fn mark_patches(&mut self, sent: &PeerMessage) {
        self.markers.hit(match sent {
            PeerMessage::Patch { .. } => Marker::Patched,
            PeerMessage::PatchRefused { .. } => Marker::PatchRefused,
            PeerMessage::ReadPatch { .. } => Marker::ReadAsPatch,
            _ => return,
        });
    }

    /// Notes a fallback's new hint, if it is that of a typed key.
    pub(super) fn observe_typed_hint(
        &mut self,
        host: HostIndex,
        name: &ObjectName,
        record: &Record,
    ) {
        if let Some(key) = self.evidence.typed_keys.iter_mut().find(|key| key.name == *name) {
            key.holders.insert(host);
            key.hinted.extend(record.dots());
        }
    }

    /// The versions that a node's own copy holds of each typed key.
    pub(super) fn typed_versions_on(&self, host: HostIndex) -> Vec<Vec<Dot>> {
        let held = |key: &TypedKey| self.own_record(host, &key.name).unwrap_or_default();
        self.evidence.typed_keys.iter().map(|key| held(key).dots().collect()).collect()
    }

    /// Notes the keys in which an old disk has brought back a replaced version. `newer` is what the disk
    /// held before. With n = 1, no other replica can correct the node, so the versions stay.
    pub(super) fn observe_revived_versions(&mut self, host: HostIndex, newer: &[Vec<Dot>]) {
        let older = self.typed_versions_on(host);
        for ((key, older), newer) in self.evidence.typed_keys.iter_mut().zip(older).zip(newer) {
            for dot in older.into_iter().filter(|dot| !newer.contains(dot)) {
                self.restored_versions.insert((host, key.name.clone(), dot));
                if self.options.replication.get() == 1 {
                    key.revived_in_only_copy_at.get_or_insert(self.now);
                }
            }
        }
    }

    /// Whether an isolated node has a forgotten version from its old disk as a sibling of another
    /// version, such as a newer one that a fallback has delivered (history 81).
    fn merges_forgotten_version(&self, host: HostIndex, name: &ObjectName, dots: &[Dot]) -> bool {
        let is_restored_and_forgotten = |dot: &Dot| {
            let mut keys = self.evidence.typed_keys.iter();
            self.restored_versions.contains(&(host, name.clone(), *dot))
                && keys.any(|key| key.name == *name && is_forgotten(key, *dot))
        };
        let partition = || self.partition_of(name);
        dots.len() > 1
            && dots.iter().any(is_restored_and_forgotten)
            && self.serves_isolated_outdated_copy(host, partition())
    }

    /// Notes what the healed replicas hold. Then deletes every typed key, and waits until no disk has
    /// it.
    pub(super) fn audit_typed_keys(&mut self) {
        let names: Vec<ObjectName> =
            self.evidence.typed_keys.iter().map(|key| key.name.clone()).collect();
        for (number, name) in names.iter().enumerate() {
            let held = |host| self.own_record(host, name).unwrap_or_default().dots().collect();
            let rows = self.typed_replicas(name).into_iter().map(held).collect();
            self.evidence.typed_keys[number].healed = Some((self.right_time(), rows));
        }
        // What follows has no part in the histories.
        let histories = core::mem::take(&mut self.evidence.typed_keys);
        for name in &names {
            let host = *self.random.pick(&self.serving_hosts());
            let mut delete = Update::new(name.clone(), vec![Command::Delete], RequestId(1));
            delete.options =
                Options { strict: true, timeout_ms: Some(5_000), ..Options::default() };
            let reply = self.ask_one(host, Request::Update(delete));
            if !matches!(reply, Some(Reply::Updated(_))) {
                let failure = format!("{host} answers the delete of {name} with {reply:?}");
                self.evidence.failures_after_healing.push(failure);
            }
        }
        let round = self.options.settling_period
            + self.options.timing.anti_entropy_interval
            + Duration::from_secs(1);
        let uncollected = |it: &Self| names.iter().find_map(|name| it.uncollected(name));
        let left =
            self.wait_while(round * COLLECTION_ROUNDS_MAX, Duration::from_secs(1), uncollected);
        self.evidence.failures_after_healing.extend(left);
        self.evidence.typed_keys = histories;
    }

    /// Describes a row that is left of a deleted key. A record stays for good if its context has a
    /// dot whose version was lost everywhere.
    fn uncollected(&self, name: &ObjectName) -> Option<String> {
        let partition = self.partition_of(name);
        let replicas = self.typed_replicas(name);
        self.host_indices().find_map(|host| {
            let record = self.own_record(host, name)?;
            let mut machines = replicas.iter().filter_map(|at| self.machine(*at));
            let is_known = machines.all(|node| node.has_incorporated(partition, record.context()));
            (is_known || !replicas.contains(&host))
                .then(|| format!("{host} still holds {name}: {record:?}"))
        })
    }

    fn typed_replicas(&self, name: &ObjectName) -> Vec<HostIndex> {
        let node = self.serving_hosts().into_iter().find_map(|host| self.machine(host));
        self.replicas_known_by(
            node.expect("a healed cluster has a member"),
            self.partition_of(name),
        )
    }
}

fn to_evidence(run: CommandRun) -> Run {
    let CommandRun { request, commands, now, has_read_quorum, outcomes, version, .. } = run;
    Run { request, commands, now, has_read_quorum, outcomes, version }
}

fn draw_commands(random: &mut Stream, mut of: Use) -> Vec<Command> {
    while matches!(of, Use::Any) {
        of = *random.pick(&USES);
    }
    let name = Bytes::from(*random.pick(&["a", "b", "c"]));
    let by = i64::try_from(random.below(7)).expect("small") - 2;
    let expiry = Expiry::After(Duration::from_millis(random.magnitude(300, 8_000)));
    let command = match (of, random.below(14)) {
        (_, 0..2) => Command::Read,
        (_, 2) => Command::Delete,
        (Use::Limiter, _) => {
            let once =
                Command::Expire { expiry, only_if: Some(Presence::Absent), comparison: None };
            return vec![Command::Increment { by: 1 }, once];
        }
        (Use::Counter | Use::Any, _) => Command::Increment { by },
        (_, 3) => Command::expire(*random.pick(&[expiry, Expiry::Never])),
        (Use::Set, 4..9) => Command::AddMembers { members: vec![name] },
        (Use::Set, _) => Command::Remove { kind: Kind::Set, members: vec![name] },
        (Use::Hash, 4..6) => Command::SetFields {
            fields: vec![(name, Bytes::from(*random.pick(&["10", "x"])))],
            only_if: None,
        },
        (Use::Hash, 6..11) => Command::IncrementField { field: name, by },
        (Use::Hash, _) => Command::Remove { kind: Kind::Hash, members: vec![name] },
        (Use::Session, 4..8) => Command::expire(expiry),
        (Use::Session, choice) => {
            let (expiry, only_if) =
                ((choice > 8).then_some(expiry), (choice > 11).then_some(Presence::Absent));
            Command::Set { value: by.to_string().into(), expiry, only_if, returns_old: false }
        }
    };
    vec![command]
}

/// Whether a version was collected, or replaced by one below the GC watermark. Newer versions then no
/// longer record its removal, so merging it with them restores its contents.
fn is_forgotten(key: &TypedKey, dot: Dot) -> bool {
    let is_settled = |dot: Dot| key.steps.iter().any(|step| step.settled.contains(dot));
    key.steps.iter().filter(|step| step.base.contains(&dot)).any(|step| match &step.run {
        None => true,
        Some(run) => run.version.as_ref().is_some_and(|(newer, ..)| is_settled(*newer)),
    })
}
