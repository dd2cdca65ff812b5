//! Released methods of `Node` that newer ones have replaced. Each only calls its replacement.

use alloc::sync::Arc;
use core::time::Duration;

use dynamo_datatypes::Interpreter;
use dynamo_messages::{Mutation, Update};
use dynamo_replica::{CollectionSettings, LongWorkSettings};
use dynamo_types::Now;

use super::Node;
use crate::options::NodeOptions;

impl Node {
    /// Sets [`NodeOptions::count_copies_by_zone`]. Call this before the first event.
    pub fn count_copies_by_zone(&mut self) {
        self.apply_options(NodeOptions { count_copies_by_zone: true, ..NodeOptions::default() });
    }

    /// Sets [`NodeOptions::expect_members_at_seeds`].
    pub fn expect_members_at_seeds(&mut self) {
        self.apply_options(NodeOptions { expect_members_at_seeds: true, ..NodeOptions::default() });
    }

    /// Sets [`NodeOptions::settling_period`]. Call this before the first event.
    pub fn set_settling_period(&mut self, period: Duration) {
        self.apply_options(NodeOptions { settling_period: Some(period), ..NodeOptions::default() });
    }

    /// Sets [`NodeOptions::dial_time`]. Call this before the first event.
    pub fn set_dial_time(&mut self, time: Duration) {
        self.apply_options(NodeOptions { dial_time: Some(time), ..NodeOptions::default() });
    }

    /// Sets [`NodeOptions::record_cache_bytes`]. Call this before the first event.
    pub fn cache_records(&mut self, bytes_max: usize) {
        self.apply_options(NodeOptions {
            record_cache_bytes: Some(bytes_max),
            ..NodeOptions::default()
        });
    }

    /// Sets [`NodeOptions::collections`]. Call this before the first event.
    pub fn patch_collections(&mut self, settings: CollectionSettings) {
        self.apply_options(NodeOptions { collections: Some(settings), ..NodeOptions::default() });
    }

    /// Sets [`NodeOptions::collection_bytes_max`].
    pub fn limit_collections(&mut self, bytes_max: usize) {
        self.apply_options(NodeOptions {
            collection_bytes_max: Some(bytes_max),
            ..NodeOptions::default()
        });
    }

    /// Sets [`NodeOptions::long_work`]. Call this before the first event.
    pub fn delegate_long_work(&mut self, settings: LongWorkSettings) {
        self.apply_options(NodeOptions { long_work: Some(settings), ..NodeOptions::default() });
    }

    /// Sets [`NodeOptions::interpreter`].
    pub fn set_interpreter(&mut self, interpreter: Arc<dyn Interpreter>) {
        self.apply_options(NodeOptions {
            interpreter: Some(interpreter),
            ..NodeOptions::default()
        });
    }

    /// Sets [`NodeOptions::trace_types`].
    pub fn trace_types(&mut self) {
        self.apply_options(NodeOptions { trace_types: true, ..NodeOptions::default() });
    }

    /// Calls [`are_disks_too_slow_to_write`](Self::are_disks_too_slow_to_write) for a put.
    pub fn are_disks_too_slow_for(&mut self, now: Now, put: &Mutation) -> bool {
        self.are_disks_too_slow_to_write(now, &put.name, &put.options)
    }

    /// Calls [`are_disks_too_slow_to_write`](Self::are_disks_too_slow_to_write) for an update that writes.
    pub fn are_disks_too_slow_for_update(&mut self, now: Now, update: &Update) -> bool {
        self.are_disks_too_slow_to_write(now, &update.name, &update.options)
    }
}
