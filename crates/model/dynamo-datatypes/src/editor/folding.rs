//! Folds the shares that ended runs have left in a counter.
//!
//! An increment first copies an idle share's amount into its own share, and adds a fold with the
//! negative amount. The two add up to zero, so a concurrent fold or reset does no harm. Once that
//! update is settled, a later increment removes the idle share together with its folds, if they
//! still add up to zero.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_types::planted::{PlantedBug, planted};
use dynamo_versioning::Dot;

use super::Editor;
use super::sizes::size_of_counter;
use crate::contents::Kind;
use crate::outcome::CommandError;
use crate::state::{Body, Fold, Part, PartId, Tag};

/// A share and the folds that balance it.
#[derive(Default)]
struct Group {
    parts: Vec<PartId>,
    sum: i128,
    has_unsettled_fold: bool,
}

impl Editor<'_> {
    /// Refuses another share for a counter if the state is too large for it. The hidden shares then
    /// cannot grow, however often the key's home restarts before anything settles.
    pub(super) fn make_room_for_share(
        &mut self,
        kind: Kind,
        name: &Bytes,
        generation: Dot,
    ) -> Result<(), CommandError> {
        let is_first = !self.state.parts_of(kind, name).any(|(_, part)| part.is_share());
        // A counter's first share falls under the size limit, which may be the higher one.
        if is_first && self.sizes.check_room_for_counter(&self.writer).is_ok()
            || self.sizes.has_room_for_share(kind, name)
        {
            return Ok(());
        }
        if !core::mem::replace(&mut self.has_ended_folds, true) {
            self.end_all_folds();
        }
        // A share that folds others makes the state smaller in the end.
        let groups = self.groups(kind, name, generation, None);
        let idle = || groups.iter().filter(|(share, _)| self.is_idle(**share)).map(|(_, it)| it);
        let folds = idle().filter(|group| group.sum != 0).count();
        let repays = idle().any(|group| group.sum != 0 || !group.has_unsettled_fold);
        let bytes = (1 + folds.min(1)) * size_of_counter(kind, name);
        let has_room = self.sizes.has_room_for_share(kind, name)
            || repays && self.sizes.has_room_to_fold(self.state, &self.writer, bytes);
        if has_room { Ok(()) } else { Err(CommandError::TooLarge) }
    }

    /// Takes both steps for the other shares of a counter. Returns what to add to the share `own`.
    pub(super) fn fold(&mut self, own: &PartId, generation: Dot) -> i128 {
        let groups = self.groups(own.kind, &own.name, generation, Some(own.tag));
        let is_crowded =
            groups.len() > self.writer.folds_above || self.sizes.is_crowded(&self.writer);
        let (mut copied, bytes) = (0i128, size_of_counter(own.kind, &own.name));
        for (share, Group { parts, sum, mut has_unsettled_fold }) in groups {
            if planted(PlantedBug::FoldEndsUnsettled) {
                has_unsettled_fold = false;
            }
            if !self.is_idle(share) {
                continue;
            }
            if sum == 0 && !has_unsettled_fold && (is_crowded || parts.len() > 1) {
                parts.iter().for_each(|id| self.remove_part(id));
            } else if sum != 0
                && is_crowded
                && self.sizes.has_room_to_fold(self.state, &self.writer, 2 * bytes)
            {
                copied = copied.wrapping_add(sum);
                if planted(PlantedBug::FoldInOneStep) {
                    parts.iter().for_each(|id| self.remove_part(id));
                    continue;
                }
                let fold = Fold { share, amount: sum.wrapping_neg(), update: self.writer.dot };
                self.add(own.kind, own.name.clone(), generation, Body::Fold(fold));
                self.sizes.add_fold(bytes);
            }
        }
        copied
    }

    /// Takes the second step for all counters. A counter that is never incremented again would
    /// otherwise keep the room that its folds have taken.
    fn end_all_folds(&mut self) {
        let is_settled_fold = |part: &Part| matches!(part.body, Body::Fold(fold) if self.writer.has_settled(fold.update));
        let folds = self.state.parts.iter().filter(|(_, part)| is_settled_fold(part));
        let counters: BTreeSet<(Kind, Bytes, Dot)> =
            folds.map(|(id, part)| (id.kind, id.name.clone(), part.generation)).collect();
        for (kind, name, generation) in counters {
            // The newest share stays, so that the counter still exists, and keeps its timestamp.
            let is_share = |it: &Part| it.is_share() && it.is_live() && it.generation == generation;
            let shares = self.state.parts_of(kind, &name).filter(|(_, part)| is_share(part));
            let newest = shares.max_by_key(|(_, part)| part.written).map(|(id, _)| id.tag);
            for (share, group) in self.groups(kind, &name, generation, newest) {
                let is_balanced = group.sum == 0 && group.parts.len() > 1;
                if newest.is_some()
                    && is_balanced
                    && !group.has_unsettled_fold
                    && self.is_idle(share)
                {
                    group.parts.iter().for_each(|id| self.remove_part(id));
                }
            }
        }
    }

    /// A counter's shares in one generation except `kept`, each with its folds.
    fn groups(
        &self,
        kind: Kind,
        name: &Bytes,
        generation: Dot,
        kept: Option<Tag>,
    ) -> BTreeMap<Tag, Group> {
        let mut groups: BTreeMap<Tag, Group> = BTreeMap::new();
        for (id, part) in self.state.parts_of(kind, name) {
            let (share, is_settled) = match part.body {
                Body::Value(_) => continue,
                Body::Share(_) => (id.tag, true),
                Body::Fold(fold) => (fold.share, self.writer.has_settled(fold.update)),
            };
            if Some(share) != kept && part.is_live() && part.generation == generation {
                let group = groups.entry(share).or_default();
                group.parts.push(id.clone());
                group.sum = group.sum.wrapping_add(part.amount().unwrap_or(0));
                group.has_unsettled_fold |= !is_settled;
            }
        }
        groups
    }

    /// Whether the last update of a share's run is settled. A forgotten run ended long ago.
    fn is_idle(&self, share: Tag) -> bool {
        let run = self.state.runs.get(&share.run);
        run.is_none_or(|run| self.writer.has_settled(Dot::new(share.run.actor, run.last)))
    }
}
