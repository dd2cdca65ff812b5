//! Renewals: the coordinator reads the key, and mints a version that lets the value live longer.

use dynamo_messages::Reply;
use dynamo_types::Expiry;
use dynamo_versioning::{Record, View, later_expiry};

use super::Requests;
use super::intent::{Write, WriteIntent};

impl Requests<'_> {
    /// Renews the value that a get has found, if it is the only one.
    pub(super) fn renew(&mut self, mut intent: WriteIntent, asked: Expiry, read: &Record) {
        // Only some answers had values, and a view compares those of two attempts at one put.
        let record = read.without_values();
        let reconciliation = self.buckets.get(&intent.name.bucket).settings.reconciliation;
        let visible = View::of(&record, reconciliation, self.time.cluster_time().likely).visible;
        let [version] = visible[..] else {
            let values = u32::try_from(visible.len()).unwrap_or(u32::MAX);
            return self.answer(intent.origin, Reply::NotRenewed { values });
        };
        // Mint even if the value lives long enough: the renewal that says so may be on one disk only.
        let until = later_expiry(asked.moment(self.base.now.wall), record.expiry_of(version));
        let expiry = until.map_or(Expiry::Never, Expiry::At);
        intent.write = Write::Renew { expiry, version: Some(version.dot) };
        intent.context.dots = record.context_of_renewal(version.dot);
        intent.context.hlc_max = record.hlc_max();
        // Two attempts do no harm, so each makes a version of its own.
        intent.request = self.base.new_request_id();
        self.mint(intent);
    }
}
