//! States as versions of `dynamo-versioning`.

use bytes::Bytes;
use dynamo_types::WallTime;
use dynamo_versioning::{Content, Record};

use crate::budget::{Budget, COPY};
use crate::codec::DecodeError;
use crate::contents::Kind;
use crate::editor::Writer;
use crate::editor::sizes::encoded_bytes;
use crate::state::State;
use crate::view::View;

impl Kind {
    /// The content type of a version that holds a state of this kind.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Self::String => "dynamo/string",
            Self::Set => "dynamo/set",
            Self::Hash => "dynamo/hash",
            Self::SortedSet => "dynamo/sorted-set",
        }
    }

    /// The kind that a version's content type names.
    #[must_use]
    pub fn of_content_type(content_type: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.content_type().as_bytes() == content_type)
    }
}

impl State {
    /// When the version of an absent key expires: before any clock's time.
    pub const DELETED_AT: WallTime = WallTime(0);

    /// The merge of all versions in a record. Expired versions count too, because they say what was
    /// removed.
    ///
    /// # Errors
    /// If the value of a version is no state.
    pub fn of_record(record: &Record) -> Result<Self, DecodeError> {
        Self::of_record_within(record, &Budget::default())
    }

    /// Like [`of_record`](Self::of_record), within this budget.
    ///
    /// # Errors
    /// Also if the budget is a trial that does not suffice.
    pub fn of_record_within(record: &Record, budget: &Budget) -> Result<Self, DecodeError> {
        let mut states = record.siblings().iter().filter_map(|sibling| match &sibling.content {
            Content::Value { bytes, .. } => Some(Self::decode_within(bytes, budget)),
            Content::Tombstone => None,
        });
        let mut merged = states.next().transpose()?.unwrap_or_default();
        for state in states {
            let state = state?;
            if !budget.allows((merged.entries() + state.entries()) * COPY) {
                return Err(DecodeError::TooManyElements);
            }
            merged.merge(&state);
        }
        Ok(merged)
    }

    /// The content of the version that stores this state after an update at `now`, and when that
    /// version expires. An absent key is a value too, without a content type: a tombstone could not
    /// say which members were removed.
    #[must_use]
    pub fn to_version(&self, now: WallTime) -> (Content, Option<WallTime>) {
        let (content_type, expires_at) = self.heading(now);
        (Content::Value { bytes: self.encode(), content_type }, expires_at)
    }

    /// Like [`to_version`](Self::to_version) after this writer's update. A collection that is longer
    /// than [`Writer::patches_above`] gets [patchable](Self::is_patchable) bytes.
    #[must_use]
    pub fn to_version_of(&self, writer: &Writer<'_>) -> (Content, Option<WallTime>) {
        let (content_type, expires_at) = self.heading(writer.now);
        let is_large = self.is_collection() && encoded_bytes(self) > writer.patches_above;
        let bytes = if is_large { self.encode_patchable() } else { self.encode() };
        (Content::Value { bytes, content_type }, expires_at)
    }

    /// When this state's version expires, as in [`to_version`](Self::to_version).
    #[must_use]
    pub fn expires_at(&self, now: WallTime) -> Option<WallTime> {
        self.heading(now).1
    }

    /// The content type and the expiry of this state's version.
    pub(crate) fn heading(&self, now: WallTime) -> (Bytes, Option<WallTime>) {
        let summary = View { state: &self.readable(now), now, countdown: None }.summary();
        let content_type = summary.map_or("", |summary| summary.kind.content_type());
        let content_type = Bytes::from_static(content_type.as_bytes());
        let expires_at = summary.map_or(Some(Self::DELETED_AT), |summary| summary.expires_at);
        (content_type, expires_at)
    }
}
