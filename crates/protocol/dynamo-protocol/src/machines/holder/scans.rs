//! Scans of this node's own rows, for listings.

use alloc::vec::Vec;

use bytes::{BufMut, BytesMut};
use dynamo_messages::{PeerMessage, ReplicaScan, ReplicaScanReply, ScannedKey};
use dynamo_register::requests;
use dynamo_types::NodeId;

use super::{Asker, Holder, PEER_READS_MAX};
use crate::effect::Lane;
use crate::machines::base::{Page, ScanOwner};
use crate::rows;

/// Rows that one scan may look at: a few milliseconds of disk work.
const SCAN_ROWS_MAX: u32 = 1024;
/// Bytes that one scan may read.
const SCAN_BYTES_MAX: u32 = 4 << 20;

/// A scan under way, and the node that asked for it.
#[derive(Debug)]
pub(super) struct PendingScan {
    asker: Asker,
    scan: ReplicaScan,
}

impl Holder<'_> {
    /// Asks a replica, which may be this node, for the next keys of a partition.
    pub(crate) fn ask_for_keys(&mut self, to: NodeId, scan: ReplicaScan) {
        if to == self.base.here {
            self.scan(Asker::Here, scan);
        } else {
            self.base.send(to, Lane::Background, PeerMessage::Scan(scan));
        }
    }

    pub(crate) fn replica_scan_received(&mut self, from: NodeId, scan: ReplicaScan) {
        let count = self.registers.count();
        let exists = count.contains(scan.partition);
        let is_same =
            exists && !requests::is_stale(self.registers.tag(scan.partition), scan.register);
        if exists && !is_same {
            self.base.send(from, Lane::Background, self.registers.announcement(scan.partition));
        }
        let known = is_same && self.registers.is_involved(scan.partition, self.base.here);
        self.base.counters.messages_refused += u64::from(!known);
        if !known || self.state.scans.len() >= PEER_READS_MAX {
            let reply = ReplicaScanReply {
                operation: scan.operation,
                keys: Vec::new(),
                reached: None,
                complete: false,
            };
            return self.base.send(from, Lane::Background, PeerMessage::ScanReply(reply));
        }
        self.scan(Asker::Peer(from), scan);
    }

    /// Reads the next keys of a partition for a listing.
    fn scan(&mut self, asker: Asker, scan: ReplicaScan) {
        let (first, to) = rows::partition_range(self.registers.count(), scan.partition);
        let from = match &scan.after {
            // Continue behind all rows at that position, whatever their bucket: a bucket name's
            // length follows the position, and is always below 255. `after` may name a row of
            // another bucket. A scan that began with that row again would never get past it if the
            // row alone reached the byte limit.
            Some((position, _)) => {
                let mut after = BytesMut::with_capacity(17);
                after.put_u128(position.0);
                after.put_u8(u8::MAX);
                after.freeze()
            }
            None => first,
        };
        let id = self.base.start_scan(ScanOwner::Holder, (from, to), SCAN_ROWS_MAX, SCAN_BYTES_MAX);
        self.state.scans.insert(id, PendingScan { asker, scan });
    }

    /// Answers a scan whose rows have arrived. Returns the answer if this node has asked itself.
    pub(crate) fn scanned(
        &mut self,
        Page { scan, rows, end, failed }: Page<'_>,
    ) -> Option<ReplicaScanReply> {
        let PendingScan { asker, scan } = self.state.scans.remove(&scan)?;
        let mut keys = Vec::new();
        let mut last = None;
        let mut full = false;
        for row in rows {
            let Some((position, name)) = rows::parse_object_key(&row.key) else {
                self.base.counters.rows_damaged += 1;
                continue;
            };
            last = Some((position, name.key.clone()));
            let wanted =
                name.bucket == scan.bucket && name.key.as_bytes().starts_with(&scan.prefix);
            if !wanted {
                continue;
            }
            match row.stored() {
                Some(stored) => {
                    let record = stored.record.without_values();
                    keys.push(ScannedKey { key: name.key, record });
                }
                // The copy becomes incomplete, so the coordinator asks another replica.
                None => self.base.replica.found_corrupt_row(&name, &mut self.base.counters),
            }
            if keys.len() >= scan.limit as usize {
                full = true;
                break;
            }
        }
        let reached = if end && !full { None } else { last };
        let stuck = !end && reached.is_none();
        let reply = ReplicaScanReply {
            operation: scan.operation,
            keys,
            reached,
            complete: !failed
                && !stuck
                && !requests::is_stale(self.registers.tag(scan.partition), scan.register)
                && self.registers.remembers_promises(scan.partition)
                && self.base.replica.is_complete(scan.partition),
        };
        match asker {
            Asker::Here => Some(reply),
            Asker::Peer(node) => {
                self.base.send(node, Lane::Background, PeerMessage::ScanReply(reply));
                None
            }
        }
    }
}
