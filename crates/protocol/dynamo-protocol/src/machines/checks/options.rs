//! Refuses a client's request whose options or settings do not suit its bucket, or that needs a later
//! format than the cluster uses.

use alloc::format;
use alloc::vec::Vec;

use dynamo_messages::{
    Attempt, Commit, EXTRAS_FROM, Failure, GROUPS_FROM, Invalid, LINEARIZABLE_FROM, Mutation,
    Options, RENEWALS_FROM, Request, RequestExtras, SCRIPTS_FROM, Snapshot, TYPES_FROM, Update,
};
use dynamo_types::{Bucket, BucketPolicy, BucketSettings, Profile, QuorumScope, Reconciliation};
use dynamo_versioning::Content;

use super::{Checks, reserved};
use crate::machines::base::invalid;

impl Checks<'_> {
    /// Checks any client's request, apart from its body. Returns the extras to go on with.
    pub(crate) fn check_options(
        &self,
        request: &Request,
        extras: RequestExtras,
    ) -> Result<RequestExtras, Failure> {
        let linearizable = request.linearizable_bucket();
        if extras.condition.is_some() {
            check_takes_condition(request, linearizable.is_some())?;
        }
        if let Some(bucket) = linearizable {
            self.check_linearizable(bucket, request, extras)?;
        }
        if request.typed_bucket().is_some() {
            self.check_typed(request)?;
        }
        if request.bucket().is_some_and(Bucket::is_grouped) {
            self.membership.require(GROUPS_FROM, "a grouped bucket")?;
        }
        let extras = self.checked_extras(request, extras)?;
        if matches!(request, Request::Renew { .. }) {
            self.membership.require(RENEWALS_FROM, "a renewal")?;
        }
        Ok(extras)
    }

    fn check_linearizable(
        &self,
        bucket: &Bucket,
        request: &Request,
        extras: RequestExtras,
    ) -> Result<(), Failure> {
        if bucket.holds_ledgers() {
            return Err(reserved(bucket));
        }
        self.membership.require(LINEARIZABLE_FROM, "a linearizable bucket")?;
        if let Some(options) = options_for_key(request) {
            let is_local = extras.quorum == Some(QuorumScope::Local);
            let used = [
                ("`r`", options.r.is_some()),
                ("`w`", options.w.is_some()),
                ("`quorum`", is_local),
            ];
            return refuse_used(Invalid::Option, bucket, &used);
        }
        match request {
            Request::DeleteKeys { options, .. } => {
                refuse_used(Invalid::Option, bucket, &[("`w`", options.w.is_some())])
            }
            Request::PutBucket { settings, .. } => {
                let n = extras.replication.unwrap_or(self.registers.shown_replication());
                let usual = BucketSettings::of_profile(Profile::default(), n);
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

    fn check_typed(&self, request: &Request) -> Result<(), Failure> {
        self.membership.require(TYPES_FROM, "a typed bucket")?;
        match request {
            Request::Update(update) if update.scripts_or_watches() => {
                self.membership.require(SCRIPTS_FROM, "a script or WATCH")
            }
            Request::PutBucket { settings, .. } => check_typed_settings(settings),
            Request::PutIndex(_) | Request::Query(_) => {
                let detail = "a typed bucket has no indexes, because its merged values differ from \
                              what any replica stores; use a bucket without `@`";
                Err(invalid(Invalid::Option, detail.into()))
            }
            _ => Ok(()),
        }
    }

    /// Refuses extras that do not apply to the request, or that the cluster's format lacks. Returns
    /// the extras to go on with.
    fn checked_extras(
        &self,
        request: &Request,
        extras: RequestExtras,
    ) -> Result<RequestExtras, Failure> {
        if extras == RequestExtras::default() {
            return Ok(extras);
        }
        // In a linearizable bucket, a delete with an expiry stands for a renewal.
        let is_put = matches!(request, Request::Mutate(put)
            if put.content != Content::Tombstone || put.name.bucket.is_linearizable());
        let is_repeated = matches!(extras.attempt, Some(Attempt::InDoubt { .. }))
            && matches!(
                request,
                Request::Mutate(Mutation { retry: true, .. })
                    | Request::Update(Update { retry: true, .. })
            );
        let is_mutation = matches!(request, Request::Mutate(_));
        let is_of_object = request.object().is_some();
        let is_of_settings = matches!(request, Request::PutBucket { .. });
        let takes_n = is_of_settings
            || matches!(
                request,
                Request::GetBucket { .. }
                    | Request::ListBuckets
                    | Request::RemoveBucket { .. }
                    | Request::PlanChange { .. }
                    | Request::CommitChange { .. }
                    | Request::ForceMoves { .. }
            );
        let options = [
            ("`replication`", extras.replication.is_some(), takes_n, "a plan or bucket settings"),
            ("an expiry for one object", extras.expiry.is_some(), is_put, "a put"),
            ("a local quorum", extras.quorum.is_some(), is_of_object, "a get, put or delete"),
            ("a bucket policy", extras.policy.is_some(), is_of_settings, "a change of settings"),
            ("`changes_ms`", extras.feed.is_some(), is_of_settings, "a change of settings"),
            ("a time limit", extras.time_limit.is_some(), is_mutation, "a put or delete"),
            ("an attempt in doubt", extras.attempt.is_some(), is_repeated, "the retry of a write"),
        ];
        for (option, _, applies, requests) in options.into_iter().filter(|option| option.1) {
            if !applies {
                let detail = alloc::format!("{option} applies only to {requests}");
                return Err(invalid(Invalid::Option, detail));
            }
            if !extras.suit_older_formats() {
                self.membership.require(EXTRAS_FROM, option)?;
            }
        }
        self.check_local_quorum(request, extras)?;
        // Older nodes cannot read even those extras that change nothing for them.
        if self.membership.format() >= EXTRAS_FROM {
            return Ok(extras);
        }
        let mut kept = RequestExtras::default();
        kept.replication = extras.replication;
        Ok(kept)
    }

    /// Refuses `quorum: local` where it contradicts the request or the node's settings.
    fn check_local_quorum(&self, request: &Request, extras: RequestExtras) -> Result<(), Failure> {
        let (reason, scope) = match extras.policy {
            Some(policy) => (Invalid::Settings, Some(policy.quorum)),
            None => (Invalid::Option, extras.quorum),
        };
        if scope != Some(QuorumScope::Local) {
            return Ok(());
        }
        if self.placement.zones().is_some() {
            let detail = "a local quorum would acknowledge writes that only one zone holds, which \
                          `writes.distinct_zones` forbids; use the quorum `any`, or turn that setting off";
            return Err(invalid(reason, detail.into()));
        }
        if options_for_key(request).is_some_and(names_quorum) {
            let detail =
                "a local quorum is a majority of the zone's replicas; leave out r, w and `strict`";
            return Err(invalid(reason, detail.into()));
        }
        Ok(())
    }
}

/// Whether a request names r, w or `strict` itself. It then gets exactly that.
pub(crate) fn names_quorum(options: &Options) -> bool {
    options.strict || options.r.is_some() || options.w.is_some()
}

fn options_for_key(request: &Request) -> Option<&Options> {
    match request {
        Request::Get { options, .. }
        | Request::Renew { options, .. }
        | Request::Mutate(Mutation { options, .. })
        | Request::Commit(Commit { options, .. })
        | Request::Snapshot(Snapshot { options, .. })
        | Request::Update(Update { options, .. }) => Some(options),
        _ => None,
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

fn check_typed_settings(settings: &BucketSettings) -> Result<(), Failure> {
    let detail = if settings.expiry.is_some() {
        "a typed bucket has no expiry; give each key its deadline with a command"
    } else if settings.reconciliation == Reconciliation::LastWriteWins {
        "a typed bucket merges concurrent versions; leave out `last-write-wins` and the profile `timestamp`"
    } else {
        return Ok(());
    };
    Err(invalid(Invalid::Settings, detail.into()))
}
