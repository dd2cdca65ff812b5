//! The coordinator of a follower's request. In a **round** it asks all members for their logs, and merges
//! their answers. A request that may wait takes rounds until one of them finds a key.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_coordination::feed::{Cursor, Merged, Roster, TooManyLosses};
use dynamo_membership::BucketRow;
use dynamo_messages::feed::{
    FEED_WAIT_MS_MAX, FEEDS_FROM, FeedPage, FeedRefusal, FeedRequest, LogPage, LogPosition,
    LogQuestion,
};
use dynamo_messages::{Failure, Invalid, OperationId, Options, PeerMessage, Reply};
use dynamo_types::limits::LIST_LIMIT_MAX;
use dynamo_types::{Bucket, Instant, NodeId};

use super::{Feeds, FeedsState, TICK};
use crate::effect::Lane;
use crate::event::ClientId;
use crate::machines::base::invalid;
use crate::machines::base::replies::OVERLOADED;
use crate::sharing::{SharedLimit, Tenant};

/// Requests that may wait for a change. One change wakes them all, unless they have filters.
const WAITS_MAX: SharedLimit = SharedLimit::new(256);
/// All requests together. So many take their rounds within a second, if their pages are short.
const FOLLOWERS_MAX: SharedLimit = SharedLimit::new(1024);
/// Places for rounds. Each round holds the answers of all members until it ends.
const PLACES_MAX: u64 = 16;
/// A round takes one further place for so many keys that it may bring. A page of a thousand takes about 6 ms, and a
/// small get may wait for all that are under way.
const KEYS_PER_PLACE: u64 = 200;
/// The members together send at most about so many entries for each key of a page.
const ENTRIES_PER_KEY: u32 = 8;
/// But each may send this many.
const ENTRIES_MIN: u32 = 16;

#[derive(Debug)]
pub(super) struct Follower {
    client: ClientId,
    pub(super) request: FeedRequest,
    /// `None` until the first round of a request without a cursor begins.
    pub(super) cursor: Option<Cursor>,
    /// Whether the request's cursor has named later settings or members than this node knows. The round then
    /// only asks whether any member knows them.
    is_ahead: bool,
    /// The result of the last round, which has found no key.
    last: Option<(Merged, usize)>,
    pub(super) arrived: Instant,
    pub(super) waits_until: Instant,
    /// How long a round may wait for its turn, and again for its answers.
    round_time: Duration,
    pub(super) stage: Stage,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// A round begins as soon as there is room.
    Due,
    Asking(Round),
    /// The last round has read all logs of the members with this digest to their ends.
    Waiting(u64),
}

#[derive(Debug)]
pub(super) struct Round {
    roster: Roster,
    began: Instant,
    places: u64,
    awaited: BTreeSet<NodeId>,
    answers: BTreeMap<NodeId, LogPage>,
    /// How long the latest of the answers took.
    answers_took: Duration,
    /// The ends of the logs that members have reported during the round, and whether they were closed.
    pub(super) reported: BTreeMap<NodeId, (LogPosition, bool)>,
}

impl Round {
    /// The members that may have reported entries which this round has not read.
    fn unread_members(&self, cursor: &Cursor) -> impl Iterator<Item = NodeId> {
        self.roster.members().iter().copied().filter(|node| {
            let is_behind = |&(end, is_closed): &_| cursor.is_behind(*node, end, is_closed);
            !self.answers.contains_key(node) || self.reported.get(node).is_some_and(is_behind)
        })
    }
}

impl Follower {
    fn places(&self, now: Instant) -> u64 {
        match &self.stage {
            Stage::Asking(round) if now < round.began + TICK => round.places,
            // The round probably waits for a slow member, and must not keep other followers waiting too.
            Stage::Asking(_) => 1,
            Stage::Due | Stage::Waiting(_) => 0,
        }
    }
}

impl FeedsState {
    pub(super) fn note_answer(
        &mut self,
        now: Instant,
        from: NodeId,
        id: OperationId,
        page: Option<LogPage>,
    ) {
        if let Some(Follower { stage: Stage::Asking(round), .. }) = self.followers.get_mut(&id)
            && round.awaited.remove(&from)
        {
            if let Some(page) = page {
                round.answers.insert(from, page);
                round.answers_took = now.saturating_since(round.began);
            }
            self.has_news |= round.awaited.is_empty();
        }
    }

    pub(crate) fn peer_lost(&mut self, now: Instant, node: NodeId) {
        self.shared_reads.retain(|_, read| read.member != node);
        self.subscriptions.peer_lost(node);
        for id in Vec::from_iter(self.followers.keys().copied()) {
            self.note_answer(now, node, id, None);
        }
    }
}

impl Feeds<'_> {
    /// Returns the reply if the request is refused at once.
    pub(crate) fn feed_requested(
        &mut self,
        client: ClientId,
        mut request: FeedRequest,
    ) -> Result<Option<Reply>, Failure> {
        self.membership.require(FEEDS_FROM, "a feed of changes")?;
        check(&request)?;
        let now = self.base.now.monotonic;
        let round_time = self.base.deadline(&request.options)?.saturating_since(now) * 2 / 5;
        let opened = |text: String| Cursor::open(&text, &self.state.key, &request.bucket);
        let cursor = match request.cursor.take().map(opened) {
            Some(None) => {
                let detail = "the cursor is damaged, or belongs to another bucket or cluster";
                return Ok(Some(refusal(FeedRefusal::InvalidCursor, detail.into())));
            }
            cursor => cursor.flatten(),
        };
        let may_wait = || self.has_room(WAITS_MAX, client, |other| other.request.wait_ms > 0);
        if !self.has_room(FOLLOWERS_MAX, client, |_| true) || request.wait_ms > 0 && !may_wait() {
            self.base.counters.requests_refused_overload += 1;
            return Err(OVERLOADED);
        }
        let waits_until = now + Duration::from_millis(request.wait_ms.into());
        let (last, stage) = (None, Stage::Due);
        let follower = Follower {
            client,
            request,
            cursor,
            is_ahead: false,
            last,
            arrived: now,
            waits_until,
            round_time,
            stage,
        };
        self.state.followers.insert(self.base.new_operation(), follower);
        self.state.has_news = true;
        Ok(None)
    }

    /// Whether a limit on the followers for which `counts` is true allows one more for this client.
    fn has_room(
        &self,
        limit: SharedLimit,
        client: ClientId,
        counts: fn(&Follower) -> bool,
    ) -> bool {
        if self.state.followers.len() < limit.max() {
            return true;
        }
        let tenant = self.base.requests.tenant_of(client);
        let counted = || self.state.followers.values().filter(|other| counts(other));
        let held = counted().filter(|other| self.base.requests.tenant_of(other.client) == tenant);
        limit.allows(counted().count() + 1, held.count() + 1)
    }

    /// Ends the request of a client that has disconnected, and frees its slot.
    pub(crate) fn client_gone(&mut self, client: ClientId) {
        for id in self.followers_where(|follower| follower.client == client) {
            self.state.followers.remove(&id);
            self.reply(client, Reply::Failed(OVERLOADED));
        }
    }

    /// Ends the rounds that are over, and begins as many as there is room for.
    pub(super) fn advance_followers(&mut self) {
        for id in self.followers_where(
            |it| matches!(&it.stage, Stage::Asking(round) if self.is_over(it, round)),
        ) {
            self.end_round(id);
        }
        let now = self.base.now.monotonic;
        let mut taken: u64 = self.state.followers.values().map(|it| it.places(now)).sum();
        for id in self.due_followers() {
            let follower = &self.state.followers[&id];
            if now > follower.waits_until + follower.round_time {
                self.end_early(id);
            } else if taken < PLACES_MAX {
                taken += self.begin_round(id);
            }
        }
    }

    /// The followers whose next round is due. Those of the tenants with the fewest rounds in progress come
    /// first, and each tenant's are in the order of their arrival.
    fn due_followers(&self) -> Vec<OperationId> {
        let tenant_of = |follower: &Follower| self.base.requests.tenant_of(follower.client);
        let mut rounds = BTreeMap::<Tenant, usize>::new();
        let mut next_round = |follower: &Follower| {
            *rounds.entry(tenant_of(follower)).and_modify(|count| *count += 1).or_default()
        };
        for follower in self.state.followers.values() {
            if matches!(follower.stage, Stage::Asking(_)) {
                next_round(follower);
            }
        }
        let due = self.state.followers.iter().filter(|(_, it)| matches!(it.stage, Stage::Due));
        let mut due = Vec::from_iter(due.map(|(id, follower)| (next_round(follower), *id)));
        due.sort_unstable();
        due.into_iter().map(|(_, id)| id).collect()
    }

    pub(super) fn followers_where(
        &self,
        is_wanted: impl Fn(&Follower) -> bool,
    ) -> Vec<OperationId> {
        let followers = self.state.followers.iter();
        followers.filter(|(_, follower)| is_wanted(follower)).map(|(id, _)| *id).collect()
    }

    fn is_over(&self, follower: &Follower, round: &Round) -> bool {
        let waited = self.base.now.monotonic.saturating_since(round.began);
        let is_hopeless = || !round.awaited.iter().any(|node| self.base.is_healthy(*node));
        round.awaited.is_empty()
            || waited >= follower.round_time
            || waited >= TICK && is_hopeless()
            || self.may_skip_stragglers(follower, round, waited)
    }

    /// The cursor keeps a skipped member's position, so a later page reads its entries. A long poll
    /// skips no member: the unread entries would wake it again immediately.
    fn may_skip_stragglers(&self, follower: &Follower, round: &Round, waited: Duration) -> bool {
        let is_overdue =
            |node: &NodeId| waited >= self.stragglers().skip_after(*node, round.answers_took);
        follower.request.wait_ms == 0
            && round.awaited.iter().all(is_overdue)
            && follower.cursor.as_ref().is_some_and(|cursor| {
                let tolerated = self.registers.least_spare_replicas();
                cursor.may_skip_others(&round.roster, &round.answers, tolerated)
            })
    }

    /// Returns the places that the round takes: none if the request is refused instead.
    fn begin_round(&mut self, id: OperationId) -> u64 {
        let Some(mut follower) = self.state.followers.remove(&id) else { return 0 };
        // Members answer only if they know the same layout, so a coordinator that has missed a transfer
        // cannot clear losses that it has counted by outdated replica sets.
        let roster = self.roster().with_layout(self.layout_for_cursors());
        let cursor = &mut follower.cursor;
        follower.is_ahead |=
            cursor.take_if(|it| self.is_ahead(it, &follower.request.bucket, &roster)).is_some();
        let feed = match self.feed_for(&follower, &roster) {
            Ok(feed) => feed,
            Err(reply) => {
                self.reply(follower.client, *reply);
                return 0;
            }
        };
        let cursor = follower.cursor.get_or_insert_with(|| Cursor::now(feed, &roster));
        let (began, request) = (self.base.now.monotonic, &follower.request);
        let remaining_ms = self.base.remaining_ms(began + follower.round_time);
        let mut question = LogQuestion::new(request, feed, roster.digest_for(cursor), remaining_ms);
        let members = u32::try_from(roster.members().len()).unwrap_or(u32::MAX).max(1);
        question.limit =
            (request.limit * ENTRIES_PER_KEY / members).max(ENTRIES_MIN).min(request.limit);
        question.asks_verified = cursor.awaits_verification(self.registers.least_spare_replicas());
        let reachable =
            roster.members().iter().copied().filter(|node| self.base.is_reachable(*node));
        let awaited: BTreeSet<NodeId> = reachable.collect();
        let starts = Vec::from_iter(awaited.iter().map(|node| (*node, cursor.start_of(*node))));
        // This node's log tells how far the follower is behind.
        let unread =
            self.base.replica.logs.unread(&request.bucket, feed, cursor.start_of(self.base.here));
        let behind = unread.map_or(0, |(_, numbers)| numbers.end.saturating_sub(numbers.start));
        // This allows 16 concurrent rounds, but only three with pages of 1,000 keys. Rounds release
        // their extra permits after 50 ms, so 16 full pages may still complete in one event-loop
        // iteration when the wait for an unresponsive member ends.
        let places = 1 + behind.min(request.limit.into()) / KEYS_PER_PLACE;
        // A new operation, so that a late answer to the last round does not count.
        let operation = self.base.new_operation();
        follower.stage = Stage::Asking(Round {
            roster,
            began,
            places,
            awaited,
            answers: BTreeMap::new(),
            answers_took: Duration::ZERO,
            reported: BTreeMap::new(),
        });
        self.state.followers.insert(operation, follower);
        for (node, start) in starts {
            let mut question = question.clone();
            question.start = start;
            self.ask_log(node, operation, question);
        }
        places
    }

    pub(super) fn ask_log(&mut self, node: NodeId, operation: OperationId, question: LogQuestion) {
        if node == self.base.here {
            self.log_asked(node, operation, question);
        } else {
            self.base.send(node, Lane::Background, PeerMessage::AskLog { operation, question });
        }
    }

    fn is_ahead(&self, cursor: &Cursor, bucket: &Bucket, roster: &Roster) -> bool {
        let table = self.buckets.table();
        let version = table.get(bucket).version.max(table.forgotten_up_to());
        BucketRow::version_of_feed(cursor.feed()) > version || !cursor.is_known_to(roster)
    }

    /// The id of the bucket's feed, if this node can continue the follower's cursor in it.
    fn feed_for(&self, follower: &Follower, roster: &Roster) -> Result<u64, Box<Reply>> {
        let (bucket, cursor) = (&follower.request.bucket, follower.cursor.as_ref());
        let may_lack_settings = || {
            (follower.is_ahead || !self.buckets.has_cluster_settings())
                && roster.needed().any(|node| *node != self.base.here)
        };
        Err(Box::new(match self.buckets.table().row(bucket).feed_id() {
            // Gossip may bring the feed soon.
            None if may_lack_settings() => Reply::Failed(OVERLOADED),
            None if cursor.is_some() && !self.buckets.table().contains(bucket) => {
                lost("the bucket or its settings were deleted")
            }
            None => {
                let detail =
                    format!("bucket {bucket} has no feed of changes; set its `changes_ms`");
                refusal(FeedRefusal::Off, detail)
            }
            Some(feed) if cursor.is_none_or(|cursor| cursor.feed() == feed) => return Ok(feed),
            Some(_) => lost("the feed was turned off, or the bucket's reconciliation has changed"),
        }))
    }

    fn end_round(&mut self, id: OperationId) {
        let Some(mut follower) = self.state.followers.remove(&id) else { return };
        let (Stage::Asking(round), Some(cursor)) = (&follower.stage, &mut follower.cursor) else {
            unreachable!("a round has a cursor");
        };
        if follower.is_ahead {
            // If all members share this node's older view, the cluster has lost the state that the
            // cursor refers to. Otherwise gossip may just be late, and the consumer must retry.
            let do_all_agree = round.roster.needed().all(|node| round.answers.contains_key(node));
            let reason = "the cluster has lost the settings or members that the cursor knows";
            let reply = if do_all_agree { lost(reason) } else { Reply::Failed(OVERLOADED) };
            return self.reply(follower.client, reply);
        }
        // A node that is partitioned from most members may have missed the transfers that the cursor knows.
        // It must not end the cursor, or make it forget its layout. Exactly half of the members, such as one of
        // two sites, still serve pages, but end the cursor only if they have a majority of every replica set.
        let (tolerated, limit) = (self.registers.least_spare_replicas(), follower.request.limit);
        let (roster, has_answered) = (&round.roster, |it: &NodeId| round.answers.contains_key(it));
        let answered = roster.needed().filter(|node| has_answered(node)).count();
        let support = (2 * answered).cmp(&roster.needed().count());
        let may_be_outdated = cursor.contradicts(roster)
            && support.is_le()
            && !roster.has_majorities(has_answered, tolerated);
        if may_be_outdated && support.is_lt() {
            return self.reply(follower.client, Reply::Failed(OVERLOADED));
        }
        let (is_new, was_mended) = (cursor.is_new(), cursor.is_mended());
        let page =
            match cursor.advance_by_set(&round.roster, &round.answers, tolerated, limit as usize) {
                Ok(page) => page,
                Err(losses) if is_new => {
                    let count = |nodes: usize| u8::try_from(nodes).unwrap_or(u8::MAX);
                    let needed =
                        round.roster.needed().count().saturating_sub(losses.tolerated.into());
                    let (reached, needed) = (count(round.answers.len()), count(needed));
                    let failure = Failure::NotEnoughReplicas { reached, needed };
                    return self.reply(follower.client, Reply::Failed(failure));
                }
                Err(_) if may_be_outdated => {
                    return self.reply(follower.client, Reply::Failed(OVERLOADED));
                }
                Err(losses) => return self.reply(follower.client, lost(&reason_of(losses))),
            };
        let (merged, _) = &page;
        // A follower that asks seldom should not carry its losses for one more request.
        let may_forgive = cursor.is_mended() && !was_mended;
        let is_time_over = self.base.now.monotonic >= follower.waits_until && !may_forgive;
        if !merged.keys.is_empty() || is_time_over || self.must_end_waits() {
            return self.reply_page(&follower, page);
        }
        round.unread_members(cursor).for_each(|node| self.state.subscriptions.renew_early(node));
        follower.stage = if merged.more || may_forgive {
            Stage::Due
        } else {
            Stage::Waiting(round.roster.digest())
        };
        follower.last = Some(page);
        self.state.followers.insert(id, follower);
    }

    /// Answers a follower without a further round.
    pub(super) fn end_early(&mut self, id: OperationId) {
        let Some(mut follower) = self.state.followers.remove(&id) else { return };
        match follower.last.take() {
            Some(page) => self.reply_page(&follower, page),
            None => self.reply(follower.client, Reply::Failed(OVERLOADED)),
        }
    }

    fn reply_page(&mut self, follower: &Follower, (merged, missing_per_set): (Merged, usize)) {
        let Merged { keys, more, missing } = merged;
        let cursor = follower.cursor.as_ref().expect("a round has made the cursor");
        let mut page = FeedPage::default();
        page.cursor = cursor.seal(&self.state.key, &follower.request.bucket);
        (page.keys, page.more, page.missing) = (keys, more, missing);
        page.has_quorum = missing_per_set <= self.registers.least_spare_replicas().into();
        self.base.counters.feed_pages += 1;
        self.reply(follower.client, Reply::Changes(page));
    }

    fn reply(&mut self, client: ClientId, reply: Reply) {
        let is_lost = matches!(reply, Reply::ChangesRefused { reason: FeedRefusal::Lost, .. });
        self.base.counters.feed_cursors_lost += u64::from(is_lost);
        self.base.reply(client, reply);
    }
}

fn check(FeedRequest { limit, wait_ms, options, .. }: &FeedRequest) -> Result<(), Failure> {
    let detail = if !(1..=LIST_LIMIT_MAX).contains(limit) {
        format!("limit is from 1 to {LIST_LIMIT_MAX}, not {limit}")
    } else if *wait_ms > FEED_WAIT_MS_MAX {
        format!("wait_ms is at most {FEED_WAIT_MS_MAX}, not {wait_ms}")
    } else if *options != (Options { timeout_ms: options.timeout_ms, ..Options::default() }) {
        "a feed asks all members; leave out r, w and `strict`".into()
    } else {
        return Ok(());
    };
    Err(invalid(Invalid::Option, detail))
}

fn reason_of(TooManyLosses { lost, tolerated, is_trimmed }: TooManyLosses) -> String {
    if is_trimmed {
        return "the cursor is older than the changes that the bucket keeps".into();
    }
    format!(
        "the cursor has lost the logs of {lost} nodes, and may lose {tolerated}; a log is lost with its \
         node or disk, if the disk was rolled back, or if the node was away when the cursor was made"
    )
}

fn lost(reason: &str) -> Reply {
    let detail =
        format!("changes may be missing: {reason}; take a new cursor, then list the bucket");
    refusal(FeedRefusal::Lost, detail)
}

fn refusal(reason: FeedRefusal, detail: String) -> Reply {
    Reply::ChangesRefused { reason, detail }
}
