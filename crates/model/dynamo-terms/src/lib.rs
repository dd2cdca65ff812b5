//! Extracts the terms of secondary indexes from JSON values, and encodes them in sort order.
//!
//! **Internal.** This crate is a part of `dynamo-protocol` and `dynamo-client`: depend on those instead.
//!
//! A [`Definition`] lists the fields of an index. A *term* is the encoding of one [`Scalar`] for each of
//! those fields. Terms sort as their scalars do, and no term of an index is a prefix of another. A term
//! followed by an object's key therefore sorts by term and then by key, and a [`Query`] is one range of such rows.
//!
//! ```
//! use dynamo_terms::{Definition, Query, terms};
//!
//! let by_city = Definition::new(["address.city", "age"])?;
//! let ada = br#"{"address": {"city": "Oslo"}, "age": 36}"#;
//! let term = terms([&by_city], ada).remove(0)?.pop_first().unwrap();
//! let row = [&term[..], b"ada"].concat();
//!
//! let adults = Query { equal: vec!["Oslo".into()], from: Some(18.into()), ..Query::default() };
//! assert!(adults.rows(&by_city)?.contains(&row));
//! assert_eq!(by_city.split(&row), Some((vec!["Oslo".into(), 36.into()], &b"ada"[..])));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`Indexes`] holds the named definitions of one bucket, and [`Verifier`] checks a query's candidates.
//!
//! Terms are stored, so every release must find the same terms in a value. Tests pin both the
//! bytes and the treatment of unusual JSON.
#![no_std]

extern crate alloc;

mod definition;
mod extraction;
mod indexes;
mod json;
mod number;
mod query;
mod scalar;
mod verifier;

pub use definition::{DEPTH_MAX, Definition, DefinitionError, FIELD_BYTES_MAX, FIELDS_MAX};
pub use extraction::{
    ELEMENTS_MAX, ROWS_BYTES_MAX, Term, TooLarge, VALUE_BYTES_MAX, check_size, parsed_bytes,
    rows_at_most, rows_of_object, surely_fits, terms,
};
pub use indexes::{INDEXES_MAX, IndexError, Indexes, NAME_BYTES_MAX, check_name};
pub use number::Number;
pub use query::{Query, QueryError};
pub use scalar::{STRING_BYTES_MAX, Scalar};
pub use verifier::{Candidate, Verifier};
