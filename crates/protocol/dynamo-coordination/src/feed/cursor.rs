//! A follower's place in the logs of all members, and its text.
//!
//! ```text
//! text = base64url, unpadded, of:
//!   version 1, or version 2 and the layout's plan (8) and configurations (8),
//!   feed (8), tolerated (1), mended (1, or 255), removed (2), departed (1),
//!   for each member: id (8), flags (1), and if it has a position: epoch (8), number (8),
//!   tag (12): keyed BLAKE3 of the bucket's name and all bytes before the tag
//! ```

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut};
use dynamo_messages::feed::{CURSOR_BYTES_MAX, LogPosition, LogStart};
use dynamo_types::{Bucket, NodeId};

use super::Roster;
use super::layout::LayoutId;

const VERSION: u8 = 1;
/// Only clusters of format 7 or later have layouts, so no older program meets this version.
const VERSION_WITH_LAYOUT: u8 = 2;
const TAG_BYTES: usize = 12;
const NOT_MENDED: u8 = u8::MAX;
const HAS_POSITION: u8 = 1;
const LOST: u8 = 2;
const CLOSED: u8 = 4;

/// What a follower has read, and which logs it has lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    feed: u64,
    /// The id of the layout whose replica sets have logged all changes that the cursor has yet to report.
    pub(super) layout: Option<LayoutId>,
    /// How many logs may be lost: the smallest F since the losses were last forgiven.
    pub(super) tolerated: u8,
    /// Set once a page has found all members verified: the smallest F since that page.
    pub(super) mended: Option<u8>,
    /// How many nodes the cluster had removed at the last page.
    pub(super) removed: u16,
    /// How many removed nodes count as lost.
    pub(super) departed: u8,
    /// A member without a track has joined since the cursor was made.
    pub(super) tracks: BTreeMap<NodeId, Track>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Track {
    pub(super) start: LogStart,
    pub(super) is_lost: bool,
    /// Whether the cursor has read all that the member will ever log.
    pub(super) is_closed: bool,
}

/// The key of a cluster's cursor tags. Nodes have it, clients never do.
#[derive(Clone)]
pub struct CursorKey([u8; 32]);

impl CursorKey {
    /// Derives the key from the cluster's secret.
    #[must_use]
    pub fn derive(cluster_secret: &[u8; 32]) -> Self {
        Self(blake3::derive_key("dynamo feed cursor tag, version 1", cluster_secret))
    }

    fn tag(&self, bucket: &Bucket, body: &[u8]) -> [u8; TAG_BYTES] {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        // No bucket's name contains a zero.
        hasher.update(bucket.as_bytes()).update(&[0]).update(body);
        *hasher.finalize().as_bytes().first_chunk().expect("32 bytes")
    }
}

impl fmt::Debug for CursorKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CursorKey(..)")
    }
}

impl Cursor {
    /// A cursor that its first [`advance`](Self::advance) puts at the end of each log.
    #[must_use]
    pub fn now(feed: u64, roster: &Roster) -> Self {
        let track = Track { start: LogStart::Now, is_lost: false, is_closed: false };
        Self {
            feed,
            layout: None,
            tolerated: u8::MAX,
            mended: None,
            removed: u16::try_from(roster.removed.len()).unwrap_or(u16::MAX),
            departed: 0,
            tracks: roster.members.iter().map(|member| (*member, track)).collect(),
        }
    }

    /// The id of the feed that the cursor follows.
    #[must_use]
    pub fn feed(&self) -> u64 {
        self.feed
    }

    /// Whether the cursor has yet to advance for the first time.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.tracks.values().any(|track| track.start == LogStart::Now)
    }

    /// Whether a page has found all members verified, so that the next whole one forgives the losses.
    #[must_use]
    pub fn is_mended(&self) -> bool {
        self.mended.is_some()
    }

    /// Where to continue in a member's log.
    #[must_use]
    pub fn start_of(&self, member: NodeId) -> LogStart {
        self.tracks.get(&member).map_or(LogStart::New, |track| track.start)
    }

    /// The text for the follower. The cursor must have advanced at least once.
    #[must_use]
    pub fn seal(&self, key: &CursorKey, bucket: &Bucket) -> String {
        let mut bytes = Vec::from([self.layout.map_or(VERSION, |_| VERSION_WITH_LAYOUT)]);
        if let Some(layout) = self.layout {
            bytes.put_u64(layout.plan);
            bytes.put_u64(layout.configurations);
        }
        bytes.put_u64(self.feed);
        bytes.put_slice(&[self.tolerated, self.mended.unwrap_or(NOT_MENDED)]);
        bytes.put_u16(self.removed);
        bytes.put_u8(self.departed);
        for (member, Track { start, is_lost, is_closed }) in &self.tracks {
            let flags = (u8::from(*is_lost) * LOST) | (u8::from(*is_closed) * CLOSED);
            bytes.put_u64(member.0);
            if let LogStart::At(position) = start {
                bytes.put_u8(flags | HAS_POSITION);
                bytes.put_u64(position.epoch);
                bytes.put_u64(position.number);
            } else {
                bytes.put_u8(flags);
            }
        }
        bytes.extend(key.tag(bucket, &bytes));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// `None` unless a node of this cluster has [sealed](Self::seal) the text for this bucket.
    #[must_use]
    pub fn open(text: &str, key: &CursorKey, bucket: &Bucket) -> Option<Self> {
        if text.len() > CURSOR_BYTES_MAX {
            return None;
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (mut body, tag) = bytes.split_last_chunk::<TAG_BYTES>()?;
        if key.tag(bucket, body) != *tag {
            return None;
        }
        let layout = match body.try_get_u8().ok()? {
            VERSION => None,
            VERSION_WITH_LAYOUT => Some(LayoutId {
                plan: body.try_get_u64().ok()?,
                configurations: body.try_get_u64().ok()?,
            }),
            _ => return None,
        };
        let mut cursor = Self {
            layout,
            feed: body.try_get_u64().ok()?,
            tolerated: body.try_get_u8().ok()?,
            mended: Some(body.try_get_u8().ok()?).filter(|mended| *mended != NOT_MENDED),
            removed: body.try_get_u16().ok()?,
            departed: body.try_get_u8().ok()?,
            tracks: BTreeMap::new(),
        };
        while body.has_remaining() {
            let (member, flags) = (NodeId(body.try_get_u64().ok()?), body.try_get_u8().ok()?);
            let start = if flags & HAS_POSITION == 0 {
                LogStart::Unknown
            } else {
                LogStart::At(LogPosition::new(body.try_get_u64().ok()?, body.try_get_u64().ok()?))
            };
            let (is_lost, is_closed) = (flags & LOST != 0, flags & CLOSED != 0);
            cursor.tracks.insert(member, Track { start, is_lost, is_closed });
        }
        Some(cursor)
    }
}
