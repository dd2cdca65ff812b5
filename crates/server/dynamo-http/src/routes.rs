//! The list of routes, each with the permission that it needs.
//!
//! A row takes its method and path from the handler's `#[utoipa::path]`, so no route can be served
//! without being described. A test asks every described route with every role, and compares the
//! answers with `docs/operate/permissions.md`.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::routing::{MethodFilter, MethodRouter, on};
use dynamo_config::access::Permission::{self, Admin, Monitor, Read, Write};
use http::{Method, Response};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use utoipa::OpenApi;

use crate::access::{Client, Rule};
use crate::problem::{Problem, ProblemKind};
use crate::state::HttpState;
use crate::{
    activity, audit, buckets, changes, cluster, explain, feed, health, objects, openapi, page,
    revocations, target,
};

const OBJECT: &str = "/v1/kv/{bucket}/{key}";

macro_rules! routes {
    ($($($handler:ident)::+ => $needs:expr,)*) => {
        pub(crate) fn all() -> Vec<Route> {
            vec![$({
                #[derive(OpenApi)]
                #[openapi(paths($($handler)::+))]
                struct Description;
                Route::new(Description::openapi(), $needs, $($handler)::+)
            },)*]
        }
    };
}

// A path with `{bucket}` also needs a token that may use this bucket. A handler that shows several
// buckets leaves out the others by itself.
routes! {
    objects::listing::list => Some(Read),
    objects::multi_get::get => Some(Read),
    objects::query::query => Some(Read),
    objects::get => Some(Read),
    objects::put => Some(Write),
    objects::renew => Some(Write),
    objects::delete => Some(Write),
    objects::batch_write::write => Some(Write),
    objects::commit::commit => Some(Write),
    // Commands that change the value also need `Write`.
    objects::typed::update => Some(Read),
    explain::explain => Some(Read),
    feed::page => Some(Read),
    buckets::list => Some(Read),
    buckets::get => Some(Read),
    buckets::put => Some(Admin),
    buckets::deletion::delete => Some(Admin),
    buckets::indexes::list => Some(Read),
    buckets::indexes::check => Some(Read),
    buckets::indexes::create => Some(Admin),
    buckets::indexes::drop => Some(Admin),
    buckets::measurements => Some(Monitor),
    cluster::members => Some(Read),
    cluster::ring => Some(Read),
    changes::transfers => Some(Read),
    changes::plan => Some(Admin),
    changes::commit => Some(Admin),
    changes::cancel => Some(Admin),
    changes::force => Some(Admin),
    revocations::list => Some(Read),
    revocations::revoke => Some(Admin),
    page::overview => Some(Monitor),
    activity::get => Some(Monitor),
    health::metrics => Some(Monitor),
    // These tell nothing about the data.
    health::alive => None,
    health::ready => None,
    openapi::description => None,
    // The page checks a cookie instead.
    page::page => None,
    page::sign_in => None,
    page::sign_out => None,
}

/// One method of one path.
pub(crate) struct Route {
    /// Holds this operation alone, and the schemas that it uses.
    pub(crate) description: utoipa::openapi::OpenApi,
    /// `None` if the route needs no token.
    pub(crate) needs: Option<Permission>,
    method: MethodFilter,
    path: String,
    service: MethodRouter<Arc<HttpState>>,
}

impl Route {
    fn new<T: 'static>(
        description: utoipa::openapi::OpenApi,
        needs: Option<Permission>,
        handler: impl Handler<T, Arc<HttpState>>,
    ) -> Self {
        let (path, item) = description.paths.paths.iter().next().expect("a handler has a path");
        let methods = [
            (MethodFilter::GET, &item.get),
            (MethodFilter::PUT, &item.put),
            (MethodFilter::POST, &item.post),
            (MethodFilter::PATCH, &item.patch),
            (MethodFilter::DELETE, &item.delete),
        ];
        let method = methods.iter().find(|(_, operation)| operation.is_some());
        let (method, _) = method.expect("a handler has one of these methods");
        let rule = Rule::new(needs, path);
        let guarded = move |State(state): State<Arc<HttpState>>, request: Request| async move {
            let client = request.extensions().get().expect("every request has a client");
            match rule.check(client, request.uri().path()) {
                Err(problem) => problem.into_response(),
                Ok(()) if needs == Some(Admin) => audit::noting(handler.call(request, state)).await,
                Ok(()) => handler.call(request, state).await,
            }
        };
        let (method, path, service) = (*method, path.clone(), on(*method, guarded));
        Self { description, needs, method, path, service }
    }
}

/// Whether the path has a route that needs no token.
pub(crate) fn is_public(path: &str) -> bool {
    PATHS.iter().any(|(known, needs)| needs.is_none() && known == path)
}

/// Whether the path is that of a route without parameters.
pub(crate) fn exists(path: &str) -> bool {
    PATHS.iter().any(|(known, _)| known == path)
}

static PATHS: LazyLock<Vec<(String, Option<Permission>)>> =
    LazyLock::new(|| all().into_iter().map(|route| (route.path, route.needs)).collect());

/// Leads each request to the handler of its path and method.
#[derive(Clone)]
pub(crate) struct Routes {
    router: TowerToHyperService<Router>,
    get: Rule,
    put: Rule,
}

/// The two frequent requests, which go straight to their handlers. The router's layers clone a
/// service and box several futures for each request.
pub(crate) enum Shortcut {
    Get,
    Put,
}

impl Routes {
    pub(crate) fn new(state: &Arc<HttpState>) -> Self {
        let all = all();
        let [get, put] = [MethodFilter::GET, MethodFilter::PUT].map(|method| {
            let is_it = |route: &&Route| route.method == method && route.path == OBJECT;
            Rule::new(all.iter().find(is_it).expect("objects have this route").needs, OBJECT)
        });
        // OpenAPI has no way to say that a key may hold slashes.
        let add = |router: Router<_>, route: Route| {
            router.route(&route.path.replace("{key}", "{*key}"), route.service)
        };
        let router = all.into_iter().fold(Router::new(), add);
        let router = router.method_not_allowed_fallback(method_not_allowed).fallback(no_such_path);
        Self { router: TowerToHyperService::new(router.with_state(Arc::clone(state))), get, put }
    }

    /// The shortcut for a request, if it has one. Fails if the client may not take it.
    pub(crate) fn shortcut(
        &self,
        client: &Client,
        method: &Method,
        path: &str,
    ) -> Result<Option<Shortcut>, Problem> {
        let name = path.strip_prefix(target::OBJECTS).and_then(|name| name.split_once('/'));
        let is_object = name.is_some_and(|(bucket, key)| !bucket.is_empty() && !key.is_empty());
        let (shortcut, rule) = match *method {
            Method::GET if is_object => (Shortcut::Get, self.get),
            Method::PUT if is_object => (Shortcut::Put, self.put),
            _ => return Ok(None),
        };
        rule.check(client, path).map(|()| Some(shortcut))
    }

    /// Serves any request.
    pub(crate) async fn call(&self, client: Client, mut request: Request) -> Response<Body> {
        request.extensions_mut().insert(client);
        let Ok(response) = self.router.call(request).await;
        response
    }
}

/// The router adds the `Allow` header.
async fn method_not_allowed(request: Request) -> Response<Body> {
    let detail = format!("this path does not support {}; see `Allow`", request.method());
    std::future::ready(Problem::new(ProblemKind::MethodNotAllowed, detail).into_response()).await
}

/// Answers paths without a route. These include objects with an empty bucket or key, which get the
/// problem for that.
async fn no_such_path(request: Request) -> Response<Body> {
    let path = request.uri().path();
    let prefixes = [target::OBJECTS, target::EXPLAIN];
    let below = prefixes.into_iter().find(|prefix| path.starts_with(prefix) && path != *prefix);
    let problem = below.and_then(|prefix| target::object(path, prefix).err());
    let problem = problem.unwrap_or_else(|| {
        Problem::new(ProblemKind::NotFound, format!("no route matches `{path}`"))
    });
    std::future::ready(problem.into_response()).await
}
