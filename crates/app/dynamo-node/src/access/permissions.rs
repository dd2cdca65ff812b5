//! The permission that each request needs, over HTTP and from native clients.

use dynamo_messages::Request;
use dynamo_transport::Role;
use http::Method;

use super::Permission;

/// Paths that need no token, because they tell nothing about the data or check a cookie instead.
const OPEN_PATHS: &[&str] = &["/healthz", "/readyz", "/", "/sign-in", "/sign-out"];

macro_rules! permissions {
    ($($permission:ident: $methods:pat, $prefix:literal, $requests:pat,)*) => {
        impl Permission {
            /// The permission that an HTTP request needs; `None` if everyone may make it.
            pub(crate) fn for_http(method: &Method, path: &str) -> Option<Self> {
                match *method {
                    _ if OPEN_PATHS.contains(&path) => None,
                    $($methods if path.starts_with($prefix) => Some(Self::$permission),)*
                    _ => Some(Self::Admin),
                }
            }

            /// The permission that a native request needs.
            pub(crate) fn for_native(request: &Request) -> Self {
                match request { $($requests => Self::$permission,)* }
            }
        }
    };
}

// Permission: HTTP methods, path prefix, native requests. The first matching row decides, and an
// HTTP request that matches no row needs `Admin`.
permissions! {
    Read: Method::GET | Method::HEAD | Method::OPTIONS, "",
        Request::Get { .. } | Request::List { .. } | Request::Explain { .. }
        | Request::GetBucket { .. } | Request::ListBuckets
        | Request::Cluster | Request::Ring | Request::Transfers | Request::Overview,
    Write: _, "/v1/kv/",
        Request::Mutate(_),
    Admin: _, "/v1/buckets/",
        Request::PutBucket { .. },
    Admin: _, "/v1/cluster/",
        Request::PlanChange { .. } | Request::CommitChange { .. }
        | Request::CancelMoves | Request::ForceMoves { .. },
}

impl Permission {
    /// Whether a native client with a certificate of this role has the permission.
    pub(crate) fn is_held_by(self, role: Role) -> bool {
        self != Self::Admin || role == Role::Admin
    }
}
