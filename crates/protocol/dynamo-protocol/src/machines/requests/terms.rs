//! Keeps a coordinator from acknowledging a version that it made under outdated settings (protocol
//! rule 2, history 28).
//!
//! Newer settings often arrive with the first answer of a replica, when the version exists already.
//! Its r and w can still change, and its copies can still be synced. But its expiry and what it has
//! replaced are final. A second version could undo a delete, so the outcome of such a put is unknown.

use core::time::Duration;

use dynamo_coordination::put::Copy;
use dynamo_messages::Failure;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{BucketSettings, Durability, Reconciliation};
use dynamo_versioning::Sibling;

use super::Requests;
use super::intent::{Write, WriteIntent};
use super::operations::PutOperation;

/// What a version has taken from its bucket's settings.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Terms {
    /// Whether the version is a value whose put named no expiry.
    has_expiry_of_bucket: bool,
    expiry: Option<Duration>,
    /// Whether the version has also replaced what its client had not seen.
    replaces_unseen: bool,
}

/// Whether a put with enough copies may be acknowledged under the present settings.
pub(super) enum Review {
    Valid,
    /// The bucket's durability asks for syncs that some copies lack.
    Unsynced,
    Outdated,
}

impl Terms {
    pub(super) fn of(write: &Write, settings: &BucketSettings) -> Self {
        let last_wins = settings.reconciliation == Reconciliation::LastWriteWins;
        let (has_expiry_of_bucket, replaces_unseen) = match write {
            Write::Put { expiry, .. } => (expiry.is_none(), last_wins),
            Write::Delete { .. } | Write::Update(_) => (false, last_wins),
            Write::Renew { .. } => (false, false),
        };
        Self { has_expiry_of_bucket, expiry: settings.expiry, replaces_unseen }
    }
}

impl Requests<'_> {
    pub(super) fn review(&self, put: &PutOperation, copies: &[Copy]) -> Review {
        if planted(PlantedBug::OldSettingsAcknowledged) {
            return Review::Valid;
        }
        let (terms, settings) = (put.terms, self.buckets.get(&put.name.bucket).settings);
        if terms.has_expiry_of_bucket && terms.expiry != settings.expiry
            || terms.replaces_unseen && settings.reconciliation == Reconciliation::Siblings
        {
            Review::Outdated
        } else if settings.durability == Durability::Synced && copies.iter().any(|c| !c.synced) {
            Review::Unsynced
        } else {
            Review::Valid
        }
    }

    /// Counts a put whose version exists, but must not be acknowledged. Returns its failure.
    pub(super) fn outdated(&mut self, needed: u8) -> Failure {
        self.base.counters.puts_outdated += 1;
        self.base.counters.puts_unknown += 1;
        Failure::OutcomeUnknown { reached: 0, needed }
    }

    /// The terms of a version that an earlier attempt has made. `None` if its lifetime is not the one
    /// that the bucket gives now.
    pub(super) fn terms_of_known(
        &self,
        intent: &WriteIntent,
        version: Option<&Sibling>,
    ) -> Option<Terms> {
        let bucket = &intent.name.bucket;
        let terms = Terms::of(&intent.write, &self.buckets.get(bucket).settings);
        // A version that was replaced has no lifetime any more.
        let version = version.filter(|_| terms.has_expiry_of_bucket);
        let fits = version.is_none_or(|it| self.buckets.gives_lifetime_of(self.base, bucket, it));
        fits.then_some(terms)
    }
}
