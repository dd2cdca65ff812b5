//! A backup in S3, which can neither append nor lock.
//!
//! The writer keeps the manifest in memory, and now and then replaces the stored one. Every write is
//! conditional: a part must not exist, and the manifest must be the one that this writer saw last.

mod leased_manifest;

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;

use super::{ANOTHER_WRITER, Folder, ManifestFile, ensure_empty};
use crate::files::manifest;
use crate::s3::{Replaces, S3, S3Url, Variables};
use leased_manifest::{HEARTBEAT, LeasedManifest};

pub(super) struct S3Folder {
    s3: Arc<S3>,
    url: S3Url,
}

impl S3Folder {
    pub(super) fn new(
        url: &S3Url,
        variables: &Variables<'_>,
        patience: Duration,
    ) -> anyhow::Result<Self> {
        Ok(Self { s3: Arc::new(S3::new(&url.bucket, variables, patience)?), url: url.clone() })
    }

    fn key(&self, file: &str) -> String {
        format!("{}{file}", self.url.prefix)
    }

    fn at(&self, prefix: String) -> Box<dyn Folder> {
        let url = S3Url { bucket: self.url.bucket.clone(), prefix };
        Box::new(Self { s3: Arc::clone(&self.s3), url })
    }
}

impl Folder for S3Folder {
    fn name_of(&self, file: &str) -> String {
        format!("{}/{file}", self.url)
    }

    fn read(&self, file: &str, bytes_max: u64) -> anyhow::Result<io::Result<Vec<u8>>> {
        match self.s3.get(&self.key(file), bytes_max) {
            Ok(Some(object)) => Ok(Ok(object.bytes)),
            Ok(None) => Ok(Err(io::Error::new(ErrorKind::NotFound, "no such object"))),
            // The fault is in this object alone: it may be archived, or encrypted with a lost key.
            Err(error) if self.s3.serves(&self.url.prefix) => Ok(Err(io::Error::other(error))),
            Err(error) => Err(error),
        }
    }

    fn list(&self, each: &mut dyn FnMut(&str, u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.s3.list(&self.url.prefix, each)
    }

    fn create(&self, file: &str, bytes: Bytes) -> anyhow::Result<()> {
        self.s3.put(&self.key(file), &bytes, &Replaces::Nothing)?.context(ANOTHER_WRITER).map(drop)
    }

    fn remove(&self, file: &str) -> anyhow::Result<()> {
        let removed = self.s3.delete(&self.key(file));
        removed.with_context(|| format!("cannot remove {}", self.name_of(file)))
    }

    fn inside(&self, name: &str) -> Box<dyn Folder> {
        self.at(self.key(name) + "/")
    }

    fn parent(&self) -> Box<dyn Folder> {
        let root = self.url.prefix.trim_end_matches('/').trim_end_matches(|c| c != '/');
        self.at(root.to_owned())
    }

    /// In S3, a folder exists for as long as it has an object.
    fn make(&self) -> anyhow::Result<()> {
        Ok(())
    }

    fn remove_if_empty(&self) -> anyhow::Result<()> {
        Ok(())
    }

    fn open_manifest(&self) -> anyhow::Result<(Vec<u8>, Box<dyn ManifestFile>)> {
        let key = self.key(manifest::FILE_NAME);
        let stored = self.s3.get(&key, manifest::BYTES_MAX)?;
        let text = match &stored {
            Some(object) => object.bytes.clone(),
            None => ensure_empty(self).map(|()| Vec::new())?,
        };
        Ok((text, Box::new(LeasedManifest::open(Arc::clone(&self.s3), key, stored, HEARTBEAT)?)))
    }
}

#[cfg(test)]
mod tests {
    use crate::s3::test_server::{TestServer, refusal};

    #[test]
    fn an_unreadable_object_is_damage_only_while_the_server_serves() {
        let read = |listing: u16| {
            let server = TestServer::start(move |asked| match asked.line.contains("/b/part?") {
                true => refusal(403, "InvalidObjectState"),
                false => refusal(listing, "AccessDenied"),
            });
            crate::files::folder::at_server("s3://b", &server).read("part", 9)
        };
        assert!(read(200).unwrap().unwrap_err().to_string().contains("archive"));
        assert!(read(403).is_err());
    }
}
