//! Ranks and ranges of a sorted set. Without an index, each takes one pass, and sorts only the members
//! that it returns.

use alloc::vec::Vec;
use core::ops::{self, Bound, RangeBounds};

use bytes::Bytes;

use crate::command::Range;
use crate::contents::{Kind, Score};
use crate::outcome::CommandError;
use crate::reads::{from_end, saturated};
use crate::state::Body;
use crate::state::parts::Index;
use crate::view::View;

/// A member, in the order of a sorted set.
type Scored<'a> = (Score, &'a Bytes);

impl<'a> View<'a> {
    pub(crate) fn rank(self, member: &Bytes, reverse: bool) -> Result<Option<u64>, CommandError> {
        let index = self.require(Kind::SortedSet)?.state.parts.index();
        let Some(own) = self.score(member).map(|score| (score, member)) else { return Ok(None) };
        let rank = if let Some(Index { scores, .. }) = index {
            let below = scores.count_while(|(score, name)| (*score, name) < own);
            if reverse { scores.len() - 1 - below } else { below }
        } else {
            let all = self.scores()?;
            all.filter(|other| if reverse { *other > own } else { *other < own }).count()
        };
        Ok(Some(rank as u64))
    }

    pub(crate) fn count_range(self, range: &Range) -> Result<usize, CommandError> {
        let admitted = match self.admitted_ranks(range)? {
            Some((_, ranks)) => ranks.len(),
            None => self.scores()?.filter(|member| admits(range, member)).count(),
        };
        Ok(places(range, admitted).len())
    }

    /// Some members, in their order.
    pub(crate) fn range(
        self,
        range: &Range,
        reverse: bool,
        offset: u64,
        limit: Option<u64>,
    ) -> Result<Vec<(Bytes, Score)>, CommandError> {
        let wanted = |admitted: usize| {
            let places = places(range, admitted);
            let start = places.start.saturating_add(saturated(offset)).min(places.end);
            (start, places.end.min(start.saturating_add(limit.map_or(usize::MAX, saturated))))
        };
        if let Some((index, ranks)) = self.admitted_ranks(range)? {
            let (start, end) = wanted(ranks.len());
            let lowest = if reverse { ranks.end - end } else { ranks.start + start };
            let members = index.scores.from(lowest).take(end - start);
            let mut members: Vec<_> = members.map(|(score, name)| (name.clone(), *score)).collect();
            if reverse {
                members.reverse();
            }
            return Ok(members);
        }
        let mut members: Vec<_> = self.scores()?.filter(|member| admits(range, member)).collect();
        let (start, end) = wanted(members.len());
        if start >= end {
            return Ok(Vec::new());
        }
        let order = |a: &Scored<'_>, b: &Scored<'_>| if reverse { b.cmp(a) } else { a.cmp(b) };
        members.select_nth_unstable_by(end - 1, order);
        members[..end].select_nth_unstable_by(start, order);
        let chosen = &mut members[start..end];
        chosen.sort_unstable_by(order);
        Ok(chosen.iter().map(|(score, name)| ((*name).clone(), *score)).collect())
    }

    /// Whether the members of a range can be counted without a walk.
    pub(crate) fn has_index_for(self, range: &Range) -> bool {
        self.state.parts.index().is_some() && !matches!(self.admitted_ranks(range), Ok(None))
    }

    /// The ranks of the members within a range's bounds, if the index can tell them.
    fn admitted_ranks(
        self,
        range: &Range,
    ) -> Result<Option<(&'a Index, ops::Range<usize>)>, CommandError> {
        let Some(index) = self.require(Kind::SortedSet)?.state.parts.index() else {
            return Ok(None);
        };
        let score_at = |rank| index.scores.from(rank).next().map(|(score, _)| *score);
        let ranks = match range {
            Range::Ranks { .. } => 0..index.scores.len(),
            Range::Scores { min, max } => ranks_between(index, min, max, |(score, _)| score),
            // Only members with one score are in the order of their bytes.
            Range::Members { .. } if score_at(0) != score_at(index.scores.len().max(1) - 1) => {
                return Ok(None);
            }
            Range::Members { min, max } => ranks_between(index, min, max, |(_, name)| name),
        };
        Ok(Some((index, ranks)))
    }

    /// All members with their newest scores, in the order of their bytes.
    fn scores(self) -> Result<impl Iterator<Item = Scored<'a>>, CommandError> {
        let mut parts = self.require(Kind::SortedSet)?.state.live_parts().peekable();
        let newest = core::iter::from_fn(move || {
            let mut newest = parts.next()?;
            while let Some(other) = parts.next_if(|(id, _)| id.name == newest.0.name) {
                newest = core::cmp::max_by_key(newest, other, |(id, part)| (part.written, id.tag));
            }
            Some(newest)
        });
        Ok(newest.filter_map(|(id, part)| match &part.body {
            Body::Value(value) => Some((Score::from_bytes(value)?, &id.name)),
            Body::Share(_) | Body::Fold(_) => None,
        }))
    }
}

fn ranks_between<T: Ord>(
    index: &Index,
    min: &Bound<T>,
    max: &Bound<T>,
    key: impl Fn(&(Score, Bytes)) -> &T,
) -> ops::Range<usize> {
    let (from_min, to_max) = ((min.as_ref(), Bound::Unbounded), (Bound::Unbounded, max.as_ref()));
    let start = index.scores.count_while(|it| !RangeBounds::<T>::contains(&from_min, key(it)));
    let end = index.scores.count_while(|it| RangeBounds::<T>::contains(&to_max, key(it)));
    start..end.max(start)
}

/// Whether a member lies within the range's bounds. Ranks are left to [`places`].
fn admits(range: &Range, (score, name): &Scored<'_>) -> bool {
    match range {
        Range::Ranks { .. } => true,
        Range::Scores { min, max } => (*min, *max).contains(score),
        Range::Members { min, max } => {
            RangeBounds::<Bytes>::contains(&(min.as_ref(), max.as_ref()), *name)
        }
    }
}

/// The places that a range takes among the members that it admits.
fn places(range: &Range, length: usize) -> ops::Range<usize> {
    let Range::Ranks { start, stop } = range else { return 0..length };
    let end = from_end(*stop, length).map_or(0, |stop| stop.saturating_add(1)).min(length);
    from_end(*start, length).unwrap_or(0).min(end)..end
}
