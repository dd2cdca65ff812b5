//! Schemas that no type of a body can derive.

use dynamo_types::{Replication, Retention};
use utoipa::openapi::schema::{AdditionalProperties, SchemaType};
use utoipa::openapi::{KnownFormat, ObjectBuilder, RefOr, Schema, SchemaFormat, Type};
use utoipa::{PartialSchema, ToSchema};

/// N, r or w. The maximum is that of any cluster, so that a generated client works with all of them.
pub(crate) struct QuorumSize;

impl ToSchema for QuorumSize {}

impl PartialSchema for QuorumSize {
    fn schema() -> RefOr<Schema> {
        let about = "A number of replicas. The node rejects a number above the cluster's N.";
        number(1, Replication::MAX.into()).description(Some(about)).into()
    }
}

/// A stored value as a request or response body.
pub(crate) struct Binary;

impl ToSchema for Binary {}

impl PartialSchema for Binary {
    fn schema() -> RefOr<Schema> {
        text().format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary))).into()
    }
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

/// `#[serde(default)]` gives nested objects a default value, for which some code generators drop the whole
/// schema. Only responses have such fields.
pub(super) fn remove_object_defaults(schema: &mut RefOr<Schema>) {
    let RefOr::T(Schema::Object(object)) = schema else { return };
    for field in object.properties.values_mut() {
        if let RefOr::Ref(field) = field {
            field.default.take_if(|value| value.is_object());
        }
    }
}

pub(super) fn text() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String)
}

pub(super) fn number(from: u64, to: u64) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(from)).maximum(Some(to))
}
