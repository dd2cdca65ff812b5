//! A bucket in use whose settings all change, also while nodes are away.
//!
//! Its client puts two values to each key, without contexts, so that the second shows whether the last
//! write wins. The checker's `settings_are_current` judges the answers.

use core::time::Duration;
use std::collections::BTreeMap;

use dynamo_checker::history::HostIndex;
use dynamo_checker::invariants::settings_are_current::{
    AcknowledgedPut, LIFETIME_ERROR_MAX, Settings,
};
use dynamo_checker::random::Stream;
use dynamo_messages::peer::FORWARDED_SETTINGS_FROM;
use dynamo_messages::{Failure, Mutation, PeerMessage, Reply, Request, RequestExtras};
use dynamo_protocol::Node;
use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, Degraded, Durability, ObjectName, Profile, QuorumScope,
    Reconciliation, Replication, RequestId, Sla,
};
use dynamo_versioning::{Dot, Record};

use super::attempts::Sender;
use super::resizes::least_of;
use super::{Answer, Cluster, Happening};
use crate::markers::Marker;
use crate::options::{any_host, narrow};
use crate::requests::{object, text};
use crate::theme::Theme;

/// Tells the request ids of these puts from all others. The rest of an id is the put's number.
const REQUEST_PREFIX: u128 = 0x5e << 120;
/// How many puts in a thousand are sent together with a change of the settings.
const CHANGES_PER_MILLE: u32 = 120;

/// The bucket, and what the run has seen of it. The length of a run bounds all of this.
#[derive(Debug)]
pub(super) struct Changing {
    bucket: Bucket,
    random: Stream,
    /// The sizes that replica sets may have. The settings have the least w that they may mean for those.
    sizes: Vec<Replication>,
    settings: Vec<Settings>,
    puts: Vec<Put>,
}

#[derive(Debug, Default)]
struct Put {
    /// The nodes that got the put or a copy, each with its process and the version that it knew then.
    holders: BTreeMap<HostIndex, (u64, u64)>,
    /// The lifetime of each version.
    versions: BTreeMap<Dot, Option<Duration>>,
    is_replaced: bool,
    has_replaced: bool,
    /// Whether a client or a node has sent it again.
    is_repeated: bool,
}

impl Changing {
    pub(super) fn new(seed: u64, sizes: Vec<Replication>) -> Self {
        let bucket = Bucket::new("changing").expect("a good name");
        let (settings, puts) = Default::default();
        Self { bucket, random: Stream::new(seed, "changing"), sizes, settings, puts }
    }

    pub(super) fn owns(&self, name: &ObjectName) -> bool {
        name.bucket == self.bucket
    }

    /// Notes the settings that a node has now. Call it after each event: they may not last.
    pub(super) fn note_settings(&mut self, node: &Node) {
        let row = node.buckets().row(&self.bucket);
        let (version, set_for) = (row.entry.version, node.buckets().replication_of(&row));
        let settings = least_of(row.entry.settings, set_for, &self.sizes);
        let known = Settings { version, settings, policy: row.policy };
        if !self.settings.iter().rev().any(|seen| *seen == known) {
            self.settings.push(known);
        }
    }

    fn number_of(&self, request: RequestId) -> Option<usize> {
        usize::try_from(request.0 ^ REQUEST_PREFIX).ok().filter(|number| *number < self.puts.len())
    }

    /// The numbers of the puts of a key.
    fn puts_of(&self, name: &ObjectName) -> impl Iterator<Item = usize> + use<> {
        let key: Option<usize> = name.key.to_string().parse().ok().filter(|_| self.owns(name));
        let sent = self.puts.len();
        key.into_iter().flat_map(|key| [2 * key, 2 * key + 1]).filter(move |put| *put < sent)
    }
}

impl Cluster {
    /// Sends the next put, sometimes together with a change of the settings at another node.
    pub(super) fn use_changing_bucket(&mut self) {
        if !self.storm {
            return;
        }
        let Some(changing) = &mut self.changing else { return };
        let [entry, operator] =
            [(); 2].map(|()| any_host(&mut changing.random, self.options.nodes));
        let pause = changing.random.duration(Duration::from_millis(20), Duration::from_millis(400));
        if changing.random.chance(CHANGES_PER_MILLE) {
            let change = draw_change(changing, self.options.replication);
            self.markers.hit(Marker::SettingsInUseChanged);
            self.send_request(operator, self.for_genesis(change));
        }
        self.begin_changing_put(entry);
        self.schedule(pause, Happening::ChangingBucketUsed);
    }

    pub(super) fn begin_changing_put(&mut self, entry: HostIndex) {
        let Some(changing) = &mut self.changing else { return };
        changing.puts.push(Put::default());
        let number = changing.puts.len() - 1;
        self.attempt_changing_put(number, entry, false);
    }

    fn attempt_changing_put(&mut self, number: usize, entry: HostIndex, retry: bool) {
        let entry_knew = self.version_to_apply(entry);
        self.note_holder(number, entry);
        let Some(changing) = &mut self.changing else { return };
        changing.puts[number].is_repeated |= retry;
        let name = object(changing.bucket.clone(), (number / 2).to_string());

        let request = RequestId(REQUEST_PREFIX | number as u128);
        let put = Mutation { retry, ..Mutation::new(name, text("value"), request) };
        self.send_as(Sender::ChangingPut { number, entry_knew }, entry, Request::Mutate(put));
    }

    /// The oldest settings under which a put that enters at this node may be acknowledged.
    fn version_to_apply(&self, entry: HostIndex) -> u64 {
        let Some(node) = self.machine(entry) else { return 0 };
        if node.format() < FORWARDED_SETTINGS_FROM {
            return 0;
        }
        let mut version = self.version_known_by(entry);
        if self.options.theme == Some(Theme::Restarts) && node.is_starting() {
            // All other nodes run and can be reached, so this one has to learn what they all know.
            let others = self.peers(entry);
            version =
                version.max(others.map(|host| self.version_known_by(host)).min().unwrap_or(0));
        }
        version
    }

    fn version_known_by(&self, host: HostIndex) -> u64 {
        let node = self.machine(host).zip(self.changing.as_ref());
        node.map_or(0, |(node, changing)| node.buckets().get(&changing.bucket).version)
    }

    fn note_holder(&mut self, number: usize, host: HostIndex) {
        let knew = (self.hosts[host].process, self.version_known_by(host));
        if let Some(changing) = &mut self.changing {
            changing.puts[number].holders.entry(host).or_insert(knew);
        }
    }

    /// Observes a message between two nodes.
    pub(super) fn observe_changing(&mut self, from: HostIndex, to: HostIndex, sent: &PeerMessage) {
        let Some(changing) = &mut self.changing else { return };
        let name = match sent {
            PeerMessage::Write(write) => &write.name,
            PeerMessage::Read(read) => {
                if let Some(number) = read.known.and_then(|request| changing.number_of(request)) {
                    changing.puts[number].is_repeated = true;
                }
                return;
            }
            other if let Some((_, name)) = other.forwarded() => name,
            _ => return,
        };
        for number in changing.puts_of(name) {
            self.note_holder(number, from);
            self.note_holder(number, to);
        }
        if let PeerMessage::Write(write) = sent {
            write.pieces.iter().for_each(|piece| self.observe_changing_record(name, piece));
        }
    }

    /// Observes a record in a message or on a disk.
    pub(super) fn observe_changing_record(&mut self, name: &ObjectName, record: &Record) {
        let now = self.right_time();
        let Some(changing) = &mut self.changing else { return };
        let mut replaces = false;
        for number in changing.puts_of(name) {
            let put = &mut changing.puts[number];
            let is_replaced = |dot: &Dot| record.covers(*dot) && record.sibling(*dot).is_none();
            let was_replaced = put.versions.keys().any(is_replaced);
            put.is_replaced |= was_replaced;
            replaces |= was_replaced;
        }
        for version in record.siblings() {
            let Some(number) = changing.number_of(version.request) else { continue };
            let put = &mut changing.puts[number];
            // Only the first record with a version says what that version itself has replaced.
            put.has_replaced |= replaces && put.versions.is_empty();
            let lifetime = version.expires_at.map(|at| Duration::from_micros(at.0 - now.0));
            put.versions.entry(version.dot).or_insert(lifetime);
        }
    }

    /// Hands an acknowledged put to the checker. After an unknown outcome, the client retries once.
    pub(super) fn changing_put_answered(
        &mut self,
        attempt: u64,
        number: usize,
        entry_knew: u64,
        answer: &Answer,
    ) {
        let Some(changing) = &mut self.changing else { return };
        let (Answer::Reply(reply), put) = (answer, &changing.puts[number]) else { return };
        match reply.clone().into_parts() {
            (Reply::Stored { receipt, .. }, extras) => {
                // A node that has restarted since may have forgotten what it knew.
                let knew = |(host, (process, version)): (&HostIndex, &(u64, u64))| {
                    if self.hosts[*host].process == *process { *version } else { 0 }
                };
                let holders = put.holders.iter().filter(|_| !put.is_repeated);
                let lifetimes = put.versions.values().filter(|_| !put.is_replaced);
                self.evidence.puts_under_changing_settings.push(AcknowledgedPut {
                    name: format!("attempt {attempt}"),
                    settings: changing.settings.clone(),
                    entry_knew,
                    holders_knew: holders.map(knew).collect(),
                    receipt,
                    quorum: extras.quorum,
                    lifetimes: lifetimes.copied().collect(),
                    has_replaced_unseen: put.has_replaced && !put.is_repeated,
                });
            }
            (Reply::Failed(Failure::OutcomeUnknown { .. }), _)
                if !put.is_repeated && self.storm =>
            {
                let entry = any_host(&mut changing.random, self.options.nodes);
                self.attempt_changing_put(number, entry, true);
            }
            _ => {}
        }
    }
}

/// Draws every setting anew, or removes them all.
fn draw_change(changing: &mut Changing, n: Replication) -> Request {
    let (bucket, random) = (changing.bucket.clone(), &mut changing.random);
    if random.chance(100) {
        return Request::RemoveBucket { bucket };
    }
    let mut quorum = || narrow(random.between(1, n.get().into()));
    let (r, w) = (quorum(), quorum());
    // No value expires during a run, so the audit still finds a cluster at rest.
    let expiries = [None, Some(LIFETIME_ERROR_MAX * 3), Some(LIFETIME_ERROR_MAX * 30)];
    let settings = BucketSettings {
        profile: *random.pick(&Profile::ALL),
        reconciliation: *random.pick(&[Reconciliation::Siblings, Reconciliation::LastWriteWins]),
        r,
        w,
        durability: *random.pick(&[Durability::Synced, Durability::Buffered]),
        expiry: *random.pick(&expiries),
    };
    // Older formats refuse a policy, so half of the changes keep the one in force.
    let mut extras = RequestExtras::default();
    if random.chance(500) {
        let mut policy = BucketPolicy::default()
            .with_quorum(*random.pick(&[QuorumScope::Any, QuorumScope::Local]))
            .with_degraded(*random.pick(&[Degraded::Refuse, Degraded::Serve]));
        policy.sla = Sla::new(99.9, 300.0).ok().filter(|_| random.chance(300));
        extras.policy = Some(policy);
    }
    Request::PutBucket { bucket, settings }.with(extras)
}
