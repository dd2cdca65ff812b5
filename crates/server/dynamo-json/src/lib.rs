//! The JSON that both the HTTP interface and `dynamo --json` print, one function per document.
//!
//! `docs/use/http.md` and `docs/operate/admin-api.md` describe the fields. Scripts rely on them:
//! add fields, but never rename one. Each type also derives its part of the OpenAPI description.

mod buckets;
mod cluster;
mod contents;
mod explanation;
pub mod fields;
mod indexes;
pub mod latencies;
pub mod measurements;
pub mod operations;
mod resize;
mod revocations;
pub mod samples;
pub mod short_errors;
mod sla;
pub mod sla_status;
mod transfers;
pub mod typed;
mod values;
mod versions;

pub use buckets::{BucketBody, SettingsBody, policy_warning, profile_name};
pub use cluster::{ClusterBody, RingBody, cluster, ring};
pub use contents::{DeletionBody, SizeBody, unavailable_members};
pub use explanation::{ExplanationBody, explanation};
pub use indexes::IndexBody;
pub use resize::{QuorumBody, ResizeBody, ResizedBucketBody, resize};
pub use revocations::{RevocationBody, RevocationsBody, RevokedBody};
pub use sla::SlaBody;
pub use transfers::{CancelledBody, PlanBody, TransfersBody, cancelled, plan, transfers};
pub use values::{KeyBody, parse_expires_at, parse_plan_id, share, timestamp, verified_until};
pub use versions::{parse_version, version_text};
