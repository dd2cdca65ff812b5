//! Turns an overview into the HTML page for people. It does no IO.
//!
//! The node writes all of the page, so it works without JavaScript. The script only fetches the body
//! again and updates it in place. Start with [`cluster`] in `layout`, which arranges the parts:
//! `slas`, `sites`, `nodes`, `buckets`, `ring` and `key`. `html` escapes untrusted text.

mod buckets;
mod html;
mod key;
mod layout;
mod nodes;
mod ring;
mod sites;
mod slas;
#[cfg(test)]
mod tests;

pub use buckets::Buckets;
pub use key::FoundKey;
pub use layout::{Reader, Search, View, cluster, signed_out};
