//! Notices that files have changed, by reading them again and again.
//!
//! Notifications of the kernel would miss a file on a network share, and a link that Kubernetes points
//! at a new directory. The files are few and small.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;

/// A set of files that belong together.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    paths: Vec<PathBuf>,
    /// Digests of the contents: those that were last acted on, and those of the last look.
    handled: u64,
    seen: u64,
}

impl Watch {
    /// Takes the present contents as handled. Blocks the thread.
    pub(crate) fn new(paths: Vec<PathBuf>) -> Self {
        let digest = digest(&paths);
        Self { paths, handled: digest, seen: digest }
    }

    pub(crate) fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Whether the files have changed, and then stayed the same between two looks. So a program
    /// that replaces a certificate and its key has time for both. Blocks the thread.
    pub(crate) fn has_changed(&mut self) -> bool {
        let digest = digest(&self.paths);
        let is_steady = std::mem::replace(&mut self.seen, digest) == digest;
        is_steady && std::mem::replace(&mut self.handled, digest) != digest
    }
}

fn digest(paths: &[PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    // Reading a pipe would take its contents, or wait for ever.
    for path in paths.iter().filter(|path| path.is_file()) {
        (path, dynamo_text::read(path).map_err(|error| error.kind())).hash(&mut hasher);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_change_counts_once_and_only_after_all_files_have_come_to_rest() {
        let directory = tempfile::tempdir().unwrap();
        let [certificate, key] = ["certificate", "key"].map(|name| directory.path().join(name));
        fs::write(&certificate, "old").unwrap();
        let mut watch = Watch::new(vec![certificate.clone(), key.clone()]);
        fs::write(&certificate, "old").unwrap();
        assert_eq!([watch.has_changed(), watch.has_changed()], [false, false]);
        fs::write(&certificate, "new").unwrap();
        assert!(!watch.has_changed());
        fs::write(&key, "new").unwrap();
        assert_eq!([(); 3].map(|()| watch.has_changed()), [false, true, false]);
    }
}
