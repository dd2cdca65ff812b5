//! This node's figures of the buckets that have an SLA.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamo_json::measurements::NodeReport;
use dynamo_overview::figures::BucketFigures;
use dynamo_service::sla::SlidingWindows;
use dynamo_types::{Bucket, Instant};

use super::Shell;
use crate::samples;

/// A small part of the shortest step of a window.
const ADVANCE_EVERY: Duration = Duration::from_millis(250);
/// The bounds of latencies in a member's figures, which all buckets share: about 60 KiB of the
/// 256 KiB that figures may take. Up to eight buckets usually keep all of theirs.
const BOUNDS_MAX: usize = 4_000;

#[derive(Debug, Default)]
pub(super) struct MeasuredBuckets {
    windows: BTreeMap<Bucket, SlidingWindows>,
    /// The fingerprint of the settings that `windows` follows.
    settings: Option<u128>,
    advance_at: Instant,
}

impl MeasuredBuckets {
    /// Tells the doors which buckets to measure, if any settings have changed. A bucket keeps its
    /// counts unless the time of its SLA changes.
    pub(super) fn follow_settings(&mut self, shell: &Shell<'_>) {
        let table = shell.node.buckets();
        if self.settings.replace(table.fingerprint()) == Some(table.fingerprint()) {
            return;
        }
        let (mut before, mut meters) = (std::mem::take(&mut self.windows), Vec::new());
        for (bucket, sla) in table.slas() {
            let kept = before.remove(bucket).filter(|kept| kept.meter().within() == sla.within());
            let windows =
                kept.unwrap_or_else(|| SlidingWindows::new(shell.now.monotonic, sla.within()));
            meters.push((bucket.clone(), sla, Arc::clone(windows.meter())));
            self.windows.insert(bucket.clone(), windows);
        }
        shell.native.door.metrics().slas().replace(meters);
    }

    /// Needs no timer of its own: the history wakes the event loop every second.
    pub(super) fn advance(&mut self, now: Instant) {
        if !self.windows.is_empty() && now >= self.advance_at {
            self.advance_at = now + ADVANCE_EVERY;
            self.windows.values_mut().for_each(|windows| windows.advance(now));
        }
    }

    /// The summary of all buckets, for the overview.
    pub(super) fn figures(&self, shell: &Shell<'_>) -> BTreeMap<String, BucketFigures> {
        let figures = |(bucket, windows): (&Bucket, &SlidingWindows)| {
            let sampled = shell.node.trade_offs(bucket);
            let mut figures = BucketFigures {
                requests: windows.read(),
                gets: sampled.gets,
                gets_with_siblings: sampled.gets_with_siblings,
                gets_compared: sampled.gets_compared,
                gets_stale: sampled.gets_stale,
                spread: sampled.spread.into_iter().collect(),
                writes_incomplete: sampled.puts_incomplete,
            };
            figures.coarsen(BOUNDS_MAX / self.windows.len());
            (bucket.to_string(), figures)
        };
        self.windows.iter().map(figures).collect()
    }

    /// All figures of one bucket. They are empty if this node knows of no SLA for it.
    pub(super) fn report(&self, shell: &Shell<'_>, bucket: &Bucket) -> NodeReport {
        let requests = self.windows.get(bucket).map(SlidingWindows::read).unwrap_or_default();
        let samples = samples::of(shell.node, bucket, &requests.minute.gets.latencies);
        NodeReport { requests, samples }
    }
}
