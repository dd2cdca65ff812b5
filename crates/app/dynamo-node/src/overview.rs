//! The state of the whole cluster, judged once for the page, `GET /v1/overview` and the command
//! line.
//!
//! ```text
//!   history --> figures --> survey --> facts --> summary --> findings --> document
//! ```
//!
//! Each node keeps a short `history` of itself, so that it can say since when something is wrong.
//! It sends nothing until an operator looks. Then a `survey` collects the `figures` of all members.
//! The steps after it are pure functions of the `facts`. `advice` has the commands that help, and
//! `words` writes numbers and lists for people.

pub(crate) mod advice;
mod document;
pub(crate) mod facts;
mod figures;
pub(crate) mod findings;
mod history;
pub(crate) mod summary;
pub(crate) mod survey;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod words;

pub use document::Overview;
