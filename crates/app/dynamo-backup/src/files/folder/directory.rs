//! A backup in a directory. A lock on the manifest keeps other writers out.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;

use super::{ANOTHER_WRITER, Folder, ManifestFile, ManifestLost, ensure_empty};
use crate::files::{manifest, series};

pub(super) struct Directory(pub(super) PathBuf);

struct LockedManifest {
    file: File,
    directory: PathBuf,
}

impl Folder for Directory {
    fn name_of(&self, file: &str) -> String {
        self.0.join(file).display().to_string()
    }

    fn read(&self, file: &str, bytes_max: u64) -> anyhow::Result<io::Result<Vec<u8>>> {
        Ok(File::open(self.0.join(file)).and_then(|file| read(&file, bytes_max)))
    }

    fn list(&self, each: &mut dyn FnMut(&str, u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
        for entry in fs::read_dir(&self.0).context("cannot list its files")? {
            let entry = entry?;
            each(&entry.file_name().to_string_lossy(), entry.metadata()?.len())?;
        }
        Ok(())
    }

    fn create(&self, file: &str, bytes: Bytes) -> anyhow::Result<()> {
        let mut created = File::create_new(self.0.join(file))?;
        created.write_all(&bytes)?;
        created.sync_all().with_context(|| format!("cannot sync {file}"))?;
        sync_directory(&File::open(&self.0)?, &self.0)
    }

    fn remove(&self, file: &str) -> anyhow::Result<()> {
        match fs::remove_file(self.0.join(file)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", self.name_of(file))),
        }
    }

    fn inside(&self, name: &str) -> Box<dyn Folder> {
        Box::new(Self(self.0.join(name)))
    }

    fn parent(&self) -> Box<dyn Folder> {
        // Under another name, such as `.` or a link `latest`, only the file system knows the root.
        let number = self.0.file_name().and_then(|name| series::number_of(name.to_str()?));
        let root = number.and(self.0.parent());
        Box::new(Self(root.map_or_else(|| self.0.join(".."), Path::to_owned)))
    }

    fn make(&self) -> anyhow::Result<()> {
        if self.0.is_dir() {
            return Ok(());
        }
        create_privately(&self.0)?;
        sync_with_parent(&std::path::absolute(&self.0)?)
    }

    fn remove_if_empty(&self) -> anyhow::Result<()> {
        use ErrorKind::{DirectoryNotEmpty, NotADirectory, NotFound};
        match fs::remove_dir(&self.0) {
            // Other files, and a link to the folder, are the operator's.
            Err(error) if matches!(error.kind(), DirectoryNotEmpty | NotADirectory | NotFound) => {
                Ok(())
            }
            removed => removed.with_context(|| format!("cannot remove {}", self.0.display())),
        }
    }

    fn open_manifest(&self) -> anyhow::Result<(Vec<u8>, Box<dyn ManifestFile>)> {
        create_privately(&self.0)?;
        let path = self.0.join(manifest::FILE_NAME);
        if !path.try_exists()? {
            ensure_empty(self)?;
        }
        let file = File::options().read(true).append(true).create(true).open(path)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => bail!(ANOTHER_WRITER),
            Err(TryLockError::Error(error)) => {
                return Err(error).context("cannot lock the manifest");
            }
        }
        let text = read(&file, manifest::BYTES_MAX).context("cannot read the manifest")?;
        Ok((text, Box::new(LockedManifest { file, directory: std::path::absolute(&self.0)? })))
    }
}

impl ManifestFile for LockedManifest {
    fn begin(&mut self, length: u64, lines: &[u8]) -> anyhow::Result<()> {
        self.file.set_len(length)?;
        self.append(lines, 0)
    }

    fn append(&mut self, line: &[u8], _: u64) -> anyhow::Result<()> {
        self.file.write_all(line)?;
        self.file.sync_data().context("cannot sync the manifest")
    }

    fn finish(&mut self, line: &[u8]) -> anyhow::Result<()> {
        sync_with_parent(&self.directory)?;
        self.append(line, 0)?;
        // Writes to an open file succeed even after it was deleted or replaced, so read it back by
        // its name. On some network shares, the lock would block that read.
        self.file.unlock().context("cannot unlock the manifest")?;
        let stored = File::open(self.directory.join(manifest::FILE_NAME));
        let text = match stored.and_then(|file| read(&file, manifest::BYTES_MAX)) {
            Err(error) if error.kind() == ErrorKind::NotFound => bail!(ManifestLost),
            text => text.context("cannot read the manifest back")?,
        };
        // Each line's checksum covers all lines before it.
        ensure!(text.ends_with(line), ManifestLost);
        let mut reader = manifest::Reader::new(&text);
        while let Some(entry) = reader.next()? {
            entry.context(ManifestLost)?;
        }
        Ok(())
    }
}

/// A backup holds all data of the cluster, so other users get no access by default.
fn create_privately(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn sync_with_parent(absolute: &Path) -> anyhow::Result<()> {
    for directory in absolute.ancestors().take(2) {
        match File::open(directory) {
            // A user may have the right to write to a directory, but not to read its parent.
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            opened => sync_directory(&opened?, directory)?,
        }
    }
    Ok(())
}

fn read(file: &File, bytes_max: u64) -> io::Result<Vec<u8>> {
    let expected = file.metadata()?.len().min(bytes_max);
    let mut bytes = Vec::with_capacity(usize::try_from(expected).unwrap_or(0));
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn sync_directory(directory: &File, path: &Path) -> anyhow::Result<()> {
    let Err(error) = directory.sync_all() else { return Ok(()) };
    let remedy = match error.kind() {
        // Some network shares have no such call, so a crash could lose any file.
        ErrorKind::InvalidInput | ErrorKind::Unsupported => {
            "; its file system cannot do that, so back up elsewhere and copy the files"
        }
        _ => "",
    };
    let message = format!("cannot sync the directory {}: {error}{remedy}", path.display());
    Err(io::Error::new(error.kind(), message).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_that_cannot_sync_a_directory_is_named() {
        // Like some shares, procfs answers with EINVAL.
        let path = Path::new("/proc/self");
        let message = sync_directory(&File::open(path).unwrap(), path).unwrap_err().to_string();
        assert!(message.starts_with("cannot sync the directory /proc/self"), "{message}");
        assert!(message.ends_with("back up elsewhere and copy the files"), "{message}");
    }
}
