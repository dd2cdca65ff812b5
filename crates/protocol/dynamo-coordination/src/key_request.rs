//! A checked request for one key, and its form on the wire.
//!
//! Each step that differs between the kinds of request matches on [`Action`] without a wildcard, so the
//! compiler lists the decisions that a new kind needs.

mod transaction;

use alloc::string::String;
use alloc::vec::Vec;
use core::slice;

use bytes::Bytes;
use dynamo_datatypes::Command;
use dynamo_messages::{
    ATTEMPTS_FROM, Attempt, EntryAnswer, Forwarded, Mutation, OperationId, Options, PeerMessage,
    Precondition, Request, RequestExtras, TIME_LIMITS_FROM, Update,
};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Expiry, Format, Key, ObjectName, Position, QuorumScope, RequestId, WallTime};
use dynamo_versioning::{ClientContext, Content, Hlc};

pub use transaction::Transaction;

/// A get, put, delete, renewal or update in any kind of bucket, or a transaction under the name of its first key.
#[derive(Debug, Clone)]
pub struct KeyRequest {
    /// The object, or the first object of a transaction.
    pub name: ObjectName,
    /// The object's position on the ring.
    pub position: Position,
    /// What the request does with the object.
    pub action: Action,
    /// The client's quorums and timeout.
    pub options: Options,
    /// Takes the place of the bucket's `quorum`.
    pub scope: Option<QuorumScope>,
    /// What the key must hold. Only a linearizable bucket takes a condition.
    pub condition: Option<Precondition>,
    /// The contexts of a put or a delete, sealed as the client has sent them.
    pub contexts: Vec<String>,
    /// What those contexts cover.
    pub seen: ClientContext,
    /// Equal in all attempts. Clients send none with a get, and need none with a renewal.
    pub id: Option<RequestId>,
    /// Whether any node may have got an earlier attempt.
    pub is_retry: bool,
    /// What a node or a native client says about its own attempts.
    pub attempt: Option<Attempt>,
    /// When another node has forwarded it, by that node's hybrid clock. Known from format 5.
    pub forwarded_at: Option<Hlc>,
    /// The same moment by the cluster's time, if the hybrid clock was ahead of that time. Known from format 7.
    pub forwarded_time: Option<WallTime>,
    /// The latest timestamp that the client allows this attempt, if the last write wins.
    pub time_limit: Option<WallTime>,
    /// What the forwarding node would answer to the get of an update.
    pub entry_answer: Option<EntryAnswer>,
}

/// The kinds of request, each with its own arguments.
#[derive(Debug, Clone)]
pub enum Action {
    /// Reads the key.
    Get,
    /// Stores a value. Its own expiry takes the place of the bucket's.
    Put {
        /// The value, never a tombstone.
        content: Content,
        /// `None` if the bucket's expiry applies.
        expiry: Option<Expiry>,
    },
    /// Stores a tombstone.
    Delete,
    /// Lets the key's only value live longer.
    Renew(Expiry),
    /// Runs commands on a typed value. They may all be reads.
    Update {
        /// They run in this order.
        commands: Vec<Command>,
        /// Whether a failed command undoes all others.
        atomic: bool,
    },
    /// Reads or changes several keys of one group in a single step.
    Transaction(Transaction),
}

impl KeyRequest {
    /// A first attempt without id, contexts or extras.
    #[inline]
    pub fn new(name: ObjectName, action: Action, options: Options) -> Self {
        Self {
            position: Position::of_object(&name),
            name,
            action,
            options,
            scope: None,
            condition: None,
            contexts: Vec::new(),
            seen: ClientContext::default(),
            id: None,
            is_retry: false,
            attempt: None,
            forwarded_at: None,
            forwarded_time: None,
            time_limit: None,
            entry_answer: None,
        }
    }

    /// The request for each of the keys: the operations of a transaction, or else the request itself.
    #[inline]
    pub fn operations(&self) -> &[Self] {
        let Action::Transaction(transaction) = &self.action else { return slice::from_ref(self) };
        &transaction.operations
    }

    /// The key and the value of a put, or those of a commit.
    #[inline]
    pub fn values(&self) -> impl Iterator<Item = (&Key, &Bytes)> {
        self.operations().iter().filter_map(|operation| match &operation.action {
            Action::Put { content: Content::Value { bytes, .. }, .. } => {
                Some((&operation.name.key, bytes))
            }
            _ => None,
        })
    }

    /// Whether the request may change a key.
    #[inline]
    pub fn is_write(&self) -> bool {
        match &self.action {
            Action::Get => false,
            Action::Put { .. } | Action::Delete | Action::Renew(_) => true,
            Action::Update { commands, .. } => !commands.iter().all(Command::is_read),
            Action::Transaction(it) => it.operations.iter().any(Self::is_write),
        }
    }

    /// The length of a put's value, or of an update's commands.
    #[inline]
    pub fn payload_bytes(&self) -> usize {
        let Action::Update { commands, .. } = &self.action else { return self.value_bytes() };
        commands.iter().map(Command::size).sum()
    }

    /// The length of a put's value, or of a commit's values. The size of an update's result is not known yet.
    #[inline]
    pub fn value_bytes(&self) -> usize {
        match &self.action {
            Action::Put { content: Content::Value { bytes, .. }, .. } => bytes.len(),
            Action::Put { .. } | Action::Get | Action::Delete => 0,
            Action::Renew(_) | Action::Update { .. } => 0,
            Action::Transaction(it) => it.operations.iter().map(Self::value_bytes).sum(),
        }
    }

    /// The message that hands the request to another node: the reverse of
    /// `Checks::check_key_request` in `dynamo-protocol`.
    #[inline]
    pub fn to_message(
        &self,
        operation: OperationId,
        remaining_ms: u32,
        settings: Option<Bytes>,
        format: Format,
    ) -> PeerMessage {
        let (name, options, retry) = (self.name.clone(), self.options, self.is_retry);
        let id = || self.id.expect("a put, a delete, an update and a commit have an id");
        let mutation = |name, content| {
            let contexts = self.contexts.clone();
            Request::Mutate(Mutation { name, content, contexts, request: id(), retry, options })
        };
        let mut extras = RequestExtras::default();
        let request = match &self.action {
            Action::Get => Request::Get { name, options },
            Action::Put { content, expiry } => {
                extras.expiry = *expiry;
                mutation(name, content.clone())
            }
            Action::Delete => mutation(name, Content::Tombstone),
            Action::Renew(expiry) if self.id.is_none() => {
                Request::Renew { name, expiry: *expiry, options }
            }
            // `Request::Renew` cannot carry an id or a retry, so this travels as a delete with an expiry.
            Action::Renew(expiry) => {
                extras.expiry = Some(*expiry);
                mutation(name, Content::Tombstone)
            }
            Action::Update { commands, atomic } => {
                let mut update = Update::new(name, commands.clone(), id());
                (update.retry, update.atomic, update.options) = (retry, *atomic, options);
                Request::Update(update)
            }
            Action::Transaction(transaction) => transaction.to_request(id, retry, options),
        };
        if planted(PlantedBug::ForwardDropsExpiry) {
            extras.expiry = None;
        }
        (extras.quorum, extras.condition) = (self.scope, self.condition);
        extras.attempt = self.attempt.filter(|_| format >= ATTEMPTS_FROM);
        if format >= TIME_LIMITS_FROM {
            (extras.time_limit, extras.forwarded_time) = (self.time_limit, self.forwarded_time);
        }
        let mut forwarded = Forwarded::new(operation, remaining_ms, request, extras);
        forwarded.is_in_doubt =
            matches!(self.attempt, Some(Attempt::InDoubt { .. } | Attempt::TakesOver { .. }));
        (forwarded.settings, forwarded.answer) = (settings, self.entry_answer.clone());
        forwarded.into_message()
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use dynamo_types::Bucket;

    use super::*;

    #[test]
    fn a_renewal_travels_as_a_delete_with_an_expiry_and_a_delete_without_one() {
        let name = ObjectName { bucket: Bucket::new("s").unwrap(), key: Key::new("a").unwrap() };
        let (expiry, id) = (Expiry::After(Duration::from_secs(9)), RequestId(7));
        let options = Options { w: Some(3), ..Options::default() };
        for (action, sent) in [(Action::Renew(expiry), Some(expiry)), (Action::Delete, None)] {
            let first = KeyRequest::new(name.clone(), action, options);
            let request = KeyRequest { id: Some(id), is_retry: true, ..first };
            let message = request.to_message(OperationId(1), 100, None, Format::NEWEST);
            let got = Forwarded::of(message).unwrap();
            let delete = Mutation::new(name.clone(), Content::Tombstone, id);
            assert_eq!(got.request, Request::Mutate(Mutation { retry: true, options, ..delete }));
            assert_eq!(got.extras.expiry, sent);
        }
    }
}
