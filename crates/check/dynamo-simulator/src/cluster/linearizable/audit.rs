//! After the faults: the ledgers come to rest without requests, every node serves every key, and
//! nothing stays of a key that is deleted or has expired.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_messages::Reply;
use dynamo_protocol::{Column, rows};
use dynamo_versioning::{Dot, Record, Sibling};

use super::requests::{Ask, Guard, Sort, Verb, unchanged};
use super::{KEY_PREFIX, KeyHistory};
use crate::cluster::Cluster;
use crate::markers::Marker;
use crate::options::FaultClass;

/// How long each wait may take: dozens of passes of the scrub and of anti-entropy.
const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Long enough for a takeover between distant sites.
pub(super) const TIMEOUT_MS: u32 = 5_000;
const LAST_LIFETIME: Duration = Duration::from_millis(300);

impl Cluster {
    /// Whether no clock is wrong at any time of the run.
    pub(super) fn clocks_are_right(&self) -> bool {
        self.options.clock_offset_max.is_zero()
            && self.options.expiry.is_none()
            && self.median_clock_is_right()
    }

    /// Otherwise a lifetime may begin an hour after the time by which values expire.
    fn median_clock_is_right(&self) -> bool {
        self.options.clock_offset_max < Duration::from_secs(1)
            && !self.options.faults.contains(&FaultClass::ClockJump)
    }

    pub(in crate::cluster) fn audit_linearizable_keys(&mut self) {
        if !self.has_linearizable_theme() {
            return;
        }
        let obstacle = |it: &Self| it.unfinished_healing().or_else(|| it.restless_ledger());
        self.wait_while(WAIT_MAX, POLL_INTERVAL, obstacle);
        self.linearizable.remnant = self.restless_ledger();
        self.await_departures();
        for key in 0..self.linearizable.keys.len() {
            self.use_for_the_last_time(key);
        }
        if self.options.has_groups() {
            self.take_last_snapshots();
        }
        self.wait_while(WAIT_MAX, POLL_INTERVAL, Self::remnant);
    }

    /// Reads a key at all nodes, and replaces that version. Then deletes the key or lets it expire.
    fn use_for_the_last_time(&mut self, key: usize) {
        let serving = self.serving_hosts();
        let version = self.call_healed(&serving, key, Verb::Get, Guard::None);
        let is_counter = self.linearizable.keys[key].sort == Sort::Counter;
        let [one, other] = [(); 2].map(|()| *self.random.pick(&serving));
        let write = if is_counter { Verb::Increment } else { Verb::Put(None) };
        self.call_healed(&[one], key, write, Guard::Extra(unchanged(version)));
        let expires = !is_counter && self.median_clock_is_right() && self.random.chance(500);
        self.markers.hit_if(Marker::LeftToExpire, expires);
        let last = if expires { Verb::Put(Some(LAST_LIFETIME)) } else { Verb::Delete };
        self.call_healed(&[other], key, last, Guard::None);
    }

    /// Asks these nodes at the same time, and demands an answer of each. Returns the last one's version.
    fn call_healed(
        &mut self,
        hosts: &[HostIndex],
        key: usize,
        verb: Verb,
        guard: Guard,
    ) -> Option<Dot> {
        let ask = Ask { verb, guard, timeout_ms: Some(TIMEOUT_MS) };
        let attempts = hosts.iter().map(|host| self.begin_call(None, *host, key, &ask)).collect();
        let mut version = None;
        for (host, reply) in hosts.iter().zip(self.await_replies(attempts)) {
            self.evidence.requests_after_healing += 1;
            match reply {
                None | Some(Reply::Failed(_)) => {
                    let name = &self.linearizable.keys[key].name;
                    let failure = format!("{host} answers {verb:?} of {name} with {reply:?}");
                    self.evidence.failures_after_healing.push(failure);
                }
                Some(reply) => version = reply.into_parts().1.version,
            }
        }
        version
    }

    /// Describes a ledger that still holds a version of a key.
    fn restless_ledger(&self) -> Option<String> {
        self.host_indices().find_map(|host| {
            self.hosts[host].disk.rows(Column::Objects).find_map(|(row, value)| {
                let ((position, name), value) = rows::parse_object_key(row).zip(value)?;
                let is_key = |bytes: &[u8]| bytes == KEY_PREFIX.as_bytes();
                let partition = self.options.partitions.partition_of(position);
                (name.bucket.holds_ledgers() && value.windows(KEY_PREFIX.len()).any(is_key)).then(
                    || format!("the ledger of {partition} at {host} still holds a key: {value:?}"),
                )
            })
        })
    }

    /// Describes something that is left of a key without an excuse.
    pub(super) fn remnant(&self) -> Option<String> {
        let row_of = |key: &KeyHistory| {
            let (host, record) =
                self.rows_of(key).find(|(_, record)| !self.is_uncollectable(key, record))?;
            Some(format!("{host} still holds {}: {record:?}", key.name))
        };
        self.linearizable.keys.iter().find_map(row_of).or_else(|| self.restless_ledger())
    }

    pub(super) fn rows_of(&self, key: &KeyHistory) -> impl Iterator<Item = (HostIndex, Record)> {
        self.host_indices().filter_map(|host| Some((host, self.own_record(host, &key.name)?)))
    }

    /// A tombstone stays if it covers a number that has vanished from all clocks. That takes a forced
    /// plan or a harmed disk.
    fn is_uncollectable(&self, key: &KeyHistory, record: &Record) -> bool {
        let mut nodes = self.machines();
        (self.forced_at(key.partition).is_some() || !self.linearizable.harmed.is_empty())
            && record.siblings().iter().all(Sibling::is_tombstone)
            && !nodes.any(|node| node.has_incorporated(key.partition, record.context()))
    }
}
