//! The fields of an index.

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;

use thiserror::Error;

use crate::Scalar;

/// The fields of one index. With the bound on strings, this bounds the size of a term.
pub const FIELDS_MAX: usize = 3;

/// The length of a field's path. Forwarded writes carry their bucket's definitions.
pub const FIELD_BYTES_MAX: usize = 128;

/// The names in a field's path. Each level can cost one more pass over the value.
pub const DEPTH_MAX: usize = 8;

const EACH: &str = "[]";

/// The fields of an index, in the order in which they sort.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Definition(pub(crate) Arc<[Field]>);

/// A checked path such as `address.city` or `tags[]`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Field(String);

/// Why a list of fields cannot define an index.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DefinitionError {
    /// There is no field, or there are more than [`FIELDS_MAX`].
    #[error("an index has 1 to {FIELDS_MAX} fields")]
    Count,
    /// A path is longer than [`FIELD_BYTES_MAX`].
    #[error("a field has at most {FIELD_BYTES_MAX} bytes, not {0}")]
    TooLong(usize),
    /// A path has more than [`DEPTH_MAX`] names.
    #[error("the field {0:?} is nested too deeply; a path has at most {DEPTH_MAX} names")]
    TooDeep(String),
    /// A path has an empty name, a bracket before its end, or the `$` with which JSONPath begins.
    #[error("the field {0:?} is not a path such as `age`, `address.city` or `tags[]`")]
    Syntax(String),
    /// A path occurs twice, or leads through another field, so no value could be useful to the index.
    #[error("the fields {0:?} and {1:?} overlap; remove one of them")]
    Overlap(String, String),
    /// Two arrays would give a value the product of their lengths as its number of terms.
    #[error("only one field of an index may end in `[]`")]
    SeveralArrays,
}

impl Definition {
    /// Checks the fields. Each is a dotted path, and one may end in `[]` to index each element of an array.
    ///
    /// # Errors
    /// Reports the first rule that the fields break.
    pub fn new<S: AsRef<str>>(paths: impl IntoIterator<Item = S>) -> Result<Self, DefinitionError> {
        let mut fields: Vec<Field> = Vec::new();
        for path in paths {
            let field = Field::new(path.as_ref())?;
            if fields.len() == FIELDS_MAX {
                return Err(DefinitionError::Count);
            }
            if field.is_array() && fields.iter().any(Field::is_array) {
                return Err(DefinitionError::SeveralArrays);
            }
            if let Some(earlier) = fields.iter().find(|earlier| earlier.overlaps(&field)) {
                return Err(DefinitionError::Overlap(earlier.0.clone(), field.0));
            }
            fields.push(field);
        }
        if fields.is_empty() { Err(DefinitionError::Count) } else { Ok(Self(fields.into())) }
    }

    /// The paths, as they were given.
    pub fn fields(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.iter().map(|field| field.0.as_str())
    }

    /// Whether one value can have several terms.
    #[must_use]
    pub fn has_array(&self) -> bool {
        self.0.iter().any(Field::is_array)
    }

    /// Appends the number of fields (1 byte), and each path after its length (1 byte).
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.0.len() as u8);
        self.fields().for_each(|path| put_text(path, out));
    }

    /// Takes a definition from the start of `rest`; `None` unless [`encode`](Self::encode) can write it.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        let count = *rest.split_off_first()?;
        Self::new((0..count).map(|_| take_text(rest)).collect::<Option<Vec<_>>>()?).ok()
    }

    /// A hash of the fields, so that nodes which disagree about an index's name cannot mix up their rows.
    #[must_use]
    pub fn id(&self) -> [u8; 8] {
        let mut hasher = blake3::Hasher::new_derive_key("dynamo index id 1");
        for path in self.fields() {
            // UTF-8 never contains this byte.
            hasher.update(path.as_bytes()).update(&[0xff]);
        }
        let mut id = [0; 8];
        hasher.finalize_xof().fill(&mut id);
        id
    }

    /// Decodes the term at the start of a row, and returns the bytes that follow it. `None` if the row does not
    /// begin with a term of this index.
    #[must_use]
    pub fn split<'a>(&self, mut row: &'a [u8]) -> Option<(Vec<Scalar>, &'a [u8])> {
        let scalars = self.0.iter().map(|_| Scalar::decode(&mut row)).collect::<Option<_>>()?;
        Some((scalars, row))
    }
}

/// Appends a text of less than 256 bytes after its length.
pub(crate) fn put_text(text: &str, out: &mut Vec<u8>) {
    out.push(u8::try_from(text.len()).expect("names and paths are checked"));
    out.extend(text.as_bytes());
}

pub(crate) fn take_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(*rest.split_off_first()?);
    str::from_utf8(rest.split_off(..length)?).ok()
}

impl Field {
    fn new(path: &str) -> Result<Self, DefinitionError> {
        if path.len() > FIELD_BYTES_MAX {
            return Err(DefinitionError::TooLong(path.len()));
        }
        let field = Self(path.to_string());
        let is_bad = |name: &str| name.is_empty() || name.contains(['[', ']']);
        if path.starts_with("$.") || field.names().any(is_bad) {
            Err(DefinitionError::Syntax(field.0))
        } else if field.names().count() > DEPTH_MAX {
            Err(DefinitionError::TooDeep(field.0))
        } else {
            Ok(field)
        }
    }

    pub(crate) fn is_array(&self) -> bool {
        self.0.ends_with(EACH)
    }

    /// The member names from the outermost object inwards.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.strip_suffix(EACH).unwrap_or(&self.0).split('.')
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.names().zip(other.names()).all(|(one, other)| one == other)
    }
}
