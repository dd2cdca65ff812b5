//! Checks the extras of a client's request, before the request begins.

use dynamo_messages::{EXTRAS_FROM, Failure, Invalid, Mutation, Request, RequestExtras, Update};
use dynamo_types::{Expiry, QuorumScope};
use dynamo_versioning::Content;

use super::Requests;
use super::leeway::names_quorum;
use crate::machines::base::invalid;

impl Requests<'_> {
    /// Refuses extras that do not apply to the request, or that the cluster's format lacks. Returns
    /// the extras to go on with.
    pub(crate) fn checked_extras(
        &self,
        request: &Request,
        extras: RequestExtras,
    ) -> Result<RequestExtras, Failure> {
        if extras == RequestExtras::default() {
            return Ok(extras);
        }
        let is_put = matches!(request, Request::Mutate(put) if put.content != Content::Tombstone);
        let is_of_object = request.object().is_some();
        let is_of_settings = matches!(request, Request::PutBucket { .. });
        let options = [
            ("an expiry for one object", extras.expiry.is_some(), is_put, "a put"),
            ("a local quorum", extras.quorum.is_some(), is_of_object, "a get, put or delete"),
            ("a bucket policy", extras.policy.is_some(), is_of_settings, "a change of settings"),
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
        extras.expiry.map_or(Ok(()), check_expiry)?;
        self.check_local_quorum(request, extras)?;
        // Older nodes cannot read even those extras that change nothing for them.
        Ok(if self.membership.format() < EXTRAS_FROM { RequestExtras::default() } else { extras })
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
        if let Request::Get { options, .. }
        | Request::Renew { options, .. }
        | Request::Mutate(Mutation { options, .. })
        | Request::Update(Update { options, .. }) = request
            && names_quorum(options)
        {
            let detail =
                "a local quorum is a majority of the zone's replicas; leave out r, w and `strict`";
            return Err(invalid(reason, detail.into()));
        }
        Ok(())
    }
}

pub(super) fn check_expiry(expiry: Expiry) -> Result<(), Failure> {
    if matches!(expiry, Expiry::After(duration) if duration.as_millis() == 0) {
        let detail = "an expiry must be at least a millisecond".into();
        return Err(invalid(Invalid::Option, detail));
    }
    Ok(())
}
