//! The requests of linearizable buckets (protocol rule 12). In each partition one replica, the *home*,
//! runs them in batches, and a majority votes on each batch. `dynamo-ledger` decides what it proposes.
//!
//! | module | step |
//! |---|---|
//! | `checks` | refuses the options and settings that cannot apply |
//! | `relay` | brings a request to its home |
//! | `home` | queues it there, takes over if necessary, and answers it in the end |
//! | `reads` | finds the latest version of each key of a batch |
//! | `run` | checks the request's condition, and makes its version and its reply |
//! | `lifetimes` | says when a value ends, also if its home was unsure of the time |
//! | `polls` | has a majority vote on the batch, and then store its versions in their records |
//! | `full_disks` | remembers which replicas have no room for values |
//! | `chores` | puts ledgers to rest, and deletes expired values |
//!
//! An event only changes a home's state, and marks the home as ready. [`Requests::run_homes`] takes the
//! next steps at the end of the turn. So no answer begins a batch while another one is being answered.

mod checks;
mod chores;
mod full_disks;
mod home;
mod lifetimes;
mod polls;
mod reads;
mod relay;
mod run;

use alloc::boxed::Box;

use dynamo_messages::OperationId;
use dynamo_types::{Instant, NodeId, PartitionId};

use super::Requests;
use super::operations::Operation;
use home::Queued;
use polls::Poll;
use relay::Relay;

pub(super) use home::Homes;
pub(super) use reads::KeyRead;

/// An operation on a linearizable bucket.
#[derive(Debug)]
pub(super) enum Task {
    Relay(Box<Relay>),
    Queued(Box<Queued>),
    OwnRead(Box<KeyRead>),
    Poll(Box<Poll>),
    /// A home that was outbid lets its rival finish.
    Pause {
        partition: PartitionId,
        until: Instant,
    },
}

impl Task {
    pub(super) fn wakes_at(&self) -> Instant {
        match self {
            Self::Relay(relay) => relay.wakes_at,
            Self::Queued(queued) => queued.deadline,
            Self::OwnRead(read) => read.own_until,
            Self::Poll(poll) => poll.wakes_at,
            Self::Pause { until, .. } => *until,
        }
    }
}

impl Requests<'_> {
    pub(super) fn task_timeout(&mut self, id: OperationId, task: Task) {
        match task {
            Task::Relay(relay) => self.relay_timeout(id, relay),
            Task::Queued(queued) => self.queued_timed_out(&queued),
            Task::OwnRead(read) => self.read_from_majority(read),
            Task::Poll(poll) => self.poll_timeout(id, poll),
            Task::Pause { partition, .. } => self.home_is_free(partition),
        }
    }

    pub(super) fn task_lost_peer(&mut self, id: OperationId, task: Task, node: NodeId) {
        match task {
            Task::Relay(relay) => self.relay_lost_peer(id, relay, node),
            Task::Poll(poll) => self.poll_lost_peer(id, poll, node),
            Task::Queued(_) | Task::OwnRead(_) | Task::Pause { .. } => self.keep_task(id, task),
        }
    }

    fn keep_task(&mut self, id: OperationId, task: Task) {
        self.keep(id, Operation::Linearizable(task));
    }

    fn majority(&self) -> u8 {
        self.registers.replication().majority()
    }
}
