//! What the runtime reports about the disk.

use std::time::Duration;

use super::text::TextFormat;

/// The state of the disk, for health and metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskReport {
    /// How long a new write would wait.
    pub delay: Duration,
    /// Bytes of the writes that wait or are being written.
    pub queued_bytes: usize,
    /// Whether this disk has lately been persistently slow, or too slow for a put with the
    /// default timeout.
    pub is_behind: bool,
    /// Whether this disk has lately refused a write for lack of space.
    pub was_full: bool,
    /// Whether this node has lately refused a put because disks were too slow, its own or others.
    pub refuses_puts: bool,
    /// Puts and deletes refused because disks were too slow.
    pub puts_refused: u64,
    /// Stores for which the commit queue had no room.
    pub queue_refusals: u64,
}

impl DiskReport {
    /// Whether the disk refuses puts for lack of space, or has just done so.
    pub fn is_full(&self, free_bytes: Option<u64>, free_bytes_min: u64) -> bool {
        self.was_full || free_bytes.is_some_and(|free| free < free_bytes_min)
    }
}

pub(super) fn render(page: &mut TextFormat, disk: &DiskReport) {
    let help = "Bytes of the writes that wait for the disk or are being written.";
    page.gauge("dynamo_commit_queue_bytes", help, disk.queued_bytes);
    let help = "Seconds that a new write waits for the disk: 0 below 0.1, and 60 during a stall.";
    page.gauge("dynamo_commit_delay_seconds", help, disk.delay.as_secs_f64());
    let help = "Stores for which the commit queue had no room.";
    page.counter("dynamo_commit_queue_refusals", help, disk.queue_refusals);
    let help = "Puts and deletes refused before any work because disks were too slow.";
    page.counter("dynamo_puts_refused_slow_disk", help, disk.puts_refused);
}
