//! The file in which `changes` keeps its cursor between runs.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use dynamo_bulk::atomic_file;

pub(super) struct CursorFile {
    path: PathBuf,
    /// `None` until the file exists.
    cursor: Option<String>,
}

impl CursorFile {
    /// Reads the file if it exists, and checks that it can be replaced.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let name = path.display();
        let cursor = match path.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            _ => Some(read(path).with_context(|| format!("cannot read the cursor in {name}"))?),
        };
        // Fail before any key is printed, since the next run would print it again.
        atomic_file::create(path).with_context(|| format!("cannot write {name}"))?;
        Ok(Self { path: path.to_owned(), cursor })
    }

    pub(super) fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// Replaces the file durably, unless it holds this cursor already.
    pub(super) fn save(&mut self, cursor: String) -> anyhow::Result<()> {
        if self.cursor() != Some(&cursor) {
            atomic_file::write(&self.path, &format!("{cursor}\n"))
                .with_context(|| format!("cannot save the cursor in {}", self.path.display()))?;
            self.cursor = Some(cursor);
        }
        Ok(())
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    ensure!(path.metadata()?.is_file(), "it is not a regular file");
    let cursor = dynamo_text::read(path)?.trim().to_owned();
    // Beginning now instead would silently skip the changes since the cursor that was lost.
    ensure!(!cursor.is_empty(), "the file is empty; remove it, and begin again with --all");
    Ok(cursor)
}
