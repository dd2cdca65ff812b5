//! The sizes of all buckets: the coordinator asks every healthy member once, and adds the answers up.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use core::time::Duration;

use dynamo_coordination::census::Census;
use dynamo_messages::{CensusReply, Failure, Invalid, OperationId, Options, PeerMessage, Reply};
use dynamo_types::{Bucket, BucketSettings, Instant, NodeId, Profile, Quorum};

use super::lists::ListQuorum;
use super::{Listings, Operation};
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::base::invalid;

/// How long the other members may take once r replicas of every partition have answered. They may
/// know of a bucket that these have missed, but one slow member must not hold up every page.
const PATIENCE: Duration = Duration::from_secs(1);

/// A census under way.
#[derive(Debug)]
pub(super) struct CensusOperation {
    client: ClientId,
    census: Census,
    awaited: BTreeSet<NodeId>,
    needed: ListQuorum,
    /// Whether a member runs a release that cannot answer.
    has_older_nodes: bool,
    pub(super) deadline: Instant,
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
        let members = self.membership.current_members().map(|(node, _)| node);
        let healthy = members.filter(|node| self.base.is_healthy(*node));
        let (awaited, older): (BTreeSet<_>, BTreeSet<_>) =
            healthy.partition(|node| self.knows_listing(*node));
        let operation = self.base.new_operation();
        let remaining_ms = self.base.remaining_ms(deadline);
        for &node in &awaited {
            let after = after.clone();
            if node == self.base.here {
                self.holder().census_asked(node, operation, after, remaining_ms);
            } else {
                let question = PeerMessage::AskCensus { operation, after, remaining_ms };
                self.base.send(node, Lane::Background, question);
            }
        }
        let (census, has_older_nodes) = (Census::new(self.registers.count()), !older.is_empty());
        let census = CensusOperation { client, census, awaited, needed, has_older_nodes, deadline };
        self.drive_census(operation, Box::new(census));
        Ok(())
    }

    /// A node, which may be this one, has counted its partitions.
    pub(crate) fn census_answered(&mut self, from: NodeId, mut reply: CensusReply) {
        let id = reply.operation;
        let Some(mut census) = self.take_census(id) else { return };
        if census.awaited.remove(&from) {
            let count = self.registers.count();
            reply.partitions.retain(|partition| {
                count.contains(*partition) && self.registers.read_set(*partition).contains(from)
            });
            census.census.add(reply);
            if self.shortfall(&census).is_none() {
                census.deadline = census.deadline.min(self.base.now.monotonic + PATIENCE);
            }
        }
        self.drive_census(id, census);
    }

    pub(super) fn census_lost_peer(
        &mut self,
        id: OperationId,
        mut census: Box<CensusOperation>,
        node: NodeId,
    ) {
        census.awaited.remove(&node);
        self.drive_census(id, census);
    }

    fn drive_census(&mut self, id: OperationId, census: Box<CensusOperation>) {
        if census.awaited.is_empty() {
            self.end(id);
            self.finish_census(*census);
        } else {
            self.keep(id, Operation::Census(census));
        }
    }

    /// The answers and the r of a partition that lacks answers.
    fn shortfall(&self, operation: &CensusOperation) -> Option<(u8, u8)> {
        operation.census.shortfall(|id| operation.needed.of(self.registers.read_size(id)))
    }

    /// Answers with what has arrived, if that covers every partition r times.
    pub(super) fn finish_census(&mut self, operation: CensusOperation) {
        let shortfall = self.shortfall(&operation);
        let CensusOperation { client, census, has_older_nodes, deadline, .. } = operation;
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
