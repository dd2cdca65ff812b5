//! Old and new programs in one cluster, and the checks that no old program meets a newer format.

use core::time::Duration;

use dynamo_checker::history::HostIndex;
use dynamo_membership::{Formats, MemberStatus};
use dynamo_messages::{Envelope, Needs};
use dynamo_protocol::{StoreWrite, rows};
use dynamo_types::{Format, Instant, NodeId};

use super::Cluster;
use crate::disk::Crash;
use crate::markers::Marker;
use crate::network::{IDLE_TIMEOUT, RECONNECT_MAX};
use crate::options::Programs;

/// How many of a thousand starts take the old program, as long as that can read the disk.
const OLD_PER_MILLE: u32 = 500;

/// After this time, all members know which program a node runs: their old links to it have timed
/// out, and new ones are made.
const NOTICED_WITHIN: Duration =
    Duration::from_secs(IDLE_TIMEOUT.as_secs() * 2 + RECONNECT_MAX.as_secs());

impl Cluster {
    /// The program that a node starts, and the format of its disk.
    pub(super) fn choose_program(&mut self, host: HostIndex) -> Formats {
        let on_disk = self.hosts[host].disk.format;
        let (genesis, newest) = match self.options.programs {
            Programs::Old(old) => (old, old),
            Programs::New => (Format::NEWEST, Format::NEWEST),
            // An old program refuses a disk of a newer format.
            Programs::Mixed(old) if on_disk > old || self.is_healing() => (old, Format::NEWEST),
            Programs::Mixed(old) if self.format_random.chance(OLD_PER_MILLE) => {
                self.markers.hit(Marker::OldProgram);
                (old, old)
            }
            Programs::Mixed(old) => (old, Format::NEWEST),
        };
        // An empty disk gets the format with which the cluster began.
        let in_use = on_disk.max(genesis);
        let formats = Formats { in_use, newest };
        let now = self.now;
        let state = &mut self.hosts[host];
        state.disk.format = in_use;
        state.newest = newest;
        state.started_before = core::mem::replace(&mut state.started_at, now);
        self.network.set_formats(host, formats);
        formats
    }

    /// Makes every later start use the newest program, as after healing.
    pub(crate) fn install_new_program(&mut self) {
        let Programs::Old(old) = self.options.programs else {
            panic!("the nodes run no old release")
        };
        (self.options.programs, self.healed_at) = (Programs::Mixed(old), self.now);
    }

    fn is_healing(&self) -> bool {
        self.healed_at > Instant::ZERO
    }

    /// Ends a process of the old program, so that the node can start with the new one.
    pub(super) fn end_old_program(&mut self, host: HostIndex) {
        let is_mixed = matches!(self.options.programs, Programs::Mixed(_));
        if is_mixed && self.hosts[host].newest < Format::NEWEST {
            self.crash(host, Crash::Process);
        }
    }

    /// A node uses a newer format from now on.
    pub(super) fn format_raised(&mut self, host: HostIndex, format: Format) {
        self.markers.hit(Marker::FormatRaised);
        if self.hosts.iter().all(|other| other.disk.format < format) {
            self.check_first_use(host, format);
            // Another node restarts at this very moment, perhaps with the old program.
            if let Some(other) = self.host_indices().find(|other| self.storm && *other != host) {
                self.crash(other, Crash::Process);
            }
        }
        self.hosts[host].disk.format = format;
        let events = self.network.raise(host, format);
        self.deliver_all(events);
    }

    /// The first node to use a format cuts off all programs that do not know it. That is a mistake
    /// if a member has run such a program for so long that the node must have noticed.
    fn check_first_use(&mut self, host: HostIndex, format: Format) {
        let Some(machine) = self.machine(host) else { return };
        let member = |node: NodeId| {
            machine.members().get(node).is_some_and(|known| known.status != MemberStatus::Removed)
        };
        let old = self.hosts.iter().find(|other| {
            let has_run = self.now.saturating_since(other.started_at);
            other.machine.is_some()
                && other.newest < format
                && has_run > NOTICED_WITHIN
                && member(other.id)
        });
        if let Some(old) = old.map(|old| old.id) {
            self.report_anomaly(format!(
                "{host} begins {format}, which member {old} does not know"
            ));
        }
    }

    /// Whatever a node stores must be readable for every program that may start on its disk.
    pub(super) fn check_stored_format(&mut self, host: HostIndex, writes: &[StoreWrite]) {
        let in_use = self.hosts[host].disk.format;
        for write in writes {
            let StoreWrite::Put { column, key, value } = write else { continue };
            let needed = rows::format_of(*column, key, value);
            if needed.is_none_or(|needed| needed > in_use) {
                let row = format!("a row of {column:?} that needs {needed:?}");
                self.report_anomaly(format!("{host}, which uses {in_use}, stores {row}: {key:?}"));
            }
        }
    }

    /// The receiver must know a message's format. If the content may be stored, the whole cluster
    /// must know it.
    pub(super) fn check_sent_format(
        &mut self,
        host: HostIndex,
        to: HostIndex,
        envelope: &Envelope,
    ) {
        let in_use = self.hosts[host].disk.format;
        let is_allowed = match envelope.message.needs() {
            Needs::Cluster(format) => format <= in_use,
            Needs::Link(format) => {
                // A node has closed its links of older formats, so they deliver nothing.
                let agreed = self.network.agreed(host, to);
                format <= agreed || agreed < in_use
            }
        };
        if !is_allowed {
            let message = &envelope.message;
            self.report_anomaly(format!("{host}, which uses {in_use}, sends to {to}: {message:?}"));
        }
    }
}
