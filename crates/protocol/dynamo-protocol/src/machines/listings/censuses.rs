//! The sizes of all buckets: the coordinator asks every reachable member, and adds the answers up.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::time::Duration;

use dynamo_coordination::census::Census;
use dynamo_coordination::listing::pacing::Backoff;
use dynamo_messages::{CensusReply, Failure, Invalid, OperationId, Options, PeerMessage, Reply};
use dynamo_types::{Bucket, BucketSettings, Instant, NodeId, Profile, Quorum};

use super::lists::ListQuorum;
use super::{Listings, Operation};
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::base::invalid;
use crate::machines::stragglers::REVIEW_INTERVAL;

/// The longest wait for the other members once r replicas of every partition have answered. They may
/// know of a bucket that these have missed, but one slow member must not hold up every page.
const PATIENCE_MAX: Duration = Duration::from_secs(1);

/// A census under way.
#[derive(Debug)]
pub(super) struct CensusOperation {
    client: ClientId,
    after: Option<Bucket>,
    needed: ListQuorum,
    deadline: Instant,
    attempt: Attempt,
    retry: Backoff,
    pub(super) wakes_at: Instant,
}

/// One question to every member.
#[derive(Debug)]
struct Attempt {
    began: Instant,
    /// The fingerprint of the partition configurations at the start.
    configurations: u128,
    census: Census,
    awaited: BTreeSet<NodeId>,
    /// How long it took until r replicas of every partition had answered.
    quorum_took: Option<Duration>,
    /// Whether a member runs a release that cannot answer.
    has_older_nodes: bool,
}

impl Listings<'_> {
    pub(crate) fn bucket_sizes_requested(
        &mut self,
        client: ClientId,
        after: Option<Bucket>,
        options: Options,
    ) -> Result<(), Failure> {
        let n = self.registers.shown_replication();
        let defaults = BucketSettings::of_profile(Profile::default(), n);
        let quorum = Quorum::new(n, options.r.unwrap_or(defaults.r), defaults.w);
        let r = quorum.map_err(|error| invalid(Invalid::Option, alloc::format!("{error}")))?.r();
        let needed =
            ListQuorum::from_fn(|size| BucketSettings { r, ..defaults }.translated(n, size).r);
        let deadline = self.base.deadline(&options)?;
        let (id, attempt) = self.ask_for_census(after.as_ref(), deadline);
        let (retry, wakes_at) = (Backoff::default(), deadline);
        let census = CensusOperation { client, after, needed, deadline, attempt, retry, wakes_at };
        self.drive_census(id, Box::new(census));
        Ok(())
    }

    /// Each attempt is a new operation, so that late answers to an earlier attempt do not count.
    fn ask_for_census(
        &mut self,
        after: Option<&Bucket>,
        deadline: Instant,
    ) -> (OperationId, Attempt) {
        let members = self.membership.current_members().map(|(node, _)| node);
        let reachable = members.filter(|node| self.base.is_reachable(*node));
        let (awaited, older): (BTreeSet<_>, BTreeSet<_>) =
            reachable.partition(|node| self.knows_listing(*node));
        let operation = self.base.new_operation();
        let remaining_ms = self.base.remaining_ms(deadline);
        for &node in &awaited {
            let after = after.cloned();
            if node == self.base.here {
                self.holder().census_asked(node, operation, after, remaining_ms);
            } else {
                let question = PeerMessage::AskCensus { operation, after, remaining_ms };
                self.base.send(node, Lane::Background, question);
            }
        }
        let attempt = Attempt {
            began: self.base.now.monotonic,
            configurations: self.registers.fingerprint(),
            census: Census::new(self.registers.count()),
            awaited,
            quorum_took: None,
            has_older_nodes: !older.is_empty(),
        };
        (operation, attempt)
    }

    /// A node, which may be this one, has counted its partitions.
    pub(crate) fn census_answered(&mut self, from: NodeId, mut reply: CensusReply) {
        let id = reply.operation;
        let Some(mut census) = self.take_census(id) else { return };
        if census.attempt.awaited.remove(&from) {
            let count = self.registers.count();
            reply.partitions.retain(|partition| {
                count.contains(*partition) && self.registers.read_set(*partition).contains(from)
            });
            census.attempt.census.add(reply);
        }
        self.drive_census(id, census);
    }

    pub(super) fn census_lost_peer(
        &mut self,
        id: OperationId,
        mut census: Box<CensusOperation>,
        node: NodeId,
    ) {
        census.attempt.awaited.remove(&node);
        self.drive_census(id, census);
    }

    pub(super) fn drive_census(&mut self, mut id: OperationId, mut census: Box<CensusOperation>) {
        let now = self.base.now.monotonic;
        let has_quorum = self.shortfall(&census).is_none();
        if census.retry.take_due(now) && !has_quorum && now < census.deadline {
            self.end(id);
            (id, census.attempt) = self.ask_for_census(census.after.as_ref(), census.deadline);
        }
        let Attempt { began, awaited, quorum_took, .. } = &mut census.attempt;
        let ends_at = if has_quorum {
            let took = *quorum_took.get_or_insert(now.saturating_since(*began));
            let waits = awaited.iter().map(|node| self.stragglers().skip_after(*node, took));
            census.deadline.min(*began + waits.max().unwrap_or_default().min(took + PATIENCE_MAX))
        } else if !awaited.is_empty() {
            census.deadline
        } else if self.may_succeed_on_retry(&census) {
            census.retry.schedule(now);
            census.deadline
        } else {
            now
        };
        if now >= ends_at {
            self.end(id);
            return self.finish_census(*census);
        }
        census.wakes_at = ends_at.min(census.retry.due_at().unwrap_or(now + REVIEW_INTERVAL));
        self.keep(id, Operation::Census(census));
    }

    /// Whether enough replicas are reachable, and may have disagreed about a changing replica set.
    fn may_succeed_on_retry(&self, census: &CensusOperation) -> bool {
        let registers = self.registers;
        let is_moving = |id| registers.register(id).movement.is_some();
        let has_replicas = |id| {
            let set = registers.read_set(id);
            let reachable = set.iter().filter(|node| self.base.is_reachable(*node)).count();
            reachable >= census.needed.of(set.replication()).into()
        };
        !census.attempt.has_older_nodes
            && registers.count().partitions().all(has_replicas)
            && (registers.fingerprint() != census.attempt.configurations
                || registers.count().partitions().any(is_moving))
    }

    /// The answers and the r of a partition that lacks answers.
    fn shortfall(&self, operation: &CensusOperation) -> Option<(u8, u8)> {
        operation.attempt.census.shortfall(|id| operation.needed.of(self.registers.read_size(id)))
    }

    /// Answers with what has arrived, if that covers every partition r times.
    fn finish_census(&mut self, operation: CensusOperation) {
        let shortfall = self.shortfall(&operation);
        let CensusOperation { client, attempt, deadline, .. } = operation;
        let Attempt { census, has_older_nodes, .. } = attempt;
        let Some((reached, needed)) = shortfall else {
            let (sizes, next) = census.page();
            return self.base.reply(client, Reply::BucketSizes { sizes, next });
        };
        let reply = if has_older_nodes {
            let detail = "cannot find all buckets: some members run an older release; upgrade them";
            Reply::Failed(invalid(Invalid::Unsupported, detail.into()))
        } else if !self.base.replica.is_indexed() && self.base.remaining_ms(deadline) <= 1 {
            let detail = "cannot find all buckets in time: the index of names is not built yet; \
                          allow more time, or wait until the metric dynamo_index_complete is 1";
            Reply::Failed(invalid(Invalid::Unsupported, detail.into()))
        } else {
            Reply::Failed(Failure::NotEnoughReplicas { reached, needed })
        };
        self.base.reply(client, reply);
    }
}
