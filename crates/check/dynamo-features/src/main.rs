//! An empty program whose manifest enables every Cargo feature that tests and checks use.
//!
//! Cargo resolves features for the packages on its command line, so `cargo test -p A` and
//! `cargo test -p B` may each compile their own variant of a shared dependency. xtask adds this package
//! to every development command. Cargo then always resolves the same features, but still builds only
//! the requested targets. `cargo xtask tidy` checks that the manifest is complete.

fn main() {}
