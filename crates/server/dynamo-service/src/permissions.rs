//! The permission that each request needs, and those that a client's certificate grants.
//!
//! A test keeps `docs/operate/permissions.md` equal to what a node answers to each operation.

use dynamo_config::access::{Credential, Permission};
use dynamo_messages::Request;
use dynamo_transport::{PeerIdentity, Role};

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation {
    /// Its name in the audit log and in the manual.
    pub name: &'static str,
    /// The permission that it needs.
    pub needs: Permission,
}

macro_rules! operations {
    ($($needs:ident $name:literal: $request:pat $(if $condition:expr)?,)*) => {
        impl Operation {
            /// Every kind of request.
            pub const ALL: &'static [Self] = &[$(Self { name: $name, needs: Permission::$needs },)*];

            /// The kind of a decoded request. The first row that matches decides.
            pub fn of(request: &Request) -> Self {
                match request {
                    Request::Extended { request, .. } => Self::of(request),
                    $($request $(if $condition)? => Self { name: $name, needs: Permission::$needs },)*
                }
            }
        }
    };
}

operations! {
    Read "Get": Request::Get { .. },
    Read "List": Request::List { .. },
    Read "ListFrom": Request::ListFrom { .. },
    Read "ListRange": Request::ListRange(_),
    Read "ListObjects": Request::ListObjects { .. },
    Read "Query": Request::Query(_),
    Read "Changes": Request::Changes(_),
    Read "Explain": Request::Explain { .. },
    Write "Mutate": Request::Mutate(_),
    Write "Renew": Request::Renew { .. },
    Script "Update (script)": Request::Update(update) if update.has_script(),
    Read "Update (reading)": Request::Update(update) if update.is_read(),
    Write "Update": Request::Update(_),
    Read "Snapshot": Request::Snapshot(_),
    Write "Commit": Request::Commit(_),
    Read "GetBucket": Request::GetBucket { .. },
    Read "ListBuckets": Request::ListBuckets,
    Read "BucketSizes": Request::BucketSizes { .. },
    Admin "PutBucket": Request::PutBucket { .. },
    Admin "DeleteKeys": Request::DeleteKeys { .. },
    Admin "RemoveBucket": Request::RemoveBucket { .. },
    Read "ListIndexes": Request::ListIndexes { .. },
    Admin "PutIndex": Request::PutIndex(_),
    Admin "DropIndex": Request::DropIndex { .. },
    Monitor "Overview": Request::Overview,
    Monitor "Measurements": Request::Measurements { .. },
    Monitor "Activity": Request::Activity,
    Read "Cluster": Request::Cluster,
    Read "Ring": Request::Ring,
    Read "Time": Request::Time,
    Read "Transfers": Request::Transfers,
    Admin "PlanChange": Request::PlanChange { .. },
    Admin "CommitChange": Request::CommitChange { .. },
    Admin "CancelMoves": Request::CancelMoves,
    Admin "ForceMoves": Request::ForceMoves { .. },
    Read "Revocations": Request::Revocations,
    Admin "Revoke": Request::Revoke { .. },
}

/// What a native client may do. Its principal is the name in its certificate.
pub fn of_certificate(peer: &PeerIdentity, is_read_only: bool) -> Credential {
    let permissions = match peer.role {
        _ if is_read_only => [Permission::Read].into(),
        Role::Client | Role::Node => [Permission::Read, Permission::Write].into(),
        // No certificate allows scripts: only the Redis listener knows their replies.
        Role::Admin => {
            [Permission::Read, Permission::Write, Permission::Admin, Permission::Monitor].into()
        }
    };
    Credential::without_token(peer.dns_name(), permissions)
}
