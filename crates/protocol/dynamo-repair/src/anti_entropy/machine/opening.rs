//! Decides which sessions this node opens, and which it answers.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_merkle::Sum;
use dynamo_messages::repair::{Answer, Opening, Refusal, SessionId};
use dynamo_messages::{KnownBy, RepairMessage};
use dynamo_types::{Instant, NodeId, PartitionId};
use rand_core::Rng;

use super::sources::SETBACKS_MAX;
use super::{AntiEntropy, Local};
use crate::anti_entropy::event::{AntiEntropyEffect, PartitionState};
use crate::anti_entropy::peers::{Cause, Link};
use crate::anti_entropy::session::{Session, SessionKey};
use crate::budget::part_of;

/// Sessions that transfers and refills may open at any budget: enough to hide round trips and syncs.
const TRANSFER_SESSIONS_MIN: usize = 8;
/// Records in an average leaf of a folded tree. Requests wait while the node hashes a leaf.
const FOLDED_RECORDS_MAX: u64 = 256;
/// Bytes in an average leaf of a folded tree. The peer hears nothing while the node reads a leaf.
const FOLDED_BYTES_MAX: u64 = 1 << 20;

/// The order in which due sessions open. The lowest rank comes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_complete: bool,
    verified: Option<Instant>,
    /// Retries with a failing peer must not occupy all sessions of a refill.
    has_failed: bool,
    /// A filled copy is confirmed with the remaining peers before the next copy is filled. Until then it
    /// does not count in reads, and its dot clock may need one interval for each record.
    is_unfilled: bool,
}

impl Rank {
    fn of(local: Local<'_>, partition: PartitionId, link: &Link) -> Self {
        let incomplete = local.partitions.state(partition).filter(|state| state.incomplete);
        Self {
            is_complete: incomplete.is_none(),
            verified: link.verified,
            has_failed: incomplete.is_some() && link.setbacks >= SETBACKS_MAX,
            is_unfilled: incomplete.is_some_and(|state| state.one_at_a_time),
        }
    }
}

impl AntiEntropy {
    /// Opens the sessions that are due, as many as the budget allows, in the order of their [`Rank`].
    pub(super) fn begin_sessions(&mut self, local: Local<'_>, cause: Cause) {
        let room = self.room_to_open(cause);
        if room == 0 {
            return;
        }
        let mut due: Vec<(Rank, NodeId, PartitionId)> = self
            .peers
            .due(cause, local.now)
            .map(|(node, partition, link)| (Rank::of(local, partition, link), node, partition))
            .collect();
        // Transfers keep their order of arrival, so that each ends soon after it has begun.
        if cause != Cause::Transfer {
            due.sort_unstable();
        }
        let mut begun = 0;
        for (_, node, partition) in due {
            if begun == room {
                break;
            }
            if self.is_held_up(local, partition) {
                // When the other exchange ends, it schedules this one at once. The later time is
                // for an exchange that fails.
                self.peers.clear_due(node, partition);
                self.peers.set_due(node, partition, local.now + self.config.interval);
                continue;
            }
            if let Some(source) = self.better_source(local, partition, node) {
                // Look again soon, in case the preferred peer fails.
                let again = local.now + self.config.retry;
                self.peers.clear_due(node, partition);
                self.peers.set_due(node, partition, again);
                self.peers.set_due(source, partition, again);
                continue;
            }
            begun += 1;
            self.begin_session(local, cause, node, partition);
        }
    }

    /// Whether a session about this partition must wait until another one has ended.
    fn is_held_up(&self, local: Local<'_>, partition: PartitionId) -> bool {
        local.partitions.state(partition).is_some_and(|state| state.one_at_a_time)
            && self.sessions.values().any(|session| session.partition == partition)
    }

    fn begin_session(
        &mut self,
        local: Local<'_>,
        cause: Cause,
        node: NodeId,
        partition: PartitionId,
    ) {
        self.peers.clear_due(node, partition);
        let Some(state) = local.partitions.state(partition) else {
            // The partition's tree is still being built.
            return self.peers.set_due(node, partition, local.now + self.config.retry);
        };
        let mine = local.snapshot(partition, state, node);
        let session = SessionId(self.rng.next_u64());
        let key = SessionKey { peer: node, session, is_initiator: true };
        let leaves = (self.config.leaves_max / (self.initiators() + 1)).max(1);
        self.counters.sessions_begun += 1;
        let mut config = self.config;
        // After an absence the differences are missed writes, and not writes on their way. A pause
        // would only keep the next partitions waiting.
        if self.peers.link(node, partition).is_some_and(|link| link.is_uncompared) {
            config.pause = Duration::ZERO;
        }
        let abilities = self.abilities.get(&node).copied().unwrap_or_default();
        let mut session = Session::open(local.now, config, leaves, key, mine, abilities);
        let link = self
            .peers
            .link(node, partition)
            .filter(|_| cause == Cause::Repair && !state.incomplete);
        session.resting = link.and_then(|link| link.resting_leaves(local.now)).unwrap_or_default();
        session.resume_fill(self.filled_until.get(&partition).copied());
        self.add(key, cause, session);
        self.carry_out(local, key);
    }

    pub(super) fn answer_opening(&mut self, local: Local<'_>, key: SessionKey, opening: Opening) {
        if self.sessions.contains_key(&key) {
            self.counters.messages_ignored += 1; // a duplicate
            return;
        }
        let partition = opening.partition;
        let is_shared = self.peers.link(key.peer, partition).is_some();
        let Some(state) = local.partitions.state(partition).filter(|_| is_shared) else {
            return self.refuse(key, Refusal::NoMember);
        };
        if state.register != opening.register {
            return self.refuse(key, Refusal::OtherRegister);
        }
        let known = opening.known.clone();
        if !self.compare_checkpoints(local, partition, key.peer, opening.clock.is_none(), known) {
            return self.refuse(key, Refusal::Busy);
        }
        if let Some(before) = self.peers.session(key.peer, partition) {
            let is_opening = self.sessions.get(&before).is_some_and(Session::is_opening);
            // If both nodes opened a session at once, the one of the lower node id continues. A
            // session that this node answered must have ended at the peer, or the peer would not
            // open another.
            if before.is_initiator && (!is_opening || self.config.node < key.peer) {
                return self.refuse(key, Refusal::Busy);
            }
            if is_opening && let Some(session) = self.sessions.get_mut(&before) {
                session.give_way();
                self.carry_out(local, before);
            } else {
                self.abort(local, Vec::from([before]));
            }
        }
        if self.is_held_up(local, partition) {
            return self.refuse(key, Refusal::Busy);
        }
        let cause = if state.is_moving {
            Cause::Transfer
        } else if state.incomplete || opening.clock.is_none() {
            Cause::Refill
        } else {
            Cause::Repair
        };
        let answered = self.sessions_for(cause).filter(|key| !key.is_initiator).count();
        // The budget paces the reads of refills anyway. A refusal would only make the peer try each of its
        // other partitions, and then idle until the retries are due.
        let share = if cause == Cause::Refill {
            self.config.sessions_max
        } else {
            self.initiators_max(cause)
        };
        if answered >= share.max(1) * 2 {
            return self.refuse(key, Refusal::Busy);
        }
        // The snapshot copies the clock, which can take megabytes, so it follows all refusals.
        let mut mine = local.snapshot(partition, state, key.peer);
        // An empty copy lacks every record. Small leaves would narrow nothing down, and each costs
        // four scans and five messages.
        let knows_size = !state.incomplete && state.records > 0;
        if opening.root == Sum::EMPTY && knows_size {
            mine.snapshot.tree = mine.snapshot.tree.fold(folded_depth(&state));
        }
        self.counters.sessions_answered += 1;
        self.add(key, cause, Session::answer(local.now, self.config, key, mine, opening));
        self.carry_out(local, key);
    }

    /// Compares checkpoints with a responder that takes part. Returns whether the exchange may
    /// continue.
    pub(super) fn check_responder(
        &mut self,
        local: Local<'_>,
        key: SessionKey,
        answer: &Answer,
    ) -> bool {
        let (Answer::Agreed { clock, known } | Answer::Opened { clock, known, .. }) = answer else {
            return true;
        };
        match self.sessions.get(&key).filter(|session| session.is_opening()) {
            Some(session) => {
                let partition = session.partition;
                self.compare_checkpoints(local, partition, key.peer, clock.is_none(), known.clone())
            }
            None => true, // The answer is a duplicate, or belongs to no session.
        }
    }

    /// Reports that another member is about to exchange a partition with this one. Returns false if
    /// the member knows this node by a checkpoint that its disk lacks: the disk was rolled back.
    fn compare_checkpoints(
        &mut self,
        local: Local<'_>,
        partition: PartitionId,
        with: NodeId,
        incomplete: bool,
        known: Vec<KnownBy>,
    ) -> bool {
        let mut by = known.iter().filter(|known| known.member == local.node);
        let has_taken = by.all(|known| local.partitions.has_taken(partition, &known.checkpoints));
        self.effects.push_back(AntiEntropyEffect::Met { partition, with, incomplete, known });
        has_taken
    }

    fn refuse(&mut self, key: SessionKey, why: Refusal) {
        self.counters.sessions_refused += 1;
        let answer = Answer::Refused(why);
        self.send(key.peer, RepairMessage::Answer { session: key.session, answer });
    }

    fn add(&mut self, key: SessionKey, cause: Cause, mut session: Session) {
        session.limit_leaves(self.large_leaves.items_max);
        session.cause = cause;
        self.peers.session_began(session.partition, key);
        self.sessions.insert(key, session);
    }

    fn sessions_for(&self, cause: Cause) -> impl Iterator<Item = &SessionKey> {
        self.sessions.iter().filter(move |(_, session)| session.cause == cause).map(|(key, _)| key)
    }

    pub(super) fn room_to_open(&self, cause: Cause) -> usize {
        let open = self.sessions_for(cause).filter(|key| key.is_initiator).count();
        self.initiators_max(cause).saturating_sub(open)
    }

    fn initiators(&self) -> usize {
        self.sessions.keys().filter(|key| key.is_initiator).count()
    }

    fn initiators_max(&self, cause: Cause) -> usize {
        let allowed = part_of(self.config.sessions_max, self.budget);
        match cause {
            Cause::Transfer | Cause::Refill => {
                allowed.max(TRANSFER_SESSIONS_MIN).min(self.config.sessions_max)
            }
            Cause::Repair => allowed,
        }
    }
}

/// The least depth at which the leaves of a copy are small enough to be read in one go.
fn folded_depth(state: &PartitionState<'_>) -> u8 {
    let by_records = state.records.div_ceil(FOLDED_RECORDS_MAX);
    let leaves = by_records.max(state.bytes.div_ceil(FOLDED_BYTES_MAX));
    let deepest = state.tree.depth();
    (0..deepest).find(|depth| leaves <= 1 << (4 * depth)).unwrap_or(deepest)
}
