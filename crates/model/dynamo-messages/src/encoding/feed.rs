//! The parts of the messages of feeds.

use dynamo_types::limits::{KEY_BYTES_MAX, LIST_LIMIT_MAX};
use dynamo_types::{Bucket, Key, Retention, WallTime};
use rkyv::Archived;

use super::archive::Unpack;
use super::codec::{Bounded, Codec, Field, List, Read, Text};
use super::tables::{codec, read_fields, structures};
use crate::client::Options;
use crate::feed::{
    CURSOR_BYTES_MAX, FeedPage, FeedRequest, FeedSetting, KeyFilter, LogEntry, LogPage,
    LogPosition, LogQuestion, LogStart,
};

structures! {
    KeyFilter { prefix: Bounded<KEY_BYTES_MAX>, key: Option<Key> }
    FeedRequest {
        bucket: Bucket,
        cursor: Option<Text<CURSOR_BYTES_MAX>>,
        filter: KeyFilter,
        limit: u32,
        wait_ms: u32,
        options: Options,
    }
    FeedPage {
        keys: List<Key, { LIST_LIMIT_MAX as usize }>,
        cursor: Text<CURSOR_BYTES_MAX>,
        more: bool,
        missing: u32,
    } [has_quorum]
    LogPosition { epoch: u64, number: u64 }
    LogQuestion {
        bucket: Bucket,
        feed: u64,
        members: u64,
        start: LogStart,
        filter: KeyFilter,
        limit: u32,
        asks_verified: bool,
        remaining_ms: u32,
    }
    LogEntry { number: u64, time: WallTime, key: Key }
    LogPage {
        entries: List<LogEntry, { LIST_LIMIT_MAX as usize }>,
        reached: LogPosition,
        more: bool,
        is_lost: bool,
        is_trimmed: bool,
        awaits_publication: bool,
        is_verified: bool,
        is_closed: bool,
        tolerated: u8,
    }
}

/// A page with [`FeedPage::has_quorum`], which only its kind shows.
pub(super) struct WithQuorum;

codec! {
    WithQuorum for FeedPage { page: FeedPage, }
    page => FeedPage { has_quorum: true, ..page }
}

/// The retention in milliseconds, or 0 without a feed.
impl Codec for FeedSetting {
    type Value = Self;
    type Flat = u32;

    fn write(setting: &Self) -> Self::Flat {
        setting.retention().map_or(0, Retention::milliseconds)
    }

    fn read(milliseconds: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        let milliseconds = Some(u64::from(milliseconds.to_native())).filter(|ms| *ms > 0);
        let retention = milliseconds.map(Retention::of_milliseconds).transpose();
        retention.map(Self::new).map_err(|why| field.broken(&why))
    }
}

impl Codec for LogStart {
    type Value = Self;
    type Flat = (u8, u64, u64);

    fn write(start: &Self) -> Self::Flat {
        match start {
            Self::Now => (1, 0, 0),
            Self::New => (2, 0, 0),
            Self::Unknown => (3, 0, 0),
            Self::At(position) => (4, position.epoch, position.number),
        }
    }

    fn read(start: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self> {
        match start.unpack() {
            (1, ..) => Ok(Self::Now),
            (2, ..) => Ok(Self::New),
            (3, ..) => Ok(Self::Unknown),
            (4, epoch, number) => {
                Ok(Self::At(LogPosition::new(epoch.to_native(), number.to_native())))
            }
            (other, ..) => Err(field.refuse_number(*other)),
        }
    }
}
