//! A write at its coordinator, until the key's slot mints its version.
//!
//! A retry first looks for the version of an earlier attempt. Renewals, updates and deletes without a
//! context first read the key.

use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_coordination::get::INLINE_VALUE_BYTES;
use dynamo_coordination::known_request::{KnownRequestCheck, KnownRequestEffect, KnownRequestPlan};
use dynamo_coordination::put::{Copy, Placement};
use dynamo_messages::{
    ATTEMPTS_FROM, Attempt, Failure, Invalid, KnownRequest, OperationId, ReplicaRead,
};
use dynamo_replica::{
    Cutoff, IncomingWrite, Job, LocalPut, Place, PutKind, PutRefusal, ReplyTo, recap_in,
};
use dynamo_types::{Durability, Expiry, NodeId, ObjectName, QuorumScope, Reconciliation};
use dynamo_versioning::{ClientContext, Content, Hlc, Put, Record};

use super::Requests;
use super::gets::{GetPurpose, GetResult};
use super::intent::{EarlierAttempts, Write, WriteIntent};
use super::operations::{Minting, Operation, RetryCheck};
use super::rivals::Rivals;
use super::terms::Terms;
use crate::machines::base::invalid;
use crate::machines::base::replies::{OVERLOADED, Origin, receipt, request_id_reused, unreadable};

/// How long a retry waits for the remaining replicas after w have answered. A healthy replica
/// answers in this time, and a client hardly notices it.
const KNOWN_REQUEST_PATIENCE: Duration = Duration::from_millis(100);

impl Requests<'_> {
    /// Asks all replicas, and the fallbacks that may have stood in, whether an earlier attempt
    /// reached them (protocol rule 7); with `asks_all`, every other healthy node too. They send
    /// large values only if the attempt is `known`.
    pub(super) fn check_known(&mut self, mut intent: WriteIntent, known: Option<KnownRequest>) {
        let (partition, members) = self.preference().reachable_replicas(intent.position);
        let n = self.registers.read_size(partition);
        self.refresh_quorum(&mut intent);
        // A sloppy quorum has at most N fallbacks. Ask them even if all members are reachable: a
        // member may have been down at the first attempt, or may have just died.
        let mut stand_ins = self.preference().stand_ins(partition);
        if intent.earlier.asks_all {
            let others = self.members_beyond(&members, &stand_ins);
            let others: Vec<NodeId> = others.filter(|node| self.base.is_healthy(*node)).collect();
            stand_ins.extend(others);
        }
        intent.earlier.lacks_answers = true;
        intent.earlier.has_unasked = self.members_beyond(&members, &stand_ins).next().is_some();
        // If a member is known to be down, its fallback may answer for it. Otherwise two dead
        // members would make every retry fail.
        let is_whole = members.len() == usize::from(n.get());
        let members_needed = if is_whole { intent.needed.min(n.majority()) } else { 0 };
        let id = self.base.new_operation();
        for node in members.iter().chain(&stand_ins) {
            let question = ReplicaRead {
                operation: id,
                name: intent.name.clone(),
                value_bytes_max: if known.is_some() { u32::MAX } else { INLINE_VALUE_BYTES },
                register: None,
                known: Some(intent.request),
                remaining_ms: self.base.remaining_ms(intent.deadline),
            };
            self.base.probes.request_sent(*node, self.base.now.monotonic);
            self.holder().ask_replica(*node, intent.position, question);
        }
        // A silent coordinator knows most about its own attempt, so an attempt in doubt waits for it.
        let is_skipped =
            |node: &NodeId| intent.rivals != Rivals::InDoubt && self.base.probes.is_silent(*node);
        let suspects = members.iter().chain(&stand_ins).copied().filter(is_skipped).collect();
        let plan = KnownRequestPlan {
            members,
            stand_ins,
            needed: intent.needed,
            members_needed,
            patience: KNOWN_REQUEST_PATIENCE,
            deadline: intent.deadline,
        };
        // A put that can do without the other sites waits for them only briefly: less than its
        // forwarding node waits for it, and more than a round trip between sites takes.
        // The earlier attempt may be in any site, so all sites are asked. After half the fallback
        // delay, the check needs only as many replies as the put needs copies, so that a network
        // partition does not fail the retry.
        // A first attempt asks only as a precaution, so it goes on without any reply.
        let fewest = if known.is_none() && intent.is_first_attempt() {
            Some(0)
        } else {
            self.relaxed_quorum(&intent.name, &intent.options, intent.scope).fewest_nodes()
        };
        let at = self.within(intent.deadline, self.base.config.timing.stand_in_delay / 2);
        let machine = KnownRequestCheck::knowing(plan, known)
            .lowering(fewest.map(|fewest| (at, fewest)))
            .suspecting(suspects);
        self.drive_retry_check(id, Box::new(RetryCheck { machine, intent }));
    }

    /// The cluster's members that are in neither list.
    fn members_beyond(
        &self,
        replicas: &[NodeId],
        stand_ins: &[NodeId],
    ) -> impl Iterator<Item = NodeId> {
        let all = self.membership.current_members().map(|(node, _)| node);
        all.filter(|node| !replicas.contains(node) && !stand_ins.contains(node))
    }

    fn all_are_healthy(&self) -> bool {
        self.membership.current_members().all(|(node, _)| self.base.is_healthy(node))
    }

    pub(super) fn drive_retry_check(&mut self, id: OperationId, mut check: Box<RetryCheck>) {
        let Some(effect) = check.machine.poll_effect() else {
            return self.keep(id, Operation::RetryCheck(check));
        };
        self.end(id);
        let RetryCheck { machine, mut intent } = *check;
        match effect {
            KnownRequestEffect::Unknown if intent.is_first_attempt() => {
                intent.earlier = EarlierAttempts::default();
                if intent.sending.may_be_overdue && !machine.all_answered() {
                    // A silent node may hold its twin, so it must not replace a later write.
                    let (cutoff, now) = (&mut intent.sending.cutoff, self.base.now.monotonic);
                    (cutoff.at, cutoff.refused_from) = (now, now);
                }
                self.read_or_mint(intent);
            }
            KnownRequestEffect::Unknown => {
                // Any node may have coordinated an earlier attempt, as a fallback that was cut off.
                intent.earlier.lacks_answers = !(machine.all_answered() && self.all_are_healthy());
                self.read_or_mint(intent);
            }
            KnownRequestEffect::Known { known, record } => {
                if machine.lacks_values() && self.base.now.monotonic < intent.deadline {
                    self.check_known(intent, Some(known));
                } else {
                    self.send_known_again(intent, known, &record);
                }
            }
            KnownRequestEffect::Failed { reached, needed } => {
                self.refuse(&intent, Failure::NotEnoughReplicas { reached, needed });
            }
        }
    }

    /// No earlier attempt is known, so the write begins: with its get, if it needs one.
    pub(super) fn read_or_mint(&mut self, mut intent: WriteIntent) {
        if !intent.write.reads_first() {
            return self.mint(intent);
        }
        if intent.rivals == Rivals::InDoubt && !intent.write.tolerates_rival() {
            return self.leave_to_attempt_in_doubt(intent.origin, intent.needed);
        }
        if let Some(commands) = intent.write.commands_mut() {
            commands.read_begins(self.base.now.monotonic);
        }
        let query = intent.query();
        self.queue_get(GetPurpose::Write(Box::new(intent)), query, 0);
    }

    /// The write's get has found this record.
    pub(super) fn mint_after_get(
        &mut self,
        mut intent: WriteIntent,
        record: Record,
        get: &GetResult,
    ) {
        let (request, digest) = (intent.request, intent.digest);
        let listed = record.twins_of(request, digest).next();
        let known = get.known.or(listed.map(|dot| KnownRequest { request, digest, dot }));
        if known.is_some() {
            return self.check_known(intent, known);
        }
        if let Rivals::MayCancel(register) = intent.rivals {
            if get.witnessed_under != Some(register) {
                return self.refuse(&intent, Failure::NotEnoughReplicas { reached: 1, needed: 2 });
            }
            intent.rivals = Rivals::None;
        }
        // The write is reported as degraded if its read was degraded.
        intent.has_read_degraded = get.has_degraded;
        if !get.is_local {
            // The get may have missed a local write, which `local` would promise to have seen.
            intent.scope = Some(QuorumScope::Any);
        }
        let (now, cutoff) = (self.base.now.monotonic, intent.sending.cutoff);
        let is_last_write_wins = self.is_last_write_wins(&intent.name);
        // A late attempt may have read writes that began after its own was acknowledged.
        let may_lose = is_last_write_wins && (cutoff.at..cutoff.refused_from).contains(&now);
        let spares_versions = may_lose || is_last_write_wins && self.expects_twin(&intent);
        match &mut intent.write {
            Write::Put { .. } | Write::Delete { .. } => {
                // A delete that its twin may outlive hides what it has read by its timestamp alone (history 151).
                if !spares_versions {
                    intent.context.dots.union_with(&record.context_of_reader());
                }
                if !may_lose {
                    intent.context.hlc_max = intent.context.hlc_max.max(record.hlc_max());
                }
                self.mint(intent);
            }
            &mut Write::Renew { expiry, .. } => self.renew(intent, expiry, &record),
            Write::Update(commands) => {
                commands.read_ended(record, get);
                self.mint_update(intent);
            }
        }
    }

    /// The write's get has failed.
    pub(super) fn mint_without_get(&mut self, mut intent: WriteIntent, failure: Failure) {
        // In a bucket that serves below its quorum, additions go on without the get.
        let may_degrade =
            self.relaxed_quorum(&intent.name, &intent.options, intent.scope).may_degrade;
        match intent.write {
            Write::Update(_) if may_degrade && !matches!(intent.rivals, Rivals::MayCancel(_)) => {
                (intent.has_read_degraded, intent.scope) = (true, Some(QuorumScope::Any));
                self.mint_update(intent);
            }
            Write::Put { .. } | Write::Delete { .. } | Write::Renew { .. } | Write::Update(_) => {
                self.refuse(&intent, failure);
            }
        }
    }

    pub(super) fn is_last_write_wins(&self, name: &ObjectName) -> bool {
        self.buckets.get(&name.bucket).settings.reconciliation == Reconciliation::LastWriteWins
    }

    /// Whether another attempt at this put or delete may have made a version too.
    fn expects_twin(&self, intent: &WriteIntent) -> bool {
        // A replica that remembers the first attempt makes a twin of an application's retry (history 146),
        // unless the retry has a salted digest.
        let may_be_second = intent.earlier.lacks_answers
            && !matches!(intent.attempt, Some(Attempt::Resent { .. }))
            && self.is_last_write_wins(&intent.name);
        (intent.rivals == Rivals::InDoubt || may_be_second)
            && matches!(intent.write, Write::Put { .. } | Write::Delete { .. })
            && self.membership.format() >= ATTEMPTS_FROM
    }

    /// Hands a write to its key's slot.
    pub(super) fn mint(&mut self, mut intent: WriteIntent) {
        if self.should_reroute(&intent) {
            return self.reroute(intent);
        }
        self.refresh_quorum(&mut intent);
        let position = intent.position;
        let partition = self.registers.partition_of(position);
        let register = self.registers.tag(partition);
        let relaxed = self.relaxed_quorum(&intent.name, &intent.options, intent.scope);
        let holders = match self.count_holders(position, &intent.options, &relaxed, intent.needed) {
            Ok(holders) => holders,
            Err(failure) => return self.refuse(&intent, failure),
        };
        let settings = self.buckets.get(&intent.name.bucket).settings;
        intent.terms = Terms::of(&intent.write, &settings);
        // Only a put brings its content along. The slot makes that of a renewal or an update.
        let (kind, content, expiry) = match &intent.write {
            Write::Put { content, expiry } => (PutKind::Given, content.clone(), *expiry),
            Write::Delete { .. } => (PutKind::Given, Content::Tombstone, None),
            Write::Renew { expiry, version } => {
                let version = version.expect("the get of a renewal has chosen its version");
                (PutKind::Renewal(version), Content::Tombstone, Some(*expiry))
            }
            Write::Update(commands) => {
                let update = self.local_update(&intent, commands);
                (PutKind::Update(update), Content::Tombstone, None)
            }
        };
        let format = self.membership.format();
        let (is_last_write_wins, expects_twin) =
            (self.is_last_write_wins(&intent.name), self.expects_twin(&intent));
        let expiry = expiry.or(settings.expiry.map(Expiry::After));
        let expires_at = expiry.and_then(|expiry| expiry.moment(self.base.now.wall));
        let place = self.preference().own_place(position);
        let id = self.base.new_operation();
        let entry =
            if let Origin::Peer { node, .. } = intent.origin { node } else { self.base.here };
        self.sampling().put_began(id, &intent.name.bucket, entry, intent.write.reads_first());
        // With `buffered`, one of the other holders syncs its copy. Only a lone holder must sync
        // its own.
        let durability = if holders == 1 { Durability::Synced } else { settings.durability };
        // With the time at which it was forwarded, a late attempt loses against later writes.
        let competes_by_time = is_last_write_wins && matches!(kind, PutKind::Given);
        let forwarded_at = intent.sending.forwarded_at.filter(|_| competes_by_time);
        let put = LocalPut {
            operation: id,
            register,
            kind,
            put: Put {
                context: intent.context.dots.clone(),
                context_hlc: intent.context.hlc_max,
                content,
                expires_at,
                request: intent.request,
                digest: intent.digest,
                // A version that its twin may outlive must not take later writes with it.
                covers_all_held: is_last_write_wins && !expects_twin,
                // A fallback must not extend an interval, because its rows come and go
                // (protocol rule 1).
                may_extend: place == Place::Own,
            },
            durability,
            deadline: intent.deadline,
            // Where the last write wins, the slot itself bounds the versions that an attempt leaves.
            siblings_max: match competes_by_time {
                true => usize::MAX,
                false => self.base.config.limits.siblings_max,
            },
            format,
            expects_twin,
            stamp: intent.sending.stamp.or(forwarded_at),
            cutoff: if competes_by_time { intent.sending.cutoff } else { Cutoff::NEVER },
            covers_until: (is_last_write_wins && expects_twin).then_some(intent.sending.first),
        };
        let name = intent.name.clone();
        let minting = Minting { intent, place, register, is_rerouted: false };
        self.keep(id, Operation::Minting(Box::new(minting)));
        self.base.replica.submit_at(position, &name, place, Job::Put(put));
    }

    /// Looks up w again: the bucket's settings (history 28) or the size of the replica set may have
    /// changed while replicas were asked.
    pub(super) fn refresh_quorum(&self, intent: &mut WriteIntent) {
        intent.needed =
            self.quorums(&intent.name, &intent.options).w(self.read_size(intent.position));
    }

    /// The slot found that this replica has already seen the put.
    pub(crate) fn known_here(&mut self, id: OperationId, known: KnownRequest, record: &Record) {
        let Some(minting) = self.take_minting(id) else { return };
        self.end(id);
        self.send_known_again(minting.intent, known, record);
    }

    /// Finishes a put that an earlier attempt has already made. It mints nothing: it sends again
    /// what the replicas hold of the version, and counts copies anew (protocol rule 7).
    fn send_known_again(&mut self, mut intent: WriteIntent, known: KnownRequest, record: &Record) {
        self.refresh_quorum(&mut intent);
        let Some(recap) = recap_in(&intent.name.bucket, known.digest, intent.digest) else {
            self.base.counters.puts_failed += 1;
            return self.fail(intent.origin, request_id_reused());
        };
        self.base.counters.retries_recognised += 1;
        if let Some(commands) = intent.write.commands_mut() {
            commands.recall(recap, record.sibling(known.dot), self.time.cluster_time().likely);
        }
        let Some(terms) = self.terms_of_known(&intent, record.sibling(known.dot)) else {
            let failure = self.outdated(intent.needed);
            return self.fail(intent.origin, failure);
        };
        intent.terms = terms;
        // One piece is enough: the version, or what replaced it.
        let Some(piece) = record.pieces().find(|piece| piece.covers(known.dot)) else {
            return self.answer_without_record(intent, known);
        };
        let position = intent.position;
        let register = self.registers.tag(self.registers.partition_of(position));
        let here = Some(self.base.here);
        let context = ClientContext::of_known(&intent.context, known.dot, record.hlc_max(), here);
        let id = self.base.new_operation();
        let pieces = Vec::from([piece]);
        let job = IncomingWrite {
            register: Some(register),
            acknowledging: true,
            deadline: Some(intent.deadline),
            ..IncomingWrite::new(ReplyTo::Local(id), pieces.clone())
        };
        let name = intent.name.clone();
        let place = self.preference().own_place(position);
        self.replicate(id, intent, place, &context, pieces, true);
        self.base.replica.submit(&name, place, Job::Write(job));
    }

    /// Finishes a put that an earlier attempt has made, if the record shows neither its version nor
    /// what replaced it. If every member had the version, the record has been collected or
    /// shortened since, and the put was stored (history 32). Otherwise a store may still be under
    /// way, so the outcome is unknown.
    fn answer_without_record(&mut self, intent: WriteIntent, known: KnownRequest) {
        let partition = self.registers.partition_of(intent.position);
        if !self.base.replica.was_stable(partition, known.dot) {
            let needed = intent.needed;
            self.base.counters.puts_unknown += 1;
            return self.fail(intent.origin, Failure::OutcomeUnknown { reached: 0, needed });
        }
        self.base.counters.puts_stored += 1;
        let own_copy = |node| Copy { placement: Placement::own(node), synced: true };
        let copies: Vec<Copy> = self.registers.read_set(partition).iter().map(own_copy).collect();
        let here = Some(self.base.here);
        let context = ClientContext::of_known(&intent.context, known.dot, Hlc::ZERO, here);
        let success = self.success(intent.write, &intent.name, &context, &[]);
        self.answer(intent.origin, success.into_reply(receipt(self.membership.members(), &copies)));
    }

    /// The slot refused the put: nothing was applied or sent.
    pub(crate) fn mint_refused(&mut self, id: OperationId, refusal: PutRefusal) {
        let Some(minting) = self.take_minting(id) else { return };
        let mut intent = minting.intent;
        self.end(id);
        if minting.is_rerouted && refusal == PutRefusal::Overloaded {
            return self.reroute(intent);
        }
        if refusal == PutRefusal::Stale && self.base.now.monotonic < intent.deadline {
            // Nothing was stored or sent, so begin again under the current partition configuration.
            return match intent.write {
                // An update begins with its get, which may be what was stale.
                Write::Update(_) => self.read_or_mint(intent),
                // The bucket may keep siblings by now, and then this delete must replace what it reads.
                Write::Delete { reads_first: true } if intent.context.dots.is_empty() => {
                    self.base.counters.requests_stale += 1;
                    self.read_or_mint(intent);
                }
                Write::Put { .. } | Write::Delete { .. } | Write::Renew { .. } => {
                    self.base.counters.requests_stale += 1;
                    self.mint(intent);
                }
            };
        }
        // A client must learn that its key is full, because only a merge makes room. So this
        // refusal alone is worth a question to every node (history 41).
        let is_full =
            matches!(refusal, PutRefusal::TooManySiblings(_) | PutRefusal::ObjectTooLarge(_));
        if is_full && intent.earlier.needs_wider_search() {
            intent.earlier.asks_all = true;
            return self.check_known(intent, None);
        }
        let failure = match refusal {
            PutRefusal::TooManySiblings(too_many) => {
                invalid(Invalid::TooManySiblings, too_many.to_string())
            }
            PutRefusal::ObjectTooLarge(too_large) => {
                invalid(Invalid::TooManySiblings, too_large.to_string())
            }
            PutRefusal::UnreadableState(error) => unreadable(error),
            PutRefusal::MergedStateTooLarge => {
                let detail =
                    "concurrent updates have made this value too large to change; delete the key";
                invalid(Invalid::ValueTooLarge, detail.into())
            }
            PutRefusal::Overtaken if intent.write.commands().is_some() => {
                return self.leave_to_attempt_in_doubt(intent.origin, intent.needed);
            }
            PutRefusal::RequestIdReused => request_id_reused(),
            PutRefusal::Overloaded | PutRefusal::Stale | PutRefusal::Overtaken => OVERLOADED,
            PutRefusal::HintsFull => Failure::StorageFull,
            PutRefusal::Stopped => Failure::StorageFailed,
        };
        self.refuse(&intent, failure);
    }

    /// The deadline passed while the put waited for its slot. The slot skips it from now on, so it
    /// is never applied.
    pub(super) fn minting_timed_out(&mut self, intent: &WriteIntent) {
        self.refuse(intent, OVERLOADED);
    }
}
