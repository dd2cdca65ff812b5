//! Passes events to open sessions, carries out their effects, and acts on how they end.

use alloc::vec::Vec;
use core::time::Duration;

use dynamo_messages::RepairMessage;
use dynamo_messages::repair::{Refusal, StateMessage};
use dynamo_types::{Instant, NodeId, PartitionId};
use dynamo_versioning::Dot;

use super::sources::{SETBACKS_MAX, setbacks_of};
use super::{AntiEntropy, Local, ReadPurpose, StorePurpose};
use crate::anti_entropy::event::{AntiEntropyEffect, CatchUpEffect, ReadId, StateToken};
use crate::anti_entropy::peers::{Cause, Link};
use crate::anti_entropy::session::{Ending, SessionEffect, SessionEvent, SessionKey};

/// While all sessions with a peer together have this many bytes of records under way, they send no
/// more. The peer's lane holds 35 MiB and drops the rest, and a session that loses a message fails.
const PEER_BYTES_MAX: usize = 16 << 20;
/// How soon a transfer or a refill asks again after the first refusal: about one sync of the peer's
/// disk. Each further refusal doubles the time.
const FIRST_RETRY: Duration = Duration::from_millis(10);

impl AntiEntropy {
    pub(super) fn stored(
        &mut self,
        local: Local<'_>,
        token: StateToken,
        outcome: Result<Vec<Dot>, ()>,
    ) {
        if let Some((key, awaited)) = self.stores.remove(&token) {
            let event = match awaited {
                StorePurpose::State { number, place } => {
                    SessionEvent::Stored { number, place, outcome }
                }
                StorePurpose::Drop => SessionEvent::Dropped(outcome.map(|_| ())),
            };
            self.pass_to_session(local, key, event);
        }
    }

    pub(super) fn pass_to_session(
        &mut self,
        local: Local<'_>,
        key: SessionKey,
        event: SessionEvent,
    ) {
        let is_full = self.is_lane_full(key.peer);
        match self.sessions.get_mut(&key) {
            Some(session) => {
                self.is_room_short |= is_full;
                session.hold_back(local.now, is_full);
                session.handle(local.now, event);
                self.carry_out(local, key);
            }
            None => self.counters.messages_ignored += 1,
        }
    }

    pub(super) fn abort(&mut self, local: Local<'_>, keys: Vec<SessionKey>) {
        for key in keys {
            if let Some(session) = self.sessions.get_mut(&key) {
                session.abort();
                self.carry_out(local, key);
            }
        }
    }

    fn is_lane_full(&self, peer: NodeId) -> bool {
        let with = self.sessions.iter().filter(|(key, _)| key.peer == peer);
        with.map(|(_, session)| session.exchange.bytes_in_flight()).sum::<usize>() >= PEER_BYTES_MAX
    }

    /// Lets sessions that were held back send records again, as far as there is room.
    pub(super) fn resume_sessions(&mut self, local: Local<'_>) {
        if !core::mem::take(&mut self.is_room_short) {
            return;
        }
        let waiting = self.sessions.iter().filter(|(_, session)| session.exchange.waits_for_room());
        // The session that has sent nothing for longest goes first, so that none starves.
        let mut waiting: Vec<_> = waiting.map(|(key, session)| (session.sent_at, *key)).collect();
        waiting.sort_unstable();
        for (_, key) in waiting {
            if self.is_lane_full(key.peer) {
                self.is_room_short = true;
            } else if let Some(session) = self.sessions.get_mut(&key) {
                session.hold_back(local.now, false);
                self.carry_out(local, key);
            }
        }
    }

    /// Turns a session's effects into the machine's, and removes the session if it has ended.
    pub(super) fn carry_out(&mut self, local: Local<'_>, key: SessionKey) {
        if let Some(session) = self.sessions.get_mut(&key) {
            session.catch_up(local.now, local.partitions);
        }
        while let Some(session) = self.sessions.get_mut(&key)
            && let Some(effect) = session.poll_effect()
        {
            let partition = session.partition;
            match effect {
                SessionEffect::Send(message) => {
                    if let RepairMessage::State { state, .. } = &message {
                        if matches!(state, StateMessage::State { .. }) {
                            session.sent_at = local.now;
                        }
                        self.count(state);
                    }
                    self.send(key.peer, message);
                }
                SessionEffect::SendStep(step) => {
                    let SessionKey { peer: to, session, is_initiator: by_initiator } = key;
                    let effect = CatchUpEffect::Send { to, session, by_initiator, step };
                    self.catch_up_effects.push_back(effect);
                }
                SessionEffect::ReadPage((leaves, from)) => {
                    let read = ReadId(self.next_id());
                    self.reads.insert(read, (key, ReadPurpose::Page));
                    let effect = CatchUpEffect::ReadPage { read, partition, leaves, from };
                    self.catch_up_effects.push_back(effect);
                }
                SessionEffect::CaughtUp(leaves) => self.counters.leaves_caught_up += leaves as u64,
                SessionEffect::ReadLeaf(leaf) => {
                    let read = ReadId(self.next_id());
                    self.reads.insert(read, (key, ReadPurpose::Leaf(leaf)));
                    self.effects.push_back(AntiEntropyEffect::ReadLeaf { read, partition, leaf });
                }
                SessionEffect::ReadRecord(name) => {
                    let read = ReadId(self.next_id());
                    self.reads.insert(read, (key, ReadPurpose::Record(name.clone())));
                    self.effects.push_back(AntiEntropyEffect::ReadRecord { read, partition, name });
                }
                SessionEffect::Store { number, place, name, pieces, sender } => {
                    let token = StateToken(self.next_id());
                    self.stores.insert(token, (key, StorePurpose::State { number, place }));
                    self.effects.push_back(AntiEntropyEffect::StoreState {
                        token,
                        partition,
                        name,
                        pieces,
                        sender,
                        from: key.peer,
                    });
                }
                SessionEffect::Drop { name, dots } => {
                    self.counters.versions_dropped += dots.len() as u64;
                    let token = StateToken(self.next_id());
                    self.stores.insert(token, (key, StorePurpose::Drop));
                    self.effects.push_back(AntiEntropyEffect::DropVersions {
                        token,
                        partition,
                        name,
                        dots,
                    });
                }
                SessionEffect::LeafAgrees { leaf, scanned } => {
                    self.counters.leaves_agreed += 1;
                    self.effects.push_back(AntiEntropyEffect::LeafAgrees {
                        partition,
                        leaf,
                        scanned,
                    });
                }
                SessionEffect::FormerMemberDiffers(names) => {
                    self.handover_differences.extend(names)
                }
                SessionEffect::AllSent => match local.partitions.state(partition) {
                    Some(state) => session.say_sent(local.now, state.clock),
                    None => session.abort(),
                },
                SessionEffect::Over(ending) => self.session_ended(local, key, ending),
            }
        }
    }

    fn count(&mut self, sent: &StateMessage) {
        match sent {
            StateMessage::State { records, .. } => {
                let whole =
                    records.iter().filter(|record| record.last && !record.pieces.is_empty());
                self.counters.records_sent += whole.count() as u64;
                self.counters.record_bytes_sent += sent.cost().total();
            }
            StateMessage::Held { .. } => self.counters.record_bytes_sent += sent.cost().total(),
            StateMessage::Stored { .. } | StateMessage::Sent { .. } | StateMessage::Aborted => {}
        }
    }

    fn session_ended(&mut self, local: Local<'_>, key: SessionKey, ending: Ending) {
        let Some(session) = self.sessions.remove(&key) else { return };
        self.reads.retain(|_, (of, _)| *of != key);
        self.stores.retain(|_, (of, _)| *of != key);
        let partition = session.partition;
        self.peers.session_ended(partition, key);
        self.peers.count_setbacks(key.peer, partition, setbacks_of(&ending, session.cause));
        if matches!(ending, Ending::Complete(_)) {
            self.filled_until.remove(&partition);
        } else if let Some(position) = session.exchange.pushed_until() {
            self.filled_until.insert(partition, position);
        }
        let outcome = session.outcome();
        self.counters.leaves += u64::from(outcome.leaves);
        self.counters.leaves_unresolved += u64::from(outcome.unresolved);
        let (splits, postponed) = session.large_leaves();
        self.counters.leaves_split += u64::from(splits);
        self.counters.leaves_postponed += u64::from(postponed);
        let pace = (self.large_leaves.hot_rows_per_interval, self.config.interval);
        let rest = local.partitions.state(partition).map(|it| session.scan_cost.rest(pace, it));
        if let Some((rest, leaves)) = rest.filter(|(rest, _)| !rest.is_zero()) {
            let is_complete = matches!(ending, Ending::Complete(_));
            self.peers.rest(
                key.peer,
                partition,
                (session.began..local.now + rest, leaves),
                is_complete,
            );
        }
        let recovers = local.is_incomplete(partition);
        let retry = local.now + self.config.retry + self.random_up_to(self.config.retry);
        let is_transfer = session.cause == Cause::Transfer;
        match ending {
            // This node is a former member. It has handed over its copy, but did not ask for the
            // other side's records, so nothing is verified.
            Ending::Complete(_) if session.exchange.sides.here_left => self.counters.exchanges += 1,
            Ending::Complete(clock) => {
                self.counters.exchanges += 1;
                self.peers.set_verified(key.peer, partition, Some(session.began));
                if recovers {
                    // Sessions with other members waited for this exchange: open them now.
                    self.set_due_where(local.now, partition, |link| link.verified.is_none());
                }
                self.effects.push_back(AntiEntropyEffect::Exchanged {
                    partition,
                    with: key.peer,
                    clock,
                    from_incomplete: session.exchange.is_other_incomplete(),
                    losses: session.losses,
                });
            }
            Ending::Refused(why) if is_transfer => {
                self.retry_transfer(local.now, key.peer, partition, why);
            }
            Ending::Refused(Refusal::NoMember | Refusal::OtherRegister) if recovers => {
                self.retry_refill(local.now, key.peer, partition);
            }
            // By then, the node with the older partition configuration will have learned the newer
            // one.
            Ending::Refused(Refusal::Busy | Refusal::OtherRegister) => {
                self.peers.set_due(key.peer, partition, retry);
            }
            Ending::Refused(Refusal::NoMember) => self.counters.sessions_failed += 1,
            Ending::GaveWay => {}
            Ending::Incomplete => {
                self.counters.sessions_failed += 1;
                if session.exchange.has_offered_all() && !session.exchange.sides.here_left {
                    self.peers.set_offered(key.peer, partition, session.began);
                }
                if recovers {
                    // A preferred peer steps back, or its next attempt would hold up the others again.
                    if self.preferred_sources.contains(&key.peer) {
                        let is_untried =
                            |link: &Link| link.verified.is_none() && link.setbacks < SETBACKS_MAX;
                        self.set_due_where(local.now, partition, is_untried);
                        self.peers.clear_due(key.peer, partition);
                    }
                    self.peers.set_due(key.peer, partition, retry);
                }
            }
        }
    }

    /// Retries an exchange that a transfer waits for. Both sides store a new configuration
    /// at the same moment, so the peer has usually refused because its own store has not ended yet.
    fn retry_transfer(&mut self, now: Instant, peer: NodeId, partition: PartitionId, why: Refusal) {
        let delay = match why {
            Refusal::NoMember | Refusal::OtherRegister => self.retry_delay(peer, partition),
            // A busy peer pays for each opening from its budget, so haste would only slow it down.
            Refusal::Busy => self.config.retry,
        };
        self.peers.count_refusal(peer, partition);
        self.peers.set_due(peer, partition, now + delay);
        // The refused session may have held up those with other sources.
        self.set_due_where(now, partition, |link| {
            link.cause == Cause::Transfer && link.refusals == 0
        });
    }

    /// Retries an exchange that an incomplete copy waits for. After a force, the peer has refused
    /// for the same reason as in a transfer, and the partition may be unreadable meanwhile.
    fn retry_refill(&mut self, now: Instant, peer: NodeId, partition: PartitionId) {
        let delay = self.retry_delay(peer, partition);
        self.peers.count_refusal(peer, partition);
        // The sessions that the refused one has held up come first.
        self.set_due_where(now + delay / 2, partition, |link| link.verified.is_none());
        self.peers.clear_due(peer, partition);
        self.peers.set_due(peer, partition, now + delay);
    }

    fn retry_delay(&self, peer: NodeId, partition: PartitionId) -> Duration {
        let refusals = self.peers.link(peer, partition).map_or(0, |link| link.refusals);
        FIRST_RETRY.saturating_mul(2_u32.saturating_pow(refusals)).min(self.config.retry)
    }

    /// Schedules a session about a partition with every peer whose link is `chosen`.
    fn set_due_where(&mut self, at: Instant, partition: PartitionId, chosen: fn(&Link) -> bool) {
        for node in self.peers.sharing(partition) {
            if self.peers.link(node, partition).is_some_and(chosen) {
                self.peers.set_due(node, partition, at);
            }
        }
    }

    fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}
