//! The OpenAPI description, which utoipa derives from the handlers and their types.
//!
//! A handler describes its parameters, its bodies, and the error statuses that only it has. This module
//! adds what follows from the list of routes: the token, the deadline, the common problems, and HEAD.

mod commands;
pub(crate) mod parameters;
pub(crate) mod schemas;
mod variants;

use std::sync::LazyLock;

use axum::body::Body;
use dynamo_config::access::Permission;
use http::Response;
use utoipa::openapi::path::Operation;
use utoipa::openapi::security::{Http, HttpAuthScheme, SecurityRequirement, SecurityScheme};
use utoipa::openapi::{
    ComponentsBuilder, Content, HeaderBuilder, Info, ObjectBuilder, OpenApi, Paths, Ref, RefOr,
};
use utoipa::{IntoParams as _, ToSchema, openapi};

use crate::problem::{Problem, ProblemBody, ProblemKind};
use crate::router::json_response;
use crate::routes::{self, Route};
use crate::target::Query;

/// The content type of all problems.
const PROBLEM: &str = "application/problem+json";
/// The name of the security scheme.
const TOKEN: &str = "token";

/// The statuses of the problems that any request can end with.
const PROBLEMS: [u16; 7] = [400, 403, 408, 414, 431, 500, 503];
/// The further statuses of requests that change something.
const WRITE_PROBLEMS: [u16; 5] = [413, 415, 501, 504, 507];

/// Describe this API
///
/// The description is in OpenAPI 3.1, and is the same for every cluster of this release.
#[utoipa::path(
    get, path = "/v1/openapi.json", operation_id = "get_description",
    responses((status = 200, description = "This document.", body = Object)),
)]
pub(crate) async fn description(uri: http::Uri) -> Result<Response<Body>, Problem> {
    static JSON: LazyLock<String> =
        LazyLock::new(|| describe().to_json().expect("a description is plain data"));
    Query::parse(uri.query())?.finish()?;
    std::future::ready(Ok(json_response(JSON.as_str().into()))).await
}

fn describe() -> OpenApi {
    let mut api = OpenApi::new(Info::new("Dynamo", env!("CARGO_PKG_VERSION")), Paths::new());
    let about = "A leaderless, replicated key-value store. Any node accepts any request.";
    api.info.description = Some(about.to_owned());
    let components = ComponentsBuilder::new()
        .schema_from::<ProblemBody<'_>>()
        .security_scheme(TOKEN, SecurityScheme::Http(Http::new(HttpAuthScheme::Bearer)));
    api.components = Some(components.build());
    for Route { mut description, needs, .. } in routes::all() {
        for item in description.paths.paths.values_mut() {
            let writes = [&mut item.put, &mut item.post, &mut item.patch, &mut item.delete];
            for operation in writes.into_iter().flatten() {
                add_problems(operation, &WRITE_PROBLEMS);
                add_common_parts(operation, needs);
            }
            if let Some(get) = &mut item.get {
                add_common_parts(get, needs);
                item.head = Some(head_of(get));
            }
        }
        api.merge(description);
    }
    api.components.iter_mut().for_each(commands::tighten);
    let all_schemas = api.components.iter_mut().flat_map(|parts| parts.schemas.values_mut());
    for schema in all_schemas {
        schemas::close_variants(schema);
        schemas::remove_object_defaults(schema);
    }
    api.components.iter_mut().for_each(variants::name_all);
    api.components.iter_mut().for_each(variants::use_any_of);
    api
}

fn add_common_parts(operation: &mut Operation, needs: Option<Permission>) {
    add_problems(operation, &PROBLEMS);
    let mut parameters = operation.parameters.iter().flatten();
    if parameters.any(|it| matches!(it, RefOr::T(parameter) if parameter.name == "If-Match")) {
        add_versions(operation);
    }
    if let Some(needs) = needs {
        add_problems(operation, &[401]);
        operation.security = Some(vec![SecurityRequirement::new(TOKEN, [needs.name()])]);
    }
    add_deadline(operation);
    // Every error has the same body.
    for (_, response) in operation.responses.responses.range_mut("400".to_owned()..) {
        if let RefOr::T(response) = response {
            let schema = Ref::from_schema_name(ProblemBody::name());
            response.content.insert(PROBLEM.to_owned(), RefOr::T(Content::new(Some(schema))));
        }
    }
}

fn add_deadline(operation: &mut Operation) {
    let deadline = parameters::Deadline::into_params(|| None).into_iter().map(RefOr::T);
    operation.parameters.get_or_insert_default().extend(deadline);
    let about = "With Dynamo-Deadline: the cluster time, in milliseconds since 1970.";
    let time = HeaderBuilder::new().schema(Some(schemas::number(0, u64::MAX)));
    let time = RefOr::T(time.description(Some(about)).build());
    for response in operation.responses.responses.values_mut() {
        if let RefOr::T(response) = response {
            response.headers.insert("Dynamo-Time".into(), time.clone());
        }
    }
}

/// Adds what an operation on one key answers in a linearizable bucket.
fn add_versions(operation: &mut Operation) {
    add_problems(operation, &[412, 501]);
    let header = |schema: ObjectBuilder, about: &str| {
        let about = format!("If the key has a value in a linearizable bucket: {about}.");
        RefOr::T(HeaderBuilder::new().schema(Some(schema)).description(Some(about)).build())
    };
    for status in ["200", "204", "304", "412"] {
        let Some(RefOr::T(response)) = operation.responses.responses.get_mut(status) else {
            continue;
        };
        response.headers.insert("ETag".into(), header(schemas::text(), "its version"));
        if status != "412" {
            let token = header(schemas::number(1, u64::MAX), "a number that grows with each write");
            response.headers.insert("Dynamo-Fencing-Token".into(), token);
        }
    }
}

fn add_problems(operation: &mut Operation, statuses: &[u16]) {
    for status in statuses {
        let kinds = ProblemKind::ALL.iter().filter(|kind| kind.status() == *status);
        let kinds: Vec<_> = kinds.map(|kind| format!("`{}`", kind.slug())).collect();
        let described = openapi::Response::new(format!("Problem {}.", kinds.join(", ")));
        operation.responses.responses.entry(status.to_string()).or_insert(described.into());
    }
}

/// The router answers HEAD as it answers GET, without the body.
fn head_of(get: &Operation) -> Operation {
    let mut head = get.clone();
    head.operation_id = get.operation_id.as_ref().map(|id| format!("{id}_head"));
    head.summary = get.summary.as_ref().map(|summary| format!("{summary}, without the body"));
    for response in head.responses.responses.values_mut() {
        if let RefOr::T(response) = response {
            response.content.clear();
        }
    }
    head
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::routes;

    #[test]
    fn the_description_suits_code_generators() {
        let text = super::describe().to_json().unwrap();
        assert!(!text.contains(r#""items":false"#) && !text.contains(r#""default":{"#));
        let api: serde_json::Value = serde_json::from_str(&text).unwrap();
        let object = &api["paths"]["/v1/kv/{bucket}/{key}"];
        for body in [&object["put"]["requestBody"], &object["get"]["responses"]["200"]] {
            assert_eq!(body["content"]["application/octet-stream"]["schema"]["format"], "binary");
        }
        for (name, schema) in api["components"]["schemas"].as_object().unwrap() {
            let variants = schema["oneOf"].to_string();
            assert!(!variants.contains(r#""properties""#), "{name} has an unnamed variant");
        }
    }

    /// Merging would silently describe both by the first.
    #[test]
    fn no_two_schemas_share_a_name() {
        let mut known = BTreeMap::new();
        let components = routes::all().into_iter().filter_map(|route| route.description.components);
        for (name, schema) in components.flat_map(|parts| parts.schemas) {
            let first = known.entry(name.clone()).or_insert_with(|| schema.clone());
            assert!(*first == schema, "give one `{name}` another name with `#[schema(as = …)]`");
        }
    }
}
