//! Turns an overview into the HTML page for people. It does no IO.
//!
//! The node writes all of the page, so it works without JavaScript. The script only fetches the body
//! again and updates it in place. Start with [`cluster`] in `layout`, which arranges the parts:
//! `charts`, `slas`, `sites`, `nodes`, `buckets` and `ring`, and the views `activity`, `bucket` and `key`.
//! `html` escapes untrusted text.

mod activity;
mod bucket;
mod buckets;
mod charts;
mod html;
mod key;
mod layout;
mod nodes;
mod ring;
mod sites;
mod slas;
#[cfg(test)]
mod tests;

pub use bucket::FoundBucket;
pub use buckets::Buckets;
pub use key::FoundKey;
pub use layout::{Reader, Search, View, cluster, signed_out};
