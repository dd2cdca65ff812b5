//! Remembers recent puts (protocol rule 7, history 9).
//!
//! A retry must not mint a second version, even if the first version has been replaced since. So a
//! replica remembers the request id of each version that it stored within the retry window. Journal
//! rows restore this memory at a start. Its size is bounded, and the oldest puts are forgotten
//! first.
//!
//! The monotonic clock measures the window. The wall clock may jump ahead for a moment, and every
//! put would be forgotten at once (history 33).
//!
//! A refill stores far more versions than this memory holds. Those older than the window may take only half
//! of it, so that they do not evict the puts that clients may still retry.
//!
//! No put ages while a member is away. That member may hold a twin of its version, which only this
//! memory can recognise (protocol rule 15).

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use dynamo_datatypes::Recap;
use dynamo_messages::{KnownRequest, REPLACED_REQUESTS_MAX};
use dynamo_types::{Bucket, Instant, Position, RequestId, WallTime};
use dynamo_versioning::BodyDigest;

use super::keyed_queue::{HashKey, KeyedQueue};
use super::salts::is_same_body;
use crate::rows::JournalEntry;

/// A node notices within this time that a member is away, and a silent coordinator's puts are taken over
/// within this time after that.
const NOTICED_WITHIN: Duration = Duration::from_secs(5);
/// A member that comes and goes must not lengthen the search for each forgotten put. Beyond this number,
/// only the latest departure is kept.
const DEPARTURES_MAX: usize = 16;
/// A fallback lists this many versions of a key as twins until the cluster is whole again. Second attempts
/// follow the first writes of a fault, and the lists of several fallbacks must leave room for writes in doubt.
const LISTED_PER_KEY_MAX: u8 = 64;
/// It counts them for this many keys, at about 40 bytes each, and lists no version of further keys.
const LISTED_KEYS_MAX: usize = 1 << 16;

/// The request and digest in the journal entry of a version whose put is not remembered.
pub(super) const NO_REQUEST: (RequestId, BodyDigest) = (RequestId(0), BodyDigest(0));

/// The puts of the retry window, at most `count_max`.
#[derive(Debug)]
pub(super) struct Retries {
    /// The key includes the object, because clients choose request ids and may use one for several
    /// objects.
    known: KeyedQueue<(RequestId, Position), Remembered>,
    count_max: usize,
    window: Duration,
    /// Puts whose window has ended before this time may be forgotten.
    expired_by: Instant,
    /// The puts of the seconds in which a member went away, once later ones have pushed them out of
    /// `known`. At most half of `count_max`.
    set_aside: BTreeMap<(RequestId, Position), KnownRequest>,
    /// When members went away since the cluster was last whole. At most `DEPARTURES_MAX`.
    departures: Vec<Instant>,
    /// How many versions of each key this node has listed as a fallback since then.
    listed: BTreeMap<Position, u8>,
    /// The remembered puts that this node may have minted into a hint and must report, ordered by
    /// object. An entry is removed when its put is forgotten, so `known` and `set_aside` bound their number.
    in_hints: BTreeSet<(Position, RequestId)>,
    /// How many entries of `known` a fallback has reported. At most half of `count_max`, so that the report
    /// after a long outage cannot evict all the puts that clients may still retry.
    reported: usize,
    /// How many members were away at the last tick.
    away: usize,
    /// Puts whose store failed. The replica then stops, so the stores in flight bound their number.
    in_doubt: BTreeSet<(RequestId, Position)>,
}

#[derive(Debug)]
struct Remembered {
    put: KnownRequest,
    until: Instant,
    /// Whether a copy has reached the disk. A fallback can store one copy for each member.
    is_stored: bool,
    /// Whether this node knows the put only from a fallback's report.
    is_reported: bool,
}

impl Retries {
    pub(super) fn new(count_max: usize, window: Duration, hash_key: HashKey) -> Self {
        Self {
            known: KeyedQueue::new(hash_key),
            count_max,
            window,
            expired_by: Instant::ZERO,
            set_aside: BTreeMap::new(),
            departures: Vec::new(),
            listed: BTreeMap::new(),
            in_hints: BTreeSet::new(),
            reported: 0,
            away: 0,
            in_doubt: BTreeSet::new(),
        }
    }

    /// Lets puts age until now. Call it only while all members are reachable, and have been for a while.
    pub(super) fn advance(&mut self, now: Instant) {
        let since_start = now.saturating_since(Instant::ZERO);
        self.expired_by = since_start.saturating_sub(NOTICED_WITHIN).into();
        for key in core::mem::take(&mut self.set_aside).into_keys() {
            self.note_forgotten(key);
        }
        self.departures.clear();
        self.listed.clear();
    }

    /// Whether this node, as a fallback, may list one more version of a key as a twin. Counts it if so.
    pub(super) fn may_list(&mut self, position: Position) -> bool {
        if self.listed.len() >= LISTED_KEYS_MAX && !self.listed.contains_key(&position) {
            return false;
        }
        let count = self.listed.entry(position).or_default();
        let has_room = *count < LISTED_PER_KEY_MAX;
        *count += u8::from(has_room);
        has_room
    }

    /// Notes how many members are away, at every background tick.
    pub(super) fn note_away(&mut self, now: Instant, away: usize) {
        if away > core::mem::replace(&mut self.away, away) {
            self.departures.truncate(DEPARTURES_MAX - 1);
            self.departures.push(now);
        }
    }

    pub(super) fn expired_by(&self) -> Instant {
        self.expired_by
    }

    /// How long a put is remembered.
    pub(super) fn window(&self) -> Duration {
        self.window
    }

    /// Remembers a put for a whole window. If the object already has a version with this request
    /// id, that version stays.
    pub(super) fn remember(&mut self, now: Instant, position: Position, put: KnownRequest) {
        let key = (put.request, position);
        if self.known.get(&key).is_none() {
            let until = now + self.window;
            self.insert(key, Remembered { put, until, is_stored: false, is_reported: false });
        }
    }

    /// Remembers a put that a fallback has reported, unless it is known or reports have used up their
    /// share of the memory. Returns whether the put needs a journal entry, which it does until one has
    /// been stored.
    pub(super) fn remember_reported(
        &mut self,
        now: Instant,
        position: Position,
        put: KnownRequest,
    ) -> bool {
        self.evict();
        if let Some(known) = self.known.get(&(put.request, position)) {
            return known.is_reported && !known.is_stored && known.put == put;
        }
        let is_added = self.reported < self.count_max.div_ceil(2)
            && self.find(position, put.request).is_none();
        if is_added {
            self.reported += 1;
            let known =
                Remembered { put, until: now + self.window, is_stored: false, is_reported: true };
            self.insert((put.request, position), known);
        }
        is_added
    }

    /// Whether to remember a version that a refill brings, and that was written at this time.
    pub(super) fn admits_refilled(&self, now: WallTime, written: WallTime) -> bool {
        let age = Duration::from_micros(now.0.saturating_sub(written.0));
        age <= self.window || self.known.len() < self.count_max / 2
    }

    /// Remembers the put of a journal entry that has reached the disk, unless the entry has none.
    pub(super) fn remember_entry(&mut self, until: Instant, entry: &JournalEntry) {
        if (entry.request, entry.digest) != NO_REQUEST {
            self.remember_stored(until, entry.position, known_request(entry));
        }
    }

    /// Remembers a put that has reached the disk, whatever becomes of its other copies (history 41).
    fn remember_stored(&mut self, until: Instant, position: Position, put: KnownRequest) {
        let key = (put.request, position);
        if let Some(known) = self.known.get_mut(&key) {
            known.is_stored = true;
        } else {
            self.insert(key, Remembered { put, until, is_stored: true, is_reported: false });
        }
    }

    /// Forgets a version whose store failed, because it cannot be sent again. A put stays known if
    /// another copy of it was stored, here or at the fallback that has reported it.
    pub(super) fn forget(&mut self, position: Position, put: &KnownRequest) {
        let key = (put.request, position);
        let Some(known) = self.known.get(&key) else { return };
        if known.put.dot == put.dot && !known.is_stored && !known.is_reported {
            self.known.forget_key(&key);
            self.note_forgotten(key);
        }
    }

    /// Marks a remembered put as minted into a hint, so that hinted handoff can report it.
    pub(super) fn note_in_hint(&mut self, position: Position, request: RequestId) {
        if self.find(position, request).is_some() {
            self.in_hints.insert((position, request));
        }
    }

    /// Removes all marks. Call it when the node has no hints.
    pub(super) fn note_hints_delivered(&mut self) {
        self.in_hints.clear();
    }

    pub(super) fn has_puts_in_hints(&self) -> bool {
        !self.in_hints.is_empty()
    }

    /// At most `REPLACED_REQUESTS_MAX` marked puts of one object, and the request id of the next one.
    pub(super) fn page_in_hint(
        &self,
        position: Position,
        from: RequestId,
    ) -> (Vec<KnownRequest>, Option<RequestId>) {
        let marked = self.in_hints.range((position, from)..=(position, RequestId(u128::MAX)));
        let mut requests = marked.map(|(_, request)| *request);
        let page = requests.by_ref().take(REPLACED_REQUESTS_MAX);
        (page.filter_map(|request| self.find(position, request)).collect(), requests.next())
    }

    fn note_forgotten(&mut self, (request, position): (RequestId, Position)) {
        if self.has_puts_in_hints() && self.find(position, request).is_none() {
            self.in_hints.remove(&(position, request));
        }
    }

    /// Notes the puts of a store that has failed.
    pub(super) fn doubt(&mut self, puts: &[JournalEntry]) {
        self.in_doubt.extend(puts.iter().map(|put| (put.request, put.position)));
    }

    pub(super) fn is_in_doubt(&self, position: Position, request: RequestId) -> bool {
        self.in_doubt.contains(&(request, position))
    }

    /// The put with this request id on the object at this position.
    pub(super) fn find(&self, position: Position, request: RequestId) -> Option<KnownRequest> {
        let key = (request, position);
        self.set_aside.get(&key).copied().or_else(|| self.known.get(&key).map(|known| known.put))
    }

    /// The number of puts that are remembered.
    pub(super) fn len(&self) -> usize {
        self.known.key_count() + self.set_aside.len()
    }

    fn insert(&mut self, key: (RequestId, Position), known: Remembered) {
        self.known.push_back(key, known);
        self.evict();
    }

    /// Forgets the oldest puts while they are expired or exceed the bound.
    fn evict(&mut self) {
        while let Some(oldest) = self.known.front()
            && (oldest.until < self.expired_by || self.known.len() > self.count_max)
            && let Some((key, oldest)) = self.known.pop_front()
        {
            self.reported -= usize::from(oldest.is_reported);
            let is_near = |departure: &Instant| {
                let until = *departure + self.window;
                until <= oldest.until + NOTICED_WITHIN && oldest.until <= until + NOTICED_WITHIN
            };
            if oldest.is_stored
                && self.departures.iter().any(is_near)
                && self.set_aside.len() < self.count_max / 2
            {
                self.set_aside.insert(key, oldest.put);
            } else {
                self.note_forgotten(key);
            }
        }
    }
}

/// The digest under which an update's version is stored. Its lowest bits also hold the outcomes, so they
/// reach every replica and every journal. The other 48 still tell a retry from another update.
pub fn with_recap(body: BodyDigest, recap: Recap) -> BodyDigest {
    BodyDigest(body.0 ^ recap.to_bits())
}

/// The outcomes in a stored digest, which are empty unless the bucket is typed. `None` if the digest
/// belongs to another body.
pub fn recap_in(bucket: &Bucket, stored: BodyDigest, body: BodyDigest) -> Option<Recap> {
    if bucket.is_typed() {
        return Recap::from_bits(stored.0 ^ body.0);
    }
    Recap::from_bits(0).filter(|_| is_same_body(stored, body))
}

pub(super) fn known_request(entry: &JournalEntry) -> KnownRequest {
    KnownRequest { request: entry.request, digest: entry.digest, dot: entry.dot }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dynamo_types::ActorId;
    use dynamo_versioning::Dot;

    fn put(number: u64) -> KnownRequest {
        KnownRequest {
            request: RequestId(number.into()),
            digest: BodyDigest(0),
            dot: Dot { actor: ActorId(1), counter: number },
        }
    }

    const WINDOW: u64 = 600;

    fn at_most_three() -> Retries {
        Retries::new(3, Duration::from_nanos(WINDOW), HashKey::derive(&[1]))
    }

    /// Remembers a put at this time, in a cluster that has noticed all its members until then.
    fn remember(retries: &mut Retries, at: u64, position: u128, number: u64) {
        retries.advance(Instant(at) + NOTICED_WITHIN);
        retries.remember(Instant(at), Position(position), put(number));
    }

    #[test]
    fn old_versions_of_a_refill_take_only_half_of_the_memory() {
        let mut retries = Retries::new(4, Duration::from_micros(WINDOW), HashKey::derive(&[1]));
        let (now, old) = (WallTime(1000), WallTime(1000 - WINDOW - 1));
        for number in 1..=2 {
            assert!(retries.admits_refilled(now, old));
            remember(&mut retries, 0, 9, number);
        }
        assert!(
            !retries.admits_refilled(now, old) && retries.admits_refilled(now, WallTime(old.0 + 1))
        );
        let ((request, digest), partition) = (NO_REQUEST, dynamo_types::PartitionId(0));
        let (dot, position) = (put(3).dot, Position(9));
        let entry = JournalEntry { hint: false, partition, dot, position, request, digest };
        retries.remember_entry(Instant(0), &entry);
        assert_eq!(retries.len(), 2);
    }

    #[test]
    fn puts_are_forgotten_by_age_and_by_number() {
        let mut retries = at_most_three();
        for number in 1..=4 {
            remember(&mut retries, number, 9, number);
        }
        assert_eq!(retries.find(Position(9), RequestId(1)), None, "beyond the bound");
        assert_eq!(retries.find(Position(9), RequestId(4)), Some(put(4)));
        assert_eq!(retries.find(Position(8), RequestId(4)), None, "another object");
        remember(&mut retries, 700, 9, 5);
        assert_eq!(retries.len(), 1, "the others are older than the window");
    }

    #[test]
    fn the_puts_from_the_start_of_an_outage_outlast_the_window_and_all_later_puts() {
        let mut retries = at_most_three();
        let store = |retries: &mut Retries, second: u64| {
            let now = Instant::from(Duration::from_secs(second));
            retries.remember_stored(now + retries.window(), Position(9), put(second));
        };
        store(&mut retries, 50);
        retries.advance(Duration::from_secs(60).into());
        retries.note_away(Duration::from_secs(103).into(), 1);
        [100, 200, 300, 400, 500].into_iter().for_each(|second| store(&mut retries, second));
        let is_known = |retries: &Retries, id| retries.find(Position(9), RequestId(id)).is_some();
        assert_eq!(
            [50, 100, 200, 300].map(|id| is_known(&retries, id)),
            [false, true, false, true]
        );
        retries.advance(Duration::from_secs(600).into());
        assert!(!is_known(&retries, 100), "the cluster is whole again");
    }

    #[test]
    fn the_puts_in_a_hint_are_reported_in_pages_until_they_are_forgotten() {
        let count = REPLACED_REQUESTS_MAX as u64 + 2;
        let mut retries = Retries::new(1000, Duration::from_nanos(WINDOW), HashKey::derive(&[1]));
        for (position, number) in (0..count).map(|number| (9, number)).chain([(8, 1), (10, 1)]) {
            remember(&mut retries, 0, position, number);
            retries.note_in_hint(Position(position), RequestId(number.into()));
        }
        remember(&mut retries, 0, 9, count);
        retries.forget(Position(9), &put(0));

        let (first, next) = retries.page_in_hint(Position(9), RequestId(0));
        let (second, end) = retries.page_in_hint(Position(9), next.unwrap());
        assert_eq!((first.len(), end), (REPLACED_REQUESTS_MAX, None));
        assert_eq!([first, second].concat(), (1..count).map(put).collect::<Vec<_>>());

        remember(&mut retries, 2 * WINDOW, 7, 1);
        assert!(retries.in_hints.is_empty());
    }

    #[test]
    fn reported_puts_take_at_most_half_of_the_memory() {
        let mut retries = Retries::new(4, Duration::from_nanos(WINDOW), HashKey::derive(&[1]));
        (1..=4).for_each(|number| remember(&mut retries, 0, 9, number));
        let added =
            [4, 5, 6, 7].map(|it| retries.remember_reported(Instant(0), Position(9), put(it)));
        assert_eq!(added, [false, true, true, false]);
        assert_eq!(retries.find(Position(9), RequestId(3)), Some(put(3)));
        retries.forget(Position(9), &put(5));
        assert_eq!(retries.find(Position(9), RequestId(5)), Some(put(5)), "after a failed store");

        retries.advance(Instant(2 * WINDOW) + NOTICED_WITHIN);
        assert!(retries.remember_reported(Instant(2 * WINDOW), Position(9), put(7)));
    }

    #[test]
    fn a_reported_put_needs_a_journal_entry_until_one_is_stored() {
        let mut retries = at_most_three();
        assert!(retries.remember_reported(Instant(0), Position(9), put(1)));
        retries.forget(Position(9), &put(1));
        assert!(retries.remember_reported(Instant(0), Position(9), put(1)), "after a failed store");
        retries.remember_stored(Instant(WINDOW), Position(9), put(1));
        assert!(!retries.remember_reported(Instant(0), Position(9), put(1)));
        assert_eq!(retries.reported, 1);
    }

    #[test]
    fn a_version_that_was_not_stored_is_not_known() {
        let mut retries = at_most_three();
        remember(&mut retries, 1, 9, 1);
        retries.forget(Position(9), &put(1));
        assert_eq!(retries.find(Position(9), RequestId(1)), None);
    }

    #[test]
    fn a_stored_put_stays_known_when_the_disk_refuses_another_copy() {
        let second = KnownRequest { dot: put(2).dot, ..put(1) };
        for stored in [put(1), second] {
            let mut retries = at_most_three();
            remember(&mut retries, 1, 9, 1);
            retries.forget(Position(9), &put(1));
            retries.remember_stored(Instant(2 + WINDOW), Position(9), stored);
            retries.forget(Position(9), &stored);
            assert_eq!(retries.find(Position(9), RequestId(1)), Some(stored));
        }
    }

    #[test]
    fn one_request_id_is_remembered_for_each_object() {
        let mut retries = at_most_three();
        remember(&mut retries, 1, 8, 1);
        remember(&mut retries, 1, 9, 1);
        assert_eq!(retries.find(Position(8), RequestId(1)), Some(put(1)));
        assert_eq!(retries.find(Position(9), RequestId(1)), Some(put(1)));
    }

    #[test]
    fn a_put_that_came_again_after_its_store_failed_is_known_for_a_whole_window() {
        let mut retries = at_most_three();
        remember(&mut retries, 0, 9, 1);
        retries.forget(Position(9), &put(1));
        remember(&mut retries, 599, 9, 1);
        remember(&mut retries, 601, 9, 2);
        assert_eq!(retries.find(Position(9), RequestId(1)), Some(put(1)));
    }
}
