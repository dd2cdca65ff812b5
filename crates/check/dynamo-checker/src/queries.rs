//! Checks each page of a query of a secondary index.
//!
//! A page counts as a strict get of every key in its bucket. Each result must show a value with its term, and each
//! value that such a get had to show must be a result under all its terms within the page.

use core::ops::Range;

use dynamo_types::{Bucket, Instant, Key};

use crate::evidence::Evidence;
use crate::history::{HostIndex, Read, WriteId, WriteKind};
use crate::invariants::Violation;
use crate::invariants::no_false_overwrite::shows;
use crate::value::tags_of;

/// The check's name.
pub const NAME: &str = "queries_reflect_writes";

/// A term with a key. Results are sorted by their places.
pub type Place = (u8, Key);

/// A page that a client received.
#[derive(Debug, Clone)]
pub struct Page {
    /// The bucket of the index.
    pub bucket: Bucket,
    /// How many of a value's [tags](tags_of) the index has.
    pub tags: usize,
    /// The terms that match.
    pub terms: Range<u8>,
    /// Whether the places descend.
    pub is_descending: bool,
    /// The place after which the page begins.
    pub after: Option<Place>,
    /// The place after which the next page begins, or `None` at the end.
    pub next: Option<Place>,
    /// Each result with the writes that its values show.
    pub results: Vec<(Place, Vec<WriteId>)>,
    /// The client's number, as in [`Read`].
    pub client: u16,
    /// The node that the client asked.
    pub host: HostIndex,
    /// How many replicas had to answer.
    pub r: u8,
    /// False if the node had just lost its disk, and may have used the default r.
    pub knows_settings: bool,
    /// When the client sent the request.
    pub invoked: Instant,
    /// When the client got the last answer.
    pub ended: Instant,
}

impl Page {
    fn precedes(&self, a: &Place, b: &Place) -> bool {
        let (a, b) = ((a.0, a.1.as_bytes()), (b.0, b.1.as_bytes()));
        if self.is_descending { a > b } else { a < b }
    }

    fn includes(&self, place: &Place) -> bool {
        self.terms.contains(&place.0)
            && self.after.as_ref().is_none_or(|after| self.precedes(after, place))
            && self.next.as_ref().is_none_or(|next| !self.precedes(next, place))
    }

    fn terms_of(&self, write: WriteId) -> impl Iterator<Item = u8> {
        tags_of(write).into_iter().take(self.tags)
    }

    fn violation(&self, finding: &str) -> Violation {
        Violation { invariant: NAME, key: None, detail: format!("a page {finding}: {self:?}") }
    }
}

/// Checks all of [`Evidence::queries`]. Returns how often a page had to have a certain result.
///
/// # Errors
/// The first page that is malformed, has a false result, or lacks one.
pub fn check(evidence: &Evidence) -> Result<u64, Violation> {
    evidence.queries.iter().try_for_each(check_results)?;
    evidence.queries.iter().map(|page| check_omissions(evidence, page)).sum()
}

fn check_results(page: &Page) -> Result<(), Violation> {
    let has_term = |((term, _), writes): &(Place, Vec<WriteId>)| {
        writes.iter().flat_map(|write| page.terms_of(*write)).any(|other| other == *term)
    };
    let finding = if !page.results.is_sorted_by(|a, b| page.precedes(&a.0, &b.0)) {
        "is not in strict order"
    } else if !page.results.iter().all(|(place, _)| page.includes(place)) {
        "has a result outside its range"
    } else if page.after.iter().zip(&page.next).any(|(after, next)| !page.precedes(after, next)) {
        "does not advance the cursor"
    } else if !page.results.iter().all(has_term) {
        "has a result whose values lack its term"
    } else {
        return Ok(());
    };
    Err(page.violation(finding))
}

fn check_omissions(evidence: &Evidence, page: &Page) -> Result<u64, Violation> {
    let (history, mut checked) = (&evidence.history, 0);
    let &Page { client, host, r, knows_settings: strict, invoked, ended, .. } = page;
    for (id, write, receipt) in history.acknowledged().filter(|it| it.1.kind == WriteKind::Value) {
        let (key, name) = (write.key, &history.key(write.key).name);
        if name.bucket != page.bucket {
            continue;
        }
        let places = page.terms_of(id).map(|term| (term, name.key.clone()));
        let values = Vec::new();
        let read =
            Read { key, client, host, r, strict, invoked, ended, values, after_convergence: false };
        for place in places.filter(|place| page.includes(place)) {
            if !evidence.must_reflect(&read, write, receipt) {
                break;
            }
            if page.results.iter().any(|(found, _)| *found == place) {
                checked += 1;
                continue;
            }
            // Like a delete, any other write may have taken the value's place.
            let others = history.writes_to(key).map(|(other, _)| other).filter(|it| *it != id);
            let is_gone = evidence.may_have_expired(write, ended)
                || shows(evidence, &read, id, &Vec::from_iter(others));
            if !is_gone {
                return Err(page.violation(&format!("omits {place:?} despite {id}")));
            }
        }
    }
    Ok(checked)
}
