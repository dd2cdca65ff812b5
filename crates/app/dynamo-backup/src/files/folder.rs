//! The place of a backup's files: a directory, or a folder in S3.

mod directory;
mod s3;

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;

use super::check::Depth;
use crate::s3::{S3Url, Variables};

/// Where a backup is, as the command line names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    /// A directory of this machine.
    Directory(PathBuf),
    /// `s3://BUCKET/PATH`.
    S3(S3Url),
}

/// The files of a backup. All calls block.
pub(crate) trait Folder: Send + Sync {
    /// The path or URL of a file, for messages.
    fn name_of(&self, file: &str) -> String;
    /// Returns the first `bytes_max` bytes of a file. The inner error says that this file is absent
    /// or unreadable. The outer error says nothing about the file.
    fn read(&self, file: &str, bytes_max: u64) -> anyhow::Result<io::Result<Vec<u8>>>;
    /// Tells `each` the name and size of every entry, in any order.
    fn list(&self, each: &mut dyn FnMut(&str, u64) -> anyhow::Result<()>) -> anyhow::Result<()>;
    /// Stores a new file durably.
    fn create(&self, file: &str, bytes: Bytes) -> anyhow::Result<()>;
    /// Succeeds if the file is absent.
    fn remove(&self, file: &str) -> anyhow::Result<()>;
    /// A folder in this one, which need not exist.
    fn inside(&self, name: &str) -> Box<dyn Folder>;
    /// The folder that holds this one.
    fn parent(&self) -> Box<dyn Folder>;
    /// Creates the folder durably, unless it exists.
    fn make(&self) -> anyhow::Result<()>;
    fn remove_if_empty(&self) -> anyhow::Result<()>;
    /// Returns the manifest's text, and the means to change it. Without a manifest, the folder must
    /// be empty or absent.
    fn open_manifest(&self) -> anyhow::Result<(Vec<u8>, Box<dyn ManifestFile>)>;
}

/// A manifest that is being written. Of two processes that write one, at least one gets an error.
pub(crate) trait ManifestFile: Send {
    /// Keeps the first `length` bytes, and adds `lines`, durably.
    fn begin(&mut self, length: u64, lines: &[u8]) -> anyhow::Result<()>;
    /// Adds a line that stands for `part_bytes` of work. An interruption may lose the last lines.
    fn append(&mut self, line: &[u8], part_bytes: u64) -> anyhow::Result<()>;
    /// Adds the last line. All lines are then durable, and in the folder.
    fn finish(&mut self, line: &[u8]) -> anyhow::Result<()>;
}

#[derive(Debug, thiserror::Error)]
#[error("its manifest was removed or changed meanwhile, so the backup is unusable; take a new one")]
pub(crate) struct ManifestLost;

impl Location {
    /// Parses a path or an S3 URL. Refuses `-` and other URLs.
    pub fn parse(path: PathBuf) -> Result<Self, &'static str> {
        match path.to_str().and_then(S3Url::parse) {
            Some(url) => url.map(Self::S3),
            None if dynamo_text::local_path_or_stream(path.clone()).is_err() => {
                Err("URLs are not supported here, except s3://BUCKET/PATH")
            }
            None => dynamo_text::local_path(path).map(Self::Directory),
        }
    }

    /// How to check a backup by default. Reading a directory is cheap, but a download takes time and money.
    pub(crate) fn default_depth(&self) -> Depth {
        match self {
            Self::Directory(_) => Depth::Checksums,
            Self::S3(_) => Depth::Sizes,
        }
    }

    /// Reads and writes nothing yet. A failing request to S3 is repeated for as long as `patience`.
    pub(crate) fn folder(&self, patience: Duration) -> anyhow::Result<Box<dyn Folder>> {
        Ok(match self {
            Self::Directory(path) => Box::new(directory::Directory(path.clone())),
            Self::S3(url) => {
                let variables = Variables(&|name| std::env::var(name).ok());
                Box::new(s3::S3Folder::new(url, &variables, patience)?)
            }
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(f),
            Self::S3(url) => url.fmt(f),
        }
    }
}

/// The folder of a URL at a test's server.
#[cfg(test)]
pub(super) fn at_server(url: &str, server: &crate::s3::test_server::TestServer) -> Box<dyn Folder> {
    let (url, variables) = (S3Url::parse(url).unwrap().unwrap(), server.variables());
    let variables = Variables(&|name| crate::s3::test_server::variable_in(&variables, name));
    Box::new(s3::S3Folder::new(&url, &variables, Duration::ZERO).unwrap())
}

fn ensure_empty(folder: &dyn Folder) -> anyhow::Result<()> {
    folder.list(&mut |name, _| {
        anyhow::ensure!(name == "lost+found", "it holds {name}; choose a new or empty directory");
        Ok(())
    })
}

/// The error of the second writer.
const ANOTHER_WRITER: &str = "another backup is writing to it";
