//! Garbage collection (protocol rule 5). It rests on the causally stable set: the dots that all
//! members hold durably.
//!
//! A record may lose something only if its *whole* context is causally stable. Then every member
//! holds the same replacements, so no member can still hold what they replaced. Removing single
//! intervals would be unsafe, because some members may not know the version that replaced them.

use dynamo_types::WallTime;
use dynamo_types::planted::{PlantedBug, planted};

use crate::dot::{Dot, DotMint};
use crate::dot_set::DotSet;
use crate::record::Record;
use crate::stored_record::{OwnWrite, StoredRecord};

/// Whether the record may be removed: all its versions are tombstones or have expired at `wall`,
/// and its whole context is causally stable. The caller then adds the context to the horizon. An
/// incoming record that is collectable here and lies in the horizon is acknowledged, but not
/// stored.
///
/// A [renewal](crate::renew) keeps its record while the version that it names may still arrive.
#[must_use]
pub fn collectable(record: &Record, wall: WallTime, stable: &DotSet) -> bool {
    if planted(PlantedBug::CollectDotsOnly) {
        return !record.has_living_value(wall) && record.dots().all(|dot| stable.contains(dot));
    }
    !record.has_living_value(wall)
        && record.context().is_subset_of(stable)
        && record.renewals().all(|(renewal, of)| renewal.is_expired(wall) || stable.contains(of))
}

/// Shortens the context to the siblings' dots if all of it is causally stable. Returns whether that
/// removed anything.
///
/// The caller then adds the *whole* earlier context to the horizon
/// ([`DotClock::collected`](crate::DotClock::collected)). That includes the siblings' dots, because
/// the siblings replaced the rest. Without them, the horizon could lie inside the clock of a sender
/// that does not know the replacement yet, and the sender's record would bring the replaced
/// versions back. A record that [lists twins](Record::has_twins) keeps its context, which says whether
/// they were replaced.
pub fn shrink(record: &mut Record, stable: &DotSet) -> bool {
    if planted(PlantedBug::PrunePerInterval) {
        return prune_per_interval(record, stable);
    }
    let shortest = record.dots().collect::<DotSet>();
    if *record.context() == shortest || record.has_twins() || !record.context().is_subset_of(stable)
    {
        return false;
    }
    record.shorten_context();
    true
}

/// The dots that the reply to a put may leave out of its context. Call it before the put is
/// applied, with the put's context and the horizon of a complete copy.
///
/// Otherwise a client that chains its puts would carry its whole history for ever, and would undo
/// every [`shrink`]. The result has only whole intervals, so it never splits one of the reply.
#[must_use]
pub fn settled_history(record: &Record, sent: &DotSet, horizon: &DotSet) -> DotSet {
    // The horizon also has dots that were siblings when the record was shortened. Some member may
    // lack what has replaced them since, so the client keeps them until the next shortening.
    let mut needed = record.context().intersection(sent);
    // Where the last write wins, the put also replaces the siblings that its client has not seen.
    let unseen = record.dots().filter(|dot| !sent.contains(*dot)).collect();
    needed.union_with(&record.claims_of(&unseen));
    let mut history = record.context().clone();
    history.union_with(sent);
    let mut settled = DotSet::new();
    for (actor, lo, hi) in history.intervals() {
        let mut interval = DotSet::new();
        interval.insert_interval(actor, lo, hi);
        if interval.is_subset_of(horizon) && interval.intersection(&needed).is_empty() {
            settled.insert_interval(actor, lo, hi);
        }
    }
    settled
}

/// Lets a delete replace the values that lost against it, where the last write wins. Returns the
/// delete's new dot, or `None` if there is nothing to replace, or if not all of the record is
/// causally stable yet.
///
/// Such a value is hidden but not replaced, so its record is never [collectable]. A replica cannot
/// drop the value alone: members send each other single versions, and another member would bring it
/// back after the delete was collected. So the replica mints the delete again, over the whole
/// record. This version spreads like any other, and the record is collected once all members have
/// it.
///
/// The delete keeps its timestamp. With a later one, it could win over a put that this replica has
/// not received yet. A value must not be minted again: if a client deleted its first version, the
/// second could return once the client's delete is collected.
pub fn replace_lost(stored: &mut StoredRecord, mint: &mut DotMint, stable: &DotSet) -> Option<Dot> {
    let record = &stored.record;
    let newest = record.newest().filter(|newest| newest.is_tombstone())?;
    let has_values = record.siblings().iter().any(|sibling| !sibling.is_tombstone());
    if !has_values || !record.context().is_subset_of(stable) {
        return None;
    }
    let mut delete = newest.clone();
    delete.dot = mint.next();
    let dot = delete.dot;
    let (replaced, mut claim) = (record.dots().collect(), record.context().clone());
    claim.insert(dot);
    stored.record.add_version(delete, &replaced, claim);
    stored.own = Some(OwnWrite { actor: dot.actor, counter: dot.counter });
    Some(dot)
}

/// The planted bug of history 2.
fn prune_per_interval(record: &mut Record, stable: &DotSet) -> bool {
    let dots = record.dots().collect::<DotSet>();
    let mut pruned = DotSet::new();
    for (actor, lo, hi) in record.context().intervals() {
        let mut interval = DotSet::new();
        interval.insert_interval(actor, lo, hi);
        if interval.is_subset_of(stable) && interval.intersection(&dots).is_empty() {
            pruned.union_with(&interval);
        }
    }
    record.prune(&pruned);
    !pruned.is_empty()
}
