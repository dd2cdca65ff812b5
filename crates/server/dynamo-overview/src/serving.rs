//! The findings about requests that cannot succeed, and their causes.

use crate::advice::{Command, Remedy};
use crate::facts::majority_of;
use crate::findings::{Finding, Judge, Level};
use crate::reach::Quorum;
use crate::summary::Summary;
use crate::words::{clause, count, list, percent};

/// Reads or writes.
struct Access {
    kind: &'static str,
    noun: &'static str,
    participle: &'static str,
    needed: fn(&Quorum) -> usize,
    failing: fn(&Quorum) -> u64,
}

const READ: Access = Access {
    kind: "keys_unreadable",
    noun: "read",
    participle: "read",
    needed: |quorum| quorum.r,
    failing: |quorum| quorum.unreadable_partitions,
};
const WRITE: Access = Access {
    kind: "keys_unwritable",
    noun: "write",
    participle: "written",
    needed: |quorum| quorum.w,
    failing: |quorum| quorum.unwritable_partitions,
};

impl Judge<'_> {
    pub(crate) fn keys_unreadable(&self) -> Option<Finding> {
        self.unserved(&READ, self.quorums_in_use())
    }

    pub(crate) fn keys_unwritable(&self) -> Option<Finding> {
        let mut finding = self.unserved(&WRITE, self.quorums_in_use())?;
        if self.keys_unreadable().is_some() {
            // That finding has named the causes.
            finding.detail.truncate(finding.detail.find('.').map_or(0, |stop| stop + 1));
        }
        Some(finding)
    }

    /// Linearizable buckets refuse, even where fallbacks or a low quorum let the others serve.
    pub(crate) fn majority_lost(&self) -> Option<Finding> {
        let ring = &self.summary.ring;
        let lacking = ring.partitions_without_majority;
        (lacking > 0 && self.facts.uses_linearizable_buckets()).then(|| {
            let has_named_causes =
                self.keys_unreadable().or_else(|| self.keys_unwritable()).is_some();
            let has_full_disks = !self.facts.reporting(|figures| figures.disk_full).is_empty();
            Finding {
                level: Level::Act,
                kind: "majority_lost",
                title: format!(
                    "{} % of the keys in linearizable buckets lack a majority",
                    percent(lacking, ring.partitions)
                ),
                detail: format!(
                    "Their requests need {} of {} replicas, and no other node can stand in.{}{}",
                    self.facts.majority(),
                    ring.replication,
                    if has_full_disks {
                        " A full disk counts only for gets and deletes."
                    } else {
                        ""
                    },
                    if has_named_causes { String::new() } else { self.causes() }
                ),
                since: self.away().map(|node| node.since).max(),
                commands: self.remedies(),
            }
        })
    }

    /// Only buckets without settings fail, and no client seems to use one.
    pub(crate) fn defaults_unmet(&self) -> Option<Finding> {
        let default = &self.summary.quorums[..1];
        let finding = self.unserved(&READ, default).or_else(|| self.unserved(&WRITE, default))?;
        let is_unused = !self.quorums_in_use()[0].is_default;
        let worse = [self.keys_unreadable(), self.keys_unwritable()];
        let is_told = worse.iter().flatten().any(|other| other.title == finding.title);
        (is_unused && !is_told).then_some(Finding {
            level: Level::Look,
            kind: "defaults_unmet",
            ..finding
        })
    }

    /// Replicas that have lost data have also forgotten their votes. If the rest is no majority, no
    /// epoch can begin in which they would count again.
    pub(crate) fn votes_lost(&self) -> Option<Finding> {
        let (names, partitions) = self.without_voters()?;
        Some(Finding {
            level: Level::Act,
            kind: "votes_lost",
            title: format!("{} cannot recover without force", count(partitions, "partition")),
            detail: format!(
                "Too few of their replicas remember the past. Force lets {} count again, with the \
                 data of the copies that are left. It removes no node. A write that none of these \
                 copies holds is lost.{}",
                list(&names),
                if self.summary.ring.replication == 1 {
                    " There is no other copy: if a disk is only not mounted, mount it and restart \
                     its node instead."
                } else {
                    ""
                }
            ),
            since: None,
            commands: self.remedies(),
        })
    }

    /// The nodes that have forgotten their votes, and the partitions that lack a majority for it.
    pub(crate) fn without_voters(&self) -> Option<(Vec<&str>, u64)> {
        let mut forgetful = self.facts.reports().collect::<Vec<_>>();
        forgetful.retain(|(_, figures)| !figures.forgotten_promises.is_empty());
        let lacking = self.facts.replica_sets().enumerate().filter(|(partition, set)| {
            let forgot = forgetful.iter().filter(|(member, figures)| {
                set.contains(&member.id) && figures.forgotten_promises.contains(*partition)
            });
            // One of two replicas learns all that it forgot from the other.
            set.len() != 2 && set.len() - forgot.count() < majority_of(set)
        });
        let partitions = lacking.count() as u64;
        let names = forgetful.iter().map(|(member, _)| member.name.as_str());
        (partitions > 0).then(|| (names.collect(), partitions))
    }

    /// Nobody knows which buckets without settings exist. They count as used unless other buckets
    /// have settings and no request fails.
    fn quorums_in_use(&self) -> &[Quorum] {
        match &self.summary.quorums[..] {
            [_, set @ ..] if !set.is_empty() && self.facts.traffic().failed() == 0 => set,
            all => all,
        }
    }

    fn unserved(&self, access: &Access, quorums: &[Quorum]) -> Option<Finding> {
        let Access { kind, noun, participle, needed, failing } = access;
        let worst = quorums.iter().map(failing).max().filter(|worst| *worst > 0)?;
        let hit: Vec<&Quorum> = quorums.iter().filter(|q| failing(q) == worst).collect();
        let ring = &self.summary.ring;
        let keys = if self.summary.quorums.iter().all(|quorum| failing(quorum) == worst) {
            "all keys".to_owned()
        } else {
            format!("the keys in {}", buckets(&hit))
        };
        Some(Finding {
            level: Level::Act,
            kind,
            title: format!(
                "{} % of {keys} cannot be {participle}",
                percent(worst, ring.partitions)
            ),
            detail: format!(
                "A {noun} needs {} of {} copies, and these keys have fewer.{}",
                hit.iter().map(|quorum| needed(quorum)).min()?,
                ring.replication,
                self.causes()
            ),
            since: self.away().map(|node| node.since).max(),
            commands: self.remedies(),
        })
    }

    /// Sentences, each after a space.
    fn causes(&self) -> String {
        let away = self.summary.names(|node| !node.is_up());
        let lost = self.without_voters().map(|(names, _)| names).unwrap_or_default();
        let mut filling = self.facts.reporting(|figures| figures.incomplete_partitions.count > 0);
        filling.retain(|name| !lost.contains(name));
        let disks = self.facts.reporting(|figures| figures.storage_stopped || figures.disk_full);
        let cut = if self.network_cut().is_some() { ": the network may be cut" } else { "" };
        let causes = [
            (away, "is", "are", format!("out of reach{cut}")),
            (lost, "has", "have", "lost data, or started from an old copy of it".into()),
            (filling, "is", "are", "still being refilled".into()),
            (disks, "stores", "store", "no puts".into()),
        ];
        let causes = causes.iter().filter(|(names, ..)| !names.is_empty());
        causes
            .map(|(names, one, many, what)| format!(" {} {what}.", clause(names, one, many)))
            .collect()
    }

    /// Absent nodes come first: they may hold the only copy of what the others have lost.
    fn remedies(&self) -> Vec<Command> {
        let mut commands = self.bring_back(self.away().next());
        if self.without_voters().is_some() {
            let purpose = "Recover from the copies that are left";
            commands.push(self.facts.tools.advise(Remedy::Force, purpose, &["force"]));
        }
        commands
    }
}

impl Summary {
    /// Says which bucket settings leave no node to spare. Each sentence begins with a space.
    pub fn buckets_needing_all_copies(&self) -> String {
        let n = self.ring.replication;
        let sentence = |access: &Access| {
            let needs_all = |quorum: &&Quorum| (access.needed)(quorum) == n;
            let strict: Vec<&Quorum> = self.quorums.iter().filter(needs_all).collect();
            // If even the defaults need all copies, no bucket is the cause.
            strict.first().filter(|quorum| !quorum.is_default)?;
            Some(format!(" A {} in {} needs all {n} copies.", access.noun, buckets(&strict)))
        };
        // A fallback can take a stopped node's copy of a write.
        let has_fallback = self.names(|node| node.is_up() && node.partitions > 0).len() > n;
        [sentence(&READ), sentence(&WRITE).filter(|_| !has_fallback)]
            .into_iter()
            .flatten()
            .collect()
    }
}

/// `bucket carts`, `buckets a and b`, `buckets without settings and 12 more`.
fn buckets(quorums: &[&Quorum]) -> String {
    let named: usize = quorums.iter().map(|quorum| quorum.bucket_count).sum();
    let names: Vec<&String> = quorums.iter().flat_map(|quorum| &quorum.buckets).collect();
    match (quorums.iter().any(|quorum| quorum.is_default), named) {
        (true, 0) => "buckets without settings".into(),
        (true, _) => format!("buckets without settings and {named} more"),
        (false, _) if named != names.len() => count(named as u64, "bucket"),
        (false, 1) => format!("bucket {}", list(&names)),
        (false, _) => format!("buckets {}", list(&names)),
    }
}
