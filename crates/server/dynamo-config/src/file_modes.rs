//! Keeps data and secrets from the other users of the machine.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use nix::sys::stat::{Mode, umask};

/// Makes all files and directories that this process creates private, also those of RocksDB.
pub fn create_private_files() {
    umask(Mode::S_IRWXG | Mode::S_IRWXO);
}

/// Warns if users other than the owner and the group have access. Kubernetes gives a container its
/// secrets through their group. The operator may have a reason, so the mode stays as it is.
pub fn warn_if_exposed(path: &Path) {
    if path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o007 != 0) {
        let path = dynamo_text::shell_word(&path.to_string_lossy());
        tracing::warn!("other users have access to private files; run: chmod go= {path}");
    }
}
