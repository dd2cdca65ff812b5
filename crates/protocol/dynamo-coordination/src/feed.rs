//! Merges the members' logs of changed keys into a page, and counts the logs that a cursor has lost
//! (protocol rule 18).
//!
//! Every replica logs a change. Only the last F + 1 mentions are sure to come after a majority has it,
//! where F is N minus a majority. So a cursor may lose F logs of each replica set, and no more.
//!
//! Counting by replica set is safe only if all changes that the cursor has yet to report were logged by the
//! present sets. A cursor therefore records the [`Layout`] when it is made, and when it has read all logs to
//! their ends without a loss. Under any other layout, it counts all its losses as if they were in one set.
//!
//! A layout is the same if its plan or its partition configurations are. The coordinator may know only an
//! outdated version of either, so a match decides just one page, and the cursor keeps its losses and its
//! positions in the silent members' logs. It records the part that differs only once all members have confirmed
//! the layout, because a move begins with a new plan, which a single member may know.
//!
//! The plan has one gap. A driver that has missed the latest plan may complete a move of an earlier one, which
//! the others then undo. A cursor whose coordinators do not see the move takes the new epochs for those of a
//! replaced disk.

mod cursor;
mod layout;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet, BinaryHeap};
use alloc::vec::Vec;
use core::cmp::Reverse;

use dynamo_messages::feed::{LogPage, LogPosition, LogStart};
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{Key, NodeId};

use cursor::Track;
pub use cursor::{Cursor, CursorKey};
pub use layout::Layout;
use layout::shortened;

/// The members and the removed nodes, as the coordinator of a page knows them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Roster {
    members: BTreeSet<NodeId>,
    removed: BTreeSet<NodeId>,
    idle: BTreeSet<NodeId>,
    layout: Option<Layout>,
}

/// The keys of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Merged {
    /// Each key once.
    pub keys: Vec<Key>,
    /// Whether some log has entries that the cursor has not passed.
    pub more: bool,
    /// The members that were silent, await a publication or count as lost, and the removed ones that count as lost.
    pub missing: u32,
}

/// The cursor has lost more logs than its replica sets tolerate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooManyLosses {
    /// The most lost logs that may have had the same change.
    pub lost: usize,
    /// The most that may be lost.
    pub tolerated: u8,
    /// Whether a member has trimmed entries that the cursor had not read.
    pub is_trimmed: bool,
}

impl Roster {
    /// Takes each node with the fact whether it is removed.
    pub fn new(nodes: impl IntoIterator<Item = (NodeId, bool)>) -> Self {
        let mut roster = Self::default();
        for (node, is_removed) in nodes {
            if is_removed { &mut roster.removed } else { &mut roster.members }.insert(node);
        }
        roster
    }

    /// Marks the members that wait to be admitted and have no role in any partition. They log
    /// nothing, so a page is complete without their answers.
    #[must_use]
    pub fn with_idle(self, idle: impl IntoIterator<Item = NodeId>) -> Self {
        Self { idle: idle.into_iter().collect(), ..self }
    }

    /// Adds the replica sets, if no partition is moving. They become part of the [digest](Self::digest).
    #[must_use]
    pub fn with_layout(self, layout: Option<Layout>) -> Self {
        Self { layout, ..self }
    }

    /// The members whose logs a complete page needs.
    pub fn needed(&self) -> impl Iterator<Item = &NodeId> {
        self.members.difference(&self.idle)
    }

    /// Whether these members include all but `tolerated` nodes of every replica set. No partition can then
    /// have moved without their knowledge.
    #[must_use]
    pub fn has_majorities(&self, is_among: impl Fn(&NodeId) -> bool, tolerated: u8) -> bool {
        let others = self.members.iter().filter(|node| !is_among(node)).copied().collect();
        self.layout.as_ref().is_some_and(|it| it.most_in_one_set(&others) <= tolerated.into())
    }

    /// The nodes that are not removed, joining ones included.
    #[must_use]
    pub fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// Equal rosters have equal digests. It leaves out the partition configurations, in which the members
    /// keep differing for as long as a replaced disk causes new epochs.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&(self.members.len() as u64).to_be_bytes());
        for node in self.members.iter().chain(&self.removed).chain(&self.idle) {
            hasher.update(&node.0.to_be_bytes());
        }
        if let Some(layout) = &self.layout {
            hasher.update(&layout.id.plan.to_be_bytes());
        }
        shortened(hasher.finalize())
    }

    /// Like [`digest`](Self::digest), but it also covers the partition configurations.
    #[must_use]
    pub fn exact_digest(&self) -> u64 {
        let configurations = self.layout.as_ref().map_or(0, |it| it.id.configurations);
        shortened(blake3::hash(
            [self.digest(), configurations].map(u64::to_be_bytes).as_flattened(),
        ))
    }

    /// The digest that a member must share before its answer may advance this cursor.
    #[must_use]
    pub fn digest_for(&self, cursor: &Cursor) -> u64 {
        if cursor.relies_on_configurations(self) { self.exact_digest() } else { self.digest() }
    }
}

impl Cursor {
    /// Whether a roster has all that the last page's coordinator knew. An older one cannot continue.
    #[must_use]
    pub fn is_known_to(&self, roster: &Roster) -> bool {
        let is_known = |node| roster.members.contains(node) || roster.removed.contains(node);
        self.tracks.keys().all(is_known) && usize::from(self.removed) <= roster.removed.len()
    }

    /// Whether this cursor may count its losses by the replica sets of this layout.
    #[must_use]
    pub fn has_layout(&self, layout: &Layout) -> bool {
        self.layout.is_some_and(|id| {
            id.plan == layout.id.plan || id.configurations == layout.id.configurations
        })
    }

    /// Whether the roster has this cursor's layout, but under another plan.
    fn relies_on_configurations(&self, roster: &Roster) -> bool {
        let layouts = self.layout.zip(roster.layout.as_ref());
        layouts.is_some_and(|(id, layout)| self.has_layout(layout) && id.plan != layout.id.plan)
    }

    /// Whether the cursor has recorded a layout that the roster does not have. Either of the two may be outdated.
    #[must_use]
    pub fn contradicts(&self, roster: &Roster) -> bool {
        self.layout.is_some() && roster.layout.as_ref().is_none_or(|it| !self.has_layout(it))
    }

    /// Whether a page on which all members are verified would lead to a better cursor.
    #[must_use]
    pub fn awaits_verification(&self, tolerated_now: u8) -> bool {
        self.lost_count() > 0 || self.tolerated < tolerated_now
    }

    /// Whether a member whose log ends here has something to tell this cursor.
    #[must_use]
    pub fn is_behind(&self, member: NodeId, end: LogPosition, is_closed: bool) -> bool {
        self.tracks
            .get(&member)
            .is_none_or(|track| track.start != LogStart::At(end) || is_closed && !track.is_closed)
    }

    /// The number at which this cursor continues in a member's log, if that is in this epoch.
    #[must_use]
    pub fn number_in(&self, member: NodeId, epoch: u64) -> Option<u64> {
        match self.start_of(member) {
            LogStart::At(at) if at.epoch == epoch => Some(at.number),
            _ => None,
        }
    }

    /// Moves forward within one epoch of a member's log. The caller must have checked that the
    /// consumer's filter rejects all entries in between.
    pub fn skip_to(&mut self, member: NodeId, to: LogPosition) {
        if self.number_in(member, to.epoch).is_some_and(|number| number < to.number) {
            self.tracks.entry(member).and_modify(|track| track.start = LogStart::At(to));
        }
    }

    /// Whether a page may end with these answers although other members may still answer. At most F
    /// logs of a set may be missing, so that the page reads one of the last F + 1 entries of every change.
    /// A new cursor skips no member, because it would lose that member's log.
    #[must_use]
    pub fn may_skip_others(
        &self,
        roster: &Roster,
        answers: &BTreeMap<NodeId, LogPage>,
        tolerated_now: u8,
    ) -> bool {
        let mut trial = self.clone();
        !self.is_new()
            && trial
                .advance_by_set(roster, answers, tolerated_now, 0)
                .is_ok_and(|(_, missing_per_set)| missing_per_set <= usize::from(trial.tolerated))
    }

    /// Moves the cursor past at most `limit` keys of the members' answers. `tolerated_now` is the F of
    /// the smallest replica set that the coordinator knows.
    ///
    /// # Errors
    /// The cursor is useless after [`TooManyLosses`].
    pub fn advance(
        &mut self,
        roster: &Roster,
        answers: &BTreeMap<NodeId, LogPage>,
        tolerated_now: u8,
        limit: usize,
    ) -> Result<Merged, TooManyLosses> {
        self.advance_by_set(roster, answers, tolerated_now, limit).map(|(merged, _)| merged)
    }

    /// Like [`advance`](Self::advance). Also returns the most missing nodes that may have logged the same change.
    ///
    /// # Errors
    /// The cursor is useless after [`TooManyLosses`].
    pub fn advance_by_set(
        &mut self,
        roster: &Roster,
        answers: &BTreeMap<NodeId, LogPage>,
        tolerated_now: u8,
        limit: usize,
    ) -> Result<(Merged, usize), TooManyLosses> {
        let layout = roster.layout.as_ref().filter(|it| self.is_new() || self.has_layout(it));
        self.layout = layout.map(|it| self.layout.unwrap_or(it.id));
        // The cursor does not remember which nodes were removed, so these count in every set.
        let per_set = |nodes: &BTreeSet<NodeId>, departed: u8| {
            layout.map_or(nodes.len(), |it| it.most_in_one_set(nodes)) + usize::from(departed)
        };
        let (keys, taken) = merge(answers, limit);
        let mut has_new_loss = self.count_removed(roster);
        let mut more = false;
        for ((member, answer), taken) in answers.iter().zip(taken) {
            let unread = answer.entries.get(taken).map(|entry| entry.number);
            let at =
                LogPosition::new(answer.reached.epoch, unread.unwrap_or(answer.reached.number));
            let has_more = answer.more || unread.is_some();
            let was_lost = self.tracks.get(member).is_some_and(|track| track.is_lost);
            let (is_lost, is_closed) = (was_lost || answer.is_lost, answer.is_closed && !has_more);
            self.tracks.insert(*member, Track { start: LogStart::At(at), is_lost, is_closed });
            has_new_loss |= answer.is_lost;
            more |= has_more;
        }
        // An idle member without a position is later read from its first entry, like any new member.
        self.tracks
            .retain(|member, track| track.start != LogStart::Now || !roster.idle.contains(member));
        for silent in self.tracks.values_mut().filter(|track| track.start == LogStart::Now) {
            (silent.start, silent.is_lost, has_new_loss) = (LogStart::Unknown, true, true);
        }
        let tolerated =
            answers.values().map(|answer| answer.tolerated).fold(tolerated_now, u8::min);
        self.tolerated = self.tolerated.min(tolerated);
        let mut lost_max = usize::from(self.tolerated);
        if planted(PlantedBug::FeedToleratesMajority) {
            lost_max += 1;
        }
        let lost = self.tracks.iter().filter(|(_, track)| track.is_lost).map(|(node, _)| *node);
        let lost = per_set(&lost.collect(), self.departed);
        if lost > lost_max {
            let is_trimmed = answers.values().any(|answer| answer.is_trimmed);
            return Err(TooManyLosses { lost, tolerated: self.tolerated, is_trimmed });
        }
        let has_told_all =
            |member: &NodeId| answers.get(member).is_some_and(|it| !it.awaits_publication);
        let is_whole = roster.needed().all(has_told_all);
        let mut is_verified = is_whole && answers.values().all(|answer| answer.is_verified);
        if planted(PlantedBug::FeedForgivesUnverified) {
            is_verified = is_whole;
        }
        self.mended = self.mended.filter(|_| !has_new_loss).map(|mended| mended.min(tolerated));
        match self.mended {
            Some(mended) if is_whole && !more => self.forgive(mended),
            // Each member's verification is later than its present epoch, so its earlier ones do not count.
            _ if is_verified => self.mended = Some(tolerated_now),
            Some(_) | None => {}
        }
        // A lost log may have had changes of its former partitions, so a cursor with one adopts no layout.
        if is_whole && !more && self.lost_count() == 0 {
            self.layout = roster.layout.as_ref().map(|it| it.id);
        }
        let is_missing = |member: &&NodeId| {
            !has_told_all(member) && !roster.idle.contains(member)
                || self.tracks.get(member).is_some_and(|it| it.is_lost)
        };
        let missing: BTreeSet<NodeId> = roster.members.iter().filter(is_missing).copied().collect();
        let missing_per_set = per_set(&missing, self.departed);
        if let Some(confirmed) = layout.filter(|_| is_whole) {
            self.layout = Some(confirmed.id);
        }
        let missing = u32::try_from(missing.len() + usize::from(self.departed)).unwrap_or(u32::MAX);
        Ok((Merged { keys, more, missing }, missing_per_set))
    }

    /// Drops the tracks of removed nodes. Returns whether one of them may have had unread entries.
    fn count_removed(&mut self, roster: &Roster) -> bool {
        let gone = self.tracks.extract_if(.., |member, _| !roster.members.contains(member));
        let gone: Vec<Track> = gone.map(|(_, track)| track).collect();
        // Such nodes have joined and left between two pages.
        let unseen = roster.removed.len().saturating_sub(usize::from(self.removed) + gone.len());
        // A removed node's log is lost unless the cursor read it to the end while the node was
        // leaving and no longer held any data.
        let lost = gone.iter().filter(|track| track.is_lost || !track.is_closed).count() + unseen;
        self.departed = self.departed.saturating_add(u8::try_from(lost).unwrap_or(u8::MAX));
        self.removed = u16::try_from(roster.removed.len()).unwrap_or(u16::MAX);
        unseen > 0 || gone.iter().any(|track| !track.is_closed)
    }

    /// All members were verified, and all logs have been read to their ends since. So every version that
    /// a lost log named has been named by another.
    fn forgive(&mut self, tolerated: u8) {
        (self.tolerated, self.mended, self.departed) = (tolerated, None, 0);
        self.tracks.values_mut().for_each(|track| track.is_lost = false);
    }

    fn lost_count(&self) -> usize {
        self.tracks.values().filter(|track| track.is_lost).count() + usize::from(self.departed)
    }
}

/// The earliest keys of all answers, and how many entries of each answer they account for.
fn merge(answers: &BTreeMap<NodeId, LogPage>, limit: usize) -> (Vec<Key>, Vec<usize>) {
    let logs = Vec::from_iter(answers.values().map(|answer| &answer.entries));
    let mut taken = alloc::vec![0; logs.len()];
    let head = |log: usize, place: usize| Some(Reverse((logs[log].get(place)?.time, log)));
    let mut heads: BinaryHeap<_> = (0..logs.len()).filter_map(|log| head(log, 0)).collect();
    let (mut keys, mut named) = (Vec::new(), BTreeSet::new());
    while let Some(Reverse((_, log))) = heads.pop() {
        let key = &logs[log][taken[log]].key;
        // A full page still takes the repetitions of its keys.
        if keys.len() < limit {
            keys.extend(named.insert(key).then(|| key.clone()));
        } else if !named.contains(key) {
            continue;
        }
        taken[log] += 1;
        heads.extend(head(log, taken[log]));
    }
    (keys, taken)
}
