//! Checks what a start needs of this machine, without changing anything.

use std::io;
use std::net::{TcpListener, UdpSocket};
use std::path::Path;

use dynamo_config::host::Host;
use dynamo_config::settings::Settings;
use dynamo_runtime::formats;
use dynamo_storage::{StampError, directory, files};
use dynamo_transport::BindError;

use super::check::Checked;
use super::error::{RunError, directory_error, system};
use crate::processor;

/// Checks the processor, the memory, the directories that the node writes to, and its ports. The node may be
/// running, and then holds its locks and ports rightly.
///
/// # Errors
/// The error with which a start by the same user would fail. The database is not opened.
pub fn check_machine(settings: &Settings, checked: &Checked) -> Result<(), RunError> {
    processor::check()?;
    // Fitting logs the same warnings about memory and open files as a start.
    let host = Host::detect().map_err(system("read the limits on memory and open files"))?;
    let settings = &settings.fitted_to(&host);
    let data = &settings.data;
    let at_data = |step| move |source| StampError::Io { path: data.clone(), step, source };
    if let Some(format) = checked.stamp().inspect(data).map_err(directory_error)? {
        formats::check_known(&format)?;
    }
    files::check_writable(data).map_err(at_data("write"))?;
    checked.marker.check_writable()?;
    if let Some(folder) = settings.ready_file.parent() {
        check_existing_folder(folder).map_err(system("write the ready file"))?;
    }

    let is_running = directory::is_in_use(data).map_err(at_data("test the lock"))?;
    let unless_own = |bound: io::Result<()>| match bound {
        Err(error) if is_running && error.kind() == io::ErrorKind::AddrInUse => Ok(()),
        bound => bound,
    };
    unless_own(UdpSocket::bind(checked.quic).map(drop))
        .map_err(|source| BindError::Socket { address: checked.quic, source })?;
    if let Some(address) = settings.redis.address {
        unless_own(TcpListener::bind(address).map(drop))
            .map_err(|source| RunError::Redis { address, source })?;
    }
    unless_own(TcpListener::bind(checked.http).map(drop))
        .map_err(|source| RunError::Http { address: checked.http, source })
}

fn check_existing_folder(folder: &Path) -> io::Result<()> {
    std::fs::metadata(folder.join("."))?;
    files::check_writable(folder)
}
