//! The short path of a get: while all answers are equal cached rows, it needs no state machine and no merge.
//!
//! A **short get** asks the same questions as the general one, and decides nothing but "all agree". Anything else
//! **promotes** it: another answer, a broken link, new settings, or the time for a hedge. The general get then begins
//! with the answers that have arrived, and asks nothing twice.
//!
//! A replica that has to load a small row puts it into its cache, and then answers in the same form.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::time::Duration;

use dynamo_coordination::get::{GetEffect, first_value_limit};
use dynamo_messages::{BATCHES_FROM, CachedReply, OperationId, ReadOutcome};
use dynamo_types::id_map::IdMap;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Instant, NodeId};
use dynamo_versioning::EncodedRecord;
use smallvec::SmallVec;

use super::Requests;
use super::gets::{GetPurpose, GetResult, Query};
use super::read_batches::GetTerms;

/// A get is promoted after this time at the latest. The general get may then fetch long values from another site.
const PATIENCE_MAX: Duration = Duration::from_millis(50);
/// The gets that may have begun since the oldest open one: 50 ms at 300,000 a second.
const BEGUN_MAX: usize = 1 << 14;

#[derive(Debug, Default)]
pub(super) struct ShortGets {
    open: IdMap<OperationId, Box<ShortGet>>,
    /// When each get is promoted, ascending. The first get is open; later ones may have ended.
    timers: VecDeque<(Instant, OperationId)>,
}

#[derive(Debug)]
struct ShortGet {
    /// Taken when the get is answered. It stays open until all asked replicas have agreed.
    purpose: Option<GetPurpose>,
    query: Query,
    terms: GetTerms,
    /// In the order of their arrival. All agree.
    answers: SmallVec<(NodeId, EncodedRecord), 3>,
}

/// How a short get begins.
pub(super) struct ShortStart {
    promoted_at: Instant,
    /// This node's answer, if it is asked and need not load the row.
    own: Option<EncodedRecord>,
}

impl ShortGets {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.timers.front().map(|(at, _)| *at)
    }

    pub(super) fn check_invariants(&self) {
        let open = self.timers.iter().filter(|(_, id)| self.open.get(id).is_some()).count();
        assert_eq!(open, self.open.len(), "every short get has a timer");
        assert!(self.timers.len() <= BEGUN_MAX, "short gets are bounded");
    }

    fn end(&mut self, id: OperationId) -> Option<Box<ShortGet>> {
        let get = self.open.remove(&id)?;
        while self.timers.pop_front_if(|(_, id)| self.open.get(id).is_none()).is_some() {}
        Some(get)
    }
}

impl ShortGet {
    fn awaits(&self, node: NodeId) -> bool {
        self.terms.asked_at_once().contains(&node)
            && self.answers.iter().all(|(from, _)| *from != node)
    }

    fn has_all_answers(&self) -> bool {
        self.answers.len() == self.terms.asked_at_once().len()
    }

    fn agrees_with(&self, record: &EncodedRecord) -> bool {
        if planted(PlantedBug::ShortGetIgnoresDifference) {
            return true;
        }
        self.answers.iter().all(|(_, earlier)| earlier.agrees_with(record))
    }
}

impl Requests<'_> {
    /// `None` if the get needs the general path from its beginning.
    pub(super) fn short_start(
        &mut self,
        purpose: &GetPurpose,
        query: &Query,
        terms: &GetTerms,
    ) -> Option<ShortStart> {
        let (timers, key) = (&self.state.short_gets.timers, (query.position, &query.name));
        let patience =
            terms.hedge_delay.min(self.base.config.timing.stand_in_delay).min(PATIENCE_MAX);
        let promoted_at =
            (terms.began + patience).max(timers.back().map_or(Instant::ZERO, |(at, _)| *at));
        // No other timer of the general get comes before half of its time.
        let has_time = promoted_at + promoted_at.saturating_since(terms.began) < terms.deadline;
        if !has_time
            || timers.len() >= BEGUN_MAX
            || terms.replicas.len() < terms.needed.into()
            || self.membership.format() < BATCHES_FROM
        {
            return None;
        }
        if terms.asked_at_once().contains(&self.base.here) {
            let own = self.holder().cached_record(key.0, key.1, purpose.request());
            if own.is_some() {
                return Some(ShortStart { promoted_at, own });
            }
            // The uncached key of a write is often new, and a missing row would promote the get.
            let only_reads = matches!(purpose, GetPurpose::Answer(_) | GetPurpose::Commands(..));
            if !only_reads || !self.base.replica.caches_rows() {
                return None;
            }
        }
        // The general get asks for patches.
        self.base
            .replica
            .chains
            .latest(key)
            .is_none()
            .then_some(ShortStart { promoted_at, own: None })
    }

    pub(super) fn begin_short_get(
        &mut self,
        id: OperationId,
        (purpose, query, terms): (GetPurpose, Query, GetTerms),
        ShortStart { promoted_at, own }: ShortStart,
    ) {
        let here = self.base.here;
        let asked = terms.asked_at_once().iter().enumerate();
        for (place, &node) in asked.filter(|(_, node)| **node != here || own.is_none()) {
            let limit =
                first_value_limit(place, terms.needed, terms.needs_values, self.base.is_far(node));
            let question = self.question(id, (Some(&purpose), &query, terms.register), limit);
            if node != here {
                self.base.request_sent(node);
            }
            self.holder().ask_replica(node, query.position, question);
        }
        let answers = own.map(|record| (here, record)).into_iter().collect();
        let mut get = Box::new(ShortGet { purpose: Some(purpose), query, terms, answers });
        self.answer_if_enough_agree(&mut get);
        if !get.has_all_answers() {
            self.state.short_gets.open.insert(id, get);
            self.state.short_gets.timers.push_back((promoted_at, id));
        } else if get.purpose.is_some() {
            self.promote(id, *get);
        }
    }

    /// A replica has answered a read of any get from its cache.
    pub(crate) fn cached_reply_received(&mut self, from: NodeId, reply: CachedReply) {
        let id = reply.operation;
        let counts = |get: &&mut Box<ShortGet>| {
            get.awaits(from)
                && get.agrees_with(&reply.record)
                && reply.settings_version <= self.buckets.get(&get.query.name.bucket).version
        };
        let Some(get) = self.state.short_gets.open.get_mut(&id).filter(counts) else {
            return self.read_reply_received(from, reply.decode());
        };
        get.answers.push((from, reply.record));
        let (asked_at, has_all_answers) = (get.terms.began, get.has_all_answers());
        self.base.health.queue_reported(from, reply.queue);
        self.note_read_latency(from, asked_at, false);
        self.continue_short_get(id, has_all_answers);
    }

    /// This node has loaded its row for any get. Returns false if the general get must take the answer.
    pub(super) fn take_own_row(&mut self, id: OperationId, cached: Option<EncodedRecord>) -> bool {
        let Some(get) = self.state.short_gets.open.get_mut(&id) else { return false };
        let Some(record) = cached.filter(|record| get.agrees_with(record)) else {
            self.promote_short_get(id);
            return false;
        };
        get.answers.push((self.base.here, record));
        let has_all_answers = get.has_all_answers();
        self.continue_short_get(id, has_all_answers);
        true
    }

    /// Continues an open get after an answer that agrees with the earlier ones.
    #[inline]
    fn continue_short_get(&mut self, id: OperationId, has_all_answers: bool) {
        let gets = &mut self.state.short_gets;
        let taken = if has_all_answers { gets.end(id) } else { gets.open.remove(&id) };
        let mut get = taken.expect("the get is open");
        self.answer_if_enough_agree(&mut get);
        if !has_all_answers {
            self.state.short_gets.open.insert(id, get);
        } else if get.purpose.is_some() {
            self.promote(id, *get);
        }
    }

    fn answer_if_enough_agree(&mut self, get: &mut ShortGet) {
        let ShortGet { purpose, query, terms, answers } = get;
        if purpose.is_some()
            && answers.len() >= terms.needed.into()
            && let Some((_, whole)) = answers.iter().find(|(_, record)| !record.lacks_value())
            && let Ok(record) = whole.decode()
            && let Some(purpose) = purpose.take()
        {
            self.base.counters.gets_from_equal_rows += 1;
            let has_witness = answers.iter().any(|(node, _)| *node != self.base.here)
                && terms.register
                    == self.registers.tag(self.registers.partition_of(query.position));
            let result = GetResult::of_agreement(terms, answers[0].0, has_witness);
            self.get_answered(purpose, query, record, &result);
        }
    }

    /// Promotes a get if it is a short one, before an answer that only the general get can judge.
    pub(super) fn promote_short_get(&mut self, id: OperationId) {
        if let Some(get) = self.state.short_gets.end(id) {
            self.promote(id, *get);
        }
    }

    /// Promotes all short gets, before news that may concern them.
    pub(crate) fn promote_short_gets(&mut self) {
        self.promote_until(Instant(u64::MAX));
    }

    pub(crate) fn short_gets_timeout(&mut self) {
        self.promote_until(self.base.now.monotonic);
    }

    fn promote_until(&mut self, until: Instant) {
        while let Some((_, id)) = self.state.short_gets.timers.pop_front_if(|(at, _)| *at <= until)
        {
            self.promote_short_get(id);
        }
    }

    fn promote(&mut self, id: OperationId, short: ShortGet) {
        let ShortGet { purpose, query, terms, answers } = short;
        if terms.register != self.registers.tag(self.registers.partition_of(query.position)) {
            // The fallbacks of the former configuration are unknown by now.
            return purpose
                .into_iter()
                .for_each(|purpose| self.queue_get(purpose, query.clone(), 1));
        }
        let mut get = self.general_get(purpose, query, &terms);
        while let Some(effect) = get.machine.poll_effect() {
            let GetEffect::Ask { node, .. } = effect else {
                unreachable!("enough replicas were asked")
            };
            if node != self.base.here && answers.iter().all(|(from, _)| *from != node) {
                get.asked.insert(node, terms.began);
            }
        }
        for (from, record) in answers {
            self.count_answer(&mut get, from, ReadOutcome::of_encoded(&record));
        }
        self.drive_get(id, get);
    }
}
