//! What each kind of request reads or writes. Admission knows nothing else about requests.

use dynamo_datatypes::{self as datatypes, Command, Outcome};
use dynamo_messages::{Mutation, Options, Reply, Request, Update};
use dynamo_types::ObjectName;
use dynamo_versioning::Content;

use crate::large_keys::LargeKeys;

/// A request's use of one object.
pub(crate) struct Access<'a> {
    pub(crate) kind: Kind,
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

impl<'a> Access<'a> {
    /// `None` for a request that always starts at once.
    pub(crate) fn of(request: &'a mut Request, keys: &LargeKeys) -> Option<Self> {
        match request {
            Request::Extended { request, .. } => Self::of(request, keys),
            Request::Get { name, options } => Some(Self { kind: Kind::Get, name, options }),
            Request::Mutate(Mutation { name, content, options, .. }) => {
                let bytes = match content {
                    Content::Value { bytes, .. } => bytes.len(),
                    Content::Tombstone => 0,
                };
                Some(Self { kind: Kind::Put { bytes }, name, options })
            }
            Request::Update(update) => {
                let kind = if update.is_read() {
                    Kind::Get
                } else {
                    // Even a short command may have to load the whole value, or to rewrite it.
                    Kind::Put { bytes: update.size().max(keys.size_of(&update.name)) }
                };
                let Update { name, options, .. } = update;
                Some(Self { kind, name, options })
            }
            // There a renewal writes the value again, as a new version.
            Request::Renew { name, options, .. } if name.bucket.is_linearizable() => {
                Some(Self { kind: Kind::Put { bytes: keys.size_of(name) }, name, options })
            }
            // These neither send a value nor return one.
            Request::Renew { .. }
            | Request::List { .. }
            | Request::ListFrom { .. }
            | Request::BucketSizes { .. }
            | Request::Changes(_)
            | Request::DeleteKeys { .. }
            | Request::Explain { .. }
            | Request::GetBucket { .. }
            | Request::PutBucket { .. }
            | Request::RemoveBucket { .. }
            | Request::ListBuckets
            | Request::Cluster
            | Request::Ring
            | Request::Overview
            | Request::Measurements { .. }
            | Request::PlanChange { .. }
            | Request::CommitChange { .. }
            | Request::CancelMoves
            | Request::ForceMoves { .. }
            | Request::Transfers
            | Request::Revoke { .. }
            | Request::Revocations => None,
        }
    }

    /// For a request that admission has kept.
    pub(crate) fn of_kept(request: &'a mut Request, keys: &LargeKeys) -> Self {
        Self::of(request, keys).expect("admission keeps only gets and puts")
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
        (_, Reply::Object(object)) => {
            Some(object.siblings.iter().map(|sibling| sibling.value.len()).sum())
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
