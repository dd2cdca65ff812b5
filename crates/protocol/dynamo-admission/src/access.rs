//! What each kind of request reads or writes. Admission knows nothing else about requests.

use dynamo_datatypes::{self as datatypes, Command, Outcome};
use dynamo_messages::Invalid::ValueTooLarge;
use dynamo_messages::index::QueryRequest;
use dynamo_messages::range::RangeRequest;
use dynamo_messages::{Commit, Failure, Mutation, Options, Reply, Request, Snapshot, Update};
use dynamo_protocol::Node;
use dynamo_types::ObjectName;
use dynamo_types::limits::{LIST_LIMIT_MAX, OBJECT_BYTES_MAX};
use dynamo_versioning::Content;

use crate::large_keys::LargeKeys;

/// A listing takes one further permit for this many keys of its page. A page of a thousand keys takes
/// the event loop about 10 ms, and a small get may wait for all pages that are in progress.
const KEYS_PER_PERMIT: u32 = 200;
/// A deletion lists a page, and then loads up to 16 MiB of values at a time. It takes fewer than the six permits of a
/// full page, because it holds them for up to a second and would otherwise starve other listings.
const DELETION_PERMITS: usize = 3;

/// Parsing a byte for the secondary indexes takes about as long as copying and storing this many.
const PARSED_BYTE_WEIGHT: usize = 3;
/// Writing one index row costs about as much as this many bytes of a value.
const INDEX_ROW_WEIGHT: usize = 512;

/// What a request asks of the node.
pub(crate) enum Work<'a> {
    Object(Access<'a>),
    /// A scan of stored keys.
    Listing {
        permits: usize,
    },
    Administration,
    /// The request always starts immediately.
    Exempt,
}

/// A request's use of one object, or of several in a transaction.
pub(crate) struct Access<'a> {
    pub(crate) kind: Kind,
    /// The object, or the first object of a transaction.
    pub(crate) name: &'a ObjectName,
    /// Mutable, because a wait shortens the timeout.
    pub(crate) options: &'a mut Options,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The request only reads, so it is safe to repeat.
    Get,
    /// The request makes a version of this size, as far as the size is known.
    Put { bytes: usize },
}

impl<'a> Work<'a> {
    pub(crate) fn of(request: &'a mut Request, keys: &LargeKeys) -> Self {
        let object = |kind, name, options| Self::Object(Access { kind, name, options });
        match request {
            Request::Extended { request, .. } => Self::of(request, keys),
            Request::Get { name, options } => object(Kind::Get, name, options),
            Request::Mutate(Mutation { name, content, options, .. }) => {
                let bytes = match content {
                    Content::Value { bytes, .. } => bytes.len(),
                    Content::Tombstone => 0,
                };
                object(Kind::Put { bytes }, name, options)
            }
            Request::Update(update) => {
                let kind = if update.is_read() {
                    Kind::Get
                } else {
                    // Even a short command may have to load the whole value, or to rewrite it.
                    Kind::Put { bytes: update.size().max(keys.size_of(&update.name)) }
                };
                let Update { name, options, .. } = update;
                object(kind, name, options)
            }
            // The state machine refuses a transaction without keys.
            Request::Commit(commit) => {
                // Even a check or a delete loads its key's value.
                let loaded = keys.total_of(commit.operations.iter().map(|it| &it.name));
                let kind = Kind::Put { bytes: commit.value_bytes().max(loaded) };
                let Commit { operations, options, .. } = commit;
                operations.first().map_or(Self::Exempt, |it| object(kind, &it.name, options))
            }
            Request::Snapshot(Snapshot { names, options, .. }) => {
                names.first().map_or(Self::Exempt, |name| object(Kind::Get, name, options))
            }
            // There a renewal writes the value again, as a new version.
            Request::Renew { name, options, .. } if name.bucket.is_linearizable() => {
                object(Kind::Put { bytes: keys.size_of(name) }, name, options)
            }
            // Other renewals neither send a value nor return one.
            Request::Renew { .. }
            // The state machine bounds the change feeds, and a long poll must not hold a permit.
            | Request::Changes(_)
            // A wait would make the client's reading of the time less exact.
            | Request::Time
            // It accompanies the lookup of a bucket's settings.
            | Request::ListIndexes { bucket: Some(_) }
            // This is a single lookup, and native clients use it as their liveness probe.
            | Request::GetBucket { .. } => Self::Exempt,
            Request::List { limit, .. }
            | Request::ListFrom { limit, .. }
            | Request::ListObjects { limit, .. }
            | Request::Query(QueryRequest { limit, .. })
            | Request::ListRange(RangeRequest { limit, .. }) => {
                let keys = (*limit).min(LIST_LIMIT_MAX);
                Self::Listing { permits: 1 + (keys / KEYS_PER_PERMIT) as usize }
            }
            Request::DeleteKeys { .. } => Self::Listing { permits: DELETION_PERMITS },
            Request::BucketSizes { .. } => Self::Listing { permits: 1 },
            Request::Explain { .. }
            | Request::PutBucket { .. }
            | Request::RemoveBucket { .. }
            | Request::PutIndex(_)
            | Request::DropIndex { .. }
            | Request::ListIndexes { bucket: None }
            | Request::ListBuckets
            | Request::Cluster
            | Request::Ring
            | Request::Overview
            | Request::Measurements { .. }
            | Request::Activity
            | Request::PlanChange { .. }
            | Request::CommitChange { .. }
            | Request::CancelMoves
            | Request::ForceMoves { .. }
            | Request::Transfers
            | Request::Revoke { .. }
            | Request::Revocations => Self::Administration,
        }
    }
}

impl<'a> Access<'a> {
    /// For a request that is known to be a get or a put.
    pub(crate) fn of_kept(request: &'a mut Request, keys: &LargeKeys) -> Self {
        let Work::Object(access) = Work::of(request, keys) else {
            unreachable!("the request was classified as a get or a put");
        };
        access
    }
}

/// What secondary indexes add to the weight of a write, in bytes. A value of 3 KB can have 2,048 rows.
pub(crate) fn indexing_weight(request: &Request, node: &Node) -> usize {
    let weight = |name: &ObjectName, content: &Content| {
        let Content::Value { bytes, .. } = content else { return 0 };
        let (parsed_bytes, rows) = node.indexing_work(&name.bucket, bytes);
        parsed_bytes * PARSED_BYTE_WEIGHT + rows * INDEX_ROW_WEIGHT
    };
    match request.plain() {
        Request::Mutate(Mutation { name, content, .. }) => weight(name, content),
        Request::Commit(Commit { operations, .. }) => {
            operations.iter().filter_map(|it| Some(weight(&it.name, it.content.as_ref()?))).sum()
        }
        _ => 0,
    }
}

/// The bytes that a request copies, if its object has this size. An update of single members usually copies only
/// itself: it works on the cached value, and sends a patch. The bound on the bytes in progress covers the other cases.
pub(crate) fn copied_bytes(request: &Request, object_bytes: usize) -> usize {
    let Request::Update(update) = request.plain() else { return object_bytes };
    let is_short = |command: &Command| {
        names_members(command) || matches!(command, Command::Expire { .. } | Command::Length { .. })
    };
    let is_for_members =
        update.commands.iter().any(names_members) && update.commands.iter().all(is_short);
    if is_for_members && !update.name.bucket.is_linearizable() {
        update.size()
    } else {
        object_bytes
    }
}

/// Leaves out `GetFields`, because the value of one field may be as large as its hash.
fn names_members(command: &Command) -> bool {
    matches!(
        command,
        Command::AddMembers { .. }
            | Command::Remove { .. }
            | Command::Contains { .. }
            | Command::SetFields { .. }
            | Command::IncrementField { .. }
            | Command::IncrementFieldFloat { .. }
            | Command::SetScores { .. }
            | Command::GetScores { .. }
            | Command::IncrementScore { .. }
            | Command::Rank { .. }
    )
}

/// The size of the object that a read has found, if its reply shows that.
pub(crate) fn object_bytes(request: &Request, reply: &Reply) -> Option<usize> {
    match (request.plain(), reply.plain()) {
        (_, Reply::Object(_) | Reply::Snapshot(_)) => Some(reply.value_bytes()),
        // Its leader has loaded all values to find that out.
        (Request::Snapshot(_), Reply::Failed(Failure::Invalid { reason: ValueTooLarge, .. })) => {
            Some(OBJECT_BYTES_MAX)
        }
        (Request::Update(update), Reply::Updated(updated)) => {
            update.commands.iter().zip(&updated.outcomes).filter_map(bytes_shown).max()
        }
        _ => None,
    }
}

/// Every request for a string handles all of it, so a short result does not make it small. A collection counts as
/// large only while its results are: commands on single members work on the cached value, and send patches.
fn bytes_shown(result: (&Command, &Outcome)) -> Option<usize> {
    match result {
        (Command::Length { kind: datatypes::Kind::String }, Outcome::Integer(length)) => {
            usize::try_from(*length).ok()
        }
        (_, Outcome::Summary(Some(summary))) if summary.kind == datatypes::Kind::String => None,
        (Command::GetRange { .. } | Command::Digest, _)
        | (_, Outcome::Failed(_) | Outcome::Skipped) => None,
        (_, outcome) => Some(outcome.size()),
    }
}
