//! Finds the terms of a value.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use thiserror::Error;

use crate::definition::Field;
use crate::json::{BYTE_ORDER_MARK, Json};
use crate::{Definition, Scalar};

/// The size of an indexed value. It bounds the time for which one value can occupy a node.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// The elements of an indexed array. Each is a row that every replica must write. Each row repeats the index's other
/// fields, so the terms of a value of a few KiB can take almost 400 KiB in one index.
pub const ELEMENTS_MAX: usize = 256;

/// The encoded scalars of an index's fields.
pub type Term = Vec<u8>;

/// Why an index cannot hold a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TooLarge {
    /// The value begins like a JSON object, and exceeds [`VALUE_BYTES_MAX`].
    #[error("an indexed value has at most {VALUE_BYTES_MAX} bytes, not {0}")]
    Value(usize),
    /// The index's array exceeds [`ELEMENTS_MAX`], and the value has the index's other fields.
    #[error("an indexed array has at most {ELEMENTS_MAX} elements")]
    Array,
}

/// The scalars of each field that the value has. Only an array has several.
type Found<'a> = BTreeMap<&'a Field, Result<Vec<Scalar>, TooLarge>>;

/// The terms of a value in each of these indexes. All indexes share the passes over the value.
///
/// A value has no terms unless it is a JSON object in UTF-8, with or without a byte order mark. It has none in an
/// index if one of the fields is missing or is not a [`Scalar`]. A field that ends in `[]` must be an array, and
/// gives a term for each distinct element that is a scalar.
pub fn terms<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    value: &[u8],
) -> Vec<Result<BTreeSet<Term>, TooLarge>> {
    let definitions = Vec::from_iter(definitions);
    let (text, mut found) = (value.strip_prefix(BYTE_ORDER_MARK).unwrap_or(value), Found::new());
    if !definitions.is_empty() && text.trim_ascii_start().starts_with(b"{") {
        if value.len() > VALUE_BYTES_MAX {
            return definitions.iter().map(|_| Err(TooLarge::Value(value.len()))).collect();
        }
        if let Some(object) = Json::new(text) {
            let fields = BTreeSet::from_iter(definitions.iter().flat_map(|it| &it.0));
            search(object, &Vec::from_iter(fields), 0, &mut found);
        }
    }
    definitions.iter().map(|definition| combine(definition, &found)).collect()
}

/// Checks that each of these indexes can hold a value. Most values pass without being parsed.
///
/// # Errors
/// Reports the first limit that the value exceeds.
pub fn check_size<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    value: &[u8],
) -> Result<(), TooLarge> {
    let mut commas = None;
    let mut commas =
        || *commas.get_or_insert_with(|| value.iter().filter(|it| **it == b',').count());
    let may_exceed = |index: &&Definition| {
        value.len() > VALUE_BYTES_MAX || index.has_array() && commas() >= ELEMENTS_MAX
    };
    terms(definitions.into_iter().filter(may_exceed), value)
        .into_iter()
        .try_for_each(|it| it.map(drop))
}

/// Visits the part of a value to which the first `depth` names of all these fields lead.
fn search<'a>(part: Json<'_>, fields: &[&'a Field], depth: usize, found: &mut Found<'a>) {
    let mut deeper: BTreeMap<&str, Vec<&Field>> = BTreeMap::new();
    for &field in fields {
        match field.names().nth(depth) {
            Some(name) => deeper.entry(name).or_default().push(field),
            None => found.extend(scalars(field, part).map(|scalars| (field, scalars))),
        }
    }
    if deeper.is_empty() {
        return;
    }
    let members = part.members(&Vec::from_iter(deeper.keys().copied())).unwrap_or_default();
    for (member, fields) in members.into_iter().zip(deeper.values()) {
        if let Some(member) = member {
            search(member, fields, depth + 1, found);
        }
    }
}

fn scalars(field: &Field, part: Json<'_>) -> Option<Result<Vec<Scalar>, TooLarge>> {
    if !field.is_array() {
        return Some(Ok(Vec::from([part.scalar()?])));
    }
    let elements = part.elements(ELEMENTS_MAX + 1)?;
    if elements.len() > ELEMENTS_MAX {
        return Some(Err(TooLarge::Array));
    }
    Some(Ok(elements.into_iter().filter_map(Json::scalar).collect()))
}

fn combine(definition: &Definition, found: &Found<'_>) -> Result<BTreeSet<Term>, TooLarge> {
    if !definition.0.iter().all(|field| found.contains_key(field)) {
        return Ok(BTreeSet::new());
    }
    let mut terms = BTreeSet::from([Term::new()]);
    for field in &definition.0 {
        let scalars = found[field].as_ref().map_err(|error| *error)?;
        let pairs = terms.iter().flat_map(|start| scalars.iter().map(move |it| (start, it)));
        terms = BTreeSet::from_iter(pairs.map(|(start, scalar)| {
            let mut term = start.clone();
            scalar.encode(&mut term);
            term
        }));
    }
    Ok(terms)
}
