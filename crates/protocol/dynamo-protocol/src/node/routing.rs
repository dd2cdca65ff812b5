//! Routes clients' requests, other nodes' messages and the replica's effects to their handlers.

use dynamo_membership::GossipEvent;
use dynamo_messages::{Failure, Invalid, Needs, PeerMessage, Reply, Request};
use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_repair::hinted_handoff::HandoffEvent;
use dynamo_types::NodeId;
use dynamo_types::planted::{PlantedBug, planted};

use super::operations::Origin;
use super::{Node, invalid, views};
use crate::effect::{Effect, Lane};
use crate::event::ClientId;
use crate::replica::{MetaTag, ReplicaEffect, ReplyTo};

impl Node {
    pub(super) fn requested(&mut self, client: ClientId, request: Request) {
        let is_data = matches!(
            request,
            Request::Get { .. }
                | Request::Mutate(_)
                | Request::List { .. }
                | Request::Explain { .. }
        );
        if self.requests >= self.config.requests_max || is_data && self.refuses_clients() {
            self.counters.requests_refused_overload += 1;
            let reply = Reply::Failed(Failure::Overloaded { retry_after_ms: 1_000 });
            return self.effects.push_back(Effect::Reply { client, reply });
        }
        self.requests += 1;
        let origin = Origin::Client(client);
        match request {
            Request::Get { name, options } => self.get_requested(origin, name, options),
            Request::Mutate(mutation) => self.put_requested(origin, mutation),
            Request::List { bucket, after, prefix, limit, options } => {
                self.list_requested(origin, bucket, after, prefix, limit, options);
            }
            Request::GetBucket { bucket } => self.answer(origin, self.bucket_reply(&bucket)),
            Request::PutBucket { bucket, settings } => {
                self.put_bucket_requested(origin, bucket, settings);
            }
            Request::ListBuckets => self.answer(origin, self.buckets_reply()),
            Request::Cluster => self.answer(origin, Reply::Cluster(self.cluster_view())),
            Request::Ring => self.answer(origin, Reply::Ring(self.ring_view())),
            Request::Overview => self.answer(origin, views::no_overview()),
            Request::Explain { name, timeout_ms } => {
                self.explain_requested(origin, name, timeout_ms);
            }
            Request::PlanChange { .. }
            | Request::CommitChange { .. }
            | Request::CancelMoves
            | Request::ForceMoves { .. }
                if self.is_removed(self.config.node)
                    && !planted(PlantedBug::RemovedNodeDecides) =>
            {
                let detail =
                    "this node was removed, and the members ignore its plans: ask a member";
                self.fail(origin, invalid(Invalid::Change, detail.into()));
            }
            Request::PlanChange { changes } => self.plan_requested(origin, &changes),
            Request::CommitChange { changes, plan } => {
                self.commit_requested(origin, &changes, plan);
            }
            Request::CancelMoves => self.cancel_requested(origin),
            Request::ForceMoves { given_up, commit } => {
                self.force_requested(origin, &given_up, commit);
            }
            Request::Transfers => self.answer(origin, Reply::Transfers(self.transfers_view())),
        }
    }

    pub(super) fn received(&mut self, from: NodeId, message: PeerMessage) {
        if !self.accepts(from, &message) {
            self.counters.messages_refused += 1;
            return;
        }
        if let Needs::Cluster(format) = message.needs() {
            self.format_heard(format);
        }
        match message {
            PeerMessage::Write(write) => self.replica_write_received(from, write),
            PeerMessage::WriteReply(reply) => self.write_reply_received(from, reply),
            PeerMessage::Read(read) => self.replica_read_received(from, read),
            PeerMessage::ReadReply(reply) => self.read_reply_received(from, reply),
            PeerMessage::Forward { operation, remaining_ms, mutation } => {
                self.forward_received(from, operation, remaining_ms, mutation);
            }
            PeerMessage::ForwardReply { operation, reply } => {
                self.forward_replied(operation, from, reply);
            }
            PeerMessage::Scan(scan) => self.replica_scan_received(from, scan),
            PeerMessage::ScanReply(reply) => self.scan_reply_received(from, reply),
            PeerMessage::Buckets { acknowledge, entries } => {
                self.buckets_received(from, acknowledge, entries);
            }
            PeerMessage::BucketsStored { operation } => {
                if !self.piece_answered(from, operation) {
                    self.bucket_stored_at(operation, from);
                }
            }
            PeerMessage::AskBucket { bucket } => self.ask_bucket_received(from, &bucket),
            PeerMessage::Gossip { bytes } => {
                self.gossip_event(GossipEvent::Received { from, bytes })
            }
            PeerMessage::BucketsFingerprint { fingerprint } => {
                self.buckets_fingerprint_received(from, fingerprint);
            }
            PeerMessage::BucketGroups { groups } => self.bucket_groups_received(from, &groups),
            PeerMessage::AskBucketGroups { groups } => self.send_buckets_in(from, groups),
            PeerMessage::AskCollected(asked) => self.ask_collected_received(from, asked),
            PeerMessage::Collected { operation, dots } => {
                self.collection_check_answered(operation, from, dots)
            }
            PeerMessage::ClockReports { number, reports } => {
                self.reports_received(from, number, reports);
            }
            PeerMessage::ClockReportsStored { number } => self.reports_confirmed(from, number),
            PeerMessage::KnownCheckpoints { known, wanted } => {
                self.known_checkpoints_received(from, known, wanted);
            }
            PeerMessage::Registers { registers } => self.registers_received(from, &registers),
            PeerMessage::RegistersFingerprint { fingerprint } => {
                self.registers_fingerprint_received(from, fingerprint);
            }
            PeerMessage::RegisterGroups { groups } => self.register_groups_received(from, &groups),
            PeerMessage::AskRegisterGroups { groups } => self.send_registers_in(from, groups),
            PeerMessage::WantedLayout { bytes } => self.target_layout_received(&bytes),
            PeerMessage::RegisterRequest { partition, bytes } => {
                self.register_request_received(from, partition, &bytes);
            }
            PeerMessage::RegisterAnswer { partition, bytes } => {
                self.register_answer_received(from, partition, &bytes);
            }
            PeerMessage::MoveProgress { partition, register, exchanged, compared } => {
                self.progress_received(from, partition, register, &exchanged, &compared);
            }
            // The shell handles these, unless their sender is no member.
            PeerMessage::AskFigures { .. } | PeerMessage::Figures { .. } => {
                self.counters.messages_refused += 1;
            }
            PeerMessage::AskClock { asked_at, wall } => {
                self.ask_clock_received(from, asked_at, wall);
            }
            PeerMessage::Clock { asked_at, wall } => self.clock_received(from, asked_at, wall),
            PeerMessage::Replaced { operation, name, dots } => {
                self.replaced_received(from, operation, &name, dots);
            }
            PeerMessage::Repair(message) => {
                self.repair_event(AntiEntropyEvent::Received { from, message })
            }
            PeerMessage::FormatInUse { format } => self.format_heard(format),
        }
    }

    /// Carries out the replica's effects until none is left.
    pub(super) fn settle(&mut self) {
        while let Some(effect) = self.replica.poll_effect() {
            match effect {
                ReplicaEffect::Load { load, column, key } => {
                    self.effects.push_back(Effect::Load { load, column, key });
                }
                ReplicaEffect::Store { store, writes, durability, awaited } => {
                    if awaited {
                        self.store_began(store);
                    }
                    self.effects.push_back(Effect::Store { store, writes, durability });
                }
                ReplicaEffect::Minted { operation, applied } => self.minted(operation, applied),
                ReplicaEffect::Known { operation, known, record } => {
                    self.known_here(operation, known, &record);
                }
                ReplicaEffect::Refused { operation, refusal } => {
                    self.mint_refused(operation, refusal);
                }
                ReplicaEffect::Answer { reply_to, outcome } => match reply_to {
                    ReplyTo::Local(operation)
                        if self.hint_answered(operation, self.config.node, outcome) => {}
                    ReplyTo::Local(operation) => {
                        self.write_answered(operation, self.config.node, outcome);
                    }
                    ReplyTo::Peer { node, operation, bucket } => {
                        self.send_write_reply(node, operation, &bucket, outcome);
                    }
                    ReplyTo::State { token, collected } => {
                        self.state_answered(token, collected, outcome);
                    }
                    ReplyTo::Nobody => {}
                },
                ReplicaEffect::MetaStored { tag, stored } => self.meta_stored(tag, stored),
                ReplicaEffect::HintKept { intended } => {
                    self.handoff_event(HandoffEvent::Pending(intended));
                }
                ReplicaEffect::HintNotRemoved { intended } => {
                    self.handoff_event(HandoffEvent::NotRemoved(intended));
                }
                ReplicaEffect::ClockDurable { partition } => self.clock_durable(partition),
                // Peers can compare this copy only after the scrub has rebuilt its hash tree;
                // `background` resets it once more then.
                ReplicaEffect::BecameIncomplete { partition } => {
                    self.forget_progress(partition);
                    self.repair_event(AntiEntropyEvent::Reset { partition });
                }
                ReplicaEffect::RolledBack { partition } => self.rolled_back(partition),
                ReplicaEffect::MemoryReverted => self.effects.push_back(Effect::EndProcess),
                ReplicaEffect::CaughtUpWith { partition, member, tag } => {
                    if tag == Some(self.registers.tag(partition)) {
                        self.caught_up_with(partition, member);
                    }
                }
                ReplicaEffect::IncompletenessRecorded => self.confirm_recorded_loss(),
                ReplicaEffect::CollectionChecked { asker, verdict } => {
                    self.answer_collection_check(asker, verdict)
                }
            }
        }
    }

    fn meta_stored(&mut self, tag: MetaTag, stored: bool) {
        match tag {
            MetaTag::BucketSet(id) if stored => self.bucket_stored_at(id, self.config.node),
            MetaTag::BucketsFrom(node, operation) if stored => {
                self.send(node, Lane::Background, PeerMessage::BucketsStored { operation });
            }
            MetaTag::ReportsFrom(node, number) => self.reports_stored(node, number, stored),
            MetaTag::Time => self.time_stored(stored),
            MetaTag::Members => self.members_saved(stored),
            MetaTag::Register(id, number) => self.register_stored(id, number, stored),
            MetaTag::TargetLayout(number) => self.target_layout_stored(number, stored),
            MetaTag::CopyDeleted(id, revision) => self.orphans_deleted(id, revision, stored),
            // This node does not confirm settings that its disk refused. If too few members
            // confirm, the request reports an unknown outcome at its deadline.
            MetaTag::BucketSet(_) | MetaTag::BucketsFrom(..) | MetaTag::Buckets => {
                self.buckets_are_unstored |= !stored;
            }
            MetaTag::Nobody => {}
        }
    }

    /// Lets the shell forget that the disk lost writes, once the disk records both consequences:
    /// the node's copies, if it has any, are incomplete, and it has forgotten its promises.
    pub(super) fn confirm_recorded_loss(&mut self) {
        if self.loss_is_unconfirmed
            && self.replica.has_recorded_incompleteness()
            && self.registers.are_all_synced()
        {
            self.loss_is_unconfirmed = false;
            self.effects.push_back(Effect::IncompletenessRecorded);
        }
    }
}
