//! Everything that the checks may look at after a run.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use dynamo_messages::Receipt;
use dynamo_types::{Durability, Instant, ObjectName, WallTime};
use dynamo_versioning::{Dot, Hlc};

use crate::causality::Ancestry;
use crate::excuses::{self, UsedExcuses};
use crate::history::{History, HostIndex, KeyIndex, Outcome, Read, Write, WriteId};
use crate::invariants::settings_are_current::AcknowledgedPut;

/// A version as it is stored on a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldVersion {
    /// The write that made it; none if no client of the workload did.
    pub write: Option<WriteId>,
    /// Its dot.
    pub dot: Dot,
    /// Its hybrid timestamp.
    pub hlc: Hlc,
    /// Whether it is a tombstone.
    pub tombstone: bool,
    /// Whether the value is what this write wrote to this key.
    pub intact: bool,
}

/// The record of one key on one node's disk, at the end of the run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeldRecord {
    /// Its versions.
    pub versions: Vec<HeldVersion>,
    /// Writes that the record claims were replaced: its context covers their dots, and it holds no
    /// such version.
    pub claims_replaced: Vec<WriteId>,
    /// Why the row cannot be read; none if it can.
    pub unreadable: Option<String>,
}

impl HeldRecord {
    /// The writes whose versions the record holds.
    pub fn writes(&self) -> impl Iterator<Item = WriteId> + '_ {
        self.versions.iter().filter_map(|version| version.write)
    }
}

/// A dot of a write, as first seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Minted {
    /// The dot.
    pub dot: Dot,
    /// Its hybrid timestamp.
    pub hlc: Hlc,
    /// When it was first seen in a store or a message.
    pub at: Instant,
    /// The node that minted it.
    pub by: HostIndex,
}

/// Whether the cluster fell silent after healing. A round is either a window of time without
/// requests, or one read of every key from every node.
#[derive(Debug, Clone, Default)]
pub struct Quiet {
    /// How many rounds passed, up to the first silent one.
    pub rounds: u32,
    /// Whether a silent round came: the nodes wrote no object row in it.
    pub reached: bool,
    /// Object rows that the nodes wrote in the last round.
    pub writes_in_last_round: u64,
}

/// What one running node knows of the cluster at the end of the run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownOfCluster {
    /// A digest of the members.
    pub members: u128,
    /// A digest of all buckets' settings.
    pub buckets: u128,
    /// The format that the node uses.
    pub format: u16,
    /// The node's mistakes about other running nodes, worded to follow the node's name.
    pub mistakes: Vec<String>,
}

/// A version that a fallback no longer keeps for a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemovedHint {
    /// When it was removed.
    pub at: Instant,
    /// The fallback that removed it.
    pub by: HostIndex,
    /// The replica that the hint was for.
    pub target: HostIndex,
    /// The write that made the version.
    pub write: WriteId,
    /// Whether the target's disk held the version, or a record that covered it, at that moment.
    pub there: bool,
}

/// A removed hint in a cluster whose members change. Other nodes may have received it instead of
/// its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReroutableHint {
    /// The removal.
    pub removed: RemovedHint,
    /// The nodes that covered the version right after it, as replicas or in hints.
    pub holders: BTreeSet<HostIndex>,
    /// The size of the key's replica set, as the fallback knew it then; during a transfer, that of the smaller one.
    pub replicas: usize,
}

/// A retry that a node refused as not applied, after an earlier attempt with an unknown outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RefusedRetry {
    /// The write.
    pub write: WriteId,
    /// When the client sent this attempt.
    pub sent: Instant,
    /// When the client got the refusal.
    pub answered: Instant,
}

/// A renewal that was acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Renewal {
    /// The write whose value was renewed.
    pub write: WriteId,
    /// When the client sent the first attempt.
    pub invoked: Instant,
    /// What a right clock showed when the client got the answer.
    pub ended: WallTime,
    /// The new expiry; none for never.
    pub until: Option<WallTime>,
    /// The copies that the answer counted.
    pub receipt: Receipt,
}

/// A value with an expiry, whose row a replica has removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemovedValue {
    /// The write that made the value.
    pub write: WriteId,
    /// The replica.
    pub by: HostIndex,
    /// When the row was removed.
    pub at: Instant,
    /// The value's expiry, by the renewals in that row.
    pub expired_at: WallTime,
}

/// The largest difference between correct clocks, including the error of reading them.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3);

/// A run in which N has changed. Small numbers r and w may then be majorities too, so requests also count by what
/// their clients meant.
#[derive(Debug, Default)]
pub struct Resized {
    /// The writes that asked for at least a majority, and had the regular quorum, by their client and
    /// their beginning.
    pub majority_writes: BTreeSet<(u16, Instant)>,
    /// The reads that asked for at least a majority, in the same way.
    pub majority_reads: BTreeSet<(u16, Instant)>,
    /// The size of the largest replica set that each key has had.
    pub most_replicas: BTreeMap<KeyIndex, usize>,
}

/// Everything that the checks may look at.
#[derive(Debug, Default)]
pub struct Evidence {
    /// What clients did.
    pub history: History,
    /// True causality, rebuilt from what clients had read.
    pub ancestry: Ancestry,
    /// Like `ancestry`, but conservative about a delete without context that was minted twice. Here
    /// it covers only what both of its coordinators saw, because a client that read one tombstone
    /// may know nothing of the other. None if there is no such delete.
    pub sure_ancestry: Option<Ancestry>,
    /// The dots of each write, in the order seen; more than one if it was minted more than once.
    pub minted: BTreeMap<WriteId, Vec<Minted>>,
    /// Writes that a client saw under a dot missing from `minted`. An observer outside the nodes
    /// cannot learn which dot that was.
    pub minted_unseen: BTreeSet<WriteId>,
    /// Writes that their application sent again while an attempt was in doubt. A native client's own
    /// attempts do not count.
    pub sent_again: BTreeSet<WriteId>,
    /// Writes that were sent while some node used a format below 5.
    pub below_format_5: BTreeSet<WriteId>,
    /// Writes that were sent while some node used a format below 7.
    pub below_format_7: BTreeSet<WriteId>,
    /// How far the nodes' cluster times have differed during the run, but no more than their wall clocks have.
    /// One wrong clock adds nothing while the median hides it.
    pub clock_error: Duration,
    /// Writes of which a version was replaced by a coordinator that did not know it as a twin.
    pub replaced_unlisted: BTreeSet<WriteId>,
    /// When each node first reported a version of a write as stored.
    pub stored: BTreeMap<(WriteId, HostIndex), Instant>,
    /// When a client or another node handed each write to each node, in order.
    pub asked: BTreeMap<(WriteId, HostIndex), Vec<Instant>>,
    /// Writes in messages that the network delivered twice, which no real connection does: a
    /// replica may have refused one copy and accepted the other.
    pub doubled: BTreeSet<WriteId>,
    /// The hybrid timestamps in the acknowledgements of writes.
    pub acknowledged_hlc: BTreeMap<WriteId, Hlc>,
    /// Dots that were seen with two different versions.
    pub dot_conflicts: Vec<String>,
    /// Deletes whose tombstones a replica garbage-collected because all replicas had them. They
    /// still count as replacing what they covered.
    pub collected: BTreeSet<WriteId>,
    /// Versions of acknowledging hints that fallbacks removed.
    pub hints_removed: Vec<RemovedHint>,
    /// Removed versions that their target's disk lacked, in clusters whose members change.
    pub reroutable_hints: Vec<ReroutableHint>,
    /// What the disks hold at the end: every row of every node, by key.
    pub disks: BTreeMap<(KeyIndex, HostIndex), HeldRecord>,
    /// Anything left where it should not be: rows on nodes that are not replicas of the key, rows
    /// of keys that no client wrote to, remaining hints.
    pub strays: Vec<String>,
    /// Keys whose partition was transferred. Their reads are as fresh as promised only if r and w
    /// are majorities without hints (protocol rule 8, history 17).
    pub moved_keys: BTreeSet<KeyIndex>,
    /// Set if N has changed during the run.
    pub resized: Option<Resized>,
    /// The writes that had a local quorum, each with the zone of the node that its client asked.
    pub local_writes: BTreeMap<WriteId, String>,
    /// The same for reads, by their index in the history.
    pub local_reads: BTreeMap<usize, String>,
    /// When each node lost whatever it had not synced.
    pub power_losses: Vec<(Instant, HostIndex)>,
    /// When each node lost its whole disk, or everything since an earlier state of it.
    pub lost_disks: Vec<(Instant, HostIndex)>,
    /// The subset of `lost_disks` where an earlier state of the same disk took its place. The node
    /// does not notice this.
    pub rollbacks: Vec<(Instant, HostIndex)>,
    /// When each node's wall clock jumped so far ahead that the node may have forgotten puts it
    /// remembered for retries.
    pub forgetting_jumps: Vec<(Instant, HostIndex)>,
    /// How long nodes remember puts for retries, if retries may outlast that.
    pub retry_window: Option<Duration>,
    /// Retries that a node refused with a reason that says "never applied".
    pub refused_retries: Vec<RefusedRetry>,
    /// Keys whose values expire during the run, with how long they live. At the end of the run all
    /// of them have expired, unless they were renewed. Values of other keys must not expire.
    pub times_to_live: BTreeMap<KeyIndex, Duration>,
    /// The histories of typed values.
    pub typed_keys: Vec<crate::typed::TypedKey>,
    /// The keys of linearizable buckets, each with its calls in the order of their requests.
    pub linearizable_keys: Vec<(ObjectName, Vec<crate::linearizability::Call>)>,
    /// The pages of listings. Those of typed and linearizable buckets must have read a majority.
    pub pages: Vec<crate::pages::Page>,
    /// The pages of queries of secondary indexes.
    pub queries: Vec<crate::queries::Page>,
    /// The acknowledged puts of a bucket whose settings change.
    pub puts_under_changing_settings: Vec<AcknowledgedPut>,
    /// Commands that all nodes were sent at once, in the healed cluster.
    pub races: Vec<crate::typed::Race>,
    /// Renewals that were acknowledged.
    pub renewals: Vec<Renewal>,
    /// Values with an expiry that replicas have removed.
    pub removed_values: Vec<RemovedValue>,
    /// What a right clock showed when the run ended.
    pub ended: Option<WallTime>,
    /// When damage cost a key's only replica its dot clock. There is one entry for each write that
    /// the replica's record did not cover at that time.
    pub uncovered_at_damage: BTreeSet<(WriteId, HostIndex, Instant)>,
    /// When damage or a power cut first destroyed a write's journal row at a node. That node may no
    /// longer recognise a retry.
    pub forgotten_writes: BTreeMap<(WriteId, HostIndex), Instant>,
    /// Whether the cluster fell silent after healing.
    pub quiet: Quiet,
    /// What each running node knows of the cluster, a bounded time after healing.
    pub known_of_cluster: BTreeMap<HostIndex, KnownOfCluster>,
    /// A description of each request after healing that failed.
    pub failures_after_healing: Vec<String>,
    /// How many requests were sent after healing.
    pub requests_after_healing: u64,
    /// Replies that break the protocol, such as a second answer or a refusal without reason.
    pub odd_replies: Vec<String>,
    /// The excuses that the checks have used so far.
    pub excuses: UsedExcuses,
}

impl Evidence {
    /// Whether the guarantees let a write take effect twice. Counts the excuse, so call it only for a
    /// finding.
    #[must_use]
    pub fn may_take_effect_twice(&self, write: WriteId) -> bool {
        self.has_second_version(write)
            && (self.excuses.allow(excuses::SENT_AGAIN, self.sent_again.contains(&write))
                || self.excuses.allow(excuses::OLD_FORMAT, self.below_format_5.contains(&write)))
    }

    /// Whether the guarantees let a read show a replaced write, because the replicas have not yet
    /// connected its versions. Counts the excuse, so call it only for a finding.
    #[must_use]
    pub fn may_show_twin(&self, write: WriteId) -> bool {
        let applies = self.has_second_version(write) && self.replaced_unlisted.contains(&write);
        self.excuses.allow(excuses::TWIN_UNKNOWN, applies)
    }

    /// Whether a write was minted more than once. That alone excuses nothing.
    #[must_use]
    pub fn has_second_version(&self, write: WriteId) -> bool {
        self.minted_unseen.contains(&write)
            || self.minted.get(&write).is_some_and(|dots| dots.len() > 1)
    }

    /// Whether the writer of `later` certainly knew that `earlier` was replaced, whichever versions
    /// the deletes in between got.
    #[must_use]
    pub fn surely_descends(&self, later: WriteId, earlier: WriteId) -> bool {
        self.sure_ancestry.as_ref().unwrap_or(&self.ancestry).descends(later, earlier)
    }

    /// Whether, by this time, damage has cost a key's only replica the clock that showed a value as
    /// replaced or deleted. The replica then accepts a late hint of the value (protocol rule 4).
    #[must_use]
    pub fn is_replacement_forgotten(&self, value: WriteId, by: Instant) -> bool {
        let mut damages =
            self.uncovered_at_damage.iter().filter(|(of, _, at)| *of == value && *at <= by);
        damages.any(|(_, replica, damaged)| {
            self.stored.iter().any(|((later, host), stored)| {
                host == replica && stored <= damaged && self.ancestry.descends(*later, value)
            })
        })
    }

    /// Whether faults may have destroyed every copy that a receipt counted. A power loss destroys
    /// the copies that were not synced; each lost disk of a node with the key destroys one copy.
    #[must_use]
    pub fn may_be_lost(&self, write: &Write, receipt: Receipt) -> bool {
        let buffered = self.history.key(write.key).durability == Durability::Buffered;
        let unsynced_are_lost = buffered && self.losses_since(write, &self.power_losses) > 0;
        let left = if unsynced_are_lost { receipt.synced } else { receipt.copies };
        usize::from(left) <= self.losses_since(write, &self.lost_disks)
    }

    /// Whether nodes may have forgotten a write by this time, because its retry window has passed.
    #[must_use]
    pub fn outlived_window(&self, write: &Write, by: Instant) -> bool {
        self.retry_window.is_some_and(|window| by >= write.invoked + window)
    }

    /// Whether this value, and so every older value of its key, may have expired by this time.
    #[must_use]
    pub fn may_have_expired(&self, write: &Write, by: Instant) -> bool {
        let time_to_live = self.times_to_live.get(&write.key);
        time_to_live
            .is_some_and(|time_to_live| by + CLOCK_SKEW_MAX >= write.invoked + *time_to_live)
    }

    /// The size of a key's largest replica set. Quorums that overlap in that one overlap in all.
    fn most_replicas(&self, key: KeyIndex) -> usize {
        let most = self.resized.as_ref().and_then(|it| it.most_replicas.get(&key).copied());
        most.unwrap_or_else(|| self.history.key(key).replicas.len())
    }

    /// Whether a transfer may have moved the key from the replicas that had the write to those that
    /// were read. Majorities for both r and w exclude that, unless hints completed the majority
    /// of the write: a transfer copies only from replicas.
    #[must_use]
    pub fn may_have_moved_past(&self, write: &Write, r: u8) -> bool {
        let majority = self.most_replicas(write.key) / 2 + 1;
        let own = match write.outcome {
            Outcome::Acknowledged(receipt) => receipt.copies.saturating_sub(receipt.hints),
            Outcome::Pending | Outcome::Failed | Outcome::Unknown => write.w,
        };
        let (r, w) = (usize::from(r), usize::from(write.w.min(own)));
        self.moved_keys.contains(&write.key) && (r < majority || w < majority)
    }

    /// Whether lost disks may have destroyed every copy that a receipt counted on the key's own
    /// replicas. The remaining copies may be hints, which reach the replicas only when their
    /// holders can.
    #[must_use]
    pub fn replicas_may_have_lost(&self, write: &Write, receipt: Receipt) -> bool {
        let own = receipt.copies.saturating_sub(receipt.hints);
        usize::from(own) <= self.losses_since(write, &self.lost_disks)
    }

    /// Whether a read must have asked a replica that had an acknowledged write: the read is strict
    /// and began later, the two quorums overlap without hints, and no fault excuses the replicas.
    #[must_use]
    pub fn must_reflect(&self, read: &Read, write: &Write, receipt: Receipt) -> bool {
        let copies = usize::from(receipt.copies.saturating_sub(receipt.hints));
        let numbers_overlap = copies + usize::from(read.r) > self.most_replicas(write.key)
            && !self.may_have_moved_past(write, read.r);
        let are_majorities = |resized: &Resized| {
            receipt.hints == 0
                && resized.majority_reads.contains(&(read.client, read.invoked))
                && resized.majority_writes.contains(&(write.client, write.invoked))
        };
        read.strict
            && write.ended.is_some_and(|ended| ended < read.invoked)
            && (numbers_overlap || self.resized.as_ref().is_some_and(are_majorities))
            && self.replicas_must_keep(write, receipt)
    }

    /// Whether the replicas that acknowledged a write must show it to every read that counts them,
    /// because no fault excuses them.
    #[must_use]
    pub fn replicas_must_keep(&self, write: &Write, receipt: Receipt) -> bool {
        let facts = self.history.key(write.key);
        // After a rollback, a node learns what it lacks only from the other replicas.
        let is_rolled_back = self.losses_since(write, &self.rollbacks) > 0;
        facts.damaged_rows == 0
            && (facts.durability == Durability::Synced || self.power_losses.is_empty())
            && !self.replicas_may_have_lost(write, receipt)
            && !is_rolled_back
    }

    /// The greatest timestamp under which a write was minted.
    #[must_use]
    pub fn hlc_of(&self, write: WriteId) -> Option<Hlc> {
        // A version that was replaced in the same turn that minted it appears in no store and no
        // message, so only the acknowledgement names its timestamp.
        let seen = self.minted.get(&write).and_then(|dots| dots.iter().map(|m| m.hlc).max());
        seen.or_else(|| self.acknowledged_hlc.get(&write).copied())
    }

    /// The least timestamp under which a write was minted. A retry mints a second version if a power
    /// cut took the first, and the second may be the earlier one by the nodes' clocks.
    #[must_use]
    pub fn least_hlc_of(&self, write: WriteId) -> Option<Hlc> {
        let seen = self.minted.get(&write).and_then(|dots| dots.iter().map(|m| m.hlc).min());
        seen.or_else(|| self.acknowledged_hlc.get(&write).copied())
    }

    /// Whether the last write wins in the key's bucket, and `winner` may have won against `loser`.
    #[must_use]
    pub fn may_win_against(&self, winner: WriteId, loser: WriteId) -> bool {
        let (of_winner, of_loser) = (self.history.write(winner), self.history.write(loser));
        // A write without a known timestamp was replaced before any store or message showed it.
        let is_later = |(winner, loser)| winner >= loser;
        winner != loser
            && of_winner.key == of_loser.key
            && of_winner.outcome != Outcome::Failed
            && self.history.key(of_loser.key).last_write_wins
            && self.hlc_of(winner).zip(self.least_hlc_of(loser)).is_none_or(is_later)
    }

    /// Counts the losses since the client sent the write, at nodes that have stored its key.
    fn losses_since(&self, write: &Write, losses: &[(Instant, HostIndex)]) -> usize {
        let has_key = |host: HostIndex| {
            let mut of_key = self.history.writes_to(write.key);
            self.history.key(write.key).replicas.contains(&host)
                || of_key.any(|(id, _)| self.stored.contains_key(&(id, host)))
        };
        losses.iter().filter(|(at, host)| *at >= write.invoked && has_key(*host)).count()
    }

    /// The record that a replica holds for a key; empty if there is no row.
    #[must_use]
    pub fn held(&self, key: KeyIndex, host: HostIndex) -> HeldRecord {
        self.disks.get(&(key, host)).cloned().unwrap_or_default()
    }
}
