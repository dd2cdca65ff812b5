//! Folds the shares that ended runs have left in a counter.
//!
//! An increment first copies an idle share's amount into its own share, and adds a fold with the
//! negative amount. The two add up to zero, so a concurrent fold or reset does no harm. Once that
//! update is settled, a later increment removes the idle share together with its folds, if they
//! still add up to zero.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_versioning::Dot;

use super::Editor;
use crate::state::{Body, Fold, PartId, Tag};

/// A share and the folds that balance it.
#[derive(Default)]
struct Group {
    parts: Vec<PartId>,
    sum: i128,
    has_unsettled_fold: bool,
}

impl Editor<'_> {
    /// Takes both steps for the other shares of a counter. Returns what to add to the share `own`.
    pub(super) fn fold(&mut self, own: &PartId, generation: Dot) -> i128 {
        let groups = self.groups(own, generation);
        let is_crowded =
            groups.len() > self.writer.folds_above || self.sizes.is_crowded(&self.writer);
        let mut copied = 0i128;
        for (share, Group { parts, sum, mut has_unsettled_fold }) in groups {
            if planted(PlantedBug::FoldEndsUnsettled) {
                has_unsettled_fold = false;
            }
            if !self.is_idle(share) {
                continue;
            }
            if sum == 0 && !has_unsettled_fold && (is_crowded || parts.len() > 1) {
                parts.iter().for_each(|id| self.remove_part(id));
            } else if sum != 0 && is_crowded {
                copied = copied.wrapping_add(sum);
                if planted(PlantedBug::FoldInOneStep) {
                    parts.iter().for_each(|id| self.remove_part(id));
                    continue;
                }
                let fold = Fold { share, amount: sum.wrapping_neg(), update: self.writer.dot };
                self.add(own.kind, own.name.clone(), generation, Body::Fold(fold));
            }
        }
        copied
    }

    /// The counter's other shares in one generation, each with its folds.
    fn groups(&self, own: &PartId, generation: Dot) -> BTreeMap<Tag, Group> {
        let mut groups: BTreeMap<Tag, Group> = BTreeMap::new();
        for (id, part) in self.state.parts_of(own.kind, &own.name) {
            let (share, is_settled) = match part.body {
                Body::Value(_) => continue,
                Body::Share(_) => (id.tag, true),
                Body::Fold(fold) => (fold.share, self.writer.has_settled(fold.update)),
            };
            if share != own.tag && part.is_live() && part.generation == generation {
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
