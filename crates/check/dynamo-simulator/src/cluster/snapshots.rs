//! Snapshots of a machine with its memory.
//!
//! The state of a newly started process depends only on its seed and its disk. So a snapshot is
//! taken at a start, and a revert starts from the same disk with the same seed.

use dynamo_checker::history::HostIndex;

use super::Cluster;
use crate::disk::Crash;

impl Cluster {
    pub(crate) fn take_snapshot(&mut self, host: HostIndex) {
        self.crash(host, Crash::Power);
        self.hosts[host].disk.put_aside();
        self.start(host);
        let state = &mut self.hosts[host];
        state.snapshot = Some(state.seed);
    }

    pub(crate) fn revert_to_snapshot(&mut self, host: HostIndex) {
        let seed = self.hosts[host].snapshot.expect("a snapshot was taken");
        self.crash(host, Crash::Power);
        self.hosts[host].disk.roll_back();
        self.start_with_seed(host, seed);
    }

    /// A process has found that its memory was reverted, and ends.
    pub(super) fn process_ends_itself(&mut self, host: HostIndex) {
        let state = &mut self.hosts[host];
        if state.snapshot != Some(state.seed) {
            self.report_anomaly(format!("{host} wrongly concludes that it was reverted"));
        }
        self.crash(host, Crash::Process);
    }
}
