//! The format of a node's data: noted in the stamp of the data directory, and required of links.
//!
//! It is also noted next to the run marker, which outlasts the disk.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::{fs, io};

use dynamo_storage::{Claimed, DirectoryFormat, DirectoryLock, StampError, StorageEngine, files};
use dynamo_transport::Endpoint;
use dynamo_types::Format;
use thiserror::Error;

use crate::database::columns;

/// Why a node cannot use data of this format.
#[derive(Debug, Error)]
pub enum FormatError {
    /// A later release wrote the data.
    #[error(
        "the data has format {format} and needs {program} or a later release: this one knows \
         formats up to {newest}", newest = Format::NEWEST.0
    )]
    Newer {
        /// The format of the data.
        format: u16,
        /// The program that first wrote it.
        program: String,
    },
    /// The stamp of a new directory cannot be written.
    #[error(transparent)]
    Stamp(#[from] StampError),
}

/// The claimed data directory, and the endpoint whose links must know its format.
#[derive(Debug)]
pub struct DataFormat {
    lock: DirectoryLock,
    /// Weak, so that the endpoint ends when the node stops.
    endpoint: Weak<Endpoint>,
    /// The file that outlasts the data directory.
    note: Option<PathBuf>,
}

impl DataFormat {
    /// Checks that this program can read the directory. A new directory gets the format with which
    /// its cluster began.
    pub fn begin(claimed: Claimed, genesis: Format) -> Result<Self, FormatError> {
        let is_new = matches!(claimed, Claimed::Fresh(_));
        let mut lock = claimed.into_lock();
        if is_new && genesis > Format::FIRST {
            lock.set_format(directory_format(genesis))?;
        }
        check_known(lock.format())?;
        Ok(Self { lock, endpoint: Weak::new(), note: None })
    }

    /// Keeps the node's format in this file from now on. If the node has lost data, returns the format that it had.
    /// Otherwise the disk is right, even if it is older: a reverted snapshot may serve a rollback.
    pub fn remember_in(&mut self, file: PathBuf, has_lost_data: bool) -> Option<Format> {
        let (noted, in_use) = (read_note(&file), self.in_use());
        let former = noted.filter(|noted| has_lost_data && *noted > in_use);
        if former.is_none() && noted != Some(in_use) {
            write_note(&file, in_use);
        }
        self.note = Some(file);
        former
    }

    /// The format in which the node stores and sends.
    pub fn in_use(&self) -> Format {
        Format(self.lock.format().number)
    }

    /// Makes the endpoint refuse nodes that do not know the format in use, also after it rises.
    pub(crate) fn require_of(&mut self, endpoint: &Arc<Endpoint>) {
        endpoint.require_node_version(self.in_use().0);
        self.endpoint = Arc::downgrade(endpoint);
    }

    /// Notes a newer format and creates its columns. Both must be done before anything of the format
    /// is stored or sent, so a node that fails here ends, as after a crash. The next start goes on
    /// from there.
    pub(crate) fn raise(&mut self, format: Format, engine: &dyn StorageEngine) {
        if let Err(error) = self.prepare(format, engine) {
            let error = error.as_ref();
            tracing::error!(error, %format, "this node cannot change its data to the cluster's format");
            dynamo_service::log_queue::flush_and_abort();
        }
        if let Some(file) = &self.note {
            write_note(file, format);
        }
        if let Some(endpoint) = self.endpoint.upgrade() {
            endpoint.require_node_version(format.0);
        }
        tracing::info!(%format, "the cluster uses a newer format: older releases cannot return");
    }

    /// The stamp comes first: it keeps older programs from a database with columns that they do not
    /// know.
    fn prepare(
        &mut self,
        format: Format,
        engine: &dyn StorageEngine,
    ) -> Result<(), Box<dyn std::error::Error>> {
        self.lock.set_format(directory_format(format))?;
        for column in columns(format) {
            engine.create_column(column)?;
        }
        Ok(())
    }
}

/// Checks that this program can read data of a format.
pub fn check_known(format: &DirectoryFormat) -> Result<(), FormatError> {
    if format.number > Format::NEWEST.0 {
        return Err(FormatError::Newer { format: format.number, program: format.program.clone() });
    }
    Ok(())
}

/// The note only shortens a wait, so a failure to read or write it is just logged.
fn read_note(file: &Path) -> Option<Format> {
    match fs::read_to_string(file).and_then(|it| it.trim().parse().map_err(io::Error::other)) {
        Ok(number) => return Some(Format(number)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => tracing::warn!(%error, "cannot read {}", file.display()),
    }
    None
}

fn write_note(file: &Path, format: Format) {
    if let Err(error) = files::replace(file, format!("{}\n", format.0).as_bytes()) {
        tracing::warn!(%error, "cannot write {}", file.display());
    }
}

fn directory_format(format: Format) -> DirectoryFormat {
    let program = concat!("dynamo-node ", env!("CARGO_PKG_VERSION")).to_owned();
    DirectoryFormat { number: format.0, program }
}
