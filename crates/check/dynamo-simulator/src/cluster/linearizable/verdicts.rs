//! Judges the linearizable keys of a run, and counts those that a limit of the promise excuses.

use std::collections::BTreeSet;

use dynamo_checker::linearizability::{self, End};
use dynamo_types::{Instant, ObjectName, PartitionId, RequestId};
use dynamo_versioning::Record;

use super::KeyHistory;
use super::requests::request_id;
use crate::cluster::Cluster;
use crate::markers::Marker;
use crate::run::Failure;

pub(in crate::cluster) const HISTORIES: &str = "histories_are_linearizable";
const FORGOTTEN: &str = "linearizable_keys_are_forgotten";

impl Cluster {
    /// Observes a record in a row, or in a write to a replica: each dot must name one version.
    pub(in crate::cluster) fn observe_linearizable(&mut self, name: &ObjectName, record: &Record) {
        if self.linearizable.keys.is_empty() || !name.bucket.is_linearizable() {
            return;
        }
        let partition = self.partition_of(name);
        for sibling in record.siblings() {
            let first = self.linearizable.versions.entry((partition, sibling.dot));
            let (of, first) = first.or_insert_with(|| (name.clone(), sibling.clone()));
            if of != name || first != sibling {
                self.observer
                    .conflicts
                    .push(format!("{of} has {first:?}, and {name} has {sibling:?}"));
            }
        }
    }

    /// When the promise has ended for a key, because a plan was forced on its partition.
    pub(super) fn forced_at(&self, partition: PartitionId) -> Option<Instant> {
        let mut epochs = self.epochs.keys();
        let is_forced = epochs.any(|(of, epoch)| *of == partition && epoch.force.is_some());
        self.linearizable.forced_at.filter(|_| is_forced)
    }

    /// Fails with the first broken promise.
    pub(crate) fn judge_linearizable_keys(&mut self) -> Result<(), Failure> {
        if !self.has_linearizable_theme() {
            return Ok(());
        }
        if self.options.has_groups() {
            self.judge_transactions()?;
        }
        let published = self.published_requests();
        for key in &self.linearizable.keys {
            self.checked.add(HISTORIES, self.judge_key(key, &published)?);
            let in_doubt = key.calls.iter().filter(|call| call.end == End::Unknown);
            let applied =
                in_doubt.filter(|call| published.contains(&request_id(call.client.into())));
            self.markers.hit_times(Marker::UnknownApplied, applied.count() as u64);
            let (is_forced, is_left) =
                (self.forced_at(key.partition).is_some(), self.rows_of(key).next().is_some());
            self.markers.hit_if(Marker::HistoryExcused, is_forced);
            self.markers.hit_if(Marker::HistoryJudged, !is_forced);
            self.markers.hit(if is_left { Marker::TombstoneExcused } else { Marker::KeyForgotten });
        }
        self.checked.add(FORGOTTEN, self.markers.count(Marker::KeyForgotten));
        let remnant = self.linearizable.remnant.take().or_else(|| self.remnant());
        remnant.map_or(Ok(()), |remnant| Err(Failure::new(FORGOTTEN, remnant)))
    }

    /// The puts whose values a replica has got.
    pub(super) fn published_requests(&self) -> BTreeSet<RequestId> {
        let values =
            self.linearizable.versions.values().filter(|(_, version)| !version.is_tombstone());
        values.map(|(_, version)| version.request).collect()
    }

    pub(super) fn judge_key(
        &self,
        key: &KeyHistory,
        published: &BTreeSet<RequestId>,
    ) -> Result<u64, Failure> {
        let failure =
            |why| Failure::new(HISTORIES, format!("{} in {}: {why}", key.name, key.partition));
        let (mut calls, forced_at) = (key.calls.clone(), self.forced_at(key.partition));
        for call in &mut calls {
            if call.answer().is_some_and(|answer| forced_at.is_some_and(|at| answer.at >= at)) {
                call.end = End::Unknown;
            }
            // The next write could hide this from all clients.
            let has_failed =
                call.end == End::Refused || call.answer().is_some_and(|answer| !answer.has_held);
            if has_failed && published.contains(&request_id(call.client.into())) {
                return Err(failure(format!("a replica got the value of this call: {call}")));
            }
        }
        linearizability::check(&calls).map_err(|finding| failure(finding.to_string()))
    }
}
