//! Writes an export beside its file and renames it at the end, so that an export that fails leaves
//! the earlier backup as it was.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use crate::ndjson::{SettingsJson, SettingsLine};
use crate::{clock, output};

/// No line of settings is longer.
const SETTINGS_BYTES_MAX: u64 = 1024;

/// A file that will replace another. Dropping it removes it.
pub(crate) struct Replacement {
    file: File,
    partial: Option<PathBuf>,
    target: PathBuf,
}

/// Opens the destination of an export. Pipes, devices and open descriptors cannot be replaced, and
/// are written directly.
pub(crate) fn create(path: &Path) -> io::Result<(File, Option<Replacement>)> {
    let is_descriptor = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"]
        .iter()
        .any(|name| path.starts_with(name));
    let (target, permissions) = match fs::metadata(path) {
        Ok(found) if found.is_file() && !is_descriptor => {
            // A rename would ignore that the file is write-protected.
            File::options().write(true).open(path)?;
            (path.canonicalize()?, Some(found.permissions()))
        }
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
            (std::path::absolute(path)?, None)
        }
        _ => return Ok((File::create(path)?, None)),
    };
    let partial = target.with_added_extension(format!("{:x}.partial", clock::wall().0));
    let mode = permissions.as_ref().map_or(0o666, |permissions| permissions.mode());
    let file = File::options().write(true).create_new(true).mode(mode).open(&partial)?;
    let replacement = Replacement { file, partial: Some(partial), target };
    if let Some(permissions) = permissions {
        // The umask may have removed some of them.
        replacement.file.set_permissions(permissions)?;
    }
    Ok((replacement.file.try_clone()?, Some(replacement)))
}

impl Replacement {
    /// Whether the file to be replaced holds anything but a line of settings.
    pub(crate) fn would_lose_objects(&self) -> bool {
        let Ok(found) = fs::metadata(&self.target) else { return false };
        let is_settings =
            |text: Vec<u8>| serde_json::from_slice::<SettingsLine<SettingsJson>>(&text).is_ok();
        match found.len() {
            0 => false,
            1..=SETTINGS_BYTES_MAX => !fs::read(&self.target).is_ok_and(is_settings),
            _ => true,
        }
    }

    /// Replaces the file durably.
    pub(crate) fn commit(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        if let Some(partial) = &self.partial {
            fs::rename(partial, &self.target)?;
        }
        self.partial = None;
        self.target.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
    }

    /// Keeps both files, and returns the path of the new one.
    pub(crate) fn keep_beside(mut self) -> io::Result<PathBuf> {
        self.target.add_extension("incomplete");
        let path = self.target.clone();
        self.commit().map(|()| path)
    }
}

impl Drop for Replacement {
    fn drop(&mut self) {
        if let Some(partial) = &self.partial
            && let Err(error) = fs::remove_file(partial)
        {
            output::note(&format!("warning: cannot remove {}: {error}", partial.display()));
        }
    }
}
