//! Checks the candidates of a query against the values that a get has found.
//!
//! A replica that has missed a write still has the rows of the old value, so a candidate alone proves nothing.

use alloc::vec::Vec;
use core::ops::Range;

use dynamo_types::planted::{PlantedBug, planted};

use crate::{Definition, Query, QueryError, Scalar, terms};

/// Decides which candidates of one query are results.
#[derive(Debug, Clone)]
pub struct Verifier {
    index: Definition,
    rows: Range<Vec<u8>>,
}

/// The parts of an index row that matches the query.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidate<'a> {
    /// The encoded term, which begins the row.
    pub term: &'a [u8],
    /// The value of each field in the term.
    pub scalars: Vec<Scalar>,
    /// The object's key, which ends the row.
    pub key: &'a [u8],
}

impl Verifier {
    /// A verifier for the pages of this query.
    ///
    /// # Errors
    /// The index cannot answer the query.
    pub fn new(index: Definition, query: &Query) -> Result<Self, QueryError> {
        Ok(Self { rows: query.rows(&index)?, index })
    }

    /// Splits a row; `None` if it is malformed, or does not match the query.
    #[must_use]
    pub fn candidate<'a>(&self, row: &'a [u8]) -> Option<Candidate<'a>> {
        let (scalars, key) = self.index.split(row).filter(|_| self.matches(row))?;
        Some(Candidate { term: &row[..row.len() - key.len()], scalars, key })
    }

    /// Whether one of an object's visible values has exactly this term. Any other matching term has its own
    /// row, and accepting it here would list the object twice, or out of order.
    pub fn confirms<'a>(&self, term: &[u8], values: impl IntoIterator<Item = &'a [u8]>) -> bool {
        if planted(PlantedBug::QuerySkipsCheck) {
            return true;
        }
        let mut found = values.into_iter().flat_map(|value| terms([&self.index], value)).flatten();
        if planted(PlantedBug::QueryAcceptsAnyTerm) {
            return found.flatten().any(|other| self.matches(&other));
        }
        found.any(|terms| terms.contains(term))
    }

    fn matches(&self, row: &[u8]) -> bool {
        (&self.rows.start[..]..&self.rows.end[..]).contains(&row)
    }
}
