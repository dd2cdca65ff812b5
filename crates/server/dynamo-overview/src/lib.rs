//! Judges the state of the whole cluster, once for the page, `GET /v1/overview` and the command
//! line. It does no IO.
//!
//! ```text
//!   figures --> facts --> summary --> findings --> Overview
//! ```
//!
//! Periodically, and when an operator looks, the runtime's survey collects the [`figures`] of all members into
//! [`facts`]. Start with [`Overview::of`], which does the other steps. A new rule is one function in
//! [`findings`]. [`reach`] works out which requests can succeed, and [`fills`] how far refills and
//! transfers have progressed.
//! [`advice`] has the commands that help, and [`words`] writes numbers and lists.
#![expect(
    missing_docs,
    reason = "fields of plain data have a comment only where the name needs one"
)]

mod absence;
pub mod access;
pub mod advice;
mod certificates;
mod copies;
mod document;
pub mod facts;
pub mod figures;
pub mod fills;
pub mod findings;
pub mod index_builds;
mod old_backups;
pub mod partition_sizes;
pub mod reach;
mod replication;
mod serving;
pub mod sites;
pub mod slas;
pub mod summary;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod timeline;
pub mod words;

pub use document::{AgedOverview, Overview};
