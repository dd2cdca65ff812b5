//! Refuses what a linearizable bucket cannot do, and conditions in all other buckets.

use alloc::format;
use alloc::vec::Vec;

use dynamo_messages::{
    Failure, Invalid, LINEARIZABLE_FROM, Mutation, Precondition, Request, RequestExtras, Update,
};
use dynamo_types::limits::LINEARIZABLE_VALUE_BYTES_MAX;
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, Profile, QuorumScope};
use dynamo_versioning::{BodyDigest, Content, DotSet};

use super::run::{Action, Identity, Order};
use crate::machines::base::invalid;
use crate::machines::requests::Requests;
use crate::machines::requests::extras::check_expiry;
use crate::machines::requests::updates::digest_of;

impl Requests<'_> {
    /// Checks the options and settings of any client's request.
    pub(crate) fn check_linearizable(
        &self,
        request: &Request,
        extras: RequestExtras,
    ) -> Result<(), Failure> {
        let bucket = request.linearizable_bucket();
        if extras.condition.is_some() {
            check_takes_condition(request, bucket.is_some())?;
        }
        let Some(bucket) = bucket else { return Ok(()) };
        if bucket.holds_ledgers() {
            return Err(invalid(
                Invalid::Option,
                format!("{bucket} is reserved; use another bucket"),
            ));
        }
        self.membership.require(LINEARIZABLE_FROM, "a linearizable bucket")?;
        match request {
            Request::Get { options, .. }
            | Request::Renew { options, .. }
            | Request::Mutate(Mutation { options, .. })
            | Request::Update(Update { options, .. }) => {
                let is_local = extras.quorum == Some(QuorumScope::Local);
                let used = [
                    ("`r`", options.r.is_some()),
                    ("`w`", options.w.is_some()),
                    ("`quorum`", is_local),
                ];
                refuse_used(Invalid::Option, bucket, &used)
            }
            Request::DeleteKeys { options, .. } => {
                refuse_used(Invalid::Option, bucket, &[("`w`", options.w.is_some())])
            }
            Request::PutBucket { settings, .. } => {
                let usual =
                    BucketSettings::of_profile(Profile::default(), self.registers.replication());
                let (policy, usual_policy) =
                    (extras.policy.unwrap_or_default(), BucketPolicy::default());
                // A profile changes other settings too, which the operator has not named.
                refuse_used(
                    Invalid::Settings,
                    bucket,
                    &[("`profile`", settings.profile != usual.profile)],
                )?;
                let used = [
                    ("`reconciliation`", settings.reconciliation != usual.reconciliation),
                    ("`r`", settings.r != usual.r),
                    ("`w`", settings.w != usual.w),
                    ("`durability`", settings.durability != usual.durability),
                    ("`quorum`", policy.quorum != usual_policy.quorum),
                    ("`degraded`", policy.degraded != usual_policy.degraded),
                ];
                refuse_used(Invalid::Settings, bucket, &used)
            }
            _ => Ok(()),
        }
    }

    /// Checks the body of a request for one key, and opens its contexts.
    pub(super) fn order_of(&self, request: Request) -> Result<Order, Failure> {
        let (request, RequestExtras { expiry, condition, .. }) = request.into_parts();
        let identity = |request, digest, is_retry| {
            Some(Identity { request, digest: with_condition(digest, condition), is_retry })
        };
        let order = match request {
            Request::Get { name, .. } => Order::new(name, Action::Get),
            Request::Renew { name, expiry, .. } => {
                check_expiry(expiry)?;
                Order::new(name, Action::Renew(expiry))
            }
            Request::Mutate(mutation) => {
                check_size(&mutation.content)?;
                let seen = self.check_mutation(&mutation)?.dots;
                let Mutation { name, content, contexts, request, retry, .. } = mutation;
                Order {
                    identity: identity(request, BodyDigest::of_put(&content, expiry, &seen), retry),
                    seen: (!contexts.is_empty()).then_some(seen),
                    ..Order::new(name, Action::Put { content, expiry })
                }
            }
            Request::Update(update) => {
                update.check()?;
                let identity = if update.is_read() {
                    None
                } else {
                    identity(update.request, digest_of(&update), update.retry)
                };
                let action =
                    Action::Update { commands: update.commands.into(), atomic: update.atomic };
                Order { identity, ..Order::new(update.name, action) }
            }
            _ => {
                return Err(invalid(
                    Invalid::Option,
                    "a home orders only requests for one key".into(),
                ));
            }
        };
        Ok(Order { condition, ..order })
    }
}

fn check_takes_condition(request: &Request, is_linearizable: bool) -> Result<(), Failure> {
    let detail = if !matches!(
        request,
        Request::Mutate(_) | Request::Renew { .. } | Request::Update(_)
    ) {
        "a condition applies only to a put, a delete, a renewal or commands"
    } else if !is_linearizable {
        "a condition cannot hold in a bucket that is always writable; use a linearizable bucket, whose \
         name begins with `:` or `@:`"
    } else {
        return Ok(());
    };
    Err(invalid(Invalid::Option, detail.into()))
}

fn refuse_used(reason: Invalid, bucket: &Bucket, options: &[(&str, bool)]) -> Result<(), Failure> {
    let used: Vec<&str> =
        options.iter().filter(|(_, is_used)| *is_used).map(|(name, _)| *name).collect();
    if used.is_empty() {
        return Ok(());
    }
    let detail = format!(
        "{bucket} is linearizable, so a majority of the replicas decides each request and syncs each \
         write; leave out {}",
        used.join(", ")
    );
    Err(invalid(reason, detail))
}

fn check_size(content: &Content) -> Result<(), Failure> {
    match content {
        Content::Value { bytes, .. } if bytes.len() > LINEARIZABLE_VALUE_BYTES_MAX => {
            let detail = format!(
                "a value of a linearizable bucket has at most {LINEARIZABLE_VALUE_BYTES_MAX} bytes, not {}",
                bytes.len()
            );
            Err(invalid(Invalid::ValueTooLarge, detail))
        }
        Content::Value { .. } | Content::Tombstone => Ok(()),
    }
}

/// Makes the condition a part of a write's body, so that a write with another one is no retry.
fn with_condition(body: BodyDigest, condition: Option<Precondition>) -> BodyDigest {
    let Some(condition) = condition else { return body };
    let version = if let Precondition::Version(dot) = condition { Some(dot) } else { None };
    let bytes = [&body.0.to_be_bytes()[..], &[u8::from(condition.holds(None))]].concat();
    let content = Content::Value { bytes: bytes.into(), content_type: "condition".into() };
    BodyDigest::of(
        &content,
        None,
        &version.into_iter().filter(|dot| dot.counter > 0).collect::<DotSet>(),
    )
}
