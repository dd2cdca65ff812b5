//! Checks the extras of a client's request, before the request begins.

use dynamo_messages::{EXTRAS_FROM, Failure, Invalid, Request, RequestExtras};
use dynamo_types::Expiry;
use dynamo_versioning::Content;

use super::Requests;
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
        let is_of_object = matches!(request, Request::Get { .. } | Request::Mutate(_));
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
        if matches!(extras.expiry, Some(Expiry::After(duration)) if duration.as_millis() == 0) {
            let detail = "an expiry must be at least a millisecond".into();
            return Err(invalid(Invalid::Option, detail));
        }
        // Older nodes cannot read even those extras that change nothing for them.
        Ok(if self.membership.format() < EXTRAS_FROM { RequestExtras::default() } else { extras })
    }
}
