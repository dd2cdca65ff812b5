//! A put at its coordinator: the new version, what it replaces, and what the client and the other
//! replicas learn of it.
//!
//! A put yields three sets of dots, which differ on purpose:
//!
//! - *The record's context* gains the request's context and the new dot. To keep the context short,
//!   the new dot extends the interval of the process's last dot for this key. The interval then
//!   also covers the counters between these two dots. So this is allowed only if no unseen version
//!   can lie between them, which the row's [own write](crate::OwnWrite) and the mint's floor decide
//!   (docs/internals/decisions/0001-own-interval.md).
//! - *The client* gets its own context, the new dot, and what the new version replaced. It never
//!   gets the dots of versions that others wrote meanwhile, because its next put would replace them
//!   unseen. The interval is extended for the client too if the client's context ends where the
//!   record's interval ended.
//! - *The other replicas* get the version with its claim: only what **this** version replaced. The
//!   record's context also covers what the siblings replaced. A replica that learned this without
//!   having these siblings would drop versions whose replacements only the coordinator has.

use dynamo_types::planted::{PlantedBug, planted};
use dynamo_types::{RequestId, WallTime};
use thiserror::Error;

use crate::dot::{Dot, DotMint};
use crate::dot_set::DotSet;
use crate::hybrid_clock::{Hlc, HybridClock};
use crate::record::Record;
use crate::sibling::{BodyDigest, Content, Sibling};
use crate::stored_record::{OwnWrite, StoredRecord};

/// What a client asks to write.
#[derive(Debug, Clone)]
pub struct Put {
    /// The dots that the client has seen: these versions are replaced, no others.
    pub context: DotSet,
    /// The greatest timestamp of the versions in that context.
    pub context_hlc: Hlc,
    /// A value, or a tombstone for a delete.
    pub content: Content,
    /// When the version expires, if ever.
    pub expires_at: Option<WallTime>,
    /// The id by which replicas recognise a retry of this put.
    pub request: RequestId,
    /// The digest of the request's body. It tells a retry from another put with the same id.
    pub digest: BodyDigest,
    /// Also replace every sibling that the coordinator holds: for `timestamp` buckets.
    pub covers_all_held: bool,
    /// Whether the new dot may extend the interval of this process's last dot for the key. Without
    /// that, the context can grow with every put. Pass `false` only if the row may be removed while
    /// its versions live elsewhere, as a fallback's row is.
    pub may_extend: bool,
}

/// The result of a put.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The dot that the coordinator has minted for the new version.
    pub dot: Dot,
    /// The message for the other replicas: the new version and what it replaces.
    pub write: Record,
    /// The client's new context: that of the request, the new version and what it replaced.
    pub reply_context: DotSet,
    /// The new version's timestamp, greater than those of all versions in `reply_context`.
    pub reply_hlc: Hlc,
}

/// A put is refused: its key holds too many siblings, and it would replace none of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the key holds {held} siblings, {max} are allowed, and the put replaces none of them")]
pub struct TooManySiblings {
    /// How many siblings the record holds.
    pub held: usize,
    /// The `siblings_max` that the caller passed.
    pub max: usize,
}

/// Applies a put to the row of its key, under the key's slot.
///
/// The caller stores the row and sends [`Applied::write`] at the same time. If the store fails or
/// is abandoned it calls [`DotMint::raise_floor`].
///
/// # Errors
/// Refuses a put that replaces no sibling if the record already has `siblings_max` or more. The
/// row, the mint and the clock are then unchanged.
pub fn apply_put(
    stored: &mut StoredRecord,
    mint: &mut DotMint,
    clock: &mut HybridClock,
    wall: WallTime,
    put: Put,
    siblings_max: usize,
) -> Result<Applied, TooManySiblings> {
    let mut covered_hlc = put.context_hlc.max(stored.record.hlc_max());
    if planted(PlantedBug::HlcByClockAlone) {
        covered_hlc = Hlc::ZERO;
    }
    add_version(stored, mint, put, siblings_max, || clock.tick(wall, covered_hlc))
}

/// Like [`apply_put`], for a put that belongs at an earlier `time`. Its timestamp directly follows `time`,
/// unless it must be greater to exceed those of the versions that it replaces. Where the last write wins,
/// the put therefore loses against the later siblings that it has not seen.
///
/// # Errors
/// As for [`apply_put`].
pub fn apply_late_put(
    stored: &mut StoredRecord,
    mint: &mut DotMint,
    time: Hlc,
    put: Put,
    siblings_max: usize,
) -> Result<Applied, TooManySiblings> {
    let is_seen = |it: &&Sibling| put.covers_all_held || put.context.contains(it.dot);
    let seen = stored.record.siblings().iter().filter(is_seen);
    let above = seen.map(|it| it.hlc).fold(time.max(put.context_hlc), Hlc::max);
    add_version(stored, mint, put, siblings_max, || Hlc(above.0.saturating_add(1)))
}

/// Calls `timestamp` only if the put is accepted.
#[inline]
fn add_version(
    stored: &mut StoredRecord,
    mint: &mut DotMint,
    put: Put,
    siblings_max: usize,
    timestamp: impl FnOnce() -> Hlc,
) -> Result<Applied, TooManySiblings> {
    let held = stored.record.siblings().len();
    // The renewals of a replaced version go with it. If they stayed, puts and renewals would claim
    // alternating dots, and each would add an interval.
    let is_seen = |dot| put.covers_all_held || put.context.contains(dot);
    let is_replaced = |dot: &Dot| {
        is_seen(*dot)
            || stored.record.renews(*dot).is_some_and(is_seen)
            || stored.record.has_twin_in(*dot, &put.context)
    };
    let replaced: DotSet = stored.record.dots().filter(is_replaced).collect();
    if replaced.is_empty() && held >= siblings_max {
        return Err(TooManySiblings { held, max: siblings_max });
    }

    let hlc = timestamp();
    let own_end = stored.extendable_end(mint).filter(|_| put.may_extend);
    let dot = mint.next();
    // The new version also replaces what the replaced versions had replaced. The request's context
    // may lack these dots: it may have been shortened, or the put replaces versions that its client
    // has not seen.
    let mut inherited = stored.record.claims_of(&replaced);
    if planted(PlantedBug::ClaimForgetsReplaced) {
        inherited = DotSet::new();
    }
    let mut claim = put.context;
    claim.union_with(&inherited);
    // The counters between the last own dot and this one went to other keys, so every context may
    // cover them. A context that covers the last own dot then keeps one interval instead of two.
    claim.insert_interval(dot.actor, own_end.unwrap_or(dot.counter - 1), dot.counter);
    let mut reply_context = claim.clone();
    if planted(PlantedBug::ExtendAfterRestart) {
        extend_whatever_is_there(stored, dot, &mut claim);
    }

    let sibling = Sibling {
        dot,
        hlc,
        content: put.content,
        expires_at: put.expires_at,
        request: put.request,
        digest: put.digest,
    };
    let write = stored.record.add_version(sibling, &replaced, claim);
    let own = OwnWrite { actor: dot.actor, counter: dot.counter };
    stored.own = put.may_extend.then_some(own);
    if planted(PlantedBug::PutReplyCoversTooMuch) {
        reply_context = stored.record.context().clone();
    }
    Ok(Applied { dot, write, reply_context, reply_hlc: hlc })
}

/// The planted bug of history 5, in both of its forms. The coordinator extends its own interval
/// even if it has lost the row in between. It also extends the interval of an earlier process of
/// this node by a block of leased counters.
fn extend_whatever_is_there(stored: &StoredRecord, dot: Dot, gained: &mut DotSet) {
    const LEASED_BLOCK: u64 = 10_000;
    if let Some((_, end)) = stored.record.context().last_interval(dot.actor) {
        gained.insert_interval(dot.actor, end, dot.counter);
    }
    if let Some(own) = stored.own.filter(|own| own.actor != dot.actor) {
        gained.insert_interval(own.actor, own.counter, own.counter.saturating_add(LEASED_BLOCK));
    }
}
