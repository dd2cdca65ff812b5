//! Released machines that no node uses any longer. The crate's root exports them under their released paths.

pub mod list;
