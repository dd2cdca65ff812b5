//! Lists the blob files of a column. The binding offers them only as text for people.

use std::io;

use super::columns::{Database, Handle};

/// A blob file that the manifest names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlobFile {
    pub(super) number: u64,
    /// The bytes that are not known to be garbage.
    pub(super) live_bytes: u64,
}

/// The column's blob files, oldest first. RocksDB holds its lock while it prints all files.
pub(super) fn list(db: &Database, family: &Handle<'_>) -> io::Result<Vec<BlobFile>> {
    let listing = db.property_value_cf(family, "rocksdb.sstables").map_err(io::Error::other)?;
    let listing = listing.ok_or_else(|| io::Error::other("RocksDB does not list its files"))?;
    let lines = listing.lines().filter(|line| line.starts_with("blob_file_number: "));
    lines
        .map(|line| parse(line).ok_or_else(|| io::Error::other(format!("cannot parse {line:?}"))))
        .collect()
}

fn parse(line: &str) -> Option<BlobFile> {
    let field =
        |name: &str| line.split(' ').skip_while(|word| *word != name).nth(1)?.parse::<u64>().ok();
    Some(BlobFile {
        number: field("blob_file_number:")?,
        live_bytes: field("total_blob_bytes:")?.checked_sub(field("garbage_blob_bytes:")?)?,
    })
}
