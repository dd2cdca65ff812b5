//! A write at its coordinator, until its version is minted.
//!
//! The steps that differ between the kinds of write match on [`Write`] without a wildcard, so the
//! compiler lists the decisions that a new kind needs.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_messages::{Attempt, Options};
use dynamo_types::{Expiry, Instant, ObjectName, Position, QuorumScope, RequestId};
use dynamo_versioning::{BodyDigest, ClientContext, Content, Dot};

use super::rivals::{Rivals, Sending};
use super::terms::Terms;
use super::updates::Commands;
use crate::machines::base::replies::Origin;

#[derive(Debug)]
pub(super) enum Write {
    /// Stores a value. Its own expiry takes the place of the bucket's.
    Put { content: Content, expiry: Option<Expiry> },
    /// A delete without any context reads first, and covers what it reads. A delete with the context of
    /// an empty reply covers nothing, because its client saw nothing (Promise 2).
    Delete { reads_first: bool },
    /// Lets a value live longer. The renewal's get chooses the `version`.
    Renew { expiry: Expiry, version: Option<Dot> },
    /// Runs commands on a typed value. The slot computes the content and the context.
    Update(Box<Commands>),
}

impl Write {
    /// Whether the write begins with a get of its key.
    pub(super) fn reads_first(&self) -> bool {
        match self {
            Self::Put { .. } => false,
            Self::Delete { reads_first } => *reads_first,
            Self::Renew { .. } | Self::Update(_) => true,
        }
    }

    /// Whether the new version is computed from the key's value, so that its get fetches the value.
    pub(super) fn builds_on_value(&self) -> bool {
        match self {
            Self::Update(_) => true,
            Self::Put { .. } | Self::Delete { .. } | Self::Renew { .. } => false,
        }
    }

    /// Whether a second run of the write would do harm. Its get then asks for earlier attempts.
    pub(super) fn must_run_once(&self) -> bool {
        match self {
            Self::Put { .. } | Self::Delete { .. } | Self::Update(_) => true,
            Self::Renew { .. } => false,
        }
    }

    /// Whether the write may run beside an attempt in doubt. The versions of a put or a delete become
    /// twins. Those of an update that only overwrites carry the time of the request.
    pub(super) fn tolerates_rival(&self) -> bool {
        match self {
            Self::Update(commands) => commands.only_overwrite(),
            Self::Put { .. } | Self::Delete { .. } | Self::Renew { .. } => true,
        }
    }

    pub(super) fn commands(&self) -> Option<&Commands> {
        match self {
            Self::Update(commands) => Some(commands),
            Self::Put { .. } | Self::Delete { .. } | Self::Renew { .. } => None,
        }
    }

    pub(super) fn commands_mut(&mut self) -> Option<&mut Commands> {
        match self {
            Self::Update(commands) => Some(commands),
            Self::Put { .. } | Self::Delete { .. } | Self::Renew { .. } => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct WriteIntent {
    pub(super) origin: Origin,
    pub(super) name: ObjectName,
    pub(super) position: Position,
    pub(super) write: Write,
    pub(super) request: RequestId,
    /// Digest of what the client sent. It is equal in all attempts.
    pub(super) digest: BodyDigest,
    pub(super) earlier: EarlierAttempts,
    pub(super) rivals: Rivals,
    pub(super) sending: Sending,
    /// What the write replaces.
    pub(super) context: ClientContext,
    /// Whether the write's get has ended with fewer than r answers.
    pub(super) has_read_degraded: bool,
    pub(super) options: Options,
    /// Takes the place of the bucket's `quorum`.
    pub(super) scope: Option<QuorumScope>,
    pub(super) deadline: Instant,
    /// The w of the set that answers gets. During a change of N, the other set has its own.
    pub(super) needed: u8,
    /// Set when the version is made, or found.
    pub(super) terms: Terms,
    /// These three fields are those of the request, in case another node must coordinate it.
    pub(super) contexts: Vec<String>,
    pub(super) is_retry: bool,
    pub(super) attempt: Option<Attempt>,
}

impl WriteIntent {
    /// Whether nothing in the request suggests that another attempt exists.
    pub(super) fn is_first_attempt(&self) -> bool {
        !self.is_retry && !self.sending.is_overdue && self.rivals == Rivals::None
    }

    /// The request of a write that has not run.
    pub(super) fn into_request(self) -> KeyRequest {
        let Self { name, options, scope, contexts, is_retry, attempt, .. } = self;
        let action = match self.write {
            Write::Put { content, expiry } => Action::Put { content, expiry },
            Write::Delete { .. } => Action::Delete,
            Write::Renew { expiry, .. } => Action::Renew(expiry),
            Write::Update(commands) => commands.to_action(),
        };
        // Without the client's contexts, `context` holds only what the write's own get has read.
        let seen = if contexts.is_empty() { ClientContext::default() } else { self.context };
        let (id, first) = (Some(self.request), KeyRequest::new(name, action, options));
        let time_limit = self.sending.time_limit;
        KeyRequest { scope, contexts, seen, id, is_retry, attempt, time_limit, ..first }
    }
}

/// How far a coordinator has searched for earlier attempts of a write, without finding one.
#[derive(Debug, Default)]
pub(super) struct EarlierAttempts {
    /// Whether a node is not healthy, or was asked and has not ruled an attempt out.
    pub(super) lacks_answers: bool,
    /// Whether the last questions left a node of the cluster out.
    pub(super) has_unasked: bool,
    /// Whether questions go to all nodes, not only to the replicas and their first fallbacks.
    pub(super) asks_all: bool,
}

impl EarlierAttempts {
    pub(super) fn may_exist(&self) -> bool {
        self.lacks_answers || self.has_unasked
    }

    /// Whether a question to all nodes would settle if there was an attempt.
    pub(super) fn needs_wider_search(&self) -> bool {
        self.has_unasked && !self.lacks_answers && !self.asks_all
    }
}
