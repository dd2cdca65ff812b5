//! Checks each page of a listing, in ring order or sorted.
//!
//! A page counts as a get of every key between its start and its `next`: a listed key was read with a
//! value, and any other key was read without one.
//!
//! - Plain keys must follow the rules for strict gets, with the same exceptions.
//! - A typed key is checked while it has a single latest version, which a majority has acknowledged.
//! - A linearizable key must be listed after an acknowledged put, unless a call may have removed it.
//!   A deleted key may still be listed until its leader has published the tombstone.

mod plain;
#[cfg(test)]
mod tests;
mod typed;

use core::cmp::Ordering;

use dynamo_messages::range::KeyRange;
use dynamo_types::{Bucket, Instant, Key, ObjectName, Position};

use crate::evidence::Evidence;
use crate::history::{HostIndex, seconds};
use crate::invariants::Violation;
use crate::linearizability::{Action, Call, End, Life};

/// The check's name.
pub const NAME: &str = "pages_reflect_writes";

/// A client's request for one page.
#[derive(Debug, Clone)]
pub struct Query {
    /// The bucket to list.
    pub bucket: Bucket,
    /// The keys to list. In ring order, only `prefix` and `after` apply.
    pub range: KeyRange,
    /// Whether the keys come in the order of their positions, instead of the range's order.
    pub is_ring_order: bool,
    /// The maximum number of keys.
    pub limit: u32,
    /// The client's number, as in [`Read`](crate::history::Read).
    pub client: u16,
    /// The node that the client asked.
    pub host: HostIndex,
    /// How many replicas had to answer: the client's r, or the bucket's.
    pub r: u8,
    /// When the client sent the request.
    pub invoked: Instant,
}

impl Query {
    fn compare(&self, a: &Key, b: &Key) -> Ordering {
        if self.is_ring_order {
            Position::of(&self.bucket, a).cmp(&Position::of(&self.bucket, b))
        } else {
            self.range.order.compare(a, b)
        }
    }

    fn is_past_cursor(&self, key: &Key) -> bool {
        self.range.after.as_ref().is_none_or(|after| self.compare(key, after).is_gt())
    }

    /// Does not call [`KeyRange::contains`], so that a mistake there is found.
    fn includes(&self, key: &Key) -> bool {
        let (KeyRange { prefix, from, below, .. }, bytes) = (&self.range, key.as_bytes());
        bytes.starts_with(prefix)
            && from.as_ref().is_none_or(|from| from.as_bytes() <= bytes)
            && below.as_ref().is_none_or(|below| bytes < below.as_bytes())
            && self.is_past_cursor(key)
    }
}

/// A page that a client received.
#[derive(Debug, Clone)]
pub struct Page {
    /// The request.
    pub query: Query,
    /// The listed keys.
    pub keys: Vec<Key>,
    /// The cursor for the next page, or `None` at the end.
    pub next: Option<Key>,
    /// When the client got the answer.
    pub ended: Instant,
    /// False if the node had just lost its disk, and may have used the default r.
    pub knows_settings: bool,
}

impl Page {
    /// Whether the page lists an object, or `None` if the object lies outside the page.
    fn lists(&self, name: &ObjectName) -> Option<bool> {
        let is_inside = name.bucket == self.query.bucket
            && self.query.includes(&name.key)
            && self.is_up_to_next(&name.key);
        is_inside.then(|| self.keys.contains(&name.key))
    }

    fn is_up_to_next(&self, key: &Key) -> bool {
        self.next.as_ref().is_none_or(|next| self.query.compare(key, next).is_le())
    }

    fn violation(&self, finding: &str) -> Violation {
        let (host, invoked) = (self.query.host, seconds(self.query.invoked));
        let detail = format!("a page requested from {host} at {invoked} {finding}: {self:?}");
        Violation { invariant: NAME, key: None, detail }
    }
}

/// How often a page's verdict on a key was compared with the key's history, by kind of bucket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checked {
    /// Plain keys with a write that the page had to reflect.
    pub plain: u64,
    /// Typed keys with a single, acknowledged version.
    pub typed: u64,
    /// Linearizable keys that certainly had a value.
    pub linearizable: u64,
}

/// Checks all of [`Evidence::pages`].
///
/// # Errors
/// The first page that is malformed, omits a key or lists a key without a value.
pub fn check(evidence: &Evidence) -> Result<Checked, Violation> {
    evidence.pages.iter().try_for_each(|page| check_form(evidence, page))?;
    let mut checked = Checked::default();
    for key in evidence.history.key_indices() {
        checked.plain += plain::check(evidence, key)?;
    }
    for key in &evidence.typed_keys {
        checked.typed += typed::check(evidence, key)?;
    }
    for (name, calls) in &evidence.linearizable_keys {
        for (page, is_listed) in pages_about(evidence, name) {
            let Some(put) = lasting_put(calls, page) else { continue };
            if !is_listed {
                return Err(page.violation(&format!("omits {name} despite the call `{put}`")));
            }
            checked.linearizable += 1;
        }
    }
    Ok(checked)
}

/// The pages whose interval includes an object, and whether each lists it.
fn pages_about<'a>(
    evidence: &'a Evidence,
    name: &'a ObjectName,
) -> impl Iterator<Item = (&'a Page, bool)> {
    evidence.pages.iter().filter_map(|page| Some((page, page.lists(name)?)))
}

fn check_form(evidence: &Evidence, page: &Page) -> Result<(), Violation> {
    let Page { query, keys, next, .. } = page;
    let is_known = |key: &Key| {
        let plain = evidence.history.keys.iter().map(|facts| &facts.name);
        let typed = evidence.typed_keys.iter().map(|typed| &typed.name);
        let linearizable = evidence.linearizable_keys.iter().map(|(name, _)| name);
        plain.chain(typed).chain(linearizable).any(|it| it.bucket == query.bucket && it.key == *key)
    };
    let finding = if keys.len() > query.limit as usize {
        "exceeds its limit"
    } else if !keys.is_sorted_by(|a, b| query.compare(a, b).is_lt()) {
        "is not in strict order"
    } else if !keys.iter().all(|key| query.includes(key)) {
        "has a key outside its range"
    } else if !keys.iter().all(|key| page.is_up_to_next(key)) {
        "has a key that the next page would repeat"
    } else if next.as_ref().is_some_and(|next| !query.is_past_cursor(next)) {
        "does not advance the cursor"
    } else if !keys.iter().all(is_known) {
        "has a key that nobody wrote"
    } else {
        return Ok(());
    };
    Err(page.violation(finding))
}

/// A put that was acknowledged before the request, and that nothing can have undone before the reply.
fn lasting_put<'a>(calls: &'a [Call], page: &Page) -> Option<&'a Call> {
    let put = calls.iter().rfind(|call| {
        matches!(call.action, Action::Put(_, Life::Endless))
            && call.answer().is_some_and(|answer| answer.has_held && answer.at < page.query.invoked)
    })?;
    let may_remove = |call: &Call| {
        matches!(call.action, Action::Delete | Action::Put(_, Life::AtLeastUntil(_)))
            && call.invoked <= page.ended
            && call.end != End::Refused
            && call.answer().is_none_or(|answer| answer.has_held && answer.at >= put.invoked)
    };
    (!calls.iter().any(may_remove)).then_some(put)
}
