//! Which N a plan has, and when a plan may change it (protocol rule 17).

use alloc::collections::BTreeSet;
use alloc::format;

use dynamo_membership::WantedLayout;
use dynamo_messages::{Failure, Invalid, PeerMessage, RESIZING_FROM};
use dynamo_register::{Answer, Register, Request};
use dynamo_replica::sets_of;
use dynamo_ring::RingMember;
use dynamo_types::Replication;

use super::TransferFacts;
use super::configurations::shown_in;
use crate::machines::base::invalid;

impl TransferFacts<'_> {
    /// The N that operators last asked for. `None` if a cancel has left sets of several sizes.
    pub(super) fn standing_replication(&self) -> Option<Replication> {
        let planned = self.placement.target().and_then(WantedLayout::replication);
        planned.or_else(|| self.registers.is_uniform().then(|| self.registers.shown_replication()))
    }

    pub(super) fn changes_replication(&self, n: Replication) -> bool {
        self.standing_replication() != Some(n)
    }

    /// The N of a plan that names this one, or none.
    pub(super) fn replication_of_plan(
        &self,
        named: Option<Replication>,
    ) -> Result<Replication, Failure> {
        let Some(n) = named.or_else(|| self.standing_replication()) else {
            let detail = "cannot plan: a change of N was cancelled, so partitions have different numbers \
                          of copies; name the number that all shall have, with `--replication`";
            return Err(invalid(Invalid::Change, detail.into()));
        };
        if self.changes_replication(n) {
            self.membership.require(RESIZING_FROM, "changing N")?;
        }
        Ok(n)
    }

    /// Refuses a new N that these members could never write to, because copies count by zone.
    pub(super) fn check_zones_for(
        &self,
        n: Replication,
        members: &[RingMember],
    ) -> Result<(), Failure> {
        let zones = BTreeSet::from_iter(members.iter().map(|member| &member.zone)).len();
        if self.placement.zones().is_none()
            || !self.changes_replication(n)
            || zones >= n.majority().into()
        {
            return Ok(());
        }
        let detail = format!(
            "cannot change N to {}: with `writes.distinct_zones` a write would need {} zones, and the \
             members are in {zones}; add zones, or turn that setting off",
            n.get(),
            n.majority()
        );
        Err(invalid(Invalid::Change, detail))
    }

    /// Whether a message has a replica set or a target layout of another N than the genesis has. A program
    /// below [`RESIZING_FROM`] would take their rows for damaged, and fall back to the genesis.
    pub(crate) fn shows_other_size(&self, message: &PeerMessage) -> bool {
        let of_genesis = self.base.config.layout.replication();
        let differs =
            |register: Register| sets_of(&register).any(|set| set.replication() != of_genesis);
        match message {
            PeerMessage::Registers { registers } => {
                registers.iter().any(|(_, bytes)| Register::decode(bytes).is_ok_and(differs))
            }
            PeerMessage::RegisterRequest { bytes, .. } => {
                Request::decode(bytes).is_ok_and(|request| differs(shown_in(&request)))
            }
            PeerMessage::RegisterAnswer { bytes, .. } => {
                Answer::decode(bytes).is_ok_and(|answer| differs(answer.register))
            }
            PeerMessage::WantedLayout { bytes } => {
                let layout = WantedLayout::decode_any_size(bytes, self.registers.count());
                layout.is_ok_and(|layout| layout.replication().is_some_and(|n| n != of_genesis))
            }
            _ => false,
        }
    }
}
