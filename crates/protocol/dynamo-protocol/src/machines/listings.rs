//! Coordinates the requests that look at stored keys, and are no get or write of one key.
//!
//! | request | module |
//! |---|---|
//! | listing, in ring order or key order | `lists` |
//! | query of a secondary index | `queries`, which lists the index's rows |
//! | sizes of all buckets | `censuses` |
//! | deletion of a bucket's keys | `deletions`, which lists a page and hands its deletes to `Node` |
//! | explanation of what each replica has of a key | `explains`, and `counts` for the lengths of typed versions |

mod censuses;
mod counts;
mod deletions;
mod explains;
mod lists;
mod queries;
mod range_layout;
mod values;

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use dynamo_coordination::explain::ExplainEvent;
use dynamo_messages::{OperationId, Request};
use dynamo_replica::Registers;
use dynamo_types::{Instant, NodeId};

use crate::machines::anti_entropy::AntiEntropyState;
use crate::machines::base::{Base, Owner, Table, take_by_kind};
use crate::machines::buckets::BucketsState;
use crate::machines::holder::{Holder, HolderState};
use crate::machines::membership::MembershipState;
use crate::machines::stragglers::Stragglers;
use crate::machines::time::TimeState;
use censuses::CensusOperation;
use counts::Count;
use deletions::Deletion;
use explains::ExplainOperation;
use lists::ListOperation;
use range_layout::RangeLayout;

pub(crate) use lists::ListPurpose;

#[derive(Debug)]
pub(crate) struct ListingsState {
    /// Bounded by `NodeConfig::requests_max`, and by the questions that each listing has open.
    operations: Table<Operation>,
    /// The deletes that `Node` has yet to begin, each with its deletion, which bounds them.
    deletes: VecDeque<(OperationId, Request)>,
    range_layout: RangeLayout,
}

pub(crate) struct Listings<'a> {
    pub(crate) state: &'a mut ListingsState,
    pub(crate) base: &'a mut Base,
    pub(crate) membership: &'a MembershipState,
    pub(crate) registers: &'a Registers,
    pub(crate) buckets: &'a BucketsState,
    pub(crate) time: &'a TimeState,
    pub(crate) holder: &'a mut HolderState,
    pub(crate) anti_entropy: &'a AntiEntropyState,
}

#[derive(Debug)]
enum Operation {
    List(Box<ListOperation>),
    /// One question of a listing; the listing is the operation that it names.
    ListQuestion {
        list: OperationId,
        deadline: Instant,
    },
    Census(Box<CensusOperation>),
    Deletion(Box<Deletion>),
    Explain(Box<ExplainOperation>),
    Count(Box<Count>),
}

impl ListingsState {
    pub(crate) fn new() -> Self {
        Self {
            operations: Table::new(Owner::Listings),
            deletes: VecDeque::new(),
            range_layout: RangeLayout::default(),
        }
    }

    /// The next delete to begin, and the deletion that waits for its reply.
    pub(crate) fn poll_delete(&mut self) -> Option<(OperationId, Request)> {
        self.deletes.pop_front()
    }
}

impl Listings<'_> {
    pub(crate) fn operation_timeout(&mut self, id: OperationId) {
        let now = self.base.now.monotonic;
        match self.end(id) {
            Some(Operation::List(list)) => self.list_timeout(id, list),
            Some(Operation::Census(census)) => self.drive_census(id, census),
            Some(Operation::Deletion(deletion)) => self.finish_deletion(*deletion),
            Some(Operation::Explain(mut explain)) => {
                explain.machine.handle_timeout(now);
                self.drive_explain(id, explain);
            }
            Some(Operation::Count(count)) => self.finish_count(*count),
            Some(Operation::ListQuestion { .. }) | None => {}
        }
    }

    /// A node's link is broken, so this operation no longer waits for that node.
    pub(crate) fn operation_lost_peer(&mut self, id: OperationId, node: NodeId) {
        match self.take(id) {
            Some(Operation::List(list)) => self.list_lost_peer(id, list, node),
            Some(Operation::Census(census)) => self.census_lost_peer(id, census, node),
            Some(Operation::Explain(mut explain)) => {
                explain.machine.handle(ExplainEvent::Lost { node });
                self.drive_explain(id, explain);
            }
            Some(
                other @ (Operation::ListQuestion { .. }
                | Operation::Deletion(_)
                | Operation::Count(_)),
            ) => {
                self.keep(id, other);
            }
            None => {}
        }
    }

    fn keep(&mut self, id: OperationId, operation: Operation) {
        let at = match &operation {
            Operation::List(list) => Some(self.list_wakes_at(list)),
            Operation::ListQuestion { deadline, .. } => Some(*deadline),
            Operation::Census(census) => Some(census.wakes_at),
            Operation::Deletion(deletion) => Some(deletion.deadline),
            Operation::Explain(explain) => explain.machine.poll_timeout(),
            Operation::Count(count) => Some(count.deadline),
        };
        self.state.operations.keep(&mut self.base.operations, id, operation, at);
    }

    fn take(&mut self, id: OperationId) -> Option<Operation> {
        self.state.operations.take(&mut self.base.operations, id)
    }

    take_by_kind! {
        take_list: Operation::List => ListOperation,
        take_census: Operation::Census => CensusOperation,
        take_deletion: Operation::Deletion => Deletion,
        take_explain: Operation::Explain => ExplainOperation,
    }

    fn end(&mut self, id: OperationId) -> Option<Operation> {
        self.state.operations.end(&mut self.base.operations, id)
    }

    fn stragglers(&self) -> Stragglers<'_> {
        Stragglers { base: self.base }
    }

    fn holder(&mut self) -> Holder<'_> {
        let Self { holder: state, base, membership, registers, buckets, .. } = self;
        Holder { state, base, membership, registers, buckets }
    }
}
