//! A disk in memory, so that a small shell has only the network and the clock to provide.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use dynamo_types::{Bytes, Now};

use crate::config::Recovered;
use crate::effect::{Column, Effect, StoreWrite};
use crate::event::{Event, LoadedRow, ScannedRow, StoreResult};
use crate::node::Node;
use crate::rows::{self, INDEX, SORTED_INDEX, TAIL, TERM};

/// The rows of one node in a map, for tests and experiments. It answers at once, never fails, and
/// reports every store as synced, although **the rows end with the process**.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk {
    rows: BTreeMap<(Column, Bytes), Bytes>,
}

impl MemoryDisk {
    /// Call this in place of [`Node::poll_effect`]. It carries out the node's loads, stores and
    /// scans, and returns the next effect of any other kind.
    pub fn poll_effect(&mut self, node: &mut Node, now: Now) -> Option<Effect> {
        loop {
            let effect = node.poll_effect()?;
            let is_backward =
                matches!(effect, Effect::Scan { scan, .. } if node.is_backward_scan(scan));
            let Some(event) = self.answer(&effect, is_backward) else { return Some(effect) };
            node.handle(now, event);
        }
    }

    /// What [`Node::new`] needs to start or restart on these rows.
    #[must_use]
    pub fn recovered(&self) -> Recovered {
        let mut recovered = Recovered::default();
        for ((column, key), value) in &self.rows {
            match column {
                Column::Objects => {}
                Column::Hints => recovered.count_hint(key, value.len()),
                Column::Meta
                    if matches!(key.first(), Some(&(INDEX | SORTED_INDEX | TAIL | TERM))) => {}
                Column::Meta => recovered.meta.push((key.clone(), Some(value.clone()))),
            }
        }
        recovered
    }

    fn answer(&mut self, effect: &Effect, is_backward: bool) -> Option<Event> {
        match *effect {
            Effect::Load { load, column, ref key } => {
                let row = self.rows.get(&(column, key.clone())).map_or(LoadedRow::Absent, |row| {
                    self.joined(column, key, row).map_or(LoadedRow::Damaged, LoadedRow::Found)
                });
                Some(Event::Loaded { load, row })
            }
            Effect::Store { store, ref writes, .. } => {
                writes.iter().cloned().for_each(|write| self.apply(write));
                Some(Event::Stored { store, result: StoreResult::Applied { synced: true } })
            }
            Effect::Scan { scan, column, ref from, ref to, rows_max, bytes_max } => {
                let first = (column, from.clone());
                let mut range: Box<dyn Iterator<Item = _>> = match to {
                    Some(to) if is_backward => {
                        Box::new(self.rows.range(first..(column, to.clone())).rev())
                    }
                    _ => Box::new(self.rows.range(first..).take_while(|((of, key), _)| {
                        *of == column && to.as_ref().is_none_or(|to| key < to)
                    })),
                };
                let (mut rows, mut bytes) = (Vec::new(), 0);
                while rows.len() < rows_max as usize && bytes < bytes_max as usize {
                    let Some(((_, key), value)) = range.next() else { break };
                    bytes += key.len() + value.len();
                    rows.push(ScannedRow {
                        key: key.clone(),
                        value: self.joined(column, key, value),
                    });
                }
                Some(Event::Scanned { scan, rows, end: range.next().is_none(), failed: None })
            }
            Effect::Send { .. }
            | Effect::Datagram { .. }
            | Effect::MemberChanged { .. }
            | Effect::LivenessChanged { .. }
            | Effect::FormatRaised { .. }
            | Effect::Reply { .. }
            | Effect::IncompletenessRecorded
            | Effect::EndProcess => None,
        }
    }

    /// A row with its tails; `None` if they do not follow it.
    fn joined(&self, column: Column, key: &Bytes, row: &Bytes) -> Option<Bytes> {
        if column != Column::Objects || !rows::may_have_tails(key, row) {
            return Some(row.clone());
        }
        let (from, to) = rows::tail_range(key);
        let tails = self.rows.range((Column::Meta, from)..(Column::Meta, to));
        let tails: Vec<_> = tails.map(|((_, key), tail)| (key.clone(), tail.clone())).collect();
        rows::join_tails(row, &tails)
    }

    fn apply(&mut self, write: StoreWrite) {
        match write {
            StoreWrite::Put { column, key, value } => _ = self.rows.insert((column, key), value),
            StoreWrite::Delete { column, key } => _ = self.rows.remove(&(column, key)),
            StoreWrite::DeleteRange { column, from, to } => {
                self.rows.extract_if((column, from)..(column, to), |_, _| true).for_each(drop);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::effect::ScanId;

    #[test]
    fn scans_and_deletes_keep_to_their_column_range_and_limits() {
        let mut disk = MemoryDisk::default();
        for column in [Column::Objects, Column::Meta] {
            for key in ["a", "b", "c", "d", "e", "f", "g"] {
                disk.apply(StoreWrite::Put { column, key: key.into(), value: "1".into() });
            }
        }
        let column = Column::Objects;
        disk.apply(StoreWrite::DeleteRange { column, from: "c".into(), to: "e".into() });
        disk.apply(StoreWrite::Delete { column, key: "f".into() });
        assert_eq!(disk.recovered().meta.len(), 7);

        for (to, rows_max, bytes_max, keys, is_end) in [
            (None, 9, 99, "beg", true),
            (Some("g".into()), 9, 99, "be", true),
            (None, 1, 99, "b", false),
            (None, 9, 3, "be", false),
        ] {
            let scan =
                Effect::Scan { scan: ScanId(1), column, from: "b".into(), to, rows_max, bytes_max };
            let Some(Event::Scanned { rows, end, .. }) = disk.answer(&scan, false) else {
                panic!("no rows")
            };
            assert!(rows.iter().map(|row| row.key[0]).eq(keys.bytes()), "{rows:?}");
            assert_eq!(end, is_end);
        }
    }
}
