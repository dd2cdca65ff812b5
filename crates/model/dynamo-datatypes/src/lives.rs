//! The deadline that counts for each generation of a key.
//!
//! An increment that a `SET`, or the creation of a counter, has not seen is in a generation of its own. It
//! must not keep the key alive after the expiry that the application set later (history 159).

use alloc::vec::Vec;

use dynamo_types::WallTime;
use dynamo_types::small_map::SmallMap;
use dynamo_versioning::{Dot, Hlc};

use crate::contents::Kind;
use crate::editor::is_of_plain_set;
use crate::state::{Deadline, Life, Part, State};

/// Marks a generation whose writer [limits unseen increments](crate::Writer::limits_unseen_increments): its
/// count of shortenings starts here. Counts are compared only within a generation, so older releases are
/// unaffected. This number takes four bytes.
///
/// A counter's count starts at this number plus `cleared`. A greater count therefore proves that the counter
/// began after the last `SET` or `DEL`, and has been given an expiry since.
pub(crate) const LIMITING: u64 = 1 << 27;

pub(crate) fn is_marked(generation: Dot, life: Life) -> bool {
    is_of_plain_set(generation) || life.shortenings >= LIMITING
}

impl State {
    /// The deadline that counts for each generation.
    pub(crate) fn lives(&self) -> SmallMap<Dot, Life> {
        let mut lives = self.stored_lives();
        if lives.len() > 1 && !self.is_collection() {
            self.limit_unseen_increments(&mut lives);
        }
        lives
    }

    /// Each generation's own deadline, without the limit that another generation may set.
    pub(crate) fn stored_lives(&self) -> SmallMap<Dot, Life> {
        let mut lives = SmallMap::default();
        for &Deadline { generation, life } in self.deadlines.values() {
            if lives.get(&generation).is_none_or(|other| life > *other) {
                lives.insert(generation, life);
            }
        }
        lives
    }

    /// The generation that takes additions: the one that lives longest. It is never one whose life
    /// another generation limits, because the addition would store that limit as a deadline.
    pub(crate) fn longest_life(&self) -> Option<(Dot, Life)> {
        let is_stored = |generation, life| {
            self.deadlines.values().any(|it| *it == Deadline { generation, life })
        };
        let lives = self.lives();
        let lives = lives.iter().map(|(name, life)| (*name, *life));
        lives.max_by_key(|&(name, life)| (life.until, is_stored(name, life), name))
    }

    fn limit_unseen_increments(&self, lives: &mut SmallMap<Dot, Life>) {
        let mut parts: Vec<_> = self.uncleared_parts().collect();
        let newest = parts.iter().max_by_key(|(id, part)| (part.written, id.tag));
        if newest.is_none_or(|(id, _)| id.kind != Kind::String) {
            return;
        }
        parts.retain(|(id, _)| id.kind == Kind::String);
        parts.sort_by_key(|(id, part)| (part.written, id.tag));
        let parts: Vec<&Part> = parts.into_iter().map(|(_, part)| part).collect();
        let Some((limit, written)) = self.limit(&parts, lives) else { return };
        // A timestamp can be ahead of its writer's clock, and a write after the deadline may begin the
        // next window of a rate limiter.
        let later = &parts[parts.partition_point(|it| it.written < written.min(Hlc::at(limit)))..];
        for part in &parts {
            if let Some(&own) = lives.get(&part.generation)
                && own.until > limit
                && later.iter().all(|it| it.generation != part.generation)
            {
                lives.insert(part.generation, Life { until: limit, ..own });
            }
        }
    }

    /// The deadline that limits a string's other generations, and the timestamp up to which it does.
    /// It comes from the newest value, or else from the longest counter that was given an expiry.
    fn limit(
        &self,
        oldest_first: &[&Part],
        lives: &SmallMap<Dot, Life>,
    ) -> Option<(WallTime, Hlc)> {
        let parts =
            oldest_first.iter().filter_map(|part| Some((part, lives.get(&part.generation)?)));
        if let Some((value, life)) = parts.clone().rfind(|(part, _)| part.amount().is_none()) {
            // A rewritten value is newer than `cleared`. Its deadline may be that of a deleted key.
            let is_limiting = is_marked(value.generation, *life) && value.written == self.cleared;
            return is_limiting.then_some((life.until, value.written));
        }
        let of_new_counter = LIMITING.saturating_add(self.cleared.0);
        let with_expiry = parts.filter(|(_, life)| life.shortenings > of_new_counter);
        with_expiry.map(|(part, life)| (life.until, part.written)).max()
    }
}
