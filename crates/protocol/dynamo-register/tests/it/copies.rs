//! Counts the copies of a put with the state machine that nodes use.

use dynamo_coordination::put::{Placement, PutAcknowledgements, PutEffect, PutEvent, PutPlan};
use dynamo_messages::WriteOutcome;
use dynamo_register::Register;
use dynamo_register::requests::write_sets;
use dynamo_types::Instant;

/// Whether a coordinator with this configuration acknowledges a put once these copies are stored.
pub(crate) fn acknowledges(register: &Register, w: u8, strict: bool, copies: &[Placement]) -> bool {
    let mut put = PutAcknowledgements::new(PutPlan {
        placements: copies.to_vec(),
        unplaced: Vec::new(),
        sets: write_sets(register),
        needed: w,
        strict,
        // No timer is ever handled.
        stand_in_at: Instant::ZERO,
        deadline: Instant::ZERO,
        made_before: false,
    });
    for copy in copies {
        let outcome = WriteOutcome::Stored { synced: true };
        put.handle(PutEvent::Answered { from: copy.holder, outcome });
    }
    matches!(put.poll_effect(), Some(PutEffect::Stored { .. }))
}
