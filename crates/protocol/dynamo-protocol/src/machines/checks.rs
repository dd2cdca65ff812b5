//! Checks each request before it begins, whatever the kind of its bucket.
//!
//! 1. At the node that a client has asked, [`Checks::check_options`] checks any request against the cluster's format,
//!    and its options against its bucket.
//! 2. [`Checks::check_key_request`] checks the body of a request for one key, and makes a [`KeyRequest`] of it.
//!    A node to which the request is forwarded does that again.
//!
//! Every request for one key that comes from a client or a peer reaches `requests` or `linearizable` in that form.

mod identity;
mod options;
mod transaction;

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_messages::{Failure, Invalid, Mutation, Request, RequestExtras, Update};
use dynamo_replica::Registers;
use dynamo_types::limits::{
    CONTENT_TYPE_BYTES_MAX, CONTEXTS_PER_PUT_MAX, LINEARIZABLE_VALUE_BYTES_MAX,
};
use dynamo_types::{Bucket, BucketKind, Expiry, ObjectName};
use dynamo_versioning::{ClientContext, Content};

use crate::machines::base::{Base, invalid};
use crate::machines::membership::MembershipState;
use crate::machines::placement::PlacementState;

pub(crate) use identity::Identity;
pub(crate) use options::names_quorum;

pub(crate) struct Checks<'a> {
    pub(crate) base: &'a Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) placement: &'a PlacementState,
}

impl Checks<'_> {
    /// Checks a get, put, delete, renewal, update, commit or snapshot, and opens its contexts.
    pub(crate) fn check_key_request(
        &self,
        request: Request,
        extras: RequestExtras,
    ) -> Result<KeyRequest, Failure> {
        let mut checked = match request {
            Request::Get { name, options } => KeyRequest::new(name, Action::Get, options),
            Request::Renew { name, expiry, options } => {
                KeyRequest::new(name, Action::Renew(expiry), options)
            }
            Request::Mutate(Mutation { name, content, contexts, request, retry, options }) => {
                let action = match (content, extras.expiry) {
                    (content @ Content::Value { .. }, expiry) => Action::Put { content, expiry },
                    (Content::Tombstone, None) => Action::Delete,
                    // A renewal with a request id has this form.
                    (Content::Tombstone, Some(expiry)) => Action::Renew(expiry),
                };
                let first = KeyRequest::new(name, action, options);
                KeyRequest { contexts, id: Some(request), is_retry: retry, ..first }
            }
            Request::Update(update) => {
                update.check()?;
                let Update { name, commands, request, retry, atomic, options, .. } = update;
                let first = KeyRequest::new(name, Action::Update { commands, atomic }, options);
                KeyRequest { id: Some(request), is_retry: retry, ..first }
            }
            Request::Commit(commit) => return self.check_commit(commit),
            Request::Snapshot(snapshot) => return transaction::check_snapshot(snapshot),
            Request::Extended { .. }
            | Request::List { .. }
            | Request::ListFrom { .. }
            | Request::ListObjects { .. }
            | Request::ListRange(_)
            | Request::BucketSizes { .. }
            | Request::Changes(_)
            | Request::DeleteKeys { .. }
            | Request::Explain { .. }
            | Request::GetBucket { .. }
            | Request::PutBucket { .. }
            | Request::RemoveBucket { .. }
            | Request::ListBuckets
            | Request::PutIndex(_)
            | Request::DropIndex { .. }
            | Request::ListIndexes { .. }
            | Request::Query(_)
            | Request::Cluster
            | Request::Ring
            | Request::Transfers
            | Request::Overview
            | Request::Measurements { .. }
            | Request::Activity
            | Request::Time
            | Request::PlanChange { .. }
            | Request::CommitChange { .. }
            | Request::CancelMoves
            | Request::ForceMoves { .. }
            | Request::Revoke { .. }
            | Request::Revocations => {
                let detail = "only a request for one key can be forwarded";
                return Err(invalid(Invalid::Option, detail.into()));
            }
        };
        self.check_action(&checked.name.bucket, &checked.action)?;
        checked.seen = self.open_contexts(&checked.name, &checked.contexts)?;
        (checked.scope, checked.condition) = (extras.quorum, extras.condition);
        checked.attempt = extras.attempt.filter(|_| !checked.name.bucket.is_linearizable());
        checked.time_limit = extras.time_limit.filter(|_| !checked.name.bucket.is_linearizable());
        Ok(checked)
    }

    /// Refuses an action that its bucket does not take, or that exceeds a limit.
    fn check_action(&self, bucket: &Bucket, action: &Action) -> Result<(), Failure> {
        let value_bytes_max = self.base.config.limits.value_bytes_max;
        let value_limit = match bucket.kind() {
            BucketKind::Linearizable if value_bytes_max >= LINEARIZABLE_VALUE_BYTES_MAX => {
                Some(("a value of a linearizable bucket", LINEARIZABLE_VALUE_BYTES_MAX))
            }
            BucketKind::Plain | BucketKind::Linearizable => Some(("a value", value_bytes_max)),
            BucketKind::Typed | BucketKind::LinearizableTyped => None,
            BucketKind::Ledgers => return Err(reserved(bucket)),
        };
        match (action, value_limit) {
            // `Update::check` has looked at the commands, and at their bucket.
            (Action::Update { .. }, _) | (Action::Get | Action::Delete, Some(_)) => Ok(()),
            (Action::Transaction(_), _) => unreachable!("its operations are checked one by one"),
            (Action::Renew(expiry), Some(_)) => check_expiry(*expiry),
            (Action::Put { content, expiry }, Some(limit)) => {
                expiry.map_or(Ok(()), check_expiry)?;
                check_content(content, limit)
            }
            (Action::Get | Action::Put { .. } | Action::Delete | Action::Renew(_), None) => {
                let detail = format!(
                    "{bucket} is a typed bucket, which takes only commands; send those, or use a \
                     bucket without `@`"
                );
                Err(invalid(Invalid::Option, detail))
            }
        }
    }

    /// Joins what the contexts have seen. Only this cluster can have sealed them, and only for this key.
    fn open_contexts(
        &self,
        name: &ObjectName,
        sealed: &[String],
    ) -> Result<ClientContext, Failure> {
        if sealed.len() > CONTEXTS_PER_PUT_MAX {
            let count = sealed.len();
            let detail =
                format!("a put carries at most {CONTEXTS_PER_PUT_MAX} contexts, not {count}");
            return Err(invalid(Invalid::Context, detail));
        }
        let (key, cluster) = (&self.base.context_key, self.base.config.cluster);
        let opened = sealed.iter().map(|text| ClientContext::open(text, key, cluster, name));
        let joined = opened.collect::<Result<Vec<_>, _>>().map(ClientContext::join);
        joined.map_err(|error| invalid(Invalid::Context, error.to_string()))
    }
}

fn check_content(content: &Content, (subject, bytes_max): (&str, usize)) -> Result<(), Failure> {
    let Content::Value { bytes, content_type } = content else { return Ok(()) };
    let sizes = [
        (Invalid::ValueTooLarge, subject, bytes.len(), bytes_max),
        (Invalid::Option, "a content type", content_type.len(), CONTENT_TYPE_BYTES_MAX),
    ];
    match sizes.into_iter().find(|(.., size, max)| size > max) {
        Some((reason, subject, size, max)) => {
            Err(invalid(reason, format!("{subject} has at most {max} bytes, not {size}")))
        }
        None => Ok(()),
    }
}

fn check_expiry(expiry: Expiry) -> Result<(), Failure> {
    if matches!(expiry, Expiry::After(duration) if duration.as_millis() == 0) {
        let detail = "an expiry must be at least a millisecond".into();
        return Err(invalid(Invalid::Option, detail));
    }
    Ok(())
}

fn reserved(bucket: &Bucket) -> Failure {
    invalid(Invalid::Option, format!("{bucket} is reserved; use another bucket"))
}
