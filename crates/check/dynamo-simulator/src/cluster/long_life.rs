//! The theme of a long life: faults come one after the other, until every member has been replaced
//! several times.
//!
//! An operator follows the manual in each *episode*. The cluster must then come to rest without a
//! forced plan, and serve every key with the right value.
//!
//! `members` and `disks` play the episodes, `keys` the clients, and `rest` judges the cluster between
//! two episodes.
//!
//! The cluster has three or four members with N = 3, or begins as one node with N = 1 and grows. These
//! checks replace the usual ones: each step ends within 90 s, strict gets show the last writes, each
//! lock's history is linearizable, and members and bucket settings are as the operator has set them at
//! a member. The only exemption is a key whose only copy the operator has abandoned with `force`. A
//! finding lists the episodes before it.

mod disks;
mod keys;
mod members;
mod rest;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_checker::history::HostIndex;
use dynamo_checker::invariants::healed_cluster_serves;
use dynamo_checker::random::Stream;
use dynamo_protocol::{MemberInfo, Node};
use dynamo_types::{Bucket, BucketSettings, Replication};

use super::Cluster;
use super::shells::Shell;
use crate::disk::Crash;
use crate::markers::Marker;
use crate::run::Failure;

/// The most members at rest. Any two replica sets of a node then share another node, so one busy
/// partition gives all of the node's partitions a member that has met its disk.
pub(crate) const MEMBERS_MAX: u8 = 4;
/// How often each member is replaced at most.
pub(crate) const GENERATIONS_MAX: u8 = 3;

/// In the other seeds, nothing happens while the cluster heals.
const SEEDS_PER_DISTURBED: u64 = 3;

/// One loss at a time makes no follower begin anew.
const FEEDS_CONTINUE: &str = "feeds_survive_one_loss";

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the operator waits for anything: dozens of rounds of anti-entropy.
const WAIT_MAX: Duration = Duration::from_secs(90);

/// A kind of episode. Each seed leaves some kinds out, so that one bug does not hide another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Episode {
    Grow,
    Resize,
    ReplaceRunning,
    ReplaceDead,
    LoseDisk,
    SetDiskBack,
    SetDiskBackDuringOutage,
    LoseOnlyCopy,
    RemovedNodeReturns,
    Move,
    PowerCut,
    ChangeSettings,
    Idle,
}

/// The operator and the clients of a cluster, with what they know.
#[derive(Debug)]
struct Life<'a> {
    cluster: &'a mut Cluster,
    random: Stream,
    /// Each node that was made so far, as its operator has configured it.
    nodes: Vec<MemberInfo>,
    members: Vec<HostIndex>,
    /// The N that the operator has last committed.
    replication: Replication,
    removed: Vec<HostIndex>,
    revoked: BTreeSet<HostIndex>,
    /// The removed node that runs. Two of them could be a majority of an old replica set.
    returned: Option<HostIndex>,
    /// What the operator has last set at a member.
    settings: BTreeMap<Bucket, BucketSettings>,
    keys: keys::Keys,
    /// The episodes so far, for a finding.
    story: Vec<String>,
}

impl Cluster {
    /// Runs a whole seed of this theme. Fails with the first broken promise.
    pub(crate) fn live_long(&mut self) -> Result<(), Failure> {
        self.shells = self.host_indices().map(|_| Shell::default()).collect();
        for (shell, founder) in self.shells.iter_mut().zip(&self.config.members) {
            shell.address.clone_from(&founder.address);
        }
        let mut life = Life {
            random: Stream::new(self.options.seed, "long life"),
            nodes: self.config.members.clone(),
            members: (0..self.options.founders).map(HostIndex).collect(),
            replication: self.options.replication,
            removed: Vec::new(),
            revoked: BTreeSet::new(),
            returned: None,
            settings: BTreeMap::new(),
            keys: keys::Keys::declare(self),
            story: Vec::new(),
            cluster: self,
        };
        let outcome = life.live().map_err(|it| Failure { history: life.story.join("\n"), ..it });
        // The usual markers measure what the other seeds cover.
        self.markers.keep_from(Marker::LongLifeSeed);
        self.markers.hit(Marker::LongLifeSeed);
        outcome
    }
}

impl Life<'_> {
    fn live(&mut self) -> Result<(), Failure> {
        use Episode::*;
        let mut of_disks = self.draw_disk_faults();
        let mut others = self.draw_kinds(&[Move, PowerCut, ChangeSettings, Idle]);
        others.extend(self.draw_kinds(&[RemovedNodeReturns]).repeat(4));
        let mut replacements = self.draw_replacements();

        for host in self.members.clone() {
            self.cluster.start(host);
        }
        self.await_rest()?;
        self.use_keys(&self.all_keys(), None)?;
        self.cluster.followers.hosts = Some(self.members.clone());
        self.cluster.begin_followers(self.names());
        self.audit_followers(true)?;
        self.pass_up_to(Duration::from_secs(5));
        self.take_images();
        if self.members.len() == 1 {
            if self.random.chance(300) {
                self.play_one_of(&of_disks, HostIndex(0))?;
            }
            for _ in 0..self.random.between(1, 2) {
                self.play_one_of(&[Grow], HostIndex(0))?;
            }
        }
        for _ in 0..self.draw_generations() {
            // A member's first turn harms its disk, and its second one replaces it.
            let mut turns =
                [self.shuffled(self.members.clone()), self.shuffled(self.members.clone())].concat();
            if self.random.chance(400) {
                turns = self.shuffled(turns);
            }
            while let Some(host) = turns.pop() {
                if self.cluster.options.resizes.is_some() && self.random.chance(200) {
                    self.play_one_of(&[Resize], host)?;
                    (of_disks, replacements) = (self.draw_disk_faults(), self.draw_replacements());
                }
                let kinds = if turns.contains(&host) { &of_disks } else { &replacements };
                self.play_one_of(kinds, host)?;
                if self.random.chance(300) {
                    let host = self.any_member();
                    self.play_one_of(&others, host)?;
                }
            }
        }
        let answers = self.cluster.judge_locks()?;
        self.cluster.checked.add(super::linearizable::HISTORIES, answers);
        Ok(())
    }

    fn shuffled(&mut self, mut hosts: Vec<HostIndex>) -> Vec<HostIndex> {
        for last in 1..hosts.len() {
            hosts.swap(last, self.random.index(last + 1));
        }
        hosts
    }

    /// The faults of disks that the present N survives. Of two copies, neither may be lost: no majority would remain.
    fn draw_disk_faults(&mut self) -> Vec<Episode> {
        use Episode::*;
        match self.replication.get() {
            1 => self.draw_kinds(&[LoseOnlyCopy]),
            2 => Vec::new(),
            _ => self.draw_kinds(&[LoseDisk, SetDiskBack, SetDiskBackDuringOutage]),
        }
    }

    fn draw_replacements(&mut self) -> Vec<Episode> {
        let mut all = Vec::from([Episode::ReplaceRunning]);
        all.extend(self.can_spare_a_copy().then_some(Episode::ReplaceDead));
        let drawn = self.draw_kinds(&all);
        if drawn.is_empty() { all } else { drawn }
    }

    fn draw_kinds(&mut self, kinds: &[Episode]) -> Vec<Episode> {
        kinds.iter().copied().filter(|_| self.random.chance(700)).collect()
    }

    /// Larger clusters live through fewer generations, so that all seeds cost about the same. A short
    /// run has only one.
    fn draw_generations(&mut self) -> u64 {
        let most = u64::from(GENERATIONS_MAX) - u64::from(self.members.len() >= MEMBERS_MAX.into());
        let drawn = if self.random.chance(300) { most } else { 2 };
        drawn.min(self.cluster.options.duration.as_secs().div_ceil(20))
    }

    fn play_one_of(&mut self, kinds: &[Episode], host: HostIndex) -> Result<(), Failure> {
        if kinds.is_empty() {
            return Ok(());
        }
        let (episode, could_spare_a_copy) = (*self.random.pick(kinds), self.can_spare_a_copy());
        self.tell(format!("EPISODE {episode:?} at {host}, members {:?}", self.members));
        match episode {
            Episode::Grow => self.grow()?,
            Episode::Resize => self.resize()?,
            Episode::ReplaceRunning => self.replace_running(host)?,
            Episode::ReplaceDead => self.replace_dead(host)?,
            Episode::LoseDisk => self.lose_disk(host)?,
            Episode::SetDiskBack => self.set_disk_back(host)?,
            Episode::SetDiskBackDuringOutage => self.set_disk_back_during_outage(host)?,
            Episode::LoseOnlyCopy => self.lose_only_copy(host)?,
            Episode::RemovedNodeReturns => self.bring_removed_node_back()?,
            Episode::Move => self.move_member(host)?,
            Episode::PowerCut => {
                self.crash_under_load(host)?;
                self.start(host);
            }
            Episode::ChangeSettings => self.change_settings(host)?,
            Episode::Idle => self.pass_up_to(Duration::from_secs(10)),
        }
        let is_disturbed = self.disturb()?;
        self.use_busy_keys()?;
        self.await_rest()?;
        self.check_members()?;
        self.check_settings()?;
        self.read_every_key()?;
        let loses_no_log = {
            use Episode::*;
            matches!(episode, Grow | Resize | Move | PowerCut | Idle | RemovedNodeReturns)
        };
        let is_one_loss = could_spare_a_copy && episode != Episode::ChangeSettings;
        self.audit_followers(!is_disturbed && (loses_no_log || is_one_loss))?;
        self.take_images();
        if let Some(returned) = self.returned.take_if(|_| self.random.chance(250)) {
            self.stop(returned);
        }
        self.cluster.markers.hit(Marker::EpisodeHealed);
        Ok(())
    }

    /// Judges the mirrors at rest. `must_continue` says that no follower may have had to begin anew.
    fn audit_followers(&mut self, must_continue: bool) -> Result<(), Failure> {
        self.cluster.followers.hosts = Some(self.members.clone());
        self.cluster.audit_followers();
        self.cluster.judge_followers()?;
        let losses = core::mem::take(&mut self.cluster.followers.losses);
        if let Some(loss) = losses.into_iter().next().filter(|_| must_continue) {
            return Err(Failure::new(FEEDS_CONTINUE, loss));
        }
        let is_judged = must_continue && self.cluster.options.has_followers();
        self.cluster.checked.add(FEEDS_CONTINUE, is_judged.into());
        self.cluster.resume_followers();
        Ok(())
    }

    /// In some seeds, refills and transfers meet faults that harm no disk: the network is harsh, and a
    /// member loses power. Disks are copied in the middle of that work too. Returns whether that has
    /// happened.
    fn disturb(&mut self) -> Result<bool, Failure> {
        if self.cluster.options.seed % SEEDS_PER_DISTURBED != 1 || self.random.chance(400) {
            return Ok(false);
        }
        self.cluster.markers.hit(Marker::HealingDisturbed);
        self.cluster.network.begin_storm();
        self.pass_up_to(Duration::from_secs(4));
        self.take_images();
        let host = self.any_member();
        self.crash_under_load(host)?;
        self.start(host);
        self.pass_up_to(Duration::from_secs(1));
        self.cluster.links().heal();
        Ok(true)
    }

    fn tell(&mut self, what: String) {
        let now = self.cluster.now;
        self.cluster.followers.hosts = Some(self.members.clone());
        self.story.push(format!("  {} {what}", dynamo_checker::history::seconds(now)));
        self.cluster.trace.line(now, || what);
    }

    fn can_spare_a_copy(&self) -> bool {
        self.replication.get() >= 3
    }

    fn machine(&self, host: HostIndex) -> Option<&Node> {
        self.cluster.machine(host)
    }

    fn running_members(&self) -> Vec<HostIndex> {
        self.members.iter().copied().filter(|host| self.machine(*host).is_some()).collect()
    }

    fn any_member(&mut self) -> HostIndex {
        let running = self.running_members();
        *self.random.pick(&running)
    }

    /// Starts a node. Its `seeds` may be outdated, because the members dial it too.
    fn start(&mut self, host: HostIndex) {
        if self.random.chance(500) {
            self.update_seeds(host);
        }
        self.tell(format!("{host} starts, seeds {:?}", self.cluster.shells[host].seeds));
        self.cluster.start(host);
    }

    /// Gives a node the addresses of one or all of the other running members.
    fn update_seeds(&mut self, host: HostIndex) {
        let mut others = self.running_members();
        others.retain(|other| *other != host);
        if !others.is_empty() && self.random.chance(500) {
            others = vec![*self.random.pick(&others)];
        }
        let addresses = others.iter().map(|other| self.nodes[other.index()].address.clone());
        self.cluster.shells[host].seeds = addresses.collect();
    }

    /// Ends a process and closes its links, as a service manager does.
    fn stop(&mut self, host: HostIndex) {
        self.tell(format!("{host} stops"));
        self.cluster.crash(host, Crash::Process);
        for peer in self.cluster.peers(host) {
            self.cluster.hang_up(host, peer);
        }
    }

    fn isolate(&mut self, host: HostIndex, is_cut: bool) {
        self.tell(format!("{host} is cut off: {is_cut}"));
        for peer in self.cluster.peers(host) {
            self.cluster.links().set_cut_both_ways((host, peer), is_cut);
        }
    }

    fn pass_up_to(&mut self, most: Duration) {
        let time = self.random.duration_by_magnitude(most / 100, most);
        self.cluster.pass(time);
    }

    /// Lets time pass while `obstacle` names one. If it stays, the cluster has failed to heal.
    fn wait(
        &mut self,
        mut obstacle: impl FnMut(&mut Self) -> Option<String>,
    ) -> Result<(), Failure> {
        let until = self.cluster.now + WAIT_MAX;
        loop {
            let found = obstacle(self);
            let cluster = &*self.cluster;
            if let Some(anomaly) =
                cluster.anomalies().iter().chain(&cluster.observer.conflicts).next()
            {
                return Err(Failure::new(healed_cluster_serves::NAME, anomaly.clone()));
            }
            match found {
                None => return Ok(()),
                Some(why) if cluster.now >= until => {
                    return Err(Failure::new(rest::HEALS, format!("after {WAIT_MAX:?}, {why}")));
                }
                Some(_) => self.cluster.pass(POLL_INTERVAL),
            }
        }
    }

    fn await_start(&mut self, host: HostIndex) -> Result<(), Failure> {
        self.wait(|life| {
            life.machine(host).is_none_or(Node::is_starting).then(|| format!("{host} still starts"))
        })
    }
}
