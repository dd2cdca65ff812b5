//! Schemas that no type of a body can derive.

use dynamo_types::Retention;
use serde_json::json;
use utoipa::openapi::schema::{AdditionalProperties, SchemaType};
use utoipa::openapi::{ObjectBuilder, RefOr, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

use crate::state::HttpFacts;

/// Declares names for schemas that depend on the node. [`of_node`] has their contents.
macro_rules! placeholders {
    ($($name:ident),*) => {$(
        pub(crate) struct $name;

        impl ToSchema for $name {}

        impl PartialSchema for $name {
            fn schema() -> RefOr<Schema> {
                ObjectBuilder::new().into()
            }
        }
    )*};
}

placeholders!(QuorumSize, OwnReplication, OwnLimits);

pub(super) fn of_node(facts: &HttpFacts) -> [(String, ObjectBuilder); 3] {
    let (n, limits) = (u64::from(facts.replication.get()), facts.limits);
    let limits =
        json!({"value_bytes_max": limits.value_bytes_max, "siblings_max": limits.siblings_max});
    [
        (QuorumSize::name().into(), number(1, n)),
        (OwnReplication::name().into(), number(n, n)),
        (OwnLimits::name().into(), ObjectBuilder::new().enum_values(Some([limits]))),
    ]
}

/// A `u64` or null. The derived schema would end at the largest `i64`.
pub(crate) fn optional_u64<const FROM: u64>() -> ObjectBuilder {
    optional_number(FROM, u64::MAX)
}

/// The field `changes_ms` of new settings.
pub(crate) fn optional_retention() -> ObjectBuilder {
    let [from, to] = [Retention::MIN, Retention::MAX].map(|time| time.as_secs() * 1000);
    let about = "How long the feed keeps changed keys. Without this field the bucket keeps its feed; \
                 null turns it off.";
    optional_number(from, to).description(Some(about))
}

fn optional_number(from: u64, to: u64) -> ObjectBuilder {
    number(from, to).schema_type(SchemaType::from_iter([Type::Integer, Type::Null]))
}

/// Serde writes a variant of an enum as an object with one field, and reads no other object. The
/// derived schema would allow further fields.
pub(super) fn close_variants(schema: &mut RefOr<Schema>) {
    let RefOr::T(Schema::OneOf(variants)) = schema else { return };
    for variant in &mut variants.items {
        if let RefOr::T(Schema::Object(object)) = variant
            && (object.required.len(), object.properties.len()) == (1, 1)
        {
            object.additional_properties = Some(AdditionalProperties::FreeForm(false).into());
        }
    }
}

pub(super) fn text() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String)
}

pub(super) fn number(from: u64, to: u64) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(from)).maximum(Some(to))
}
