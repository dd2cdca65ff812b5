//! Decides whether cursors may count their lost logs by replica set.

use dynamo_coordination::feed::Layout;
use dynamo_membership::WantedLayout;
use dynamo_messages::feed::FEED_QUORUMS_FROM;
use dynamo_replica::{Registers, sets_of};

use super::Feeds;
use crate::machines::placement::PlacementState;

/// The replica sets, if all partitions are where the target layout wants them. A replaced disk causes
/// reconfigurations that keep their sets, and these do not count as moves.
pub(crate) fn settled_layout(placement: &PlacementState, registers: &Registers) -> Option<Layout> {
    let (target, partitions) = (placement.target(), || registers.count().partitions());
    let is_in_place = |id| {
        let register = registers.register(id);
        let wanted = target.and_then(|target| target.set_of(id));
        sets_of(register).chain(wanted).all(|set| set.same_members(&register.current))
    };
    partitions().all(is_in_place).then(|| {
        let sets = partitions().map(|id| registers.register(id).current);
        Layout::new(target.map_or(0, WantedLayout::digest), registers.fingerprint(), sets)
    })
}

impl Feeds<'_> {
    /// The [`settled_layout`], which is computed again only after a configuration has changed.
    pub(super) fn layout(&mut self) -> Option<Layout> {
        let fingerprint = self.placement.fingerprint(self.registers);
        self.state.layout.take_if(|(computed_for, _)| *computed_for != fingerprint);
        let compute = || (fingerprint, settled_layout(self.placement, self.registers));
        self.state.layout.get_or_insert_with(compute).1.clone()
    }

    /// The layout that cursors may record. Older programs could not read such a cursor.
    pub(super) fn layout_for_cursors(&mut self) -> Option<Layout> {
        (self.membership.format() >= FEED_QUORUMS_FROM).then(|| self.layout()).flatten()
    }
}
