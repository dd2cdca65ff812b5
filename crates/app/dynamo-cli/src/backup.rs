//! The files of a backup: a manifest, and the parts that it lists.
//!
//! `docs/internals/backup-format.md` specifies the files. A part is durable before the manifest
//! names it, and the manifest only grows. So wherever a backup is interrupted, its manifest
//! describes a valid beginning, and only the last line declares the backup finished.

pub(crate) mod check;
pub(crate) mod folder;
mod label;
pub(crate) mod manifest;
pub(crate) mod part;
mod salvage;
mod typed;
pub(crate) mod writer;

#[cfg(test)]
mod tests;

/// Formats a moment for the manifest and for messages.
fn now() -> String {
    dynamo_json::timestamp(crate::clock::wall())
}
