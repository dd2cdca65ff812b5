//! The shell's worker for long work, and its memory for results (protocol rule 16).

use core::sync::atomic::{AtomicU32, Ordering};
use core::time::Duration;
use std::sync::Arc;

use dynamo_checker::history::HostIndex;
use dynamo_datatypes::Outcome;
use dynamo_protocol::{LongWorkSettings, ResultMemory};

use super::{Cluster, ProcessEvent};
use crate::markers::Marker;

/// One in so many lists of members finds no room.
const LISTS_PER_REFUSAL: u32 = 16;

/// Budgets so small that a few members make long work. The theme of linearizable buckets has only strings.
pub(super) fn settings(has_only_strings: bool) -> LongWorkSettings {
    let mut settings = LongWorkSettings::default();
    (settings.turn_steps, settings.request_steps, settings.free_steps) =
        if has_only_strings { (100, 60, 30) } else { (200, 130, 40) };
    settings.memory = Some(Arc::new(ScarceMemory::default()));
    settings
}

#[derive(Debug, Default)]
struct ScarceMemory {
    lists: AtomicU32,
}

impl ResultMemory for ScarceMemory {
    fn hold(&self, outcomes: &mut [Outcome]) -> bool {
        outcomes.iter().all(|outcome| outcome.element_count() < 2)
            || self.lists.fetch_add(1, Ordering::Relaxed) % LISTS_PER_REFUSAL
                != LISTS_PER_REFUSAL - 1
    }
}

impl Cluster {
    /// Runs the work that a turn has delegated. Its result returns later.
    pub(super) fn begin_long_work(&mut self, host: HostIndex) {
        let state = &mut self.hosts[host];
        let work = state.machine.as_mut().and_then(|machine| machine.poll_long_work());
        let (Some(work), Some(longest)) = (work, self.options.long_work_time) else { return };
        self.markers.hit(Marker::LongWorkRan);
        let time = match self.options.lockstep {
            true => longest,
            false => self.random.duration(Duration::from_micros(1), longest),
        };
        // Unlike disks and links, the worker takes its time in lockstep too.
        self.queue.push(self.now + time, self.in_process(host, ProcessEvent::Worked(work.run())));
    }
}
