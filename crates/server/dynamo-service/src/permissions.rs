//! The permission that each request needs, over HTTP and from native clients.

use dynamo_config::access::Permission;
use dynamo_messages::Request;
use http::Method;

/// Paths that need no token, because they tell nothing about the data or check a cookie instead.
const OPEN_PATHS: &[&str] = &["/healthz", "/readyz", "/", "/sign-in", "/sign-out"];

macro_rules! permissions {
    ($($permission:ident: $methods:pat, $prefix:literal, $requests:pat,)*) => {
        /// The permission that an HTTP request needs; `None` if everyone may make it.
        pub fn for_http(method: &Method, path: &str) -> Option<Permission> {
            match *method {
                _ if OPEN_PATHS.contains(&path) => None,
                $($methods if path.starts_with($prefix) => Some(Permission::$permission),)*
                _ => Some(Permission::Admin),
            }
        }

        /// The permission that a decoded request needs.
        pub fn for_request(request: &Request) -> Permission {
            match request {
                Request::Extended { request, .. } => for_request(request),
                Request::Update(update) if update.is_read() => Permission::Read,
                $($requests => Permission::$permission,)*
            }
        }
    };
}

// Permission: HTTP methods, path prefix, native requests. The first matching row decides, and an
// HTTP request that matches no row needs `Admin`.
permissions! {
    Read: Method::GET | Method::HEAD | Method::OPTIONS, "",
        Request::Get { .. } | Request::List { .. } | Request::ListFrom { .. } | Request::Explain { .. }
        | Request::GetBucket { .. } | Request::ListBuckets | Request::BucketSizes { .. }
        | Request::Cluster | Request::Ring | Request::Transfers | Request::Overview,
    Write: _, "/v1/kv/",
        Request::Mutate(_) | Request::Renew { .. } | Request::Update(_),
    Admin: _, "/v1/buckets/",
        Request::PutBucket { .. } | Request::RemoveBucket { .. } | Request::DeleteKeys { .. },
    Admin: _, "/v1/cluster/",
        Request::PlanChange { .. } | Request::CommitChange { .. }
        | Request::CancelMoves | Request::ForceMoves { .. },
}
