//! The rows of a bucket's log of changed keys (protocol rule 18).

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use dynamo_types::{Bucket, Key, WallTime};

/// First byte of a row with entries. A node does not need these rows to start, so the shell should leave
/// them out of [`Recovered`](crate::Recovered).
pub const LOG_ENTRIES: u8 = b'f';
/// First byte of the row with a log's epochs.
pub const LOG_HEADER: u8 = b'h';
/// First byte of the row with the number that follows a log's last entry.
pub const LOG_END: u8 = b'e';

const VERSION: u8 = 1;
/// Ends a bucket's name. It sorts before every character of a name.
const NAME_END: u8 = 0;

/// The key of a log's row of this kind: [`LOG_HEADER`] or [`LOG_END`].
pub(crate) fn log_key(kind: u8, bucket: &Bucket) -> Bytes {
    [&[kind], &bucket.as_bytes()[..]].concat().into()
}

/// The key of the row whose last entry comes just before `end`. So a scan from a number plus one begins
/// with the row that holds this number.
pub(crate) fn log_entries_key(bucket: &Bucket, end: u64) -> Bytes {
    [&[LOG_ENTRIES], &bucket.as_bytes()[..], &[NAME_END], &end.to_be_bytes()].concat().into()
}

/// The range of the rows whose ends lie above `from`, and at or below `until`.
pub fn log_entries_range(bucket: &Bucket, from: u64, until: u64) -> (Bytes, Bytes) {
    let behind = |number: u64| log_entries_key(bucket, number.saturating_add(1));
    (behind(from), behind(until))
}

/// The keys that one write batch has logged, under consecutive numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogRow {
    /// The number of the first key.
    pub first: u64,
    /// When the batch was made.
    pub time: WallTime,
    /// At least one key.
    pub keys: Vec<Key>,
}

impl LogRow {
    pub(crate) fn encode(time: WallTime, keys: &[Key]) -> Bytes {
        let key_bytes: usize = keys.iter().map(|key| 2 + key.as_bytes().len()).sum();
        let mut row = BytesMut::with_capacity(8 + key_bytes);
        row.put_u64(time.0);
        for key in keys {
            row.put_u16(u16::try_from(key.as_bytes().len()).expect("keys are short"));
            row.put_slice(key.as_bytes());
        }
        row.freeze()
    }

    /// `None` if the key and the value are not those of such a row.
    #[must_use]
    pub fn decode(key: &[u8], value: &Bytes) -> Option<Self> {
        let end = u64::from_be_bytes(*key.strip_prefix(&[LOG_ENTRIES])?.last_chunk()?);
        let mut rest = value.clone();
        let (time, mut keys) = (WallTime(rest.try_get_u64().ok()?), Vec::new());
        while keys.is_empty() || rest.has_remaining() {
            let length = usize::from(rest.try_get_u16().ok()?);
            keys.push(Key::new((length <= rest.len()).then(|| rest.split_to(length))?).ok()?);
        }
        Some(Self { first: end.checked_sub(keys.len() as u64)?, time, keys })
    }
}

/// All that a node must know of a log when it starts, except its end.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct LogHeader {
    /// The id of the feed in the bucket's settings.
    pub(crate) feed: u64,
    /// Whether the epochs reach back to before the node's first work in a partition.
    pub(crate) is_original: bool,
    /// The entries before this number are gone.
    pub(crate) trimmed: u64,
    /// Oldest first.
    pub(crate) epochs: VecDeque<LogEpoch>,
    /// Oldest first.
    pub(crate) marks: VecDeque<LogMark>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogEpoch {
    pub(crate) id: u64,
    /// The number of its first entry.
    pub(crate) first: u64,
    /// How many lost logs the cluster's smallest replica set tolerates during this epoch.
    pub(crate) tolerated: u8,
}

/// All entries before `end` are older than `time`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LogMark {
    pub(crate) time: WallTime,
    pub(crate) end: u64,
}

impl LogHeader {
    pub(crate) fn encode(&self) -> Bytes {
        let mut row = BytesMut::new();
        row.put_slice(&[VERSION, self.is_original.into()]);
        row.put_u64(self.feed);
        row.put_u64(self.trimmed);
        row.put_u16(u16::try_from(self.epochs.len()).expect("epochs are bounded"));
        for epoch in &self.epochs {
            row.put_u64(epoch.id);
            row.put_u64(epoch.first);
            row.put_u8(epoch.tolerated);
        }
        for mark in &self.marks {
            row.put_u64(mark.time.0);
            row.put_u64(mark.end);
        }
        row.freeze()
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        let [VERSION, original @ (0 | 1), rest @ ..] = row else { return None };
        let mut rest = rest;
        let (feed, trimmed) = (rest.try_get_u64().ok()?, rest.try_get_u64().ok()?);
        let mut header = Self { feed, is_original: *original == 1, trimmed, ..Self::default() };
        for _ in 0..rest.try_get_u16().ok()? {
            let (id, first) = (rest.try_get_u64().ok()?, rest.try_get_u64().ok()?);
            header.epochs.push_back(LogEpoch { id, first, tolerated: rest.try_get_u8().ok()? });
        }
        while rest.has_remaining() {
            let time = WallTime(rest.try_get_u64().ok()?);
            header.marks.push_back(LogMark { time, end: rest.try_get_u64().ok()? });
        }
        Some(header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_read_back_and_lie_in_the_range_of_each_of_their_numbers() {
        let [bucket, longer] = ["a", "a-b"].map(|name| Bucket::new(name).unwrap());
        let keys = Vec::from([&b"k"[..], &[0, 255]].map(|key| Key::new(key).unwrap()));
        let (key, value) = (log_entries_key(&bucket, 12), LogRow::encode(WallTime(3), &keys));
        assert_eq!(
            (&key[..], &value[8..]),
            (&b"fa\0\0\0\0\0\0\0\0\x0c"[..], &b"\0\x01k\0\x02\0\xff"[..])
        );
        assert_eq!(
            LogRow::decode(&key, &value),
            Some(LogRow { first: 10, time: WallTime(3), keys })
        );
        for (from, until, is_read) in
            [(10, 12, true), (11, 12, true), (12, 20, false), (0, 10, false)]
        {
            let (first, behind) = log_entries_range(&bucket, from, until);
            assert_eq!((first..behind).contains(&key), is_read, "{from} to {until}");
        }
        assert!(log_entries_range(&bucket, 0, u64::MAX).1 < log_entries_key(&longer, 0));
        for length in [0, 8, 9, value.len() - 1] {
            assert_eq!(LogRow::decode(&key, &value.slice(..length)), None);
        }
    }

    #[test]
    fn a_header_reads_back_and_a_torn_one_is_refused() {
        let epochs = [LogEpoch { id: 1, first: 2, tolerated: 3 }].into();
        let marks = [LogMark { time: WallTime(4), end: 5 }].into();
        let header = LogHeader { feed: 6, is_original: true, trimmed: 7, epochs, marks };
        let row = header.encode();
        assert_eq!(LogHeader::decode(&row), Some(header));
        assert_eq!(LogHeader::decode(&row[..row.len() - 1]), None);
    }
}
