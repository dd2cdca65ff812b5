//! Time, the network and the disks of a pair: carries out the machines' effects after a delay, and
//! loses, duplicates or refuses some of them.

use std::time::Duration;

use dynamo_messages::repair::StateMessage;
use dynamo_messages::{Envelope, PeerMessage, RepairMessage, decode_peer, encode_peer};
use dynamo_repair::anti_entropy::{AntiEntropyEffect, AntiEntropyEvent, CatchUpEffect};
use dynamo_types::{Instant, NodeId};
use dynamo_versioning::Hlc;

use super::Pair;

/// Something that is on its way to a member.
#[expect(clippy::large_enum_variant, reason = "most entries are messages")]
pub(super) enum Pending {
    Message(PeerMessage),
    Read(AntiEntropyEvent),
    /// A store takes effect when it ends.
    Store(AntiEntropyEffect),
}

impl Pair {
    /// Lets time pass.
    pub(crate) fn run(&mut self, time: Duration) {
        self.try_run(time).expect("no law is broken");
    }

    /// Lets time pass, and checks the laws after each change of a copy.
    pub(crate) fn try_run(&mut self, time: Duration) -> Result<(), String> {
        let until = self.now + time;
        loop {
            let queued = self.queue.first_key_value().map(|((at, _), _)| *at);
            let timeouts = self.machines.iter().filter_map(|machine| machine.poll_timeout());
            let Some(next) = timeouts.chain(queued).min().filter(|next| *next <= until) else {
                self.now = until;
                return Ok(());
            };
            self.now = self.now.max(next);
            if queued.is_some_and(|at| at <= self.now) {
                let (_, (side, pending)) = self.queue.pop_first().expect("it is due");
                self.arrive(side, pending);
            } else {
                let side = usize::from(!self.is_due(0));
                self.machines[side].handle_timeout(self.now, &self.members[side]);
                self.carry_out(side);
                assert!(!self.is_due(side), "member {side} is due again at once");
            }
            if std::mem::take(&mut self.has_changed) {
                self.check_laws()?;
            }
        }
    }

    fn is_due(&self, side: usize) -> bool {
        self.machines[side].poll_timeout().is_some_and(|due| due <= self.now)
    }

    /// Passes an event to a member's machine, and carries out its effects.
    pub(crate) fn tell(&mut self, side: usize, event: AntiEntropyEvent) {
        self.machines[side].handle(self.now, event, &self.members[side]);
        self.carry_out(side);
    }

    fn carry_out(&mut self, side: usize) {
        while let Some(effect) = self.machines[side].poll_effect() {
            let fails = self.happens(self.faults.refused);
            let unreadable_leaf = self.members[side].unreadable_leaf;
            let pending = match effect {
                AntiEntropyEffect::Send { to, message } => {
                    assert_eq!(to, NodeId(1 - side as u64));
                    self.sent.push((1 - side, message.clone()));
                    self.send(side, PeerMessage::Repair(message));
                    continue;
                }
                AntiEntropyEffect::Exchanged { partition, clock, .. } => {
                    self.copy_mut(side, partition).exchanged(&clock);
                    continue;
                }
                AntiEntropyEffect::LeafAgrees { partition, leaf, .. } => {
                    self.copy_mut(side, partition).correct(leaf);
                    continue;
                }
                AntiEntropyEffect::Met { .. } => continue,
                AntiEntropyEffect::ReadLeaf { read, leaf, .. }
                    if fails || unreadable_leaf == Some(leaf) =>
                {
                    Pending::Read(AntiEntropyEvent::LeafUnreadable { read })
                }
                AntiEntropyEffect::ReadLeaf { read, partition, leaf } => {
                    self.scans += 1;
                    let mut items = self.copy(side, partition).items(leaf);
                    items.truncate(self.large_leaves.items_max + 1);
                    Pending::Read(AntiEntropyEvent::LeafRead { read, items })
                }
                AntiEntropyEffect::ReadRecord { read, .. } if fails => {
                    Pending::Read(AntiEntropyEvent::RecordUnreadable { read })
                }
                AntiEntropyEffect::ReadRecord { read, partition, name } => {
                    let record = self.copy(side, partition).record(&name).cloned();
                    Pending::Read(AntiEntropyEvent::RecordRead { read, record })
                }
                AntiEntropyEffect::StoreState { token, .. }
                | AntiEntropyEffect::DropVersions { token, .. }
                    if fails =>
                {
                    Pending::Read(AntiEntropyEvent::StateRefused { token })
                }
                AntiEntropyEffect::StoreState { .. } | AntiEntropyEffect::DropVersions { .. } => {
                    Pending::Store(effect)
                }
            };
            let at = self.now + self.millis(20);
            self.schedule(at, side, pending);
        }
        while let Some(effect) = self.machines[side].poll_catch_up_effect() {
            match effect {
                CatchUpEffect::Send { session, by_initiator, step, .. } => {
                    self.send(side, PeerMessage::CatchUp { session, by_initiator, step });
                }
                CatchUpEffect::ReadPage { read, partition, leaves, from } => {
                    self.pages += 1;
                    let page = self.copy(side, partition).page(&leaves, from);
                    let fails = self.happens(self.faults.refused);
                    let (records, next) = if fails { Default::default() } else { page };
                    let at = self.now + self.millis(20);
                    let event = AntiEntropyEvent::PageRead { read, records, next };
                    self.schedule(at, side, Pending::Read(event));
                }
                other => unreachable!("{other:?} is unknown"),
            }
        }
    }

    fn arrive(&mut self, side: usize, pending: Pending) {
        match pending {
            Pending::Message(message) => {
                let from = NodeId(1 - side as u64);
                let event = match message {
                    PeerMessage::Repair(message) => AntiEntropyEvent::Received { from, message },
                    PeerMessage::CatchUp { session, by_initiator, step } => {
                        AntiEntropyEvent::CatchUpReceived { from, session, by_initiator, step }
                    }
                    other => unreachable!("{other:?} is not about anti-entropy"),
                };
                self.tell(side, event);
            }
            Pending::Read(event) => self.tell(side, event),
            Pending::Store(AntiEntropyEffect::DropVersions { token, partition, name, dots }) => {
                self.copy_mut(side, partition).drop_versions(&name, dots);
                self.tell(side, AntiEntropyEvent::StateStored { token, collected: Vec::new() });
            }
            Pending::Store(AntiEntropyEffect::StoreState {
                token,
                partition,
                name,
                pieces,
                sender,
                ..
            }) => {
                let copy = self.copy_mut(side, partition);
                let (mut collected, mut has_lost) = (Vec::new(), false);
                for piece in &pieces {
                    let received = copy.receive(&name, piece, &sender);
                    has_lost |= !received.lost.is_empty();
                    collected.extend(received.obsolete);
                }
                collected.retain(|dot| !copy.record(&name).is_some_and(|held| held.covers(*dot)));
                self.tell(side, AntiEntropyEvent::StateStored { token, collected });
                if has_lost {
                    self.become_incomplete(side, partition);
                }
            }
            Pending::Store(other) => unreachable!("{other:?} is no store"),
        }
    }

    fn send(&mut self, from: usize, message: PeerMessage) {
        if self.happens(self.faults.lost) || self.mute == Some(from) {
            return;
        }
        let stream = match &message {
            PeerMessage::Repair(
                RepairMessage::Question { session, .. }
                | RepairMessage::Answer { session, .. }
                | RepairMessage::State { session, .. },
            )
            | PeerMessage::CatchUp { session, .. } => session.0,
            _ => 0,
        };
        let message =
            decode_peer(encode_peer(&Envelope { hlc: Hlc::ZERO, message })).unwrap().message;
        for _ in 0..=u8::from(self.happens(self.faults.doubled)) {
            let due = self.now + self.millis(40);
            let last = self.streams.entry((from, stream)).or_insert(due);
            *last = due.max(*last);
            let at = *last;
            self.schedule(at, 1 - from, Pending::Message(message.clone()));
        }
    }

    fn schedule(&mut self, at: Instant, side: usize, pending: Pending) {
        self.queued += 1;
        self.queue.insert((at, self.queued), (side, pending));
    }

    fn happens(&mut self, per_mille: usize) -> bool {
        self.below(1000) < per_mille
    }

    /// How many messages of a kind were sent.
    pub(crate) fn count(&self, kind: &str) -> usize {
        let kind_of = |message: &RepairMessage| match message {
            RepairMessage::Roots(_) => "roots",
            RepairMessage::RootsAnswer(_) => "roots answer",
            RepairMessage::Question { .. } => "question",
            RepairMessage::Answer { .. } => "answer",
            RepairMessage::State { .. } => "state",
        };
        self.sent.iter().filter(|(_, message)| kind_of(message) == kind).count()
    }

    /// Whether the members have sent roots, their answers, and nothing else.
    pub(crate) fn sent_only_roots(&self) -> bool {
        let (roots, answers) = (self.count("roots"), self.count("roots answer"));
        roots > 0 && answers > 0 && roots + answers == self.sent.len()
    }

    /// The most bytes of records that were sent and not yet reported as stored.
    pub(crate) fn most_under_way(&self) -> u64 {
        let (mut under_way, mut most) = (std::collections::BTreeMap::new(), 0);
        for (_, message) in &self.sent {
            let RepairMessage::State { session, by_initiator, state } = message else { continue };
            if let StateMessage::State { number, .. } = state {
                under_way.insert((session, *by_initiator, number), state.cost().total());
                most = most.max(under_way.values().sum());
            } else if let StateMessage::Stored { number, .. } = state {
                under_way.remove(&(session, !*by_initiator, number));
            }
        }
        most
    }
}
