//! Compares values with another replica, because hash trees compare only dots (protocol rule 6).
//!
//! 1. The scrub has read a page. This node sends the sum of its versions' fingerprints to the next replica.
//! 2. That replica reads the same range. It answers with its fingerprints, or with none if its sum is equal.
//! 3. A version that both hold, and whose fingerprints differ, makes its key *divergent*.
//!
//! A version never changes, so it does not matter that the two reads happen at different times.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes};
use dynamo_merkle::{ItemDigest, TreeKey};
use dynamo_messages::comparison::{COMPARISONS_FROM, FINGERPRINTS_MAX, Fingerprint};
use dynamo_messages::{OperationId, PeerMessage};
use dynamo_repair::budget::Work;
use dynamo_replica::{ComparedPage, PAGE_BYTES, PAGE_ROWS, record_in};
use dynamo_types::{NodeId, Position};
use dynamo_versioning::{Content, Dot, Sibling};

use super::Upkeep;
use crate::effect::{Lane, ScanId};
use crate::event::ScannedRow;
use crate::machines::base::{Page, ScanOwner};
use crate::rows;

/// The most pages that a node reads for others at a time. On average it is asked for one in each
/// interval of the scrub.
const ANSWERS_MAX: usize = 4;

/// A fingerprint covers this many bytes at the end of a value, where its patches are. The digest of the
/// write's body stands for the rest, so that large values do not hold the node's thread.
const HASHED_BYTES_MAX: usize = 256;

/// The questions of other replicas whose rows are being read.
#[derive(Debug)]
pub(super) struct Comparisons {
    key: TreeKey,
    questions: BTreeMap<ScanId, Question>,
}

#[derive(Debug)]
struct Question {
    from: NodeId,
    operation: OperationId,
    sum: u64,
}

impl Comparisons {
    pub(super) fn new(cluster_secret: &[u8; 32]) -> Self {
        Self { key: TreeKey::derive(cluster_secret), questions: BTreeMap::new() }
    }

    /// The versions in the readable rows. Ledgers are left out: no client can write one again, and the
    /// next vote replaces it.
    fn versions_in(&self, page: &[ScannedRow]) -> Vec<(Bytes, Dot, Fingerprint)> {
        let (mut versions, mut buffer) = (Vec::new(), Vec::new());
        for row in page {
            let is_of_client =
                rows::parse_object_key(&row.key).is_some_and(|(_, it)| !it.bucket.holds_ledgers());
            let Some(stored) = record_in(row).filter(|_| is_of_client) else { continue };
            // A slice would keep the values of the page in memory.
            let key = Bytes::copy_from_slice(&row.key);
            for sibling in stored.record.siblings() {
                versions.push((
                    key.clone(),
                    sibling.dot,
                    self.fingerprint(&key, sibling, &mut buffer),
                ));
            }
        }
        versions.truncate(FINGERPRINTS_MAX);
        versions
    }

    /// Nodes of different releases compare these hashes, so they never change.
    fn fingerprint(&self, row: &[u8], sibling: &Sibling, buffer: &mut Vec<u8>) -> Fingerprint {
        let hash = |bytes: &[u8]| (ItemDigest::of(&self.key, row, bytes).0 >> u64::BITS) as u64;
        buffer.clear();
        buffer.put_u64(sibling.dot.actor.0);
        buffer.put_u64(sibling.dot.counter);
        let name = hash(buffer);
        buffer.put_u64(sibling.hlc.0);
        buffer.put_u64(sibling.expires_at.map_or(u64::MAX, |at| at.0));
        buffer.put_u128(sibling.request.0);
        buffer.put_u128(sibling.digest.0);
        if let Content::Value { bytes, .. } = &sibling.content {
            buffer.put_u64(bytes.len() as u64);
            buffer.put_slice(&bytes[bytes.len().saturating_sub(HASHED_BYTES_MAX)..]);
        }
        Fingerprint::new(name, hash(buffer))
    }
}

impl Upkeep<'_> {
    /// Asks another replica about a page that the scrub has read.
    pub(super) fn compare_page(&mut self, page: &[ScannedRow]) {
        let (here, registers) = (self.base.here, self.registers);
        self.base
            .replica
            .divergence
            .retain(|position, key| registers.are_holders(position, [here, key.peer]));
        let position = |row: Option<&ScannedRow>| {
            Some(Position(u128::from_be_bytes(*row?.key.first_chunk()?)))
        };
        let Some((first, last)) = position(page.first()).zip(position(page.last())) else { return };
        let Some(peer) = self.peer_for(first, last) else { return };
        let versions = self.state.comparisons.versions_in(page);
        let (operation, sum) = (self.base.new_operation(), sum_of(&versions));
        self.base.send(
            peer,
            Lane::Background,
            PeerMessage::CompareValues { operation, first, last, sum },
        );
        self.base.replica.divergence.asked(ComparedPage {
            operation,
            peer,
            range: first..=last,
            versions,
        });
    }

    /// The replica that is known to differ, else the next one. If any two replicas differ, so do two
    /// neighbours.
    fn peer_for(&self, first: Position, last: Position) -> Option<NodeId> {
        let mut holders = self.registers.holders(self.registers.partition_of(first));
        let own_place = holders.iter().position(|node| *node == self.base.here)?;
        holders.rotate_left(own_place);
        let known = self.base.replica.divergence.peer_in(first..=last);
        known.into_iter().chain(holders.into_iter().skip(1)).find(|node| {
            self.base.is_reachable(*node) && self.membership.may_ask(*node, COMPARISONS_FROM)
        })
    }

    /// Reads the range of a question, unless this node is busy. The next pass asks again.
    pub(crate) fn comparison_asked(
        &mut self,
        from: NodeId,
        operation: OperationId,
        (first, last): (Position, Position),
        sum: u64,
    ) {
        if first > last || self.registers.partition_of(first) != self.registers.partition_of(last) {
            self.base.counters.messages_refused += 1;
            return;
        }
        if self.state.comparisons.questions.len() >= ANSWERS_MAX
            || !self.registers.are_holders(first, [self.base.here, from])
            || !self.base.has_background_room(Work::Upkeep)
        {
            return;
        }
        let key = |position: u128| Bytes::copy_from_slice(&position.to_be_bytes());
        let range = (key(first.0), last.0.checked_add(1).map(key));
        // This copy may have rows that the asker lacks.
        let scan =
            self.base.start_scan(ScanOwner::Comparison, range, 2 * PAGE_ROWS, 2 * PAGE_BYTES);
        self.state.comparisons.questions.insert(scan, Question { from, operation, sum });
    }

    /// Answers the question for which a page was read.
    pub(crate) fn compared_page_read(&mut self, Page { scan, rows, failed, .. }: Page<'_>) {
        let Some(Question { from, operation, sum }) =
            self.state.comparisons.questions.remove(&scan)
        else {
            return;
        };
        self.base.counters.loads_failed += u64::from(failed);
        // The peer may have restarted with an older release meanwhile.
        if failed || !self.membership.may_ask(from, COMPARISONS_FROM) {
            return;
        }
        let mut versions = self.state.comparisons.versions_in(rows);
        if sum_of(&versions) == sum {
            versions.clear();
        }
        let fingerprints = versions.into_iter().map(|(.., fingerprint)| fingerprint).collect();
        self.base.send(
            from,
            Lane::Background,
            PeerMessage::ValuesCompared { operation, fingerprints },
        );
    }
}

fn sum_of(versions: &[(Bytes, Dot, Fingerprint)]) -> u64 {
    versions.iter().fold(0, |sum, (.., fingerprint)| sum.wrapping_add(fingerprint.content))
}

#[cfg(test)]
mod tests {
    use dynamo_types::{ActorId, RequestId, WallTime};
    use dynamo_versioning::{BodyDigest, Hlc};

    use super::*;

    /// A release with other hashes would find every key divergent.
    #[test]
    fn the_fingerprint_of_a_version_never_changes() {
        let sibling = Sibling {
            dot: Dot::new(ActorId(5), 7),
            hlc: Hlc(1),
            content: Content::Value {
                bytes: (0..=u8::MAX).chain(0..9).collect(),
                content_type: "a".into(),
            },
            expires_at: Some(WallTime(2)),
            request: RequestId(3),
            digest: BodyDigest(4),
        };
        let fingerprint = Comparisons::new(&[1; 32]).fingerprint(b"row", &sibling, &mut Vec::new());
        assert_eq!(fingerprint, Fingerprint::new(0xfa61_1f54_3709_ebde, 0x98b4_9717_ecbf_ac4a));
    }
}
