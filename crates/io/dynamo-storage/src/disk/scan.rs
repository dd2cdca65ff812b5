//! Scans of a key range. A forward scan continues past damage.
//!
//! RocksDB's iterator stops for good at a block with a wrong checksum. The rows after that block
//! are intact, but their first key is unknown. A bisection finds it: a seek into the damaged block
//! fails, and a seek past it succeeds.

use std::ops::ControlFlow;

use rocksdb::{DBRawIteratorWithThreadMode, ReadOptions, SnapshotWithThreadMode};

use super::instance::Instance;
use super::{Database, status};
use crate::batch::Column;
use crate::engine::{ScanItem, Visit};
use crate::error::ScanError;
use crate::range::{KeyRange, Span, successor};

type Rows<'a> = DBRawIteratorWithThreadMode<'a, Database>;

/// One scan of a column, as of a snapshot.
struct Scan<'a> {
    instance: &'a Instance,
    snapshot: &'a SnapshotWithThreadMode<'a, Database>,
    column: Column,
    span: Span,
}

pub(super) fn scan(
    instance: &Instance,
    snapshot: &SnapshotWithThreadMode<'_, Database>,
    column: Column,
    range: &KeyRange,
    visit: &mut Visit<'_>,
) -> Result<(), ScanError> {
    let scan = Scan { instance, snapshot, column, span: Span::of(range) };
    if scan.span.is_empty() {
        return Ok(());
    }
    let mut from = scan.span.from.clone();
    loop {
        let mut rows = scan.rows_from(&from);
        if scan.visit_rows(&mut rows, &mut from, visit).is_break() {
            return Ok(());
        }
        match rows.status() {
            Ok(()) => return Ok(()),
            Err(error) if instance.note_if_damage(column, &error) => {}
            Err(error) => return Err(ScanError::Io { detail: error.into_string() }),
        }
        let next = scan.first_key_after_damage(&from)?;
        if visit(ScanItem::DamagedRange { from: &from, until: next.as_deref() }).is_break() {
            return Ok(());
        }
        match next {
            Some(next) => from = next,
            None => return Ok(()),
        }
    }
}

pub(super) fn scan_backward(
    instance: &Instance,
    snapshot: &SnapshotWithThreadMode<'_, Database>,
    column: Column,
    range: &KeyRange,
    visit: &mut Visit<'_>,
) -> Result<(), ScanError> {
    let scan = Scan { instance, snapshot, column, span: Span::of(range) };
    if scan.span.is_empty() {
        return Ok(());
    }
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(scan.span.from.clone());
    let mut rows = scan.rows(options);
    // This seek respects the upper bound.
    rows.seek_to_last();
    let checksum = &instance.columns.get(column).checksum;
    while let Some((key, row)) = rows.item()
        && visit(item(key, checksum.open(key, row))).is_continue()
    {
        rows.prev();
    }
    rows.status().map_err(|error| {
        instance.note_if_damage(column, &error);
        ScanError::Io { detail: error.into_string() }
    })
}

fn item<'a>(key: &'a [u8], intact_value: Option<&'a [u8]>) -> ScanItem<'a> {
    intact_value.map_or(ScanItem::DamagedRow { key }, |value| ScanItem::Row { key, value })
}

/// The result of a seek.
enum Found {
    Key(Vec<u8>),
    End,
    Damage,
}

impl Scan<'_> {
    fn rows_from(&self, key: &[u8]) -> Rows<'_> {
        let mut rows = self.rows(ReadOptions::default());
        rows.seek(key);
        rows
    }

    fn rows(&self, mut options: ReadOptions) -> Rows<'_> {
        // A scan must not evict frequently read rows from the cache.
        options.fill_cache(false);
        if let Some(until) = &self.span.until {
            options.set_iterate_upper_bound(until.clone());
        }
        let family = self.instance.columns.get(self.column).family();
        self.snapshot.raw_iterator_cf_opt(family, options)
    }

    /// Visits rows until the iterator ends or fails. Keeps `from` at the first key that was not
    /// visited.
    fn visit_rows(
        &self,
        rows: &mut Rows<'_>,
        from: &mut Vec<u8>,
        visit: &mut Visit<'_>,
    ) -> ControlFlow<()> {
        let checksum = &self.instance.columns.get(self.column).checksum;
        while let Some((key, row)) = rows.item() {
            let flow = visit(item(key, checksum.open(key, row)));
            from.clear();
            from.extend_from_slice(key);
            from.push(0);
            flow?;
            rows.next();
        }
        ControlFlow::Continue(())
    }

    /// The first readable key after the damage at `from`; `None` if there is none.
    fn first_key_after_damage(&self, from: &[u8]) -> Result<Option<Vec<u8>>, ScanError> {
        let mut damaged = from.to_vec();
        for boundary in self.file_boundaries(from)? {
            match self.find(&boundary)? {
                Found::Damage => damaged = boundary,
                Found::Key(key) => return self.bisect(&damaged, &boundary, Some(key)),
                Found::End => return self.bisect(&damaged, &boundary, None),
            }
        }
        Ok(None)
    }

    /// Finds the first readable key by bisection between `damaged`, where reading fails, and
    /// `readable`, where it works and finds `first`.
    fn bisect(
        &self,
        damaged: &[u8],
        readable: &[u8],
        mut first: Option<Vec<u8>>,
    ) -> Result<Option<Vec<u8>>, ScanError> {
        // Treat the 16 bytes after the common prefix as a number, and bisect that. In practice,
        // these bytes differ between any two rows of a block. If they do not, the scan reports
        // slightly more as damaged than necessary.
        let common = damaged.iter().zip(readable).take_while(|(a, b)| a == b).count();
        let digits = |key: &[u8]| {
            let mut digits = [0; 16];
            for (digit, byte) in digits.iter_mut().zip(&key[common..]) {
                *digit = *byte;
            }
            u128::from_be_bytes(digits)
        };
        let (mut low, mut high) = (digits(damaged), digits(readable));
        while high.saturating_sub(low) > 1 {
            let middle = low + (high - low) / 2;
            let mut key = damaged[..common].to_vec();
            key.extend_from_slice(&middle.to_be_bytes());
            match self.find(&key)? {
                Found::Damage => low = middle,
                Found::Key(key) => (high, first) = (middle, Some(key)),
                Found::End => (high, first) = (middle, None),
            }
        }
        Ok(first)
    }

    /// Finds the first key at or after `key`. Uses a new iterator each time, because RocksDB does
    /// not specify how an iterator behaves after it has met damage.
    fn find(&self, key: &[u8]) -> Result<Found, ScanError> {
        let rows = self.rows_from(key);
        match (rows.key(), rows.status()) {
            (Some(key), _) => Ok(Found::Key(key.to_vec())),
            (None, Ok(())) => Ok(Found::End),
            (None, Err(error)) if status::is_damage(&error) => Ok(Found::Damage),
            (None, Err(error)) => Err(ScanError::Io { detail: error.into_string() }),
        }
    }

    /// The keys after `from` where a file of the column begins or has just ended. Trying each of
    /// them in turn finds the end of the damage even if several files are damaged.
    fn file_boundaries(&self, from: &[u8]) -> Result<Vec<Vec<u8>>, ScanError> {
        let files = self
            .instance
            .db
            .live_files()
            .map_err(|error| ScanError::Io { detail: error.into_string() })?;
        let name = self.instance.columns.get(self.column).spec.name;
        let until = self.span.until.as_ref();
        let mut boundaries: Vec<_> = files
            .into_iter()
            .filter(|file| file.column_family_name == name)
            .flat_map(|file| [file.start_key, file.end_key.map(|key| successor(&key))])
            .flatten()
            .filter(|key| key[..] > *from && until.is_none_or(|until| key < until))
            .collect();
        boundaries.sort_unstable();
        boundaries.dedup();
        Ok(boundaries)
    }
}
