//! All that the cluster knows of one bucket: its settings and policy, or that they were removed.

use bytes::Bytes;
use dynamo_types::{
    BucketPolicy, Degraded, Format, QuorumScope, Reconciliation, Replication, Retention, Sla,
};

use crate::bucket_entry::{BucketEntry, DecodeBucketEntryError, LENGTH, PLAIN_LAYOUT};

/// A bucket's entry with its policy, as nodes store and exchange it.
///
/// Rows are ordered like their [entries](BucketEntry), and a merge keeps the greatest as a whole. A
/// row with the default policy has the bytes of its entry, so older programs can read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketRow {
    /// The settings and their version, which is also the version of the policy.
    pub entry: BucketEntry,
    /// The default, unless an operator has set another.
    pub policy: BucketPolicy,
    /// Whether the row is a **removal**: it holds the defaults, and keeps older settings from
    /// returning.
    pub is_removal: bool,
    /// The N to which r and w refer, if it is not that of the genesis.
    pub replication: Option<Replication>,
    /// The bucket's feed of changes, if it has one.
    pub feed: Option<Feed>,
}

/// The settings of a bucket's feed of changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Feed {
    /// How long the nodes keep its entries.
    pub retention: Retention,
    /// The version of the settings since which the feed has run under the same reconciliation.
    pub since: u64,
}

/// The first byte of a row that has a byte of flags after its entry.
const FLAGGED_LAYOUT: u8 = 3;
/// The first byte of a row with its own N. That number follows, and then the row in an earlier layout.
const RESIZED_LAYOUT: u8 = 5;
/// Stands in place of N after [`RESIZED_LAYOUT`] in a row with a feed. The retention (4 bytes), the
/// feed's first version (8 bytes) and the row without its feed follow.
const HAS_FEED: u8 = 0;
const REMOVAL: u8 = 1;
const LOCAL_QUORUM: u8 = 2;
const SERVES_DEGRADED: u8 = 4;
/// Two numbers of four bytes follow the flags.
const HAS_SLA: u8 = 8;

impl From<BucketEntry> for BucketRow {
    fn from(entry: BucketEntry) -> Self {
        let policy = BucketPolicy::default();
        Self { entry, policy, is_removal: false, replication: None, feed: None }
    }
}

impl BucketRow {
    /// The format that introduced this row's bytes.
    #[must_use]
    pub fn format(&self) -> Format {
        match (self.replication.is_some() || self.feed.is_some(), self.flags()) {
            (true, _) => Format(RESIZED_LAYOUT.into()),
            (false, 0) => Format::FIRST,
            (false, _) => Format(FLAGGED_LAYOUT.into()),
        }
    }

    /// Names the feed. A cursor is valid only as long as this stays the same. It includes the reconciliation,
    /// because two concurrent changes have the same version.
    #[must_use]
    pub fn feed_id(&self) -> Option<u64> {
        let last_write_wins = self.entry.settings.reconciliation == Reconciliation::LastWriteWins;
        Some(self.feed?.since << 1 | u64::from(last_write_wins))
    }

    /// The version of the settings with which the feed of this [id](Self::feed_id) began.
    #[must_use]
    pub fn version_of_feed(id: u64) -> u64 {
        id >> 1
    }

    /// Whether merging prefers this row to the other one.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        let rank = |row: &Self| {
            (row.entry.version, row.entry.settings.w, *blake3::hash(&row.encode()).as_bytes())
        };
        rank(self) > rank(other)
    }

    /// The canonical bytes: equal rows have equal ones, on disk and on the wire.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        if let Some(Feed { retention, since }) = self.feed {
            let rest = Self { feed: None, ..*self }.encode();
            let (retention, since) = (retention.milliseconds().to_be_bytes(), since.to_be_bytes());
            return [&[RESIZED_LAYOUT, HAS_FEED][..], &retention, &since, &rest].concat().into();
        }
        if let Some(n) = self.replication {
            let rest = Self { replication: None, ..*self }.encode();
            return [&[RESIZED_LAYOUT, n.get()], &rest[..]].concat().into();
        }
        let flags = self.flags();
        if flags == 0 {
            return self.entry.encode();
        }
        let mut bytes = [&[FLAGGED_LAYOUT], &self.entry.encode()[1..], &[flags]].concat();
        if let Some(sla) = self.policy.sla {
            bytes.extend(sla.millionths().to_be_bytes());
            bytes.extend(sla.microseconds().to_be_bytes());
        }
        bytes.into()
    }

    /// Reads canonical bytes.
    ///
    /// # Errors
    /// Refuses every sequence of bytes that [`encode`](Self::encode) does not write.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeBucketEntryError> {
        let [RESIZED_LAYOUT, HAS_FEED, rest @ ..] = bytes else {
            return Self::decode_without_feed(bytes);
        };
        let wrong_length = || DecodeBucketEntryError::Length(bytes.len());
        let (retention, rest) = rest.split_first_chunk().ok_or_else(wrong_length)?;
        let (since, rest) = rest.split_first_chunk().ok_or_else(wrong_length)?;
        let retention =
            Retention::of_milliseconds(u32::from_be_bytes(*retention).into()).map_err(|_| {
                DecodeBucketEntryError::Field { field: "retention", value: retention[0] }
            })?;
        let feed = Feed { retention, since: u64::from_be_bytes(*since) };
        Ok(Self { feed: Some(feed), ..Self::decode_without_feed(rest)? })
    }

    fn decode_without_feed(bytes: &[u8]) -> Result<Self, DecodeBucketEntryError> {
        let [RESIZED_LAYOUT, n, rest @ ..] = bytes else { return Self::decode_without_n(bytes) };
        let n = Replication::new(*n)
            .map_err(|_| DecodeBucketEntryError::Field { field: "n", value: *n })?;
        Ok(Self { replication: Some(n), ..Self::decode_without_n(rest)? })
    }

    fn decode_without_n(bytes: &[u8]) -> Result<Self, DecodeBucketEntryError> {
        let [FLAGGED_LAYOUT, rest @ ..] = bytes else {
            return BucketEntry::decode(bytes).map(Self::from);
        };
        let wrong_length = DecodeBucketEntryError::Length(bytes.len());
        let Some((fields, [flags, sla @ ..])) = rest.split_at_checked(LENGTH - 1) else {
            return Err(wrong_length);
        };
        let mut row = Self::from(BucketEntry::decode(&[&[PLAIN_LAYOUT], fields].concat())?);
        row.is_removal = flags & REMOVAL != 0;
        if flags & LOCAL_QUORUM != 0 {
            row.policy.quorum = QuorumScope::Local;
        }
        if flags & SERVES_DEGRADED != 0 {
            row.policy.degraded = Degraded::Serve;
        }
        row.policy.sla = match sla.as_chunks() {
            ([], []) => None,
            ([millionths, microseconds], []) => Some(
                Sla::of_integers(
                    u32::from_be_bytes(*millionths),
                    u32::from_be_bytes(*microseconds),
                )
                .map_err(|_| DecodeBucketEntryError::Field { field: "SLA", value: sla[0] })?,
            ),
            _ => return Err(wrong_length),
        };
        if *flags == 0 || *flags != row.flags() {
            return Err(DecodeBucketEntryError::Field { field: "flags", value: *flags });
        }
        Ok(row)
    }

    fn flags(&self) -> u8 {
        let flag = |flag, is_set| if is_set { flag } else { 0 };
        flag(REMOVAL, self.is_removal)
            | flag(LOCAL_QUORUM, self.policy.quorum == QuorumScope::Local)
            | flag(SERVES_DEGRADED, self.policy.degraded == Degraded::Serve)
            | flag(HAS_SLA, self.policy.sla.is_some())
    }
}

#[cfg(test)]
mod tests {
    use dynamo_types::{BucketSettings, Profile, Replication};

    use super::*;

    #[test]
    fn only_known_flags_read_back_and_a_plain_row_has_the_bytes_of_its_entry() {
        let settings = BucketSettings::of_profile(Profile::Timestamp, Replication::new(3).unwrap());
        let plain = BucketEntry { settings, version: 7 }.encode();
        assert_eq!(BucketRow::decode(&plain).unwrap().encode(), plain);
        for flags in 0..=u8::MAX {
            let bytes = [&[FLAGGED_LAYOUT], &plain[1..], &[flags]].concat();
            let again = BucketRow::decode(&bytes).ok().map(|row| row.encode().to_vec());
            assert_eq!(again.as_ref(), (1..8).contains(&flags).then_some(&bytes), "{flags}");
            assert!((0..bytes.len()).all(|length| BucketRow::decode(&bytes[..length]).is_err()));
        }
    }

    #[test]
    fn an_sla_follows_the_flags_and_must_be_in_range() {
        let settings = BucketSettings::of_profile(Profile::Timestamp, Replication::new(3).unwrap());
        let mut row = BucketRow::from(BucketEntry { settings, version: 7 });
        row.policy.sla = Some(Sla::new(99.9, 300.0).unwrap());
        let bytes = row.encode();
        assert_eq!(bytes[LENGTH..], [8, 0, 0x0f, 0x3e, 0x58, 0, 0x04, 0x93, 0xe0]);
        assert_eq!((BucketRow::decode(&bytes), row.format()), (Ok(row), Format(3)));
        assert!((0..bytes.len()).all(|length| BucketRow::decode(&bytes[..length]).is_err()));
        for (at, byte) in [(LENGTH, LOCAL_QUORUM), (LENGTH + 1, 1), (LENGTH + 5, 0xff)] {
            let mut changed = bytes.to_vec();
            changed[at] = byte;
            assert!(BucketRow::decode(&changed).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_row_for_another_n_has_that_number_before_it_and_only_once() {
        let five = Replication::new(5).unwrap();
        let settings = BucketSettings::of_profile(Profile::Timestamp, five);
        let plain = BucketRow::from(BucketEntry { settings, version: 7 });
        let row = BucketRow { replication: Some(five), ..plain };
        let bytes = row.encode();
        assert_eq!(bytes, [&[5, 5], &plain.encode()[..]].concat());
        assert_eq!((BucketRow::decode(&bytes), row.format()), (Ok(row), Format(5)));
        assert!((0..bytes.len()).all(|length| BucketRow::decode(&bytes[..length]).is_err()));
        for head in [&[5, 0][..], &[5, 8], &[5, 5, 5, 5]] {
            assert!(BucketRow::decode(&[head, &plain.encode()].concat()).is_err(), "{head:?}");
        }
    }
}
