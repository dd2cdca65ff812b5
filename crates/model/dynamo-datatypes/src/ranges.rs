//! Ranks and ranges of a sorted set. Each takes one pass, and sorts only the members that it returns.

use alloc::vec::Vec;
use core::ops::{self, RangeBounds};

use bytes::Bytes;

use crate::command::Range;
use crate::contents::{Kind, Score};
use crate::outcome::CommandError;
use crate::reads::{from_end, saturated};
use crate::state::Body;
use crate::view::View;

/// A member, in the order of a sorted set.
type Scored<'a> = (Score, &'a Bytes);

impl<'a> View<'a> {
    pub(crate) fn rank(self, member: &Bytes, reverse: bool) -> Result<Option<u64>, CommandError> {
        let all = self.scores()?;
        Ok(self.score(member).map(|score| {
            let own = (score, member);
            all.filter(|other| if reverse { *other > own } else { *other < own }).count() as u64
        }))
    }

    pub(crate) fn count_range(self, range: &Range) -> Result<usize, CommandError> {
        Ok(places(range, self.scores()?.filter(|member| admits(range, member)).count()).len())
    }

    /// Some members, in their order.
    pub(crate) fn range(
        self,
        range: &Range,
        reverse: bool,
        offset: u64,
        limit: Option<u64>,
    ) -> Result<Vec<(Bytes, Score)>, CommandError> {
        let mut members: Vec<_> = self.scores()?.filter(|member| admits(range, member)).collect();
        let places = places(range, members.len());
        let start = places.start.saturating_add(saturated(offset));
        let end = places.end.min(start.saturating_add(limit.map_or(usize::MAX, saturated)));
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
