//! Reads and checks an operator's files: configuration, genesis, certificates and tokens.
//!
//! Start with [`settings`], which lists everything that an operator can set; a new setting is one
//! row of its table. [`config_file`] fills the settings from file, environment and command line.
//! [`host`] detects the resources that automatic sizing follows.

pub mod access;
pub mod addresses;
pub mod config_file;
pub mod expiry;
pub mod file_modes;
pub mod genesis_file;
pub mod host;
pub mod identity_files;
pub mod settings;
pub mod tls_files;
mod token_files;
