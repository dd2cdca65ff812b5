//! Rewrites `oneOf` schemas into equivalent forms that code generators can handle.

use utoipa::openapi::schema::{AnyOf, Discriminator};
use utoipa::openapi::{Components, Object, Ref, RefOr, Schema};

/// The field that identifies a command.
const TAG: &str = "op";

/// Names a variant after its tag or its first field, as in `AddMembersCommand` and `Base64Key`.
/// Generators would otherwise number the variants.
pub(super) fn name_all(components: &mut Components) {
    let mut named = Vec::new();
    for (parent, schema) in &mut components.schemas {
        let RefOr::T(Schema::OneOf(variants)) = schema else { continue };
        for variant in &mut variants.items {
            let RefOr::T(Schema::Object(object)) = &*variant else { continue };
            let Some(field) = object.properties.keys().next() else { continue };
            let name = pascal_case(tag_of(object).unwrap_or(field)) + parent;
            let reference = Ref::from_schema_name(&name);
            if let Some(tag) = tag_of(object) {
                let tags = variants.discriminator.get_or_insert_with(|| Discriminator::new(TAG));
                tags.mapping.insert(tag.to_owned(), reference.ref_location.clone());
            }
            named.push((name, std::mem::replace(variant, reference.into())));
        }
    }
    for (name, schema) in named {
        assert!(!components.schemas.contains_key(&name), "two schemas have the name {name}");
        components.schemas.insert(name, schema);
    }
}

/// Generators emit invalid code for a `oneOf` of these schemas' variants. The variants have
/// different JSON types, so `anyOf` accepts exactly the same values.
pub(super) fn use_any_of(components: &mut Components) {
    for name in ["Fields", "Scores", "Score"] {
        let schema = components.schemas.get_mut(name).expect("the body with commands uses it");
        if let RefOr::T(Schema::OneOf(variants)) = schema {
            let mut any = AnyOf::new();
            any.items = std::mem::take(&mut variants.items);
            any.description = variants.description.take();
            *schema = Schema::AnyOf(any).into();
        }
    }
}

fn tag_of(variant: &Object) -> Option<&str> {
    let RefOr::T(Schema::Object(tag)) = variant.properties.get(TAG)? else { return None };
    tag.enum_values.as_ref()?.first()?.as_str()
}

fn pascal_case(name: &str) -> String {
    name.split(['-', '_']).map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}
