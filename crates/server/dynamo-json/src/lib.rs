//! The JSON that both the HTTP interface and `dynamo --json` print, one function per document.
//!
//! `docs/use/http.md` and `docs/operate/admin-api.md` describe the fields. Scripts rely on them:
//! add fields, but never rename one.

#![allow(non_camel_case_types, reason = "`object!` names type parameters after fields")]

mod buckets;
mod contents;
mod documents;
pub mod fields;
mod values;

pub use buckets::{BucketBody, SettingsBody, policy_warning};
pub use contents::{DeletionBody, SizeBody};
pub use documents::{cancelled, cluster, explanation, plan, ring, transfers};
pub use values::{KeyBody, parse_expires_at, parse_plan_id, share, timestamp, verified_until};
