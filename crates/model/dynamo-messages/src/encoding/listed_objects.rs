//! The codec of the objects in a listing with values.

use alloc::vec::Vec;

use bytes::Bytes;
use dynamo_datatypes::Outcome;
use dynamo_types::Key;
use rkyv::Archived;

use super::archive::Unpack;
use super::bounds::SIBLINGS_MAX;
use super::codec::{Codec, Field, List, Read};
use super::tables::{codec, read_fields, structures};
use crate::client::SiblingReply;
use crate::listing::{ListedObject, ListedValue};

structures! {
    ListedObject { key: Key, value: OptionalValue }
}

/// Either siblings, or the canonical bytes of one outcome, or neither.
pub(super) struct OptionalValue;

type Siblings = List<SiblingReply, SIBLINGS_MAX>;
type Parts = (Siblings, Option<Vec<Outcome>>);

impl Codec for OptionalValue {
    type Value = Option<ListedValue>;
    type Flat = (<Siblings as Codec>::Flat, Option<Bytes>);

    fn write(value: &Self::Value) -> Self::Flat {
        match value {
            Some(ListedValue::Siblings(siblings)) => (Siblings::write(siblings), None),
            Some(ListedValue::Typed(outcome)) => {
                (Vec::new(), Some(Outcome::encode_all(core::slice::from_ref(outcome))))
            }
            None => (Vec::new(), None),
        }
    }

    fn read(archived: &Archived<Self::Flat>, field: Field<'_>) -> Read<Self::Value> {
        match Parts::read(archived, field)? {
            (siblings, None) => {
                Ok((!siblings.is_empty()).then_some(ListedValue::Siblings(siblings)))
            }
            (siblings, Some(mut outcomes)) if siblings.is_empty() && outcomes.len() == 1 => {
                Ok(outcomes.pop().map(ListedValue::Typed))
            }
            (_, Some(_)) => {
                Err(field.broken(&"a typed value must be one outcome without siblings"))
            }
        }
    }
}
