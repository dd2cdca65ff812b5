//! Makes the derived schemas of commands as strict as their parser.

use dynamo_json::typed::{BytesBody, ScoreBody};
use utoipa::ToSchema;
use utoipa::openapi::schema::{AdditionalProperties, ArrayItems, SchemaType};
use utoipa::openapi::{AllOfBuilder, Components, ObjectBuilder, Ref, RefOr, Schema};

use super::parameters::EXPIRES_AT;

/// The schemas of commands and batch writes that have variants with fields, or pairs.
const LOOSE: [&str; 5] = ["Command", "Operation", "TextOrBytes", "Fields", "Scores"];

/// Forbids unknown fields, short pairs, and an `expires_at` that is no time.
pub(super) fn tighten(components: &mut Components) {
    for name in LOOSE {
        tighten_part(components.schemas.get_mut(name).expect("the body with commands uses it"));
    }
}

fn tighten_part(part: &mut RefOr<Schema>) {
    if let RefOr::T(schema) = part {
        tighten_schema(schema);
    }
}

fn tighten_schema(schema: &mut Schema) {
    match schema {
        Schema::OneOf(variants) => variants.items.iter_mut().for_each(tighten_part),
        Schema::Object(object) if !object.properties.is_empty() => {
            object.additional_properties = Some(AdditionalProperties::FreeForm(false).into());
            if let Some(RefOr::T(Schema::Object(moment))) = object.properties.get_mut("expires_at")
            {
                moment.pattern = Some(EXPIRES_AT.to_owned());
            }
        }
        Schema::Array(array) => match &mut array.items {
            ArrayItems::RefOrSchema(element) => tighten_part(element),
            ArrayItems::False => {
                // Code generators reject `items: false`. A fixed length has the same meaning.
                let length = Some(array.prefix_items.len());
                (array.min_items, array.max_items) = (length, length);
                array.items =
                    RefOr::from(ObjectBuilder::new().schema_type(SchemaType::AnyValue)).into();
                array.prefix_items.iter_mut().for_each(refer_by_name);
            }
        },
        _ => {}
    }
}

/// The derived schema of a pair contains unnamed copies of its elements' schemas.
fn refer_by_name(element: &mut Schema) {
    fn name_if<T: ToSchema>(element: &Schema) -> Option<Ref> {
        (T::schema() == RefOr::T(element.clone())).then(|| Ref::from_schema_name(T::name()))
    }
    let name = name_if::<BytesBody>(element).or_else(|| name_if::<ScoreBody>(element));
    *element = AllOfBuilder::new().item(name.expect("pairs hold bytes and scores")).build().into();
}
