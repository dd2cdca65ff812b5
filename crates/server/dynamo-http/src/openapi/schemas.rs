//! Schemas that no type of a body can derive.

use serde_json::json;
use utoipa::openapi::{KnownFormat, ObjectBuilder, RefOr, Schema, SchemaFormat, Type};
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

/// Any bytes.
pub(crate) struct AnyBytes;

impl ToSchema for AnyBytes {}

impl PartialSchema for AnyBytes {
    fn schema() -> RefOr<Schema> {
        text().format(Some(SchemaFormat::KnownFormat(KnownFormat::Binary))).into()
    }
}

pub(super) fn text() -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::String)
}

pub(super) fn number(from: u64, to: u64) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(from)).maximum(Some(to))
}
