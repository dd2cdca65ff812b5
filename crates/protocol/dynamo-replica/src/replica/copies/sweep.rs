//! Finds dead records in the pages of the sweep, which `machines::upkeep` reads.

use bytes::Bytes;

use super::{Copies, PAGE_BYTES, PAGE_ROWS};
use crate::disk::{ScannedRow, record_in};
use crate::rows;

/// How much of a page, by rows or by bytes, was garbage that the replica did not know of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Garbage {
    /// Less than an eighth.
    Little,
    /// Less than an eighth, but at least that much is dead and waits for the settled point.
    Coming,
    /// An eighth or more.
    Much,
    /// Half or more.
    Most,
}

impl Copies {
    /// Whether the sweep should read a page. The scrub alone serves a node whose records fit into
    /// one page.
    pub fn needs_sweep(&self) -> bool {
        let own = self.own.iter().filter_map(|id| self.partitions.get(*id));
        let (records, bytes) = own.fold((0, 0), |(records, bytes): (u64, u64), partition| {
            let size = partition.counted;
            (records.saturating_add(size.records), bytes.saturating_add(size.bytes))
        });
        records > PAGE_ROWS.into() || bytes > PAGE_BYTES.into()
    }

    /// Notes the records of a page that may be collected. The page may be out of date, because each
    /// record is read again in its slot. Corrupt rows are left to the scrub.
    pub fn swept(&mut self, page: &[ScannedRow]) -> Garbage {
        let (mut dead, mut expired, mut bytes) = ((0, 0), (0, 0), 0);
        for row in page {
            let size = row.key.len() + row.value.as_ref().map_or(0, Bytes::len);
            bytes += size;
            if let Some((position, name)) = rows::parse_object_key(&row.key)
                && self.is_complete(self.partitions.count.partition_of(position))
                && let Some(stored) = record_in(row)
            {
                let record = &stored.record;
                if self.note_if_collectable(&name, record) {
                    dead = (dead.0 + 1, dead.1 + size);
                } else if !record.has_living_value(self.expired_by)
                    && (record.value_bytes() > 0 || self.waits_until_settled(&name.bucket, record))
                {
                    expired = (expired.0 + 1, expired.1 + size);
                }
            }
        }
        let is_one_in = |n: usize, (rows, size): (usize, usize)| {
            rows > 0 && (rows * n >= page.len() || size * n >= bytes)
        };
        if is_one_in(2, dead) {
            Garbage::Most
        } else if is_one_in(8, dead) {
            Garbage::Much
        } else if is_one_in(8, expired) {
            Garbage::Coming
        } else {
            Garbage::Little
        }
    }
}
