//! Updates of typed values: commands that the key's home runs on what it reads.
//!
//! An update is a put whose content the slot computes. It first gets the key, and then takes the
//! path of a put through `minting` and `replication`. `reads` answers commands that only read.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use dynamo_coordination::key_request::{Action, KeyRequest};
use dynamo_datatypes::{Command, CommandError, Outcome, Recap};
use dynamo_messages::{EntryAnswer, Failure, OperationId, Reply, Updated};
use dynamo_replica::{LocalUpdate, held_by};
use dynamo_types::{Instant, NodeId, QuorumMet, WallTime};
use dynamo_versioning::{Record, Sibling};

use super::Requests;
use super::gets::GetResult;
use super::intent::WriteIntent;
use super::operations::Operation;
use super::rivals::Rivals;
use crate::effect::Lane;
use crate::machines::base::replies::{Origin, recalled};
use crate::machines::time::{clock_doubt, lengthened};

/// What an update adds to a put.
#[derive(Debug)]
pub(super) struct Commands {
    list: Arc<[Command]>,
    /// The sum of the commands' sizes.
    size: usize,
    atomic: bool,
    /// Whether the client or a node has made an earlier attempt.
    is_retry: bool,
    /// What the forwarding node would answer to the get, until that begins.
    pub(super) entry_answer: Option<EntryAnswer>,
    /// When the get began, unless it is a repeated one.
    first_read_began: Option<Instant>,
    /// From when the get is too old for the commands to run on it.
    stale_at: Option<Instant>,
    /// What the get has found, and how many complete replicas have answered it.
    read: Record,
    replicas_read: usize,
    read_met: QuorumMet,
    /// The outcomes, once the commands have run.
    pub(super) reply: Updated,
}

impl Commands {
    pub(super) fn new(list: Vec<Command>, atomic: bool, is_retry: bool) -> Box<Self> {
        Box::new(Self {
            size: list.iter().map(Command::size).sum(),
            list: list.into(),
            atomic,
            is_retry,
            entry_answer: None,
            first_read_began: None,
            stale_at: None,
            read: Record::new(),
            replicas_read: 0,
            read_met: QuorumMet::Degraded,
            reply: Updated::new(Vec::new(), None),
        })
    }

    /// Whether every write replaces or deletes the whole key.
    pub(super) fn only_overwrite(&self) -> bool {
        Command::only_overwrite(&self.list)
    }

    /// An earlier attempt has run the commands, and made this version unless it is replaced by now.
    pub(super) fn recall(&mut self, recap: Recap, version: Option<&Sibling>, now: WallTime) {
        self.reply = recalled(recap, &self.list, self.atomic, version, now);
    }

    pub(super) fn read_begins(&mut self, now: Instant) {
        self.first_read_began = self.stale_at.is_none().then_some(now);
    }

    pub(super) fn read_ended(&mut self, record: Record, get: &GetResult) {
        self.read = record;
        self.replicas_read = get.replicas_read;
        self.read_met = get.quorum_met();
    }

    pub(super) fn to_action(&self) -> Action {
        Action::Update { commands: self.list.to_vec(), atomic: self.atomic }
    }

    fn is_idempotent(&self) -> bool {
        self.list.iter().all(Command::is_idempotent)
    }
}

impl Requests<'_> {
    /// Ends this attempt. A forwarding node goes on waiting for the one in doubt.
    pub(super) fn leave_to_attempt_in_doubt(&mut self, origin: Origin, needed: u8) {
        let failure = Failure::NotEnoughReplicas { reached: 0, needed };
        let failure = self.base.write_refused(origin, true, needed, failure);
        self.fail(origin, failure);
    }

    /// Hands an update to its slot. If it takes longer than a hop, the next coordinator may have
    /// answered it, and its client may have written again. The slot then asks for another get, which
    /// finds the request id.
    pub(super) fn mint_update(&mut self, mut intent: WriteIntent) {
        if let Some(successor) = self.successor_for(&intent)
            && let Some(commands) = intent.write.commands()
        {
            return self.pass_on(&intent, commands, successor);
        }
        if let Some(commands) = intent.write.commands_mut()
            && matches!(intent.origin, Origin::Peer { .. } | Origin::Forward(_))
            && commands.is_idempotent()
        {
            // A degraded or repeated get may always take that long, so only the wait after it counts.
            let began = commands.first_read_began.filter(|_| !intent.has_read_degraded);
            let since = began.unwrap_or(self.base.now.monotonic);
            commands.stale_at = Some(since + self.base.config.timing.hop_timeout);
        }
        self.mint(intent);
    }

    /// The key's new home, if this node has just lost that role and shall pass the update on
    /// (history 76).
    fn successor_for(&mut self, intent: &WriteIntent) -> Option<NodeId> {
        let partition = self.registers.partition_of(intent.position);
        let successor = self.preference().successor(partition)?;
        // After another attempt, this node is a substitute for the home. Under a local quorum, it
        // may still be the home of its site.
        let stays = intent.write.commands()?.is_retry
            || matches!(intent.origin, Origin::Forward(_))
            || self.base.replica.known_request(intent.position, intent.request).is_some()
            || self.relaxed_quorum(&intent.name, &intent.options, intent.scope).local.is_some();
        (!stays).then_some(successor)
    }

    /// Forwards an update that has not run here to the key's new home.
    fn pass_on(&mut self, intent: &WriteIntent, commands: &Commands, successor: NodeId) {
        let WriteIntent { origin, position, request, options, scope, deadline, needed, .. } =
            *intent;
        let announcement = self.registers.announcement(self.registers.partition_of(position));
        self.base.send_ahead(successor, announcement.clone());
        let homes = if let Origin::Peer { node, .. } = origin {
            self.base.send(node, Lane::SMALL, announcement);
            // If the successor fails, that node tries the other candidates.
            Vec::from([successor])
        } else {
            self.preference().homes(position)
        };
        let first = KeyRequest::new(intent.name.clone(), commands.to_action(), options);
        self.forward(
            origin,
            KeyRequest { id: Some(request), scope, ..first },
            (homes, None),
            needed,
            deadline,
        );
    }

    pub(super) fn local_update(
        &self,
        intent: &WriteIntent,
        commands: &Commands,
    ) -> Box<LocalUpdate> {
        let (position, name) = (intent.position, &intent.name);
        let is_shared = self.base.replica.chains.holds((position, name), &commands.read);
        let time = self.time.cluster_time();
        let stamp = intent.sending.stamp.filter(|_| intent.rivals == Rivals::None);
        let overdue_at = stamp.and(self.overdue_at(intent.sending));
        let is_overdue = overdue_at == Some(self.base.now.monotonic);
        // An update that becomes overdue in its slot must come back here, to get its `overdue_stamp`.
        let overdue_at = overdue_at.filter(|_| !is_overdue);
        Box::new(LocalUpdate {
            name: name.clone(),
            commands: match lengthened(&commands.list, clock_doubt(time)) {
                Cow::Borrowed(_) => Arc::clone(&commands.list),
                Cow::Owned(longer) => longer.into(),
            },
            bytes: commands.size + held_by(&commands.read, is_shared),
            atomic: commands.atomic,
            has_rival: matches!(intent.rivals, Rivals::InDoubt | Rivals::Cancelled),
            overdue_stamp: stamp.filter(|_| is_overdue),
            stale_at: commands.stale_at.map(|at| at.min(overdue_at.unwrap_or(at))),
            awaits_store: false,
            needs_new_get: false,
            may_miss_value: intent.rivals == Rivals::InDoubt
                && commands.read_met == QuorumMet::Degraded,
            has_waited: false,
            read: commands.read.clone(),
            has_read_replica: commands.replicas_read > 0,
            has_read_quorum: commands.replicas_read
                >= usize::from(self.read_size(position).majority()),
            now: time.likely,
            clock_doubt: clock_doubt(time),
            value_bytes_max: self.base.config.limits.value_bytes_max,
            collection_bytes_max: self.base.replica.collection_bytes_max(),
        })
    }

    /// The update's slot waits in the schedule. The question of a second coordinator would withdraw the
    /// update, and that coordinator could not run it either (history 137).
    pub(crate) fn update_waits(&mut self, id: OperationId) {
        let Some(Operation::Minting(minting)) = self.state.operations.get(id) else { return };
        self.say_that_it_waits(minting.intent.origin);
    }

    /// The slot has run the commands. If they make a version, the slot mints it next.
    pub(crate) fn commands_ran(
        &mut self,
        id: OperationId,
        outcomes: Vec<Outcome>,
        makes_version: bool,
    ) {
        let Some(mut minting) = self.take_minting(id) else { return };
        let Some(commands) = minting.intent.write.commands_mut() else { return drop(self.end(id)) };
        if makes_version {
            // Clients expect a lost result only where another attempt has run.
            commands.reply.is_repeat |=
                outcomes.contains(&Outcome::Failed(CommandError::ResultLost));
            commands.reply.outcomes = outcomes;
            return self.keep(id, Operation::Minting(minting));
        }
        self.end(id);
        let (met, intent) = (commands.read_met, minting.intent);
        if intent.rivals == Rivals::InDoubt {
            // Without a version no replica knows this attempt, so the other one may still run.
            return self.leave_to_attempt_in_doubt(intent.origin, intent.needed);
        }
        if outcomes.contains(&Outcome::Failed(CommandError::Unavailable)) {
            // Another coordinator may reach a replica.
            return self.refuse(&intent, Failure::NotEnoughReplicas { reached: 0, needed: 1 });
        }
        self.succeed(intent.origin, Reply::Updated(Updated::new(outcomes, None)), met);
    }
}
