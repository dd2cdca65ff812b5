//! Writes an export beside its file and renames it at the end, so that an export that fails leaves
//! the earlier backup as it was. The files of `changes` and `restore --resume` are replaced in the
//! same way.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};

use crate::saved_settings::SavedSettings;
use crate::{clock, reporter};

/// No line of settings is longer.
const SETTINGS_BYTES_MAX: u64 = 1024;

/// A file that will replace another. Dropping it removes it.
#[derive(Debug)]
pub struct Replacement {
    file: File,
    partial: Option<PathBuf>,
    target: PathBuf,
}

/// Opens the destination of an export. Pipes, devices and open descriptors cannot be replaced, and
/// are written directly.
pub fn create(path: &Path) -> io::Result<(File, Option<Replacement>)> {
    let is_descriptor = ["/dev/stdout", "/dev/stderr", "/dev/fd", "/proc"]
        .iter()
        .any(|name| path.starts_with(name));
    let (target, earlier) = match fs::metadata(path) {
        Ok(found) if found.is_file() && !is_descriptor => {
            // A rename would ignore that the file is write-protected.
            File::options().write(true).open(path)?;
            (path.canonicalize()?, Some(found))
        }
        Err(error) if error.kind() == ErrorKind::NotFound && !path.is_symlink() => {
            (std::path::absolute(path)?, None)
        }
        _ => return Ok((File::create(path)?, None)),
    };
    let extension = format!("{:x}.partial", clock::wall().0);
    let mode = if earlier.is_some() { 0o600 } else { 0o666 };
    let begin = |name: &Path| {
        let partial = name.with_added_extension(&extension);
        let file = File::options().write(true).create_new(true).mode(mode).open(&partial)?;
        io::Result::Ok(Replacement { file, partial: Some(partial), target: target.clone() })
    };
    let replacement = match (begin(&target), earlier) {
        (Ok(replacement), Some(earlier)) => {
            if let Err(error) = fchown(&replacement.file, Some(earlier.uid()), Some(earlier.gid()))
            {
                reporter::note(&format!(
                    "warning: cannot keep the file's owner and group: {error}"
                ));
            }
            replacement.file.set_permissions(earlier.permissions())?;
            replacement
        }
        // The file is writable, but its directory is not.
        (Err(error), Some(_))
            if matches!(
                error.kind(),
                ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
            ) =>
        {
            begin(&std::env::temp_dir().join("dynamo-export"))?
        }
        (begun, _) => begun?,
    };
    Ok((replacement.file.try_clone()?, Some(replacement)))
}

/// Replaces the contents of a file durably, in the manner of [`create`].
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    let (mut file, replacement) = create(path)?;
    file.write_all(text.as_bytes())?;
    replacement.map_or(Ok(()), Replacement::commit)
}

impl Replacement {
    /// Whether the file to be replaced holds anything but a line of settings.
    pub fn would_lose_objects(&self) -> bool {
        let Ok(found) = fs::metadata(&self.target) else { return false };
        let is_settings = |text: Vec<u8>| SavedSettings::read(&text).is_some();
        match found.len() {
            0 => false,
            1..=SETTINGS_BYTES_MAX => !fs::read(&self.target).is_ok_and(is_settings),
            _ => true,
        }
    }

    /// Replaces the file durably.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        // From here on the export is complete, and no failure may remove it.
        if let Some(partial) = self.partial.take()
            && fs::rename(&partial, &self.target).is_err()
        {
            // Some files can be written but not replaced, such as one mounted into a container.
            overwrite(&partial, &self.target).inspect_err(|_| {
                reporter::note(&format!("the new content is in {}", partial.display()));
            })?;
            return fs::remove_file(partial);
        }
        self.target.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
    }

    /// Keeps both files, and returns the path of the new one.
    pub fn keep_beside(mut self) -> io::Result<PathBuf> {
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
            reporter::note(&format!("warning: cannot remove {}: {error}", partial.display()));
        }
    }
}

fn overwrite(from: &Path, to: &Path) -> io::Result<()> {
    let (mut from, mut to) = (File::open(from)?, File::create(to)?);
    io::copy(&mut from, &mut to)?;
    to.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complete_export_survives_a_file_that_cannot_be_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let target = folder.path().join("backup");
        let replacement = create(&target).unwrap().1.unwrap();
        let partial = replacement.partial.clone().unwrap();
        fs::create_dir(&target).unwrap();
        assert!(replacement.commit().is_err());
        assert!(partial.is_file());
    }
}
