//! Finds the terms of a value.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cell::LazyCell;

use thiserror::Error;

use crate::definition::Field;
use crate::json::{BYTE_ORDER_MARK, Json, Wanted, find};
use crate::{Definition, FIELDS_MAX, STRING_BYTES_MAX};

/// The size of an indexed value. It bounds the time for which one value can occupy a node.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// The elements of an indexed array. Each is a row that every replica must write.
pub const ELEMENTS_MAX: usize = 256;

/// The rows of one value in one index. Each row repeats the key and the index's other fields, so a value of a few KiB
/// could otherwise take 640 KiB, and the siblings of one key 500 MiB in the indexes of a bucket.
pub const ROWS_BYTES_MAX: usize = 128 << 10;

/// In a value up to this size, the commas are counted as a bound on the length of its arrays. A longer value is assumed to
/// have full arrays.
const COUNTED_BYTES_MAX: usize = 8 << 10;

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
    /// The value's terms, each with the object's key, exceed [`ROWS_BYTES_MAX`].
    #[error(
        "the terms of an indexed array, each with the key, have at most {ROWS_BYTES_MAX} bytes, not {0}"
    )]
    Rows(usize),
}

/// The encoded scalars of each field that the value has, sorted and distinct. Only an array has several.
type Found<'a> = BTreeMap<&'a Field, Result<Vec<Vec<u8>>, TooLarge>>;

/// The terms of a value in each of these indexes. All indexes share one pass over the value.
///
/// A value has no terms unless it is a JSON object in UTF-8, with or without a byte order mark. It has none in an
/// index if one of the fields is missing or is not a [`Scalar`](crate::Scalar). A field that ends in `[]` must be an array, and
/// gives a term for each distinct element that is a scalar.
pub fn terms<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    value: &[u8],
) -> Vec<Result<BTreeSet<Term>, TooLarge>> {
    for_each_index(definitions, value, |fields| Ok(combine(fields)))
}

/// Like [`terms`], for the value of an object. Each of its terms makes a row with the object's key.
pub fn terms_of_object<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    key: &[u8],
    value: &[u8],
) -> Vec<Result<BTreeSet<Term>, TooLarge>> {
    for_each_index(definitions, value, |fields| check_rows(key, fields).map(|()| combine(fields)))
}

/// Checks that each of these indexes can hold an object's value. This parses the value, so try [`surely_fits`] first.
///
/// # Errors
/// Reports the first limit that the value exceeds.
pub fn check_size<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    key: &[u8],
    value: &[u8],
) -> Result<(), TooLarge> {
    for_each_index(definitions, value, |fields| check_rows(key, fields)).into_iter().collect()
}

/// Whether a value passes [`check_size`] whatever its structure. Most values do, and this takes a few microseconds
/// at most.
pub fn surely_fits<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    key: &[u8],
    value: &[u8],
) -> bool {
    if !definitions.into_iter().any(Definition::has_array) {
        return value.len() <= VALUE_BYTES_MAX;
    }
    // A string takes at most two bytes for each of its own, and no scalar has more than 16 others.
    let row_bytes = key.len() + FIELDS_MAX * (2 * value.len().min(STRING_BYTES_MAX) + 16);
    value.len() <= COUNTED_BYTES_MAX
        && elements_at_most(value) <= ELEMENTS_MAX.min(ROWS_BYTES_MAX / row_bytes)
}

/// How many bytes of a value are parsed to find its terms: all or none.
#[must_use]
pub fn parsed_bytes(value: &[u8]) -> usize {
    if value.len() <= VALUE_BYTES_MAX && begins_like_object(value) { value.len() } else { 0 }
}

fn begins_like_object(value: &[u8]) -> bool {
    value.strip_prefix(BYTE_ORDER_MARK).unwrap_or(value).trim_ascii_start().starts_with(b"{")
}

/// A bound on the rows of a value in all these indexes, which takes far less time than parsing.
pub fn rows_at_most<'a>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    value: &[u8],
) -> usize {
    if parsed_bytes(value) == 0 {
        return 0;
    }
    let elements = LazyCell::new(|| match value.len() {
        ..=COUNTED_BYTES_MAX => elements_at_most(value).min(ELEMENTS_MAX),
        _ => ELEMENTS_MAX,
    });
    definitions.into_iter().map(|index| if index.has_array() { *elements } else { 1 }).sum()
}

/// A bound on the length of each array in a value.
fn elements_at_most(value: &[u8]) -> usize {
    value.iter().filter(|it| **it == b',').count() + 1
}

/// Passes the scalars of each index's fields to a function. If the value lacks one of them, all have none.
fn for_each_index<'a, T>(
    definitions: impl IntoIterator<Item = &'a Definition>,
    value: &[u8],
    take: impl Fn(&[&[Vec<u8>]]) -> Result<T, TooLarge>,
) -> Vec<Result<T, TooLarge>> {
    let definitions = Vec::from_iter(definitions);
    let (text, mut found) = (value.strip_prefix(BYTE_ORDER_MARK).unwrap_or(value), Found::new());
    if !definitions.is_empty() && begins_like_object(value) {
        if value.len() > VALUE_BYTES_MAX {
            return definitions.iter().map(|_| Err(TooLarge::Value(value.len()))).collect();
        }
        let fields = definitions.iter().flat_map(|it| &it.0).collect();
        found = search(text, fields).unwrap_or_default();
    }
    let of = |Definition(fields): &Definition| {
        if !fields.iter().all(|field| found.contains_key(field)) {
            return take(&[&[]]);
        }
        let scalars = fields.iter().map(|field| found[field].as_deref().map_err(|error| *error));
        take(&scalars.collect::<Result<Vec<_>, _>>()?)
    };
    definitions.into_iter().map(of).collect()
}

/// The scalars of those of these fields that the object has.
fn search<'a>(object: &[u8], mut fields: Vec<&'a Field>) -> Option<Found<'a>> {
    fields.sort_unstable_by(|one, other| one.names().cmp(other.names()).then(one.cmp(other)));
    fields.dedup();
    let mut paths =
        Vec::from_iter(fields.iter().map(|it| Wanted { names: it.names().collect(), found: None }));
    find(object, &mut paths)?;
    let found = fields.iter().zip(paths);
    Some(found.filter_map(|(field, path)| Some((*field, scalars(field, path.found?)?))).collect())
}

fn scalars(field: &Field, part: Json<'_>) -> Option<Result<Vec<Vec<u8>>, TooLarge>> {
    let encoded = |json: Json<'_>| {
        let mut bytes = Vec::new();
        json.scalar()?.encode(&mut bytes);
        Some(bytes)
    };
    if !field.is_array() {
        return Some(Ok(Vec::from([encoded(part)?])));
    }
    let elements = part.elements(ELEMENTS_MAX + 1)?;
    if elements.len() > ELEMENTS_MAX {
        return Some(Err(TooLarge::Array));
    }
    let mut scalars = Vec::from_iter(elements.into_iter().filter_map(encoded));
    scalars.sort_unstable();
    scalars.dedup();
    Some(Ok(scalars))
}

/// Adds up the bytes of the rows without making them.
fn check_rows(key: &[u8], fields: &[&[Vec<u8>]]) -> Result<(), TooLarge> {
    let rows: usize = fields.iter().map(|scalars| scalars.len()).product();
    let bytes_of = |scalars: &&[Vec<u8>]| {
        scalars.iter().map(Vec::len).sum::<usize>() * rows.checked_div(scalars.len()).unwrap_or(0)
    };
    let bytes = rows * key.len() + fields.iter().map(bytes_of).sum::<usize>();
    if bytes <= ROWS_BYTES_MAX { Ok(()) } else { Err(TooLarge::Rows(bytes)) }
}

fn combine(fields: &[&[Vec<u8>]]) -> BTreeSet<Term> {
    let extend = |terms: Vec<Term>, scalars: &&[Vec<u8>]| {
        let pairs = terms.iter().flat_map(|start| scalars.iter().map(move |it| [&start[..], it]));
        pairs.map(|parts| parts.concat()).collect()
    };
    fields.iter().fold(Vec::from([Term::new()]), extend).into_iter().collect()
}
