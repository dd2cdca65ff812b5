//! Routes clients' requests, other nodes' messages and the disk's results to the machines.

use alloc::boxed::Box;
use alloc::vec::Vec;

use dynamo_coordination::key_request::KeyRequest;
use dynamo_membership::GossipEvent;
use dynamo_messages::{
    ATTEMPTS_FROM, Attempt, BATCHES_FROM, Envelope, Failure, Forwarded, Invalid, Needs,
    OperationId, PATCHES_FROM, PeerMessage, RESIZING_FROM, Reply, Request, RequestExtras,
    WriteOutcome,
};
use dynamo_repair::anti_entropy::AntiEntropyEvent;
use dynamo_repair::hinted_handoff::HandoffEvent;
use dynamo_replica::{
    CheckOrigin, Computation, LoadOwner, MetaTag, ReplicaEffect, ReplyTo, Waiter,
};
use dynamo_types::{BucketKind, Bytes, Instant, NodeId, Position};
use dynamo_versioning::Hlc;

use super::Node;
use crate::effect::{Effect, Lane, LoadId};
use crate::event::{ClientId, LoadedRow};
use crate::machines::base::replies::{OVERLOADED, Origin};
use crate::machines::base::{Base, Owner, Page, ScanOwner, invalid};
use crate::machines::health::HeldWrite;
use crate::machines::holder::{OwnAnswer, OwnReply, ScanForm};
use crate::machines::listings::ListPurpose;
use crate::machines::membership::{Screened, UNCONFIRMED};
use crate::machines::transfers::{Commit, LayoutOrigin, TransferFacts};

/// The answer to a request beyond the limit, and to a commit while too many others wait for the disk.
const BUSY: Failure = Failure::Overloaded { retry_after_ms: 1_000 };

impl Node {
    pub(super) fn requested(&mut self, client: ClientId, request: Request) {
        let Base { requests, config, now, .. } = &mut self.base;
        if !requests.begin(
            now.monotonic,
            client,
            config.requests_max,
            config.timing.request_timeout,
        ) {
            return self.refuse_as_busy(client);
        }
        if let Some(request) = self.start().hold(client, request) {
            self.serve(client, request);
        }
    }

    /// Serves the requests that have waited, once the node has tried its peers.
    pub(super) fn end_start_if_due(&mut self) {
        let was_starting = self.base.is_starting;
        let released = self.start().end_if_due();
        if was_starting && !self.base.is_starting {
            self.base.replica.copies.note_peers_tried();
            self.health.request_review(self.base.now.monotonic);
            self.transfers().start_ended();
        }
        for (client, request) in released {
            self.serve(client, request);
        }
    }

    fn refuse_as_busy(&mut self, client: ClientId) {
        self.base.counters.requests_refused_overload += 1;
        self.base.reply(client, Reply::Failed(BUSY));
    }

    fn serve(&mut self, client: ClientId, request: Request) {
        let (request, extras) = request.into_parts();
        if request.reaches_data()
            && (self.transfer_facts().refuses_clients() || self.awaits_any_member())
            || self.is_barred(&request)
        {
            return self.refuse_as_busy(client);
        }
        match self.begin(client, request, extras) {
            Ok(None) => {}
            Ok(Some(reply)) => self.base.reply(client, reply),
            Err(failure) => self.base.reply(client, Reply::Failed(failure)),
        }
    }

    /// Whether this node is removed, and must send the client elsewhere (history 91). It still
    /// describes the members, and refuses changes of them with the reason.
    fn is_barred(&self, request: &Request) -> bool {
        let is_about_members = || {
            matches!(
                request,
                Request::Cluster
                    | Request::Ring
                    | Request::Transfers
                    | Request::Overview
                    | Request::PlanChange { .. }
                    | Request::CommitChange { .. }
                    | Request::CancelMoves
                    | Request::ForceMoves { .. }
            )
        };
        self.membership.is_removed(self.base.here) && !is_about_members()
    }

    /// Returns the reply to a request, or `None` if a machine has taken the request over.
    fn begin(
        &mut self,
        client: ClientId,
        request: Request,
        extras: RequestExtras,
    ) -> Result<Option<Reply>, Failure> {
        self.buckets.check_not_lost(&request, &self.registers, self.base.here)?;
        let extras = self.checks().check_options(&request, extras)?;
        let (named, shown) = (extras.replication, self.registers.shown_replication());
        let n = named.unwrap_or(shown);
        match request {
            Request::Get { .. }
            | Request::Mutate(_)
            | Request::Renew { .. }
            | Request::Update(_)
            | Request::Commit(_)
            | Request::Snapshot(_) => {
                let is_linearizable = request.linearizable_bucket().is_some();
                self.base.counters.linearizable_requests += u64::from(is_linearizable);
                self.begin_for_key(Origin::Client(client), request, extras)?;
            }
            Request::List { bucket, after, prefix, limit, options } => {
                let after = after.map(|key| Position::of(&bucket, &key));
                let purpose = ListPurpose::Answer(client);
                self.listings().list_requested(purpose, bucket, after, prefix, limit, options)?;
            }
            Request::ListObjects { bucket, after, prefix, limit, options } => {
                let after = after.map(|key| Position::of(&bucket, &key));
                let purpose = ListPurpose::AnswerWithValues(client);
                self.listings().list_requested(purpose, bucket, after, prefix, limit, options)?;
            }
            Request::ListFrom { bucket, after, prefix, limit, options } => {
                let purpose = ListPurpose::AnswerWithPosition(client);
                self.listings().list_requested(purpose, bucket, after, prefix, limit, options)?;
            }
            Request::ListRange(request) => self.listings().range_requested(client, request)?,
            Request::Query(request) => return self.listings().query_requested(client, request),
            Request::BucketSizes { after, options } => {
                self.listings().bucket_sizes_requested(client, after, options)?;
            }
            Request::DeleteKeys { bucket, after, options } => {
                self.listings().delete_keys_requested(client, bucket, after, options)?;
            }
            Request::Changes(request) => return self.feeds().feed_requested(client, request),
            Request::Explain { name, timeout_ms } => {
                self.listings().explain_requested(client, name, timeout_ms)?;
            }
            Request::PutBucket { bucket, settings } => {
                self.requests().put_bucket_requested(client, bucket, (settings, n), extras)?;
            }
            Request::RemoveBucket { bucket } => {
                self.requests().remove_bucket_requested(client, bucket, n)
            }
            Request::PutIndex(index) => self.requests().put_index_requested(client, index)?,
            Request::DropIndex { bucket, name } => {
                self.requests().index_change_requested(client, bucket, name, None)?;
            }
            Request::ListIndexes { bucket } => {
                return Ok(Some(self.buckets.indexes_reply(bucket.as_ref())));
            }
            Request::Extended { .. } => unreachable!("`into_parts` removes every wrapper"),
            Request::GetBucket { bucket } => {
                return Ok(Some(self.buckets.bucket_reply(&bucket, n)));
            }
            Request::ListBuckets => return Ok(Some(self.buckets.buckets_reply(n))),
            Request::Revoke { key, holder } => {
                self.revocations().revoke_requested(client, key, holder)?;
            }
            Request::Revocations => return Ok(Some(self.revocations.list_reply())),
            Request::Time => {
                let timestamp = self.base.replica.last_timestamp();
                return Ok(Some(Reply::Time(timestamp.wall().max(self.base.now.wall))));
            }
            Request::Cluster => return Ok(Some(Reply::Cluster(self.cluster_view()))),
            Request::Ring => return Ok(Some(Reply::Ring(self.ring_view()))),
            Request::Transfers => return Ok(Some(Reply::Transfers(self.transfers_view()))),
            // A shell that gives an overview answers this request itself.
            Request::Overview => {
                return Err(invalid(Invalid::Unsupported, "this node gives no overview".into()));
            }
            Request::Measurements { .. } | Request::Activity => {
                return Err(invalid(Invalid::Unsupported, "this node surveys no members".into()));
            }
            Request::PlanChange { changes } => {
                return self.planner()?.plan(&changes, named).map(Some);
            }
            Request::CommitChange { changes, plan } => {
                self.commit(client, self.planner()?.checked_plan(&changes, named, plan)?)?;
            }
            Request::CancelMoves => self.commit(client, self.planner()?.cancel())?,
            Request::ForceMoves { given_up, commit } => {
                let forced = self.planner()?.forced_plan(&given_up, named, commit)?;
                if !commit {
                    return Ok(Some(forced.reply));
                }
                self.commit(client, forced)?;
            }
        }
        Ok(None)
    }

    /// Checks and begins a request for one key, or a transaction, that has not been forwarded.
    fn begin_for_key(
        &mut self,
        origin: Origin,
        request: Request,
        extras: RequestExtras,
    ) -> Result<(), Failure> {
        let request = self.checks().check_key_request(request, extras)?;
        let deadline = self.base.deadline(&request.options)?;
        if !self.size_checks().must_check(&request) {
            self.dispatch(origin, request, deadline);
        } else if let Some(write) =
            self.size_checks().begin(HeldWrite { origin, request, deadline })
        {
            self.route_held(write);
        }
        Ok(())
    }

    fn begin_forwarded(
        &mut self,
        from: NodeId,
        origin: Origin,
        forwarded: Forwarded,
        sent: Hlc,
    ) -> Result<(), Failure> {
        let Forwarded { remaining_ms, request, extras, is_in_doubt, settings, answer, .. } =
            forwarded;
        if let Some((row, name)) = settings.zip(request.object()) {
            self.requests().forwarded_settings_received(from, &name.bucket, row)?;
        }
        if !self.base.requests.allows_forwarded(self.base.config.requests_max) {
            self.base.counters.requests_refused_overload += 1;
            return Err(OVERLOADED);
        }
        if self.base.is_starting {
            // To hold the request would leave the sender in doubt. After this answer it tries the
            // next coordinator at once, as it did while this node was away.
            return Err(Failure::NotEnoughReplicas { reached: 0, needed: 1 });
        }
        let mut request = self.checks().check_key_request(request, extras)?;
        request.forwarded_at = (self.membership.format() >= ATTEMPTS_FROM).then_some(sent);
        (request.forwarded_time, request.entry_answer) = (extras.forwarded_time, answer);
        if is_in_doubt {
            // Below format 5, no message says more about the first attempt.
            request.attempt.get_or_insert(Attempt::InDoubt { age_ms: 0 });
        }
        self.dispatch(origin, request, self.base.deadline_in(remaining_ms));
        Ok(())
    }

    /// Routes a write that has waited for a probe or for its size check, or fails it if its time is up.
    pub(super) fn route_held(&mut self, HeldWrite { origin, request, deadline }: HeldWrite) {
        if self.base.now.monotonic < deadline {
            return self.dispatch(origin, request, deadline);
        }
        let failure = Failure::NotEnoughReplicas { reached: 0, needed: 1 };
        let failure = self.base.write_refused(origin, request.is_retry, 1, failure);
        self.base.answer(origin, Reply::Failed(failure));
    }

    fn dispatch(&mut self, origin: Origin, request: KeyRequest, deadline: Instant) {
        match request.name.bucket.kind() {
            BucketKind::Plain | BucketKind::Typed => {
                self.requests().begin(origin, request, deadline)
            }
            BucketKind::Linearizable | BucketKind::LinearizableTyped => {
                self.linearizable().begin(origin, request, deadline);
            }
            BucketKind::Ledgers => unreachable!("`checks` refuses every request for a ledger"),
        }
    }

    /// The facts for a plan, unless this node may make none.
    fn planner(&self) -> Result<TransferFacts<'_>, Failure> {
        if self.membership.is_removed(self.base.here) {
            let detail = "this node was removed, and the members ignore its plans: ask a member";
            return Err(invalid(Invalid::Change, detail.into()));
        }
        Ok(self.transfer_facts())
    }

    fn commit(&mut self, client: ClientId, mut commit: Commit) -> Result<(), Failure> {
        if !self.transfers().has_room_for_commit() {
            return Err(BUSY);
        }
        if let Some(members) = commit.members.take() {
            self.decide_members(members);
        }
        let target_layout = self.transfers().begin_commit(&commit);
        self.adopt_target_layout(target_layout, LayoutOrigin::Commit(client, commit.reply));
        Ok(())
    }

    /// Takes a message from the shell. The parts of a batch count like messages of their own.
    pub(super) fn envelope_arrived(&mut self, from: NodeId, Envelope { hlc, message }: Envelope) {
        let PeerMessage::Batch(batch) = message else {
            return self.screen(from, Envelope { hlc, message });
        };
        for message in batch.into_parts() {
            self.screen(from, Envelope { hlc, message });
            self.settle();
        }
    }

    fn screen(&mut self, from: NodeId, mut envelope: Envelope) {
        // A node that has missed the rise of the format would withhold the new form of an answer that it can use.
        if self.membership.format() < BATCHES_FROM
            && let PeerMessage::CachedReply(reply) = &envelope.message
        {
            envelope.message = PeerMessage::ReadReply(reply.decode());
        }
        match self.membership().screen(from, envelope) {
            Screened::Passed(envelope) => self.envelope_received(from, envelope),
            Screened::Withheld => {}
            Screened::Refused(operation) => self.refuse_forwarded(from, operation),
        }
    }

    /// Tells a node that its forwarded request has not run, so that it can try another coordinator.
    fn refuse_forwarded(&mut self, node: NodeId, operation: OperationId) {
        self.base.requests.begin_forwarded();
        self.base.answer(Origin::Peer { node, operation }, Reply::Failed(UNCONFIRMED));
    }

    pub(super) fn envelope_received(&mut self, from: NodeId, envelope: Envelope) {
        if !self.membership.is_removed(from) && !self.membership.holds_testimony_of(from) {
            self.base.replica.observe_timestamp(envelope.hlc);
        }
        let comparison = self.start().compare(&envelope.message);
        self.received(from, envelope);
        if let Some(comparison) = comparison {
            self.start().compared(from, comparison);
        }
    }

    fn received(&mut self, from: NodeId, Envelope { hlc, message }: Envelope) {
        if !self.membership.accepts(from, &message) {
            self.base.counters.messages_refused += 1;
            // The sender may be a member that this node has yet to hear of. Silence would leave the
            // outcome of its write unknown.
            if let Some((operation, _)) = message.forwarded()
                && !self.membership.is_removed(from)
            {
                self.refuse_forwarded(from, operation);
            }
            return;
        }
        if let Needs::Cluster(format) = message.needs() {
            self.format_heard(format);
        }
        if self.membership.format() < RESIZING_FROM
            && self.transfer_facts().shows_other_size(&message)
        {
            self.format_heard(RESIZING_FROM);
        }
        match message {
            PeerMessage::Batch(_) => unreachable!("`envelope_arrived` has taken it apart"),
            PeerMessage::CachedReply(reply) => self.requests().cached_reply_received(from, reply),
            PeerMessage::Write(write) => self.holder().replica_write_received(from, write),
            PeerMessage::WriteReply(reply) => {
                self.base.piece_answered(from, reply.operation);
                if !self.write_answered(reply.operation, from, reply.outcome) {
                    self.requests().write_reply_received(from, reply);
                }
            }
            PeerMessage::Patch { write, base } => self.holder().patch_received(from, write, base),
            PeerMessage::PatchRefused { operation } => {
                self.requests().patch_refused(operation, from)
            }
            PeerMessage::Read(read) => self.holder().replica_read_received(from, read, None),
            PeerMessage::ReadSince { read, base } => {
                self.holder().replica_read_received(from, read, Some(base));
            }
            PeerMessage::ReadReply(reply)
                if self.base.operations.owner(reply.operation) == Some(Owner::Listings) =>
            {
                self.listings().read_answered(reply.operation, from, reply.outcome);
            }
            PeerMessage::ReadReply(reply) => {
                // This node may store the record, or pass it on.
                if self.membership.format() < PATCHES_FROM && self.requests().has_patchable(&reply)
                {
                    self.format_heard(PATCHES_FROM);
                }
                self.requests().read_reply_received(from, reply);
            }
            PeerMessage::ReadPatch { reply, base } => {
                self.requests().read_patch_received(from, reply, base);
            }
            PeerMessage::Forward { .. }
            | PeerMessage::ForwardExtended { .. }
            | PeerMessage::ForwardWithSettings { .. }
            | PeerMessage::ForwardUpdate { .. }
            | PeerMessage::ForwardUpdateWithSettings { .. }
            | PeerMessage::ForwardWithAnswer { .. }
            | PeerMessage::ForwardToHome { .. } => {
                let forwarded = Forwarded::of(message).expect("each of these forwards a request");
                let origin = Origin::Peer { node: from, operation: forwarded.operation };
                self.base.requests.begin_forwarded();
                if let Err(failure) = self.begin_forwarded(from, origin, forwarded, hlc) {
                    self.base.answer(origin, Reply::Failed(failure));
                }
            }
            PeerMessage::Vote(vote) => {
                self.linearizable().note_serving(from, Position::of_object(&vote.name));
                self.holder().vote_received(from, vote);
            }
            PeerMessage::Voted(answer) => self.linearizable().voted(from, &answer),
            PeerMessage::ForwardReply { operation, reply } => {
                match self.base.operations.owner(operation) {
                    Some(Owner::Linearizable) => {
                        self.linearizable().relay_replied(operation, from, reply)
                    }
                    _ => self.requests().forward_replied(operation, from, reply),
                }
            }
            PeerMessage::Scan(scan) => self.holder().replica_scan_received(from, scan),
            PeerMessage::ScanReply(reply) => self.listings().scan_answered(from, reply),
            PeerMessage::ScanRange(scan) | PeerMessage::ScanRangeCompact(scan) => {
                self.holder().range_scan_received(from, scan)
            }
            PeerMessage::RangeScanned(reply) => self.listings().range_scan_answered(from, reply),
            PeerMessage::ScanIndex(scan) => self.holder().index_scan_received(from, scan),
            PeerMessage::IndexScanned(reply) => self.listings().index_scan_answered(from, reply),
            PeerMessage::ScanBucket(scan) => {
                self.holder().bucket_scan_received(from, scan, ScanForm::Keys)
            }
            PeerMessage::ScanBucketWithValues(scan) => {
                self.holder().bucket_scan_received(from, scan, ScanForm::SmallValues)
            }
            PeerMessage::BucketScanned(reply) => {
                self.listings().bucket_scan_answered(from, reply, &[]);
            }
            PeerMessage::BucketScannedWithSizes { reply, sizes } => {
                self.listings().bucket_scan_answered(from, reply, &sizes);
            }
            PeerMessage::AskCensus { operation, after, remaining_ms } => {
                self.holder().census_asked(from, operation, after, remaining_ms);
            }
            PeerMessage::Census(reply) => self.listings().census_answered(from, reply),
            PeerMessage::Buckets { acknowledge, entries } => {
                self.requests().settings_received(from, acknowledge, entries);
            }
            PeerMessage::RemovalsForgotten { up_to } => {
                self.bucket_settings().forget_removals(up_to)
            }
            PeerMessage::BucketsStored { operation } => {
                if !self.base.piece_answered(from, operation) {
                    self.requests().bucket_stored_at(operation, from);
                }
            }
            PeerMessage::AskBucket { bucket } => {
                self.bucket_settings().ask_bucket_received(from, &bucket)
            }
            PeerMessage::Gossip { bytes } => {
                self.gossip_event(GossipEvent::Received { from, bytes })
            }
            PeerMessage::RevocationsFingerprint { fingerprint } => {
                self.revocations().fingerprint_received(from, fingerprint);
            }
            PeerMessage::Revocations { acknowledge, entries } => {
                self.revocations().revocations_received(from, acknowledge, entries);
            }
            PeerMessage::RevocationsStored { operation } => {
                self.revocations().confirmed(from, operation);
            }
            PeerMessage::BucketsFingerprint { fingerprint } => {
                self.bucket_settings().buckets_fingerprint_received(from, fingerprint);
            }
            PeerMessage::BucketGroups { groups } => {
                self.bucket_settings().bucket_groups_received(from, &groups)
            }
            PeerMessage::AskBucketGroups { groups } => {
                self.bucket_settings().send_buckets_in(from, groups)
            }
            PeerMessage::AskCollected(question) => {
                self.holder().ask_collected_received(from, question, Vec::new());
            }
            PeerMessage::AskOutlived { question, twins } => {
                self.holder().ask_collected_received(from, question, twins);
            }
            PeerMessage::CancelAttempt(question) => {
                let (operation, is_cancelled) =
                    (question.operation, self.holder().cancel_attempt(&question));
                let answer = PeerMessage::AttemptCancelled { operation, is_cancelled };
                self.base.send(from, Lane::Foreground(0), answer);
            }
            PeerMessage::ForwardWaits { operation } => {
                self.requests().forward_waits(operation, from)
            }
            PeerMessage::AttemptCancelled { operation, is_cancelled } => {
                self.requests().cancellation_answered(operation, from, is_cancelled);
            }
            PeerMessage::Collected { operation, dots } => {
                self.requests().collection_check_answered(operation, from, dots)
            }
            PeerMessage::ClockReports { number, reports } => {
                self.reports().reports_received(from, number, reports);
            }
            PeerMessage::ClockReportsStored { number } => {
                self.reports().reports_confirmed(from, number)
            }
            PeerMessage::SettledPoint { partition, register, time, dots } => {
                self.settling().point_received(from, partition, register, (&dots, time));
            }
            PeerMessage::PauseRepairs { milliseconds } => {
                self.base.repair_pause_requested(from, milliseconds);
            }
            PeerMessage::AskBacklogs { asked_at } => self.settling().backlogs_asked(from, asked_at),
            PeerMessage::Backlogs { asked_at, ages_ms } => {
                self.settling().backlogs_received(from, asked_at, &ages_ms);
            }
            PeerMessage::KnownCheckpoints { known, wanted } => {
                self.reports().known_checkpoints_received(from, known, wanted);
            }
            PeerMessage::Registers { registers } => {
                self.transfers().registers_received(from, &registers)
            }
            PeerMessage::RegistersFingerprint { fingerprint } => {
                self.membership().note_acknowledgement(from);
                self.transfers().registers_fingerprint_received(from, fingerprint);
            }
            PeerMessage::RegisterGroups { groups } => {
                self.membership().note_acknowledgement(from);
                self.transfers().register_groups_received(from, &groups)
            }
            PeerMessage::AskRegisterGroups { groups } => {
                self.transfers().send_registers_in(from, groups)
            }
            PeerMessage::WantedLayout { bytes } => self.target_layout_received(&bytes),
            PeerMessage::RegisterRequest { partition, bytes } => {
                self.transfers().register_request_received(from, partition, &bytes);
            }
            PeerMessage::RegisterAnswer { partition, bytes } => {
                self.transfers().register_answer_received(from, partition, &bytes);
            }
            PeerMessage::MoveProgress { partition, register, exchanged, compared } => {
                self.transfers()
                    .progress_received(from, partition, register, &exchanged, &compared);
            }
            // The shell handles these, unless their sender is no member.
            PeerMessage::AskFigures { .. }
            | PeerMessage::AskMeasurements { .. }
            | PeerMessage::AskActivity { .. }
            | PeerMessage::Figures { .. } => {
                self.base.counters.messages_refused += 1;
            }
            PeerMessage::AskRecentPuts { operation, position } => {
                self.sampling().recent_puts_asked(from, operation, position);
            }
            PeerMessage::RecentPuts { operation, wall, puts } => {
                self.sampling().recent_puts_received(from, operation, wall, puts);
            }
            PeerMessage::AskClock { asked_at, wall } => {
                self.time().ask_clock_received(from, asked_at, wall);
            }
            PeerMessage::Clock { asked_at, wall } => {
                self.time().clock_received(from, asked_at, wall)
            }
            PeerMessage::Replaced { operation, name, dots } => {
                self.holder().replaced_received(from, operation, &name, dots);
            }
            PeerMessage::ReplacedRequests { operation, name, versions } => {
                self.holder().replaced_requests_received(from, operation, &name, versions);
            }
            PeerMessage::Repair(message) => self
                .anti_entropy_machine()
                .repair_event(AntiEntropyEvent::Received { from, message }),
            PeerMessage::CatchUp { session, by_initiator, step } => {
                let event = AntiEntropyEvent::CatchUpReceived { from, session, by_initiator, step };
                self.anti_entropy_machine().repair_event(event);
            }
            PeerMessage::CompareValues { operation, first, last, sum } => {
                self.upkeep().comparison_asked(from, operation, (first, last), sum);
            }
            PeerMessage::ValuesCompared { operation, fingerprints } => {
                let Base { replica, counters, .. } = &mut self.base;
                replica.divergence.answered(from, operation, &fingerprints, counters);
            }
            PeerMessage::AskLog { operation, question } => {
                self.feeds().log_asked(from, operation, question)
            }
            PeerMessage::LogRead { operation, page } => {
                self.feeds().log_read(from, operation, page)
            }
            PeerMessage::AskLogEnds => self.feeds().log_ends_asked(from),
            PeerMessage::WatchLogs { buckets } => self.feeds().subscribed(from, buckets),
            PeerMessage::LogEnds { ends, is_closed } => {
                self.feeds().log_ends_received(from, &ends, is_closed)
            }
            PeerMessage::Health(report) => self.health().report_received(from, report),
            PeerMessage::FormatInUse { format } => self.format_heard(format),
        }
    }

    /// A holder, which may be this node, has answered a write. Returns false if the write belongs to a
    /// put, or if its operation has ended.
    fn write_answered(&mut self, id: OperationId, from: NodeId, outcome: WriteOutcome) -> bool {
        match self.base.operations.owner(id) {
            Some(Owner::Handoff(delivery)) => {
                self.handoff().hint_answered(delivery, id, from, outcome)
            }
            Some(Owner::Transfers) => self.transfers().offer_answered(id, from, outcome),
            Some(Owner::Linearizable) => {
                self.linearizable().publication_answered(id, from, outcome)
            }
            Some(Owner::SizeChecks | Owner::Requests | Owner::Listings) | None => return false,
        }
        true
    }

    fn own_read_answered(&mut self, answer: OwnAnswer) {
        let (id, here) = (answer.operation, self.base.here);
        match self.base.operations.owner(id) {
            Some(Owner::Linearizable) => {
                let failed = self.linearizable().own_read_answered(answer);
                failed.into_iter().for_each(|read| self.requests().read_for_home(read));
            }
            Some(Owner::Listings) => {
                answer
                    .outcomes
                    .into_iter()
                    .for_each(|it| self.listings().read_answered(id, here, it));
            }
            // The sample of a get may outlive the get.
            _ => self.requests().own_read_answered(answer),
        }
    }

    pub(super) fn operation_timeout(&mut self, id: OperationId) {
        match self.base.operations.owner(id) {
            Some(Owner::Requests) => self.requests().operation_timeout(id),
            Some(Owner::Listings) => self.listings().operation_timeout(id),
            Some(Owner::SizeChecks) => self.size_checks().operation_timeout(id),
            Some(Owner::Linearizable) => {
                let late = self.linearizable().operation_timeout(id);
                late.into_iter().for_each(|read| self.requests().read_for_home(read));
            }
            Some(Owner::Handoff(_) | Owner::Transfers) | None => unreachable!("it has no timer"),
        }
    }

    /// Takes the next step of each home that is ready. Returns false if none was.
    pub(super) fn run_linearizable(&mut self) -> bool {
        while let Some(found) = self.requests.poll_key_found() {
            self.linearizable().key_found(found);
        }
        let ready = self.linearizable.take_ready();
        for &partition in &ready {
            for read in self.linearizable().step(partition) {
                if let Some(read) = self.linearizable().begin_own_read(Box::new(read)) {
                    self.requests().read_for_home(read);
                }
            }
        }
        !ready.is_empty()
    }

    /// Wakes a request that has waited in the schedule, or begins a merge. Returns false if there was neither.
    pub(super) fn continue_deferred_work(&mut self) -> bool {
        match self.base.replica.next_waiter(self.base.now.monotonic) {
            Some(Waiter::Slot(key)) => self.base.replica.wake_slot(&key),
            Some(Waiter::Operation(id)) => {
                match self.base.operations.owner(id) {
                    Some(Owner::Linearizable) => self.linearizable().resume_batch(id),
                    Some(Owner::Listings) => self.listings().resume_count(id),
                    Some(Owner::SizeChecks) => {
                        self.size_checks().resume(id).into_iter().for_each(|it| self.route_held(it))
                    }
                    _ => self.requests().resume_read(id),
                }
                self.base.replica.operation_has_run(id);
            }
            None => {
                let Some(merge) = self.requests().poll_merge() else { return false };
                if let Err(failure) =
                    self.begin_for_key(Origin::Repair, merge, RequestExtras::default())
                {
                    self.base.answer(Origin::Repair, Reply::Failed(failure));
                }
            }
        }
        true
    }

    /// Passes on what the worker has computed for an operation.
    pub(super) fn computed(&mut self, id: OperationId, computed: Box<dyn Computation>) {
        if self.base.operations.owner(id) != Some(Owner::SizeChecks) {
            self.linearizable().long_update_finished(id, computed);
        } else if let Some(write) = self.size_checks().finished(id, computed) {
            self.route_held(write);
        }
    }

    /// Passes on a delete that empties a bucket, or the reply to one. Returns false if there was neither.
    fn continue_deletions(&mut self) -> bool {
        if let Some((deletion, reply)) = self.base.poll_answered_delete() {
            self.listings().delete_answered(deletion, reply);
        } else if let Some((deletion, delete)) = self.listings.poll_delete() {
            let origin = Origin::Deletion(deletion);
            if let Err(failure) = self.begin_for_key(origin, delete, RequestExtras::default()) {
                self.base.answer(origin, Reply::Failed(failure));
            }
        } else {
            return false;
        }
        true
    }

    /// Passes on a row, and the value that the cache has beside it.
    pub(super) fn loaded(&mut self, load: LoadId, row: LoadedRow, value: Option<Bytes>) {
        let Base { replica, counters, now, .. } = &mut self.base;
        match replica.end_load(load) {
            Some(LoadOwner::Read) => {
                if let Some(answer) = self.holder().read_loaded(load, row, value) {
                    self.own_read_answered(answer);
                }
            }
            Some(LoadOwner::Walk) => {
                let reply = self.holder().walk_loaded(load, row);
                self.own_walk_ended(reply);
            }
            Some(LoadOwner::AntiEntropy) => self.anti_entropy_machine().repair_loaded(load, &row),
            Some(LoadOwner::Slot(key)) => replica.slot_loaded(*now, &key, (&row, value), counters),
            Some(LoadOwner::IndexCheck) => replica.index_checked(load, &row, counters),
            None => counters.messages_refused += 1,
        }
    }

    fn own_walk_ended(&mut self, reply: Option<OwnReply>) {
        let here = self.base.here;
        match reply {
            Some(OwnReply::Scan((reply, sizes))) => {
                self.listings().bucket_scan_answered(here, reply, &sizes);
            }
            Some(OwnReply::Range(reply)) => self.listings().range_scan_answered(here, reply),
            Some(OwnReply::Query(reply)) => self.listings().index_scan_answered(here, reply),
            Some(OwnReply::Census(reply)) => self.listings().census_answered(here, reply),
            None => {}
        }
    }

    pub(super) fn scanned(&mut self, page: Page<'_>) {
        match self.base.scan_ended(page.scan) {
            Some(ScanOwner::Holder { .. }) => {
                let reply = self.holder().scanned(page);
                self.own_walk_ended(reply);
            }
            Some(ScanOwner::Handoff(target)) => self.handoff().hints_scanned(target, page),
            Some(ScanOwner::AntiEntropy) => self.anti_entropy_machine().repair_scanned(page),
            Some(ScanOwner::Transfers) => self.transfers().orphans_scanned(page),
            Some(ScanOwner::Feeds) => self.feeds().log_scanned(page),
            Some(ScanOwner::Scrub) => self.upkeep().page_scrubbed(page),
            Some(ScanOwner::Comparison) => self.upkeep().compared_page_read(page),
            Some(ScanOwner::Sweep) => self.upkeep().page_swept(page),
            Some(ScanOwner::Index(step)) => self.upkeep().index_page_read(step, page),
            None => self.base.counters.messages_refused += 1,
        }
    }

    /// Does what the machines have left to each other, until nothing is left.
    pub(super) fn settle(&mut self) {
        self.carry_out_replica_effects();
        while self.continue_deletions() {
            self.carry_out_replica_effects();
        }
    }

    fn carry_out_replica_effects(&mut self) {
        while let Some(effect) = self.base.replica.poll_effect() {
            match effect {
                ReplicaEffect::Load { load, column, key } => {
                    self.base.emit(Effect::Load { load, column, key });
                }
                ReplicaEffect::Cached { load, row, value } => {
                    self.base.counters.record_cache_hits += 1;
                    self.loaded(load, LoadedRow::Found(row), value);
                }
                ReplicaEffect::Store { store, writes, durability, awaited } => {
                    if awaited {
                        self.base.store_began(store);
                    }
                    self.sampling.store_began(self.base.now.monotonic, store, durability);
                    self.base.emit(Effect::Store { store, writes, durability });
                }
                ReplicaEffect::Minted { operation, applied } => {
                    self.requests().minted(operation, applied)
                }
                ReplicaEffect::CommandsRan { operation, outcomes, makes_version } => {
                    self.requests().commands_ran(operation, outcomes, makes_version);
                }
                ReplicaEffect::UpdateWaits { operation } => self.requests().update_waits(operation),
                ReplicaEffect::Known { operation, known, record } => {
                    self.requests().known_here(operation, known, &record);
                }
                ReplicaEffect::Refused { operation, refusal } => {
                    self.requests().mint_refused(operation, refusal);
                }
                ReplicaEffect::Answer { reply_to, outcome } => match reply_to {
                    ReplyTo::Local(operation) => {
                        let here = self.base.here;
                        if !self.write_answered(operation, here, outcome) {
                            self.requests().write_answered(operation, here, outcome);
                        }
                    }
                    ReplyTo::Peer { node, operation, bucket, .. } => {
                        self.holder().send_write_reply(node, operation, &bucket, outcome);
                    }
                    ReplyTo::State { token, collected, needed_by } => {
                        self.anti_entropy_machine()
                            .state_answered(token, collected, needed_by, outcome);
                    }
                    ReplyTo::Vote(vote) => {
                        let here = self.base.here;
                        if let Some(answer) = self.holder().answer_vote(*vote, outcome) {
                            self.linearizable().voted(here, &answer);
                        }
                    }
                    ReplyTo::Build { step, bytes } => self.upkeep().reindexed(step, bytes, outcome),
                    ReplyTo::Nobody => {}
                },
                ReplicaEffect::MetaStored { tag, stored } => self.meta_stored(tag, stored),
                ReplicaEffect::HintKept { intended } => {
                    self.handoff().handoff_event(HandoffEvent::Pending(intended));
                }
                ReplicaEffect::HintNotRemoved { intended } => {
                    self.handoff().handoff_event(HandoffEvent::NotRemoved(intended));
                }
                ReplicaEffect::ClockDurable { partition } => {
                    self.reports().clock_durable(partition)
                }
                // Peers can compare this copy only after the scrub has rebuilt its hash tree;
                // `upkeep` resets it once more then.
                ReplicaEffect::BecameIncomplete { partition } => {
                    self.transfers().became_incomplete(partition);
                    self.anti_entropy_machine().repair_event(AntiEntropyEvent::Reset { partition });
                }
                ReplicaEffect::RolledBack => self.transfers().rolled_back(),
                ReplicaEffect::MemoryReverted => self.base.emit(Effect::EndProcess),
                ReplicaEffect::CaughtUpWith { partition, member, tag } => {
                    if tag == Some(self.registers.tag(partition)) {
                        self.transfers().caught_up_with(partition, member);
                    }
                }
                ReplicaEffect::IncompletenessRecorded => self.transfers().confirm_recorded_loss(),
                ReplicaEffect::CollectionChecked { asker, verdict } => match asker {
                    CheckOrigin::Local(operation) => {
                        self.requests().own_collection_checked(operation, verdict)
                    }
                    CheckOrigin::Peer { node, operation } => {
                        self.holder().answer_collection_check(node, operation, verdict)
                    }
                },
            }
        }
    }

    fn meta_stored(&mut self, tag: MetaTag, stored: bool) {
        let here = self.base.here;
        match tag {
            MetaTag::BucketSet(id) if stored => self.requests().bucket_stored_at(id, here),
            MetaTag::BucketsFrom(node, operation) if stored => {
                self.base.send(node, Lane::Background, PeerMessage::BucketsStored { operation });
            }
            MetaTag::ReportsFrom(node, number) => {
                self.reports().reports_stored(node, number, stored)
            }
            MetaTag::OwnName => self.reports().own_name_stored(stored),
            MetaTag::Index(step) => self.upkeep().index_step_ended(step, stored),
            MetaTag::Time => self.time.time_stored(stored),
            MetaTag::Revocations(awaited_by) => self.revocations().saved(awaited_by, stored),
            MetaTag::Members => self.membership.members_saved(stored),
            MetaTag::Register(id, number) => self.transfers().register_stored(id, number, stored),
            MetaTag::TargetLayout(number) => self.transfers().target_layout_stored(number, stored),
            MetaTag::CopyDeleted(id, revision) => {
                self.upkeep().postpone_purge();
                self.transfers().orphans_deleted(id, revision, stored);
            }
            // This node does not confirm settings that its disk refused. If too few members
            // confirm, the request reports an unknown outcome at its deadline.
            MetaTag::BucketSet(_) | MetaTag::BucketsFrom(..) | MetaTag::Buckets => {
                if !stored {
                    self.buckets.store_refused();
                }
            }
            MetaTag::Compared(comparison) if stored => {
                self.base.replica.comparison_stored(comparison)
            }
            MetaTag::Compared(_) | MetaTag::Nobody => {}
        }
    }
}
