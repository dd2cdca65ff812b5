//! Damage to ledgers and linearizable rows. The promise ends if two copies of a partition are damaged
//! at once, so only one node at a time suffers from its disk.

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_protocol::{Column, rows};

use crate::cluster::Cluster;
use crate::markers::Marker;
use crate::options::FaultClass;

impl Cluster {
    /// Returns whether the theme has dealt with this fault: by sparing the node, or by damaging a row
    /// of its own.
    pub(in crate::cluster) fn takes_media_fault(
        &mut self,
        class: FaultClass,
        host: HostIndex,
    ) -> bool {
        if !self.has_linearizable_theme() || !class.harms_copies() {
            return false;
        }
        if self.linearizable.harmed.iter().any(|other| *other != host && !self.is_whole(*other)) {
            return true;
        }
        self.linearizable.harmed.insert(host);
        class == FaultClass::DamagedRow
            && self.fault_random.chance(850)
            && self.damage_linearizable_row(host)
    }

    /// Whether a node has noticed and repaired all harm to its disk.
    fn is_whole(&self, host: HostIndex) -> bool {
        let host = &self.hosts[host];
        let mut rows = host.disk.rows(Column::Objects).chain(host.disk.rows(Column::Meta));
        !host.disk_lost
            && rows.all(|(_, value)| value.is_some())
            && host.machine.as_ref().is_some_and(|node| {
                node.incomplete_partitions() == 0 && node.forgotten_promises().next().is_none()
            })
    }

    fn damage_linearizable_row(&mut self, host: HostIndex) -> bool {
        let of_ledger = self.fault_random.chance(500);
        let is_wanted = |row: &&Bytes| {
            rows::parse_object_key(row).is_some_and(|(_, name)| {
                name.bucket.is_linearizable() && name.bucket.holds_ledgers() == of_ledger
            })
        };
        let rows = self.hosts[host].disk.rows(Column::Objects).map(|(row, _)| row);
        let candidates: Vec<Bytes> = rows.filter(is_wanted).cloned().collect();
        if candidates.is_empty() {
            return false;
        }
        let row = self.fault_random.pick(&candidates).clone();
        self.trace.line(self.now, || format!("{host} has a damaged row: {row:?}"));
        let marker = if of_ledger { Marker::LedgerDamaged } else { Marker::LinearizableDamaged };
        if self.hosts[host].disk.damage(Column::Objects, row) {
            self.markers.hit(marker);
        }
        true
    }
}
