//! Operators raise the quorums of buckets that clients use. Clients expect the new quorums once all
//! nodes have stored them, and at least the old ones until then.

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_messages::Request;
use dynamo_protocol::{Column, rows};
use dynamo_types::BucketSettings;

use super::{Cluster, Host};
use crate::markers::Marker;

/// New settings of a bucket.
#[derive(Debug)]
pub(super) struct Raised {
    settings: BucketSettings,
    /// The row of the old settings.
    row_before: Option<Bytes>,
}

impl Cluster {
    /// Raises r and w of a bucket by one. Each bucket is changed once, so that its quorums never
    /// fall.
    pub(super) fn operator_raises_quorums(&mut self, host: HostIndex) {
        let index = self.fault_random.index(self.buckets.len());
        let (bucket, mut settings) =
            (self.buckets[index].bucket.clone(), self.buckets[index].settings);
        if self.raised.contains_key(&index) {
            return;
        }
        let n = self.options.replication.get();
        (settings.r, settings.w) = (n.min(settings.r + 1), n.min(settings.w + 1));
        let row = rows::bucket_key(&bucket);
        let row_before = self.hosts.iter().find_map(|of| of.disk.peek(Column::Meta, &row)).cloned();
        self.raised.insert(index, Raised { settings, row_before });
        self.send_request(host, self.for_genesis(Request::PutBucket { bucket, settings }));
    }

    /// The settings that a client may rely on now.
    pub(super) fn settings_in_force(&mut self, index: usize) -> BucketSettings {
        let Some(raised) = self.raised.get(&index) else { return self.buckets[index].settings };
        let row = rows::bucket_key(&self.buckets[index].bucket);
        let has_stored = |host: &Host| {
            let synced = host.disk.synced(Column::Meta, &row);
            synced.is_some() && synced != raised.row_before.as_ref()
        };
        if !self.hosts.iter().all(has_stored) {
            return self.buckets[index].settings;
        }
        self.markers.hit(Marker::RaisedQuorumUsed);
        raised.settings
    }
}
