//! Finds the terms of a value.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::cell::LazyCell;
use core::slice;

use thiserror::Error;

use crate::definition::Field;
use crate::json::{BYTE_ORDER_MARK, Json, find};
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

/// The encoded scalars in each field of an index. Only an array has several, and if the value lacks one field, all have none.
type Scalars<'a> = [&'a [Vec<u8>]; FIELDS_MAX];

/// Pads an index with fewer than [`FIELDS_MAX`] fields. It adds no byte to a term.
const UNUSED_FIELD: &[Vec<u8>] = &[Vec::new()];

/// The terms of a value in each of these indexes. All indexes share one pass over the value.
///
/// A value has no terms unless it is a JSON object in UTF-8, with or without a byte order mark. It has none in an
/// index if one of the fields is missing or is not a [`Scalar`](crate::Scalar). A field that ends in `[]` must be an array, and
/// gives a term for each distinct element that is a scalar.
pub fn terms<'a>(
    definitions: impl IntoIterator<Item = &'a Definition, IntoIter: Clone>,
    value: &[u8],
) -> Vec<Result<BTreeSet<Term>, TooLarge>> {
    for_each_index(definitions, value, |_, it| {
        Ok(combine(it).map(|parts| parts.concat()).collect())
    })
}

/// The sorted rows of an object's value in each of these indexes. A row is one of the [`terms`], followed by the key.
///
/// `make` gets the number of the index and the parts of a row, so that the caller allocates each row only once.
pub fn rows_of_object<'a, Row>(
    definitions: impl IntoIterator<Item = &'a Definition, IntoIter: Clone>,
    key: &[u8],
    value: &[u8],
    make: impl Fn(usize, &[&[u8]]) -> Row,
) -> Vec<Result<Vec<Row>, TooLarge>> {
    for_each_index(definitions, value, |index, scalars| {
        check_rows(key, scalars)?;
        Ok(combine(scalars).map(|[a, b, c]| make(index, &[a, b, c, key])).collect())
    })
}

/// Checks that each of these indexes can hold an object's value. This parses the value, so try [`surely_fits`] first.
///
/// # Errors
/// Reports the first limit that the value exceeds.
pub fn check_size<'a>(
    definitions: impl IntoIterator<Item = &'a Definition, IntoIter: Clone>,
    key: &[u8],
    value: &[u8],
) -> Result<(), TooLarge> {
    for_each_index(definitions, value, |_, scalars| check_rows(key, scalars)).into_iter().collect()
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

/// Passes the scalars of each index to a function, with the index's number.
fn for_each_index<'a, T>(
    definitions: impl IntoIterator<Item = &'a Definition, IntoIter: Clone>,
    value: &[u8],
    take: impl Fn(usize, Scalars<'_>) -> Result<T, TooLarge>,
) -> Vec<Result<T, TooLarge>> {
    let (definitions, mut found) = (definitions.into_iter(), Vec::new());
    if definitions.clone().next().is_some() && begins_like_object(value) {
        if value.len() > VALUE_BYTES_MAX {
            return definitions.map(|_| Err(TooLarge::Value(value.len()))).collect();
        }
        let text = value.strip_prefix(BYTE_ORDER_MARK).unwrap_or(value);
        let paths = find(text, definitions.clone().flat_map(|it| &*it.0)).into_iter().flatten();
        found.extend(paths.filter_map(|(field, part)| Some((field, Encoded::new(field, part)?))));
    }
    let scalars_of = |Definition(fields): &Definition| {
        let (mut scalars, mut outcome) = ([UNUSED_FIELD; FIELDS_MAX], Ok(()));
        for (field, scalars) in fields.iter().zip(&mut scalars) {
            match found.iter().find(|it| it.0 == field).map(|it| &it.1) {
                Some(Encoded::Scalar(one)) => *scalars = slice::from_ref(one),
                Some(Encoded::Array(elements)) => *scalars = elements,
                Some(Encoded::LongArray) => outcome = Err(TooLarge::Array),
                None => return Ok([&[][..]; FIELDS_MAX]),
            }
        }
        outcome.map(|()| scalars)
    };
    definitions.enumerate().map(|(number, it)| take(number, scalars_of(it)?)).collect()
}

/// What a value has in one field. Indexes that share the field share this work.
enum Encoded {
    Scalar(Vec<u8>),
    /// Sorted and distinct.
    Array(Vec<Vec<u8>>),
    LongArray,
}

impl Encoded {
    fn new(field: &Field, part: Json<'_>) -> Option<Self> {
        if !field.is_array() {
            return part.encoded().map(Self::Scalar);
        }
        let elements = part.elements(ELEMENTS_MAX + 1)?;
        if elements.len() > ELEMENTS_MAX {
            return Some(Self::LongArray);
        }
        let mut scalars = Vec::from_iter(elements.into_iter().filter_map(Json::encoded));
        scalars.sort_unstable();
        scalars.dedup();
        Some(Self::Array(scalars))
    }
}

/// Adds up the bytes of the rows without making them.
fn check_rows(key: &[u8], scalars: Scalars<'_>) -> Result<(), TooLarge> {
    let bytes = combine(scalars).map(|[a, b, c]| a.len() + b.len() + c.len() + key.len()).sum();
    if bytes <= ROWS_BYTES_MAX { Ok(()) } else { Err(TooLarge::Rows(bytes)) }
}

/// The parts of each term, in the order of the terms.
fn combine([first, second, third]: Scalars<'_>) -> impl Iterator<Item = [&[u8]; FIELDS_MAX]> {
    let pairs = first.iter().flat_map(move |a| second.iter().map(move |b| (a, b)));
    pairs.flat_map(move |(a, b)| third.iter().map(move |c| [&a[..], b, c]))
}
