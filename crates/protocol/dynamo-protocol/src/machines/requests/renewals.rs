//! Renewals: the coordinator reads the key, and mints a version that lets the value live longer.
//!
//! Until the read has ended, a renewal travels as a delete with an expiry, which no client may send.
//! So it is forwarded and replicated like any put.

use dynamo_messages::{Failure, Mutation, Options, RENEWALS_FROM, Reply, RequestExtras};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Expiry, ObjectName};
use dynamo_versioning::{Content, Record, View, later_expiry};

use super::extras::check_expiry;
use super::writes::PutIntent;
use super::{Origin, Requests};
use crate::event::ClientId;

impl PutIntent {
    pub(super) fn is_renewal(&self) -> bool {
        self.content == Content::Tombstone && self.expiry.is_some()
    }
}

impl Requests<'_> {
    pub(crate) fn renewal_requested(
        &mut self,
        client: ClientId,
        name: ObjectName,
        expiry: Expiry,
        options: Options,
        mut extras: RequestExtras,
    ) -> Result<(), Failure> {
        self.membership.require(RENEWALS_FROM, "a renewal")?;
        check_expiry(expiry)?;
        extras.expiry = Some(expiry);
        let mutation = Mutation::new(name, Content::Tombstone, self.new_request_id());
        self.begin_put(Origin::Client(client), Mutation { options, ..mutation }, extras);
        Ok(())
    }

    /// Renews the value that a get has found, if it is the only one.
    pub(super) fn renew(&mut self, mut intent: PutIntent, read: &Record) {
        // Only some answers had values, and a view compares those of two attempts at one put.
        let record = read.without_values();
        let reconciliation = self.buckets.get(&intent.name.bucket).settings.reconciliation;
        let visible = View::of(&record, reconciliation, self.time.cluster_time().likely).visible;
        let [version] = visible[..] else {
            let values = u32::try_from(visible.len()).unwrap_or(u32::MAX);
            return self.answer(intent.origin, Reply::NotRenewed { values });
        };
        // Mint even if the value lives long enough: the renewal that says so may be on one disk only.
        let asked = intent.expiry.and_then(|expiry| expiry.moment(self.base.now.wall));
        let until = later_expiry(asked, record.expiry_of(version));
        intent.expiry = Some(until.map_or(Expiry::Never, Expiry::At));
        intent.renews = Some(version.dot);
        intent.context.dots = record.context_of_renewal(version.dot);
        intent.context.hlc_max = record.hlc_max();
        // Two attempts do no harm, so each makes a version of its own.
        intent.request = self.new_request_id();
        if planted(PlantedBug::RenewalCopiesValue) {
            intent.content = read.sibling(version.dot).unwrap_or(version).content.clone();
            (intent.renews, intent.context.dots) = (None, record.context().clone());
        }
        self.mint(intent);
    }
}
