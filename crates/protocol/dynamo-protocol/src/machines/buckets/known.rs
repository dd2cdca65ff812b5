//! Whether this disk has ever had the cluster's settings (protocol rule 11).
//!
//! An empty table means "all defaults" on a node that has compared it with another member's. On a new
//! disk it means nothing, and must not let the buckets of Redis serve degraded.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_replica::{MetaTag, put_meta};
use dynamo_types::Format;

use super::{Buckets, BucketsState};
use crate::config::Recovered;
use crate::rows;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Known {
    Never,
    /// The table has equalled another member's, and no row says so yet.
    InMemory,
    OnDisk,
}

impl Known {
    pub(super) fn recover(recovered: &Recovered) -> Self {
        let has_row = |kind| recovered.meta.iter().any(|(key, _)| key.first() == Some(&kind));
        if has_row(rows::SETTINGS_KNOWN) {
            Self::OnDisk
        } else if has_row(rows::REPORT) {
            // Older formats lack the row. A member sends its settings before any report.
            Self::InMemory
        } else {
            Self::Never
        }
    }
}

impl BucketsState {
    pub(crate) fn has_cluster_settings(&self) -> bool {
        self.known > Known::Never
    }

    /// Another member has the same table.
    pub(super) fn table_confirmed(&mut self) {
        self.known = self.known.max(Known::InMemory);
    }
}

impl Buckets<'_> {
    /// Notes on the disk that it has the cluster's settings, if that is news and the format has the row.
    pub(crate) fn store_settings_known(&mut self, format: Format) {
        let is_due = self.state.known == Known::InMemory && !self.state.is_unstored;
        if is_due && format >= rows::SETTINGS_KNOWN_FROM {
            self.state.known = Known::OnDisk;
            let row = put_meta(rows::settings_known_key(), Bytes::new());
            self.base.replica.store_meta(Vec::from([row]), MetaTag::Buckets);
        }
    }
}
