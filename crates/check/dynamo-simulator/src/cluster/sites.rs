//! Clients of a cluster in several sites: they ask for local quorums, and judge the quorum that
//! each answer names.

use dynamo_checker::history::HostIndex;
use dynamo_messages::{Mutation, Options, Request};
use dynamo_types::{Degraded, QuorumMet, QuorumScope};

use super::Cluster;
use crate::markers::Marker;
use crate::workload::{Goal, Operation};

impl Cluster {
    /// The scope that an operation names in place of its bucket's `quorum`. Some operations do, the
    /// same in all attempts.
    pub(super) fn scope_of(&self, operation: &Operation) -> Option<QuorumScope> {
        let (_, options) = self.bucket_and_options(&operation.request)?;
        let scopes = [QuorumScope::Local, QuorumScope::Local, QuorumScope::Any];
        let scope = scopes.get(usize::try_from(operation.serial % 10).expect("small")).copied();
        scope.filter(|_| self.options.network.sites.is_some() && !names_quorum(options))
    }

    /// Checks that an operation was allowed the quorum of its answer, and notes a local one for the
    /// checker. Call it before a read enters the history.
    pub(super) fn note_quorum(&mut self, operation: &Operation, host: HostIndex, met: QuorumMet) {
        let Some((bucket, options)) = self.bucket_and_options(&operation.request) else { return };
        let policy = self.buckets[bucket].policy;
        let (is_allowed, marker) = match met {
            QuorumMet::Regular => return,
            QuorumMet::Local => {
                let scope = self.scope_of(operation).unwrap_or(policy.quorum);
                (scope == QuorumScope::Local, Marker::LocalQuorum)
            }
            QuorumMet::Degraded => (policy.degraded == Degraded::Serve, Marker::DegradedAnswer),
        };
        self.markers.hit(marker);
        if !is_allowed || names_quorum(options) {
            self.report_anomaly(format!("{host} answers {:?} as {met:?}", operation.request));
        }
        if let (QuorumMet::Local, Some(sites)) = (met, self.options.network.sites) {
            let zone = format!("z{}", sites.of(host));
            match operation.goal {
                Goal::Write(id) => self.evidence.local_writes.insert(id, zone),
                Goal::Read { .. } => {
                    self.evidence.local_reads.insert(self.history.reads.len(), zone)
                }
                Goal::List | Goal::Renew(_) | Goal::Update { .. } => None,
            };
        }
    }

    /// The index of a get's or a put's bucket, and the request's options.
    fn bucket_and_options(&self, request: &Request) -> Option<(usize, Options)> {
        let (Request::Get { name, options }
        | Request::Renew { name, options, .. }
        | Request::Mutate(Mutation { name, options, .. })) = request
        else {
            return None;
        };
        Some((self.buckets.iter().position(|of| of.bucket == name.bucket)?, *options))
    }
}

fn names_quorum(options: Options) -> bool {
    options.strict || options.r.is_some() || options.w.is_some()
}
