//! Bounds what QUIC buffers for all clients together.
//!
//! QUIC buffers up to a connection's receive window, and what was granted cannot be taken back. So a client's
//! window stays narrow, and the client gets further *credit* that it can use once:
//! - for a long frame, once that has [room](super::arrivals);
//! - as a loan from a pool, which returns as the bytes are read. A loan grows while its client sends fast.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quinn::{Connection, VarInt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::clock;
use crate::limits::Limits;
use crate::tuning::{FIRST_WINDOW_BYTES, full_window_bytes};

/// A loan is at most this fraction of the free bytes. Of 64 MiB, a hundred busy clients get 550 KiB each.
const SHARES: usize = 16;
/// A loan is renewed after this many bytes at the earliest, because each renewal takes a packet.
const RENEWAL_BYTES_MIN: usize = FIRST_WINDOW_BYTES as usize / 2;
/// A renewal must follow the previous one within four round trips plus this time. A client that sends more
/// slowly is not short of credit, so it gets no more.
const RENEWAL_SLACK: Duration = Duration::from_millis(10);
/// The short frames that a link may always have in flight: 256 MiB for 4,096 clients, if all fall silent at once.
const SEND_BYTES_MIN: usize = 64 << 10;

/// What the links of all clients share. Each link holds a clone.
#[derive(Debug)]
pub(crate) struct Windows {
    pool: Arc<Semaphore>,
    bytes_max: usize,
    lane_bytes: usize,
    full_bytes: usize,
    write_timeout: Duration,
}

/// The windows of one client.
#[derive(Debug)]
pub(crate) struct Window {
    all: Arc<Windows>,
    connection: Connection,
    grants: Mutex<Grants>,
}

/// The unused credit is `for_frames` and `loan` together.
#[derive(Debug, Default)]
struct Grants {
    for_frames: usize,
    loan: Option<OwnedSemaphorePermit>,
    read_since_renewal: usize,
    renewed_at: Option<Instant>,
    send_bytes: usize,
}

impl Grants {
    fn lent(&self) -> usize {
        self.loan.as_ref().map_or(0, OwnedSemaphorePermit::num_permits)
    }
}

impl Windows {
    pub(crate) fn new(bytes_max: usize, limits: &Limits) -> Self {
        Self {
            pool: Arc::new(Semaphore::new(bytes_max.min(Semaphore::MAX_PERMITS))),
            bytes_max,
            lane_bytes: limits.lane_window_bytes as usize,
            full_bytes: full_window_bytes(limits) as usize,
            write_timeout: limits.flush_timeout.saturating_mul(30),
        }
    }
}

impl Window {
    pub(crate) fn new(all: Arc<Windows>, connection: Connection) -> Self {
        Self { all, connection, grants: Mutex::default() }
    }

    /// How long a write may wait, so that a client that never reads cannot keep the memory of its frames. By
    /// default a piece needs 9 KB/s to leave in this time.
    pub(super) fn write_timeout(&self) -> Duration {
        self.all.write_timeout
    }

    /// Notes that bytes were read, and lends twice as many if the pool allows.
    pub(super) fn note_read(&self, bytes: usize) {
        let mut grants = self.grants();
        let of_frames = bytes.min(grants.for_frames);
        grants.for_frames -= of_frames;
        let repaid = grants.lent().min(bytes - of_frames);
        drop(grants.loan.as_mut().and_then(|loan| loan.split(repaid)));
        grants.read_since_renewal += bytes - of_frames;
        if grants.read_since_renewal >= RENEWAL_BYTES_MIN.max(grants.lent() / 4) {
            let wanted = grants.lent() + 2 * std::mem::take(&mut grants.read_since_renewal);
            let fair = self.all.pool.available_permits() / SHARES;
            let (now, patience) = (clock::now(), 4 * self.connection.rtt() + RENEWAL_SLACK);
            if grants.renewed_at.replace(now).is_some_and(|at| now <= at + patience) {
                self.lend(&mut grants, wanted.min(fair).min(self.all.lane_bytes));
            }
        }
    }

    /// A lane must wait for room. It gets what it can fill meanwhile, so that it does not hold up the other
    /// lanes. That takes only from the pool's upper half.
    pub(super) fn note_wait(&self) {
        if self.all.pool.available_permits() > self.all.bytes_max / 2 {
            self.lend(&mut self.grants(), self.all.lane_bytes);
        }
    }

    /// Lets the client send the rest of a frame that has room.
    pub(super) fn admit_frame(&self, bytes: usize) {
        let mut grants = self.grants();
        grants.for_frames += bytes;
        self.credit(bytes);
    }

    /// Sets what QUIC may keep of sent bytes until they are acknowledged. The sender counts the memory of long
    /// frames, and short ones get the link's share of twice the pool's size.
    pub(super) fn fit_sends(&self, has_long_frame: bool) {
        // Powers of two, so that the share seldom changes.
        let links = Arc::strong_count(&self.all).next_power_of_two();
        let fair = (self.all.bytes_max / links).saturating_mul(2).max(SEND_BYTES_MIN);
        let bytes = if has_long_frame { usize::MAX } else { fair }.min(self.all.full_bytes);
        if std::mem::replace(&mut self.grants().send_bytes, bytes) != bytes {
            self.connection.set_send_window(bytes as u64);
        }
    }

    /// Raises the loan to `bytes`.
    fn lend(&self, grants: &mut Grants, bytes: usize) {
        let further = u32::try_from(bytes.saturating_sub(grants.lent())).unwrap_or(u32::MAX);
        if further > 0
            && let Ok(permit) = Arc::clone(&self.all.pool).try_acquire_many_owned(further)
        {
            match &mut grants.loan {
                Some(loan) => loan.merge(permit),
                none => *none = Some(permit),
            }
            self.credit(further as usize);
        }
    }

    /// quinn announces a wider window at once, and narrows it again as the bytes are read.
    fn credit(&self, bytes: usize) {
        let wider = FIRST_WINDOW_BYTES.saturating_add(u32::try_from(bytes).unwrap_or(u32::MAX));
        self.connection.set_receive_window(VarInt::from_u32(wider));
        self.connection.set_receive_window(VarInt::from_u32(FIRST_WINDOW_BYTES));
    }

    fn grants(&self) -> MutexGuard<'_, Grants> {
        self.grants.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
