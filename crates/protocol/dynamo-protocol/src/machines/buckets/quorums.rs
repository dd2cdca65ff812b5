//! The r and w of a request, for a replica set of any size (protocol rule 17).

use alloc::string::ToString;

use dynamo_messages::{Failure, Invalid, Options};
use dynamo_replica::Registers;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Bucket, BucketSettings, Quorum, Replication};

use super::BucketsState;
use crate::machines::base::invalid;

/// A bucket's r and w, and those that a request names in their place.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Quorums {
    settings: BucketSettings,
    /// The N for which the bucket was set.
    set_for: Replication,
    r: Option<u8>,
    w: Option<u8>,
    /// The N to which the request's own numbers refer.
    shown: Replication,
}

impl BucketsState {
    pub(crate) fn quorums(
        &self,
        registers: &Registers,
        bucket: &Bucket,
        options: &Options,
    ) -> Quorums {
        let row = self.table.row(bucket);
        let mut settings = row.entry.settings;
        if planted(PlantedBug::RaisedQuorumIgnored) {
            settings.w = (settings.w - u8::from(row.entry.version > 1)).max(1);
        }
        let (set_for, shown) = (self.table.replication_of(&row), registers.shown_replication());
        Quorums { settings, set_for, r: options.r, w: options.w, shown }
    }
}

impl Quorums {
    /// Refuses a request that names an r or w above the shown N.
    pub(crate) fn checked(self) -> Result<Self, Failure> {
        self.checked_against(self.shown)
    }

    pub(crate) fn checked_against(self, n: Replication) -> Result<Self, Failure> {
        let quorum = Quorum::new(n, self.r.unwrap_or(1), self.w.unwrap_or(1));
        quorum.map(|_| self).map_err(|error| invalid(Invalid::Option, error.to_string()))
    }

    /// The answers that a get needs from a set of this size.
    pub(crate) fn r(&self, size: Replication) -> u8 {
        match self.r {
            None => self.of_bucket(size).r,
            Some(r) if r > self.shown.get() => r.min(size.get()),
            Some(_) => self.of_request(size).r,
        }
    }

    /// The copies that a put needs in a set of this size.
    pub(crate) fn w(&self, size: Replication) -> u8 {
        match self.w {
            None => self.of_bucket(size).w,
            // Whoever asks for one copy must be served by one node (promise 5).
            Some(1) => 1,
            Some(w) if w > self.shown.get() => w.min(size.get()),
            Some(_) => self.of_request(size).w,
        }
    }

    fn of_bucket(&self, size: Replication) -> BucketSettings {
        if planted(PlantedBug::QuorumsKeepTheirNumbers) {
            let BucketSettings { r, w, .. } = self.settings;
            return BucketSettings { r: r.min(size.get()), w: w.min(size.get()), ..self.settings };
        }
        self.settings.translated(self.set_for, size)
    }

    /// A request's number is translated beside the other one of the pair, so that they still overlap.
    fn of_request(&self, size: Replication) -> BucketSettings {
        let shown = self.of_bucket(self.shown);
        let own = |own: Option<u8>, other| own.unwrap_or(other).clamp(1, self.shown.get());
        let settings = BucketSettings { r: own(self.r, shown.r), w: own(self.w, shown.w), ..shown };
        settings.translated(self.shown, size)
    }
}
