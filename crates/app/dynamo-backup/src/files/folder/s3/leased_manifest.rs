//! The manifest of a backup in S3, which doubles as its writer's lease.
//!
//! While a writer runs, the manifest ends with a signature: a line without a line feed, which readers
//! ignore. Every upload changes the signature, and a heartbeat uploads regularly. A later backup takes
//! over only after it has seen the manifest stay unchanged for several heartbeats, so no two clocks
//! are compared. Safety does not depend on this timing: every upload is conditional, so a writer that
//! was only paused fails at its next one.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use dynamo_bulk::reporter;

use crate::files::folder::{ANOTHER_WRITER, ManifestFile};
use crate::s3::{Object, Replaces, S3};

/// The time between heartbeats, unless the manifest is large.
pub(super) const HEARTBEAT: Duration = Duration::from_secs(5);
/// Large manifests get fewer heartbeats, so that these take little bandwidth from the parts.
const HEARTBEAT_BYTES_PER_SECOND_MAX: u64 = 256 << 10;
/// A lease lasts 30 seconds, and so survives one upload that times out after 20.
const HEARTBEATS_PER_LEASE: u32 = 6;
const POLLS_PER_HEARTBEAT: u32 = 5;
/// Between heartbeats, the manifest is uploaded once the new parts are this many times its size.
/// These uploads therefore add at most a sixteenth to a backup of any size.
const PARTS_PER_MANIFEST: u64 = 16;
const SIGNATURE_START: &str = "written by process ";

/// Holds the lease from `begin` until `finish`, or until it is dropped.
pub(super) struct LeasedManifest {
    state: Arc<Mutex<State>>,
    /// Dropping the sender stops the thread.
    heartbeat: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

struct State {
    s3: Arc<S3>,
    key: String,
    text: Vec<u8>,
    /// The stored version. After a failed upload it is unknown, and this holds the error instead.
    stored: Result<Replaces, String>,
    is_leased: bool,
    unlisted_bytes: u64,
    uploads: u64,
    heartbeat: Duration,
}

impl LeasedManifest {
    /// Writes nothing. If `stored` is leased, waits until the lease expires, and fails if it is renewed.
    pub(super) fn open(
        s3: Arc<S3>,
        key: String,
        stored: Option<Object>,
        heartbeat: Duration,
    ) -> anyhow::Result<Self> {
        let (text, stored) = match stored {
            Some(object) => {
                wait_for_expiry(&s3, &key, &object, heartbeat)?;
                (object.bytes, Ok(Replaces::Version(object.etag)))
            }
            None => (Vec::new(), Ok(Replaces::Nothing)),
        };
        let state = State {
            s3,
            key,
            text,
            stored,
            is_leased: false,
            unlisted_bytes: 0,
            uploads: 0,
            heartbeat,
        };
        Ok(Self { state: Arc::new(Mutex::new(state)), heartbeat: None })
    }
}

impl ManifestFile for LeasedManifest {
    fn begin(&mut self, length: u64, lines: &[u8]) -> anyhow::Result<()> {
        let mut state = lock(&self.state);
        state.text.truncate(usize::try_from(length)?);
        state.text.extend_from_slice(lines);
        state.is_leased = true;
        state.upload();
        state.check()?;
        match &self.heartbeat {
            // A truncated manifest has a shorter lease, so the thread must recompute its interval.
            Some((wake, _)) => wake.send(()).context("the heartbeat has stopped")?,
            None => {
                let ((wake, woken), shared) = (mpsc::channel(), Arc::clone(&self.state));
                let thread = thread::Builder::new().spawn(move || hold_lease(&shared, &woken));
                self.heartbeat = Some((wake, thread.context("cannot start the heartbeat")?));
            }
        }
        Ok(())
    }

    fn append(&mut self, line: &[u8], part_bytes: u64) -> anyhow::Result<()> {
        let mut state = lock(&self.state);
        state.text.extend_from_slice(line);
        state.unlisted_bytes += part_bytes;
        if state.unlisted_bytes >= PARTS_PER_MANIFEST * state.text.len() as u64 {
            state.upload();
        }
        state.check()
    }

    fn finish(&mut self, line: &[u8]) -> anyhow::Result<()> {
        let mut state = lock(&self.state);
        state.text.extend_from_slice(line);
        state.is_leased = false;
        state.upload();
        state.check()
    }
}

impl Drop for LeasedManifest {
    /// The thread releases the lease, because requests to S3 cannot run inside the caller's runtime.
    fn drop(&mut self) {
        if let Some((wake, thread)) = self.heartbeat.take() {
            drop(wake);
            if thread.join().is_err() {
                reporter::note("warning: the backup's heartbeat has crashed");
            }
        }
    }
}

impl State {
    /// Records a failure for [`check`](Self::check), so that the writer also sees failed heartbeats.
    fn upload(&mut self) {
        let Ok(stored) = &self.stored else { return };
        (self.uploads, self.unlisted_bytes) = (self.uploads + 1, 0);
        let mut bytes = self.text.clone();
        if self.is_leased {
            let (process, now, upload) = (std::process::id(), crate::files::now(), self.uploads);
            bytes.extend(format!("{SIGNATURE_START}{process} at {now}, upload {upload}").bytes());
        }
        let etag = self.s3.put(&self.key, &bytes.into(), stored);
        let etag = etag.and_then(|etag| etag.context(ANOTHER_WRITER));
        self.stored = etag.map(Replaces::Version).map_err(|error| format!("{error:#}"));
    }

    fn check(&self) -> anyhow::Result<()> {
        self.stored.as_ref().map(drop).map_err(|error| anyhow!("{error}"))
    }

    /// Removes the signature of an unfinished manifest, so that the next backup need not wait.
    fn release(&mut self) {
        // The backup may have failed because S3 is down, and the lease expires anyway, so do not retry.
        if let (true, Ok(stored)) = (self.is_leased, &self.stored)
            && let Err(error) = self.s3.put_within(
                &self.key,
                &std::mem::take(&mut self.text).into(),
                stored,
                Duration::ZERO,
            )
        {
            reporter::note(&format!(
                "warning: cannot release the backup's lease, so the next run waits for it to expire: \
                 {error:#}"
            ));
        }
    }
}

fn wait_for_expiry(
    s3: &S3,
    key: &str,
    manifest: &Object,
    heartbeat: Duration,
) -> anyhow::Result<()> {
    let last_line = manifest.bytes.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
    if !last_line.starts_with(SIGNATURE_START.as_bytes()) {
        return Ok(());
    }
    let interval = interval_for(manifest.bytes.len(), heartbeat);
    reporter::note(&format!(
        "found an unfinished backup; waiting up to {} to see whether it is still running",
        humantime::Duration::from(interval * HEARTBEATS_PER_LEASE)
    ));
    // Count polls instead of time, because the writer cannot renew its lease during an S3 outage.
    for _ in 0..HEARTBEATS_PER_LEASE * POLLS_PER_HEARTBEAT {
        let etag = s3.etag_after(key, interval / POLLS_PER_HEARTBEAT)?;
        ensure!(etag.as_ref() == Some(&manifest.etag), ANOTHER_WRITER);
    }
    Ok(())
}

fn hold_lease(state: &Mutex<State>, woken: &mpsc::Receiver<()>) {
    let interval = || {
        let state = lock(state);
        interval_for(state.text.len(), state.heartbeat)
    };
    loop {
        let event = woken.recv_timeout(interval());
        let mut state = lock(state);
        match event {
            Err(RecvTimeoutError::Disconnected) => return state.release(),
            Err(RecvTimeoutError::Timeout) if state.is_leased => state.upload(),
            Err(RecvTimeoutError::Timeout) | Ok(()) => {}
        }
    }
}

fn interval_for(manifest_bytes: usize, heartbeat: Duration) -> Duration {
    heartbeat.max(Duration::from_secs(manifest_bytes as u64 / HEARTBEAT_BYTES_PER_SECOND_MAX))
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("uploads do not panic")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::s3::Variables;
    use crate::s3::test_server::{TestServer, variable_in};

    const FAST: Duration = Duration::from_millis(10);
    const NEVER: Duration = Duration::from_secs(3600);

    fn connect(server: &TestServer) -> Arc<S3> {
        let variables = Variables(&|name| variable_in(&server.variables(), name));
        Arc::new(S3::new("b", &variables, Duration::ZERO).unwrap())
    }

    fn begin(s3: &Arc<S3>, heartbeat: Duration) -> anyhow::Result<LeasedManifest> {
        let mut manifest =
            LeasedManifest::open(Arc::clone(s3), "m".into(), s3.get("m", 999)?, heartbeat)?;
        manifest.begin(0, b"start\n").map(|()| manifest)
    }

    fn stored(s3: &S3) -> Vec<u8> {
        s3.get("m", 999).unwrap().unwrap().bytes
    }

    #[test]
    fn a_later_backup_yields_to_a_running_one_even_if_that_writes_no_parts() {
        let server = TestServer::with_objects();
        let s3 = connect(&server);
        let mut running = begin(&s3, 10 * FAST).unwrap();
        assert_eq!(begin(&s3, HEARTBEAT).err().unwrap().to_string(), ANOTHER_WRITER);
        running.finish(b"end\n").unwrap();
        drop(running);
        assert_eq!(stored(&s3), b"start\nend\n");
    }

    #[test]
    fn a_silent_writer_loses_its_lease_and_cannot_write_again() {
        let server = TestServer::with_objects();
        let s3 = connect(&server);
        let mut paused = begin(&s3, NEVER).unwrap();
        begin(&s3, FAST).unwrap().finish(b"later\n").unwrap();
        assert_eq!(paused.append(b"part\n", 1 << 20).unwrap_err().to_string(), ANOTHER_WRITER);
        assert!(paused.append(b"bucket\n", 0).is_err() && paused.finish(b"end\n").is_err());
        drop(paused);
        assert_eq!(stored(&s3), b"start\nlater\n");
    }

    #[test]
    fn a_failed_backup_saves_its_progress_and_releases_its_lease() {
        let server = TestServer::with_objects();
        let s3 = connect(&server);
        begin(&s3, NEVER).unwrap().append(b"part\n", 1).unwrap();
        assert_eq!(stored(&s3), b"start\npart\n");
        let before = server.asked().len();
        begin(&s3, FAST).unwrap();
        let gets = server.asked().into_iter().skip(before).filter(|it| it.line.starts_with("GET"));
        assert_eq!(gets.count(), 1);
    }
}
