//! Histories in lockstep: no time passes unless a test waits, so it can hold single messages, loads
//! and stores. Begin with [`cart`].

mod bucket_removals;
mod buckets;
mod buffered;
mod cart;
mod catching_up;
mod clock_histories;
mod collection;
mod divergence;
mod empty_disks;
mod expiry;
mod explains;
pub(crate) mod feeds;
mod gets;
mod group_listings;
mod heads;
mod hints;
mod indexes;
mod journal_histories;
mod known_requests;
mod lanes;
mod large;
mod last_write_wins;
mod leaving;
pub(crate) mod linearizable;
mod listed_values;
mod listings;
mod lone_replicas;
mod long_life;
mod membership;
mod object_expiry;
mod old_disks;
pub(crate) mod old_settings;
mod outcomes;
mod puts;
mod ranges;
mod record_cache;
mod refills;
mod renewals;
mod reports;
mod resizing;
mod restarts;
mod retry_histories;
mod revocations;
mod sampling;
mod scale;
mod scrub;
mod settled_point;
mod short_gets;
mod sites;
mod slow_disks;
mod steering;
mod stores;
mod transfer_restarts;
mod twins;
pub(crate) mod updates;
mod version_skew;
mod zones;

use core::time::Duration;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::{
    Envelope, Failure, HintFor, Invalid, Mutation, Options, PeerMessage, RepairMessage,
    ReplicaWrite, Reply, Request, encode_peer,
};
use dynamo_protocol::{Column, rows};
use dynamo_simulator::script::{self, Script, name};
use dynamo_types::{
    ActorId, Bucket, BucketSettings, Durability, NodeId, ObjectName, Profile, Replication,
    RequestId,
};
use dynamo_versioning::{
    BodyDigest, ClientContext, Content, ContextKey, Dot, DotSet, Hlc, Record, Sibling,
};

use crate::steps::committed;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The node whose id is this number. Numbers begin at 1.
fn node(number: u8) -> HostIndex {
    HostIndex(number - 1)
}

fn id(number: u8) -> NodeId {
    NodeId(number.into())
}

/// A cluster with N = 3 and few zones, by which copies count.
fn in_zones(nodes: u8, zones: u8) -> Script {
    Script::lockstep_with(nodes, 3, |options| options.zones = Some(zones))
}

/// Three members, and further nodes that have only asked to join.
fn with_spares(spares: u8) -> Script {
    let mut script = Script::lockstep_with(3 + spares, 3, |options| options.founders = 3);
    script.wait(3 * SECOND);
    assert_eq!(script.node(node(1)).members().iter().count(), usize::from(3 + spares));
    script
}

/// The bucket of all keys.
fn bucket() -> Bucket {
    name("any").bucket
}

/// The settings of a profile with N = 3.
fn settings_of(profile: Profile) -> BucketSettings {
    BucketSettings::of_profile(profile, Replication::new(3).unwrap())
}

/// The request that gives the bucket of all keys a profile.
fn set(profile: Profile) -> Request {
    Request::PutBucket { bucket: bucket(), settings: settings_of(profile) }
}

fn leave(script: &mut Script, leaver: HostIndex) {
    committed(&script.change(leaver, &[script::leave(leaver)]));
}

/// Puts a value with this w, and waits for the answer if it does not come at once.
fn put_with_w(script: &mut Script, at: HostIndex, key: &str, value: &str, w: u8) -> Reply {
    let options = Options { w: Some(w), ..Options::default() };
    let put = Mutation { options, ..script.mutation(key, Some(value), &[]) };
    let asked = script.ask(at, Request::Mutate(put));
    script.wait_for(3 * SECOND, SECOND, |script| script.answer(asked).is_some());
    script.answer(asked).expect("every request is answered").clone()
}

/// A client's context of the key "k", as a node would have sealed it.
fn sealed(script: &mut Script, context: &ClientContext) -> String {
    let config = script.config();
    context.seal(&ContextKey::derive(&config.cluster_secret), config.cluster, &name("k")).unwrap()
}

/// A record with one version that replaces nothing, and that no node of the cluster has minted.
fn foreign_version(counter: u64, content: Content) -> Record {
    let (dot, hlc) = (Dot::new(ActorId(9), 2 * counter), Hlc(counter));
    let request = RequestId((1_000_000 + counter).into());
    let sibling = Sibling { dot, hlc, content, expires_at: None, request, digest: BodyDigest(1) };
    Record::from_parts(DotSet::from_iter([dot]), hlc, vec![sibling]).unwrap()
}

/// A write to a replica, or of a hint, for which no coordinator waits.
pub(crate) fn replica_write(
    name: ObjectName,
    record: &Record,
    hint: Option<HintFor>,
) -> PeerMessage {
    PeerMessage::Write(ReplicaWrite {
        operation: None,
        name,
        register: None,
        hint,
        pieces: record.pieces().collect(),
        durability: Durability::Synced,
        remaining_ms: 1_000,
    })
}

fn is_stored(reply: &Reply) -> bool {
    matches!(reply, Reply::Stored { .. })
}

fn is_unknown(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed(Failure::OutcomeUnknown { .. }))
}

fn is_invalid(reply: &Reply, expected: Invalid) -> bool {
    matches!(reply, Reply::Failed(Failure::Invalid { reason, .. }) if *reason == expected)
}

/// The keys of a column's rows on a node's disk, readable or not.
fn row_keys(script: &Script, at: HostIndex, column: Column) -> Vec<Bytes> {
    script.disk(at).rows(column).map(|(key, _)| key.clone()).collect()
}

/// Whether a node's disk has settings of a bucket.
fn has_settings(script: &Script, at: HostIndex, bucket: &Bucket) -> bool {
    script.disk(at).has(Column::Meta, &rows::bucket_key(bucket))
}

fn messages(script: &mut Script) -> impl DoubleEndedIterator<Item = &PeerMessage> {
    script.seen().sent.iter().map(|(.., message)| message)
}

/// How many messages of anti-entropy were sent, except those with only the roots of hash trees.
fn comparisons(script: &mut Script) -> usize {
    use RepairMessage::{Answer, Question, State};
    let is_of_session = |message: &&PeerMessage| {
        matches!(message, PeerMessage::Repair(Question { .. } | Answer { .. } | State { .. }))
    };
    messages(script).filter(is_of_session).count()
}

/// The bytes of the longest message that was sent.
fn longest_message(script: &mut Script) -> usize {
    messages(script).map(length).max().expect("a message was sent")
}

/// The bytes of a message on the wire.
fn length(message: &PeerMessage) -> usize {
    encode_peer(&Envelope { hlc: Hlc::ZERO, message: message.clone() }).len()
}
