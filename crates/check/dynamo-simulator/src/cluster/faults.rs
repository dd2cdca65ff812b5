//! Faults: which ones strike which nodes for how long. Also crashes and restarts.

use core::num::NonZeroUsize;
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use dynamo_checker::history::HostIndex;
use dynamo_protocol::{CollectionSettings, Column, Node, NodeOptions, Recovered, rows};
use dynamo_types::Format;

use super::admission::Gate;
use super::shells::{SEEDS_PAUSE, Shell};
use super::{Cluster, Happening};
use crate::disk::Crash;
use crate::markers::Marker;
use crate::network::RECONNECT_MAX;
use crate::options::{FaultClass, any_host, narrow};
use crate::theme::{Theme, damages_rows_at_healing};
use crate::toy_scripts::ToyInterpreter;

/// The end of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultEnd {
    /// The node starts again.
    Restart(HostIndex),
    /// The machine continues.
    Resume(HostIndex),
    /// The link passes messages again.
    Mend(HostIndex, HostIndex),
    /// The link delivers everything that it held back.
    Unclog(HostIndex, HostIndex),
    /// The disk is as fast as before.
    DiskFast(HostIndex),
    /// The disk has room again.
    DiskRoomy(HostIndex),
    /// Reads succeed again.
    ReadsFine(HostIndex),
}

impl Cluster {
    pub(super) fn begin_storm(&mut self) {
        (self.storm, self.clients_work) = (true, true);
        self.network.begin_storm();
        for host in self.host_indices() {
            self.refresh_clock(host);
        }
        for client in 0..self.clients.len() {
            self.schedule(Duration::from_millis(1), Happening::ClientWakes(client));
        }
        self.use_changing_bucket();
        self.begin_linearizable_clients();
        if !self.options.faults.is_empty() {
            self.schedule_fault();
        }
    }

    fn schedule_fault(&mut self) {
        let least = Duration::from_millis(50);
        let pause = self.fault_random.duration(least, self.options.fault_pause_max);
        self.schedule(pause, Happening::Fault);
    }

    pub(super) fn fault(&mut self) {
        if !self.storm {
            return;
        }
        let class = *self.fault_random.pick(&self.options.faults);
        if self.spares_restart(class) {
            return self.schedule_fault();
        }
        self.trace.note(self.now, 5, [class as u64, 0]);
        self.trace.line(self.now, || format!("FAULT {class:?}"));
        self.strike(class);
        // Operators go on with their upgrade, so that the format may rise amid the faults.
        let old = self.host_indices().find(|host| self.hosts[*host].newest < Format::NEWEST);
        if let Some(host) = old.filter(|_| self.format_random.chance(400)) {
            self.end_old_program(host);
        }
        self.schedule_fault();
    }

    fn draw_host(&mut self) -> HostIndex {
        any_host(&mut self.fault_random, self.options.nodes)
    }

    /// Draws how long a fault lasts: mostly briefly, so that clients make progress, and sometimes
    /// longer than any timeout of the nodes.
    fn draw_fault_duration(&mut self) -> Duration {
        let (low, high) = match self.options.theme {
            // Many of these outlast the garbage collection of a delete.
            Some(Theme::Sessions) => (Duration::from_secs(1), Duration::from_secs(15)),
            _ => (Duration::from_millis(20), Duration::from_millis(6_000)),
        };
        self.fault_random.duration_by_magnitude(low, high)
    }

    fn end_after(&mut self, duration: Duration, end: FaultEnd) {
        self.schedule(duration, Happening::FaultEnds(end));
    }

    fn end_later(&mut self, end: FaultEnd) {
        let duration = self.draw_fault_duration();
        self.end_after(duration, end);
    }

    fn strike(&mut self, class: FaultClass) {
        let host = self.draw_host();
        if self.takes_media_fault(class, host) {
            return;
        }
        match class {
            FaultClass::Crash => {
                if self.crash(host, Crash::Process) {
                    self.markers.hit(Marker::Crashed);
                }
            }
            FaultClass::CrashMidTurn => self.hosts[host].dies_mid_turn = true,
            FaultClass::PowerCut => {
                if self.crash(host, Crash::Power) {
                    self.markers.hit(Marker::PowerLost);
                }
            }
            FaultClass::PowerCutAll => {
                self.markers.hit(Marker::PowerLostAll);
                for host in self.host_indices() {
                    self.crash(host, Crash::Power);
                }
            }
            FaultClass::Pause => self.pause_for_a_while(host),
            FaultClass::ClockJump => {
                self.markers.hit(Marker::ClockJumped);
                let hour: u64 = 3_600_000_000;
                let most = *self.fault_random.pick(&[10_000, 1_000_000, hour]);
                let jump =
                    self.fault_random.between(0, 2 * most).cast_signed() - most.cast_signed();
                self.hosts[host].wall.offset_microseconds += jump;
                let window = self.options.timing.retry_window.as_micros();
                if u128::try_from(jump).is_ok_and(|ahead| ahead >= window / 2) {
                    self.evidence.forgetting_jumps.push((self.now, host));
                }
            }
            FaultClass::CutLinks | FaultClass::Isolate => {
                self.markers.hit(Marker::LinksCut);
                let duration = self.draw_fault_duration();
                for other in self.peers(host) {
                    if class == FaultClass::Isolate || self.fault_random.chance(500) {
                        self.cut(host, other, duration);
                        self.cut(other, host, duration);
                    }
                }
            }
            FaultClass::CutOneWay => {
                self.markers.hit(Marker::LinkCutOneWay);
                let other = self.draw_host();
                let duration = self.draw_fault_duration();
                if other != host {
                    self.cut(host, other, duration);
                }
            }
            FaultClass::SplitGroups => self.split_groups(host),
            FaultClass::ClogLinks => self.clog_links(host),
            FaultClass::SlowDisk => {
                self.markers.hit(Marker::DiskSlow);
                self.hosts[host].disk.slowness = narrow(self.fault_random.magnitude(4, 500));
                self.end_later(FaultEnd::DiskFast(host));
            }
            FaultClass::FullDisk => {
                self.markers.hit(Marker::DiskFull);
                self.hosts[host].disk.full = true;
                self.end_later(FaultEnd::DiskRoomy(host));
            }
            FaultClass::FailingReads => {
                self.markers.hit(Marker::ReadsFailed);
                let odds = self.fault_random.magnitude(20, 1_000);
                self.hosts[host].disk.read_failures_per_mille = narrow(odds);
                self.end_later(FaultEnd::ReadsFine(host));
            }
            FaultClass::FailedSync => {
                self.markers.hit(Marker::SyncFailed);
                self.hosts[host].disk.fail_next_sync = true;
                // An operator notices eventually and restarts the node.
                self.end_later(FaultEnd::Restart(host));
            }
            FaultClass::DamagedRow => self.damage(host),
            FaultClass::OperatorSetsBucket => self.operator_sets_bucket(host),
            FaultClass::DamagedHint => self.damage_hint(host),
            FaultClass::VanishedRow => self.vanish_row(host),
            FaultClass::DamagedMeta => {
                self.damage_meta(host);
                self.maybe_damage_sorted_index(host);
                self.damage_term(host);
            }
            FaultClass::LostDisk => {
                self.disk_to_lose(host).into_iter().for_each(|it| self.lose_disk(it))
            }
            FaultClass::OldDisk => self.roll_disk_back(host),
            FaultClass::OperatorsChangeMembers => self.operator_changes_members(host),
        }
    }

    /// Cuts all links between two groups of nodes. The bridge node still reaches both, except among sessions:
    /// it would deliver its hints before any tombstone is collected.
    fn split_groups(&mut self, bridge: HostIndex) {
        let others: Vec<HostIndex> = self.peers(bridge).collect();
        let first = self.fault_random.index(others.len());
        let (mut one, mut two) = (vec![others[first]], Vec::new());
        for other in others.iter().filter(|other| **other != others[first]) {
            let joins = !two.is_empty() && self.fault_random.chance(500);
            if joins { &mut one } else { &mut two }.push(*other);
        }
        if self.options.theme == Some(Theme::Sessions) {
            one.push(bridge);
            let replicas = &self.history.keys[0].replicas;
            if replicas.len() + 2 <= self.hosts.len() && self.fault_random.chance(600) {
                // Then only hints hold what one side acknowledges, while the other side collects garbage.
                (one, two) = self.host_indices().partition(|host| replicas.contains(host));
            }
            self.trace.line(self.now, || format!("{one:?} and {two:?} are partitioned"));
        } else {
            self.markers.hit(Marker::GroupsSplit);
            self.trace
                .line(self.now, || format!("{one:?} and {two:?} are connected only by {bridge}"));
        }
        let duration = self.draw_fault_duration();
        for a in &one {
            for b in &two {
                self.cut(*a, *b, duration);
                self.cut(*b, *a, duration);
            }
        }
    }

    /// Holds messages back on some of a node's links, in one direction or both. Connections stand
    /// and datagrams pass, so nothing indicates a fault.
    fn clog_links(&mut self, host: HostIndex) {
        let duration = self.draw_fault_duration();
        for other in self.peers(host) {
            for (from, to) in [(host, other), (other, host)] {
                if self.fault_random.chance(400) {
                    self.markers.hit(Marker::LinkClogged);
                    self.network.clog((from, to));
                    self.end_after(duration, FaultEnd::Unclog(from, to));
                }
            }
        }
    }

    /// Sometimes holds back all messages of a node that has just run a forwarded update, for longer than
    /// the sender waits. The next replica then tries to take over an update that must not run again.
    /// Independent faults rarely begin within that round trip.
    pub(super) fn maybe_stall_coordinator(&mut self, host: HostIndex) {
        let per_mille = self.options.workload.stalls_per_mille;
        if !self.storm || per_mille == 0 || !self.fault_random.chance(per_mille) {
            return;
        }
        self.markers.hit(Marker::CoordinatorStalled);
        self.trace.line(self.now, || format!("FAULT {host} stalls after running an update"));
        let hop = self.options.timing.hop_timeout;
        let duration = self.fault_random.duration(hop, 3 * hop);
        for other in self.peers(host) {
            self.network.clog((host, other));
            self.end_after(duration, FaultEnd::Unclog(host, other));
        }
    }

    fn cut(&mut self, from: HostIndex, to: HostIndex, duration: Duration) {
        self.links().set_cut((from, to), true);
        self.end_after(duration, FaultEnd::Mend(from, to));
    }

    fn pause_for_a_while(&mut self, host: HostIndex) {
        let state = &mut self.hosts[host];
        if state.machine.is_some() && !state.paused {
            self.markers.hit(Marker::Paused);
            self.pause(host);
            self.end_later(FaultEnd::Resume(host));
        }
    }

    pub(crate) fn pause(&mut self, host: HostIndex) {
        self.hosts[host].paused = true;
        self.links().set_paused(host, true);
    }

    pub(super) fn fault_ends(&mut self, end: FaultEnd) {
        self.trace.line(self.now, || format!("FAULT ENDS {end:?}"));
        match end {
            FaultEnd::Restart(host) => self.restart(host),
            FaultEnd::Resume(host) => self.resume(host),
            FaultEnd::Mend(from, to) => self.links().set_cut((from, to), false),
            FaultEnd::Unclog(from, to) => self.links().unclog((from, to)),
            FaultEnd::DiskFast(host) => self.hosts[host].disk.slowness = 1,
            FaultEnd::DiskRoomy(host) => self.hosts[host].disk.full = false,
            FaultEnd::ReadsFine(host) => self.hosts[host].disk.read_failures_per_mille = 0,
        }
    }

    pub(crate) fn resume(&mut self, host: HostIndex) {
        if !self.hosts[host].paused {
            return;
        }
        self.hosts[host].paused = false;
        self.hosts[host].turn_pending = false;
        self.links().set_paused(host, false);
        self.schedule_turn(host);
    }

    /// Ends a process, and restarts the node after a while. Returns false if no process runs.
    pub(crate) fn crash(&mut self, host: HostIndex, crash: Crash) -> bool {
        if !self.end_process(host, crash) {
            return false;
        }
        if self.options.theme == Some(Theme::LongLife) {
            // The operator decides whether the node starts again.
            return true;
        }
        let (low, high) = (Duration::from_millis(5), Duration::from_millis(4_000));
        let down = self.fault_random.duration_by_magnitude(low, high);
        self.end_after(down, FaultEnd::Restart(host));
        true
    }

    /// Ends a process without scheduling a restart. Returns false if no process runs.
    pub(super) fn end_process(&mut self, host: HostIndex, crash: Crash) -> bool {
        let now = self.now;
        let state = &mut self.hosts[host];
        let Some(machine) = state.machine.take() else { return false };
        let process = state.process;
        state.gate = None;
        state.inbox.clear();
        state.finished_work = None;
        state.turn_pending = false;
        state.paused = false;
        state.armed = None;
        state.dies_mid_turn = false;
        let journal = (crash != Crash::Process).then(|| self.journal_rows(host));
        let unreported = self.hosts[host].disk.crash(crash);
        if let Some(journal) = journal {
            self.note_forgotten_writes(host, journal);
        }
        self.observe_unreported(host, unreported);
        self.observer.disk_may_differ(host, &self.hosts[host].disk);
        self.trace.note(now, 6, [u64::from(host.0), crash as u64]);
        self.trace.line(now, || format!("{host} CRASHES: {crash:?}"));
        self.add_counters(&machine);
        if crash != Crash::Process {
            self.evidence.power_losses.push((now, host));
        }
        self.links().set_up(host, false);
        self.break_attempts(process);
        true
    }

    pub(super) fn add_counters(&mut self, machine: &Node) {
        self.markers.hit_times(Marker::EqualRows, machine.counters().gets_from_equal_rows);
        self.markers.hit_times(Marker::EntryAnswer, machine.counters().updates_with_entry_answer);
        self.markers.hit_times(Marker::Outbid, machine.counters().ledger_ballots_outbid);
        self.markers.hit_times(Marker::HomeReadOthers, machine.counters().ledger_quorum_reads);
        self.machine_counters.add_all(machine.counters().each());
    }

    /// Starts a node that is down, or restarts one whose disk stopped after a failed sync.
    pub(super) fn restart(&mut self, host: HostIndex) {
        if self.machine(host).is_some() {
            if !self.hosts[host].disk.is_stopped() {
                return;
            }
            self.crash(host, Crash::Process);
        }
        self.start(host);
    }

    pub(crate) fn start(&mut self, host: HostIndex) {
        let seed = self.random.bits();
        self.start_with_seed(host, seed);
    }

    /// The counterpart of `node_options` in `dynamo-runtime`.
    fn node_options(&self, host: HostIndex) -> NodeOptions {
        let shell = self.shells.get(host.index());
        let mut options = NodeOptions::default();
        options.count_copies_by_zone = self.options.zones.is_some();
        options.expect_members_at_seeds =
            shell.is_some_and(Shell::has_seeds) || self.lockstep.seeded.contains(&host);
        options.settling_period = Some(self.options.settling_period);
        options.dial_time = Some(match shell {
            // As in the real shell, this time covers the first question to the seeds.
            Some(_) => SEEDS_PAUSE + RECONNECT_MAX,
            None if self.options.lockstep => Duration::ZERO,
            None => 2 * RECONNECT_MAX,
        });
        options.record_cache_bytes = Some(self.options.record_cache_bytes);
        options.collections = self.options.collection_cache_bytes.map(|cache_bytes| {
            let mut collections = CollectionSettings::new(cache_bytes);
            collections.patches_above = 0;
            collections
        });
        // As on a real node whose `limits.collection_bytes_max` is not set.
        options.collection_bytes_max = Some(self.config.limits.value_bytes_max);
        let is_linearizable = self.has_linearizable_theme();
        options.long_work =
            self.options.long_work_time.map(|_| super::long_work::settings(is_linearizable));
        options.interpreter = Some(Arc::new(ToyInterpreter));
        options.trace_types = true;
        options.backward_scans = true;
        options.recent_writes_bytes = Some(self.options.recent_writes_bytes);
        options.large_message_bytes = self.options.large_message_bytes.and_then(NonZeroUsize::new);
        options
    }

    pub(super) fn start_with_seed(&mut self, host: HostIndex, seed: u64) {
        let now = self.now;
        self.process_counter += 1;
        let process = self.process_counter;
        // Monotonic clocks of different processes are unrelated.
        let monotonic_base = self.random.below(1 << 50);
        let mut config = self.config.clone();
        config.announcement = Some(self.announcement(host));
        config.joins = self.spare_info(host);
        config.formats = self.choose_program(host);
        let options = self.node_options(host);
        let gate = self.options.admission.map(Gate::new);
        let state = &mut self.hosts[host];
        config.node = state.id;
        (state.process, state.seed) = (process, seed);
        state.addresses.clear();
        state.monotonic_base = monotonic_base;
        let meta = state.disk.rows(Column::Meta).filter(|(key, _)| {
            !matches!(
                key[..],
                [rows::INDEX | rows::SORTED_INDEX | rows::TERM | rows::LOG_ENTRIES, ..]
            )
        });
        let meta = meta.map(|(key, value)| (key.clone(), value.cloned())).collect();
        if state.disk_lost || state.has_lost_marker {
            state.settings_unknown_until = now + LEARNS_SETTINGS_WITHIN;
        }
        let mut recovered = Recovered { meta, incomplete: state.disk_lost, ..Recovered::default() };
        for (key, value) in state.disk.rows(Column::Hints) {
            recovered.count_hint(key, value.map_or(0, Bytes::len));
        }
        match Node::with_options(config, options, &recovered, state.now(now), seed) {
            Ok(machine) => (state.machine, state.gate) = (Some(machine), gate),
            Err(error) => {
                self.report_anomaly(format!("{host} does not start: {error}"));
                return;
            }
        }
        if recovered.incomplete && recovered.meta.is_empty() {
            self.check_empty_disk_is_incomplete(host);
        }
        self.note_lost_clocks(host);
        self.trace.note(now, 7, [u64::from(host.0), process]);
        self.trace.line(now, || format!("{host} STARTS as process {process}"));
        self.links().set_up(host, true);
        self.start_shell(host);
        self.schedule_turn(host);
        self.rush_to(host);
    }

    pub(crate) fn start_all(&mut self) {
        for host in self.host_indices() {
            self.start(host);
        }
    }

    /// Ends all faults, and waits until the cluster has settled.
    pub(super) fn heal(&mut self) {
        if damages_rows_at_healing(&self.options) {
            let host = self.draw_host();
            (0..self.keys.len()).for_each(|_| self.damage(host));
        }
        self.storm = false;
        self.clients_work = self.options.theme == Some(Theme::HealingUnderLoad);
        self.healed_at = self.now;
        self.trace.line(self.now, || "HEAL".to_owned());
        for host in self.host_indices() {
            let state = &mut self.hosts[host];
            state.disk.slowness = 1;
            state.disk.full = false;
            state.disk.read_failures_per_mille = 0;
            state.disk.fail_next_sync = false;
            state.dies_mid_turn = false;
            self.resume(host);
            self.end_old_program(host);
            self.restart(host);
        }
        self.links().heal();
        self.pass(SETTLING);
        // A sync that was under way may have stopped a disk only after the first restart.
        for host in self.host_indices() {
            self.restart(host);
        }
        self.pass(SETTLING);
        self.force_lone_replicas();
        if self.clients_work {
            self.heal_under_load();
        }
        self.await_transfers();
    }

    /// Demands that all copies become complete while the clients go on. Then stops the clients.
    fn heal_under_load(&mut self) {
        let incomplete = |it: &Self| {
            it.host_indices()
                .find(|host| it.machine(*host).is_none_or(|node| node.incomplete_partitions() > 0))
        };
        if let Some(host) =
            self.wait_while(HEALS_UNDER_LOAD_WITHIN, Duration::from_secs(1), incomplete)
        {
            self.evidence.strays.push(format!("{host} stays incomplete while clients work"));
        }
        self.markers.hit(Marker::HealedUnderLoad);
        self.clients_work = false;
        self.pass(SETTLING);
    }
}

/// How long a node with an empty disk may take to learn the buckets' settings: links are up again
/// within seconds if none is cut. Until then the node uses the defaults. With N = 1, no other
/// replica could tell it sooner.
const LEARNS_SETTINGS_WITHIN: Duration = Duration::from_secs(5);

/// How long an empty disk may take to fill at the smallest background budget of any seed.
const HEALS_UNDER_LOAD_WITHIN: Duration = Duration::from_secs(300);

/// How long a healed cluster gets before it must serve: connections time out and come back, and
/// requests under way end.
const SETTLING: Duration = Duration::from_secs(8);
