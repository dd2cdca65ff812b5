//! Turns the conditions of a query into one range of index rows.

use alloc::vec::Vec;
use core::ops::Range;

use thiserror::Error;

use crate::scalar::{STRING, escape};
use crate::{Definition, FIELDS_MAX, STRING_BYTES_MAX, Scalar};

const EQUAL: u8 = 1;
const FROM: u8 = 2;
const BELOW: u8 = 3;
const PREFIX: u8 = 4;

/// Conditions on the fields of an index. The bounds apply to the first field that `equal` leaves open, and
/// match only their own type: `from: 18` matches no string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    /// The values of the leading fields.
    pub equal: Vec<Scalar>,
    /// The inclusive lower bound.
    pub from: Option<Scalar>,
    /// The exclusive upper bound.
    pub below: Option<Scalar>,
    /// The bytes with which a string must begin.
    pub prefix: Option<Vec<u8>>,
}

/// Why an index cannot answer a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum QueryError {
    /// The values of `equal` and the bounds need more fields than the index has.
    #[error("the query has conditions on {asked} fields, but the index has only {indexed}")]
    TooManyFields {
        /// The fields with a condition.
        asked: usize,
        /// The fields of the index.
        indexed: usize,
    },
    /// No value could satisfy all bounds.
    #[error("the bounds of a query must have the same type, and a prefix needs strings")]
    MixedTypes,
    /// The index could not tell this string from a longer one that it has shortened.
    #[error("a string in a query must have fewer than {STRING_BYTES_MAX} bytes")]
    LongString(usize),
}

impl Query {
    /// The range of the rows that match, where a row is a term followed by any bytes. Contradictory bounds give an
    /// empty range, whose start is its end.
    ///
    /// # Errors
    /// Reports the first rule that the query breaks.
    pub fn rows(&self, index: &Definition) -> Result<Range<Vec<u8>>, QueryError> {
        let tag = self.check_for(index.0.len())?;
        let mut fixed = Vec::new();
        self.equal.iter().for_each(|scalar| scalar.encode(&mut fixed));
        let mut common = fixed.clone();
        common.extend(tag);
        escape(self.prefix.as_deref().unwrap_or_default(), &mut common);

        let bound = |scalar: &Scalar| {
            let mut bytes = fixed.clone();
            scalar.encode(&mut bytes);
            bytes
        };
        let end = self.below.iter().map(bound).fold(after_all_with(&common), Ord::min);
        let start = self.from.iter().map(bound).fold(common, Ord::max);
        Ok(start.min(end.clone())..end)
    }

    /// The bytes that a request carries: each scalar after a byte that names its condition, and the prefix last.
    ///
    /// # Errors
    /// Refuses a query that no index can answer.
    pub fn encode(&self) -> Result<Vec<u8>, QueryError> {
        self.check_for(usize::MAX)?;
        let mut bytes = Vec::new();
        // One field too many suffices for the receiver to refuse the query.
        let equal = self.equal.iter().take(FIELDS_MAX + 1).map(|it| (EQUAL, it));
        let bounds = [(FROM, &self.from), (BELOW, &self.below)];
        let bounds = bounds.into_iter().filter_map(|(kind, it)| Some((kind, it.as_ref()?)));
        for (condition, scalar) in equal.chain(bounds) {
            bytes.push(condition);
            scalar.encode(&mut bytes);
        }
        if let Some(prefix) = &self.prefix {
            bytes.push(PREFIX);
            bytes.extend(prefix);
        }
        Ok(bytes)
    }

    /// Reads the bytes of [`encode`](Self::encode); `None` if they are malformed.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut query = Self::default();
        while let Some(condition) = bytes.split_off_first() {
            match *condition {
                EQUAL => query.equal.push(Scalar::decode(&mut bytes)?),
                FROM => query.from = Some(Scalar::decode(&mut bytes)?),
                BELOW => query.below = Some(Scalar::decode(&mut bytes)?),
                PREFIX => query.prefix = Some(core::mem::take(&mut bytes).to_vec()),
                _ => return None,
            }
        }
        Some(query)
    }

    /// Checks the query for an index with this many fields. Returns the type of the bounds, if there are any.
    fn check_for(&self, indexed: usize) -> Result<Option<u8>, QueryError> {
        let bounds = || self.from.iter().chain(&self.below);
        let mut tags = bounds().map(Scalar::tag).chain(self.prefix.as_ref().map(|_| STRING));
        let tag = tags.next();
        let asked = self.equal.len() + usize::from(tag.is_some());
        if asked > indexed {
            return Err(QueryError::TooManyFields { asked, indexed });
        }
        if tags.any(|other| Some(other) != tag) {
            return Err(QueryError::MixedTypes);
        }
        let strings = self.equal.iter().chain(bounds()).filter_map(|scalar| match scalar {
            Scalar::String(bytes) => Some(bytes),
            Scalar::Boolean(_) | Scalar::Number(_) => None,
        });
        match strings.chain(&self.prefix).find(|bytes| bytes.len() >= STRING_BYTES_MAX) {
            Some(long) => Err(QueryError::LongString(long.len())),
            None => Ok(tag),
        }
    }
}

/// The first row after all those that begin with these bytes, which are empty or begin with a type.
fn after_all_with(start: &[u8]) -> Vec<u8> {
    match start.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [&start[..last], &[start[last] + 1]].concat(),
        None => Vec::from([u8::MAX]),
    }
}
