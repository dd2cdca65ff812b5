//! The rules that say what is wrong, one function each. Slow work counts only once it stalls.
//!
//! The rules about requests that cannot succeed are in `serving.rs`, those about missing nodes in
//! `absence.rs`, those about tokens and TLS in `access.rs`, and those about SLAs in `slas.rs`.

use dynamo_membership::MemberStatus;
use dynamo_membership::gossip::MEMBERS_JOINED_MAX;
use serde::Serialize;
use utoipa::ToSchema;

use crate::advice::{Command, Remedy};
use crate::facts::{Facts, Time};
use crate::figures::{DIVERGENT_KEYS_MAX, Figures};
use crate::fills::Fill;
use crate::reach::Quorum;
use crate::summary::{CUT_SECONDS, Presence, Summary};
use crate::words::{clause, count, gigabytes, list, percent};
use crate::{certificates, copies, partition_sizes};

/// The loss of a node can fail requests for a few seconds, until its links time out.
const FAILING_SECONDS: u64 = 10;
/// How long each kind of work may stall: several times the pause between its attempts.
const HANDOFF_SECONDS: u64 = 60;
const TRANSFER_SECONDS: u64 = 30;
const REFILL_SECONDS: u64 = 600;
/// Each restart of a node holds the settled point up, and a rolling restart may take a while.
const SETTLING_SECONDS: u64 = 3600;
/// How many further nodes a cluster can still take when it begins to warn: enough to plan a move.
const JOINS_LEFT_MIN: usize = 500;

/// How urgent a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Nothing is wrong.
    Ok,
    /// Something is wrong, and clients are not hurt.
    Look,
    /// Clients are hurt.
    Act,
}

impl Level {
    /// The name in JSON, in logs and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Look => "look",
            Self::Act => "act",
        }
    }
}

/// One thing that is wrong, and the commands that help.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Finding {
    pub level: Level,
    /// Names the rule for programs. The words may change between releases.
    pub kind: &'static str,
    pub title: String,
    pub detail: String,
    pub since: Option<Time>,
    pub commands: Vec<Command>,
}

pub(crate) struct Judge<'a> {
    pub(crate) facts: &'a Facts,
    pub(crate) summary: &'a Summary,
}

impl Judge<'_> {
    /// At most one finding of each kind, the worst first.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        if let Some(finding) = copies::refused_as_copy(self.facts).or_else(|| self.node_removed()) {
            return vec![finding];
        }
        let findings = [
            self.keys_unreadable(),
            self.keys_unwritable(),
            self.majority_lost(),
            self.votes_lost(),
            self.requests_fail(),
            self.disk_failed(),
            self.disk_full(),
            self.puts_refused(),
            self.values_diverge(),
            certificates::expired(self.facts),
            self.sla_missed(),
            self.network_cut(),
            self.defaults_unmet(),
            self.absent(Presence::Down, "node_down", "is down", "are down"),
            self.absent(Presence::Silent, "node_silent", "does not answer", "do not answer"),
            self.link_cut(),
            copies::node_copied(self.facts),
            self.files_damaged(),
            self.disk_behind(),
            self.sibling_limit(),
            self.hint_space_low(),
            self.handoff_stalled(),
            self.transfer_stalled(),
            self.transfer_restarts(),
            self.disk_low(),
            self.refill_stalled(),
            self.expiry_stalled(),
            self.secrets_differ(),
            self.tokens_differ(),
            self.tls_differs(),
            crate::old_backups::buckets_hidden(self.facts),
            certificates::expiring(self.facts),
            self.sla_missed_in_hour(),
            partition_sizes::partition_too_large(self.facts),
            crate::index_builds::index_building(self.facts, &self.summary.hidden_builds),
            self.members_run_out(),
            self.copies_uneven(),
            self.one_copy(),
        ];
        let findings: Vec<Finding> = findings.into_iter().flatten().collect();
        let mut commands = findings.iter().flat_map(|finding| &finding.commands);
        debug_assert!(commands.all(|command| command.remedy.is_some()), "advice is a remedy");
        findings
    }

    /// The verdict of a cluster without findings.
    pub(crate) fn all_clear(&self, fills: &[Fill]) -> Finding {
        let Summary { nodes, ring, .. } = self.summary;
        let filling = self.facts.reporting(|figures| figures.incomplete_partitions.count > 0);
        let behind = fills.iter().filter(|fill| fill.is_catching_up);
        let behind: Vec<&str> = behind.map(|fill| fill.node.as_str()).collect();
        // Both sides of a comparison report it, so it does not tell which of them lacks writes.
        let is_comparing = self.facts.reports().any(|(_, f)| f.uncompared_partitions > 0);
        let copies = match ring.fewest_copies() {
            _ if !filling.is_empty() => {
                clause(&filling, "still fills its partitions", "still fill their partitions")
            }
            (copies, _) if copies < ring.replication => "Some keys wait for a new copy".into(),
            _ if !behind.is_empty() => format!(
                "{}, so some keys lack a copy",
                clause(&behind, "is catching up", "are catching up")
            ),
            _ if is_comparing => {
                "Replicas are still comparing their data, so some keys may lack a copy".into()
            }
            (1, _) => "Every key has its one copy within reach".into(),
            (copies, _) => format!("Every key has its {copies} copies within reach"),
        };
        Finding {
            level: Level::Ok,
            kind: "healthy",
            title: match nodes.len() {
                1 => "The only node is up".into(),
                all => format!("All {all} nodes are up"),
            },
            detail: format!("{copies}. {}{}", self.change_of_copies(), self.who_may_stop()),
            since: None,
            commands: self.next_step().into_iter().collect(),
        }
    }

    fn requests_fail(&self) -> Option<Finding> {
        let seconds = self.facts.reports().map(|(_, figures)| figures.failing_seconds).max()?;
        let traffic = self.facts.traffic();
        let (problem, _) = traffic.problems.iter().max_by_key(|(_, count)| **count)?;
        let share = match (traffic.failed(), traffic.requests() + traffic.others) {
            (failed, all) if failed < all / 100 => "Fewer than 1".to_owned(),
            (failed, all) => percent(failed, all).to_string(),
        };
        let failing = self.facts.reporting(|figures| figures.traffic.failed() > 0);
        (seconds >= FAILING_SECONDS).then(|| Finding {
            level: Level::Act,
            kind: "requests_fail",
            title: format!("{share} of 100 requests fail: {problem}"),
            detail: format!(
                "They fail on {}.{}",
                list(&failing),
                self.busiest_client().unwrap_or_default()
            ),
            since: Some(self.facts.time.before(seconds)),
            commands: Vec::new(),
        })
    }

    /// A sentence about the busiest client of the members at which requests fail, after a space.
    fn busiest_client(&self) -> Option<String> {
        let mut rates = std::collections::BTreeMap::<&str, f64>::new();
        for (client, rate) in self.facts.reports().flat_map(|(_, it)| &it.busiest_clients) {
            *rates.entry(client).or_default() += rate;
        }
        let (client, rate) = rates.into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
        self.summary.shows_clients.then(|| {
            format!(
                " In the last minute, the busiest client there was {client}, with {} requests a second. \
                 `dynamo top` lists the others.",
                crate::words::decimal(rate)
            )
        })
    }

    fn members_run_out(&self) -> Option<Finding> {
        let left = MEMBERS_JOINED_MAX.saturating_sub(self.facts.members.len());
        (left <= JOINS_LEFT_MIN).then(|| Finding {
            level: Level::Look,
            kind: "members_run_out",
            title: match left {
                0 => "No further node can join".into(),
                1 => "Only one further node can join".into(),
                _ => format!("Only {left} further nodes can join"),
            },
            detail: format!(
                "A cluster takes {MEMBERS_JOINED_MAX} nodes in its life, removed ones included. Keep \
                 the identities of nodes when you replace their machines, or restore a backup into a \
                 new cluster."
            ),
            since: None,
            commands: Vec::new(),
        })
    }

    fn disk_failed(&self) -> Option<Finding> {
        let names = self.facts.reporting(|figures| figures.storage_stopped);
        Some(Finding {
            level: Level::Act,
            kind: "disk_failed",
            title: clause(
                &names,
                "takes no writes: its disk failed",
                "take no writes: their disks failed",
            ),
            detail: if self.facts.reporting(|it| it.storage_stopped && it.has_damaged_files)
                == names
            {
                "A database file is corrupt. Check the disk. The next start rebuilds the database."
            } else {
                "Stop the node, and repair or replace its disk."
            }
            .into(),
            since: None,
            commands: vec![self.facts.tools.start("Then start", names.first()?)],
        })
    }

    fn files_damaged(&self) -> Option<Finding> {
        let names = self.facts.reporting(|figures| figures.has_damaged_files);
        Some(Finding {
            level: Level::Look,
            kind: "files_damaged",
            title: clause(&names, "has a corrupt database file", "have corrupt database files"),
            detail: "Repairs, refills and index builds cannot pass the damage. Check the disk. Then \
                     rebuild one node at a time: stop it, and create the empty file database/REBUILD \
                     in its data directory. A rebuild needs space for a second copy, and drops the \
                     keys around the damage. If no other node has them, make a backup first."
                .into(),
            since: None,
            commands: vec![self.facts.tools.start("Then start", names.first()?)],
        })
    }

    fn disk_full(&self) -> Option<Finding> {
        let names = self.facts.reporting(|figures| figures.disk_full);
        let blocked = self.facts.reporting(|figures| figures.refuses_deletes);
        let detail = if blocked.is_empty() {
            "Gets and deletes still work. Delete data, make room, or add a node.".into()
        } else {
            let refusal = clause(&blocked, "refuses deletes too", "refuse deletes too");
            format!("{refusal}. Gets still work. Remove other files, or enlarge the disk.")
        };
        Some(Finding {
            level: Level::Act,
            kind: "disk_full",
            title: clause(
                &names,
                "stores no puts: its disk is full",
                "store no puts: their disks are full",
            ),
            detail,
            since: None,
            commands: vec![self.facts.tools.enlarge(names.first()?)],
        })
    }

    fn puts_refused(&self) -> Option<Finding> {
        let names = self.facts.reporting(|figures| figures.refuses_puts);
        (!names.is_empty()).then(|| Finding {
            level: Level::Act,
            kind: "puts_refused",
            title: format!("{}: disks are too slow", clause(&names, "refuses puts", "refuse puts")),
            detail: "Write less, allow puts a longer timeout, or add nodes or faster disks.".into(),
            since: None,
            commands: Vec::new(),
        })
    }

    fn values_diverge(&self) -> Option<Finding> {
        let keys = self.summary.divergent_keys.iter().map(String::as_str);
        let mut named: Vec<&str> = keys.take(DIVERGENT_KEYS_MAX).collect();
        if named.is_empty() {
            named.push("your token may not read the affected buckets");
        }
        let further =
            if named.len() == DIVERGENT_KEYS_MAX { " Then look for further keys." } else { "" };
        self.facts.reports().any(|(_, figures)| !figures.divergent_keys.is_empty()).then(|| Finding {
            level: Level::Act,
            kind: "values_diverge",
            title: "Replicas hold different values under one version".into(),
            detail: format!(
                "No repair mends this. Get each key, and put the right value with that context, or \
                 delete the key: {}.{further}",
                named.join(", ")
            ),
            since: None,
            commands: Vec::new(),
        })
    }

    fn disk_behind(&self) -> Option<Finding> {
        let names = self.facts.reporting(|figures| figures.disk_behind);
        (!names.is_empty()).then(|| Finding {
            level: Level::Look,
            kind: "disk_behind",
            title: clause(&names, "writes too slowly", "write too slowly"),
            detail: "Writes queue for the disk. Check it, and what else uses it.".into(),
            since: None,
            commands: Vec::new(),
        })
    }

    fn sibling_limit(&self) -> Option<Finding> {
        self.facts.reports().any(|(_, figures)| figures.hits_sibling_limit).then(|| Finding {
            level: Level::Look,
            kind: "sibling_limit",
            title: "Keys with too many siblings rejected puts in the last minute".into(),
            detail:
                "`dynamo top` lists these keys. Get each one, and put the merged value with that \
                     context. Then check that the application sends a context with its puts."
                    .into(),
            since: None,
            commands: Vec::new(),
        })
    }

    fn link_cut(&self) -> Option<Finding> {
        let cuts = |figures: &Figures| -> Vec<(&str, u64)> {
            let running = self.summary.nodes.iter();
            let running = running.filter(|node| node.is_up() || node.presence == Presence::Cut);
            running
                .filter_map(|node| Some((node.name.as_str(), *figures.unlinked.get(&node.node.0)?)))
                .filter(|(_, seconds)| *seconds >= CUT_SECONDS)
                .collect()
        };
        // The node that lacks the most links is the likeliest cause.
        let all = self.facts.reports().map(|(member, figures)| (member, cuts(figures)));
        let (worst, cut) = all.min_by_key(|(_, cut)| std::cmp::Reverse(cut.len()))?;
        let (names, seconds): (Vec<_>, Vec<_>) = cut.into_iter().unzip();
        let since = self.facts.time.before(seconds.into_iter().max()?);
        let affected = self.facts.reporting(|figures| !cuts(figures).is_empty());
        Some(Finding {
            level: Level::Look,
            kind: "link_cut",
            title: format!("{} cannot reach {}; others can", worst.name, list(&names)),
            detail: format!(
                "{}. Check the network and the firewalls for UDP. {}",
                clause(&affected, "lacks a link", "lack links"),
                self.who_may_stop()
            ),
            since: Some(since),
            commands: vec![self.wait_for_network()],
        })
    }

    fn hint_space_low(&self) -> Option<Finding> {
        let names = self.facts.reporting(|figures| figures.hint_bytes > figures.hint_bytes_max / 2);
        (!names.is_empty()).then(|| Finding {
            level: Level::Look,
            kind: "hint_space_low",
            title: format!("Room for kept writes is over half full on {}", list(&names)),
            detail: "When it is full, writes that need it are refused.".into(),
            since: None,
            commands: self.bring_back(self.away().max_by_key(|node| node.hints)),
        })
    }

    fn handoff_stalled(&self) -> Option<Finding> {
        let up = self.summary.nodes.iter().filter(|node| node.is_up());
        let stalls = up.flat_map(|node| {
            let hints = self.facts.reports().filter_map(|(_, f)| f.hints.get(&node.node.0));
            hints.map(move |hints| (node, hints.stalled_seconds))
        });
        let (node, seconds) = stalls.max_by_key(|(_, seconds)| *seconds)?;
        let writes = count(node.hints, "write");
        (seconds >= HANDOFF_SECONDS).then(|| Finding {
            level: Level::Look,
            kind: "handoff_stalled",
            title: format!("{} is up but does not take its {writes}", node.name),
            detail: "Its log says why.".into(),
            since: Some(self.facts.time.before(seconds)),
            commands: Vec::new(),
        })
    }

    fn transfer_stalled(&self) -> Option<Finding> {
        let backlogs = self.facts.reports().map(|(_, figures)| figures.unsettled_partitions);
        let seconds = backlogs.filter(|left| left.count > 0).map(|l| l.stalled_seconds).min()?;
        let involved = || self.facts.transfers.iter().flat_map(|t| t.current.iter().chain(&t.next));
        (seconds >= TRANSFER_SECONDS && self.votes_lost().is_none()).then(|| {
            let awaited = self.summary.names(|n| !n.is_up() && involved().any(|id| *id == n.node));
            Finding {
                level: Level::Look,
                kind: "transfer_stalled",
                title: match awaited[..] {
                    [] => "Transfers stand still".into(),
                    _ => format!("A transfer waits for {}", list(&awaited)),
                },
                detail: match self.summary.quorums.iter().all(Quorum::is_met) {
                    true => "The present replicas serve these partitions meanwhile.".into(),
                    false => "They go on once enough replicas take part again.".into(),
                },
                since: Some(self.facts.time.before(seconds)),
                commands: self.bring_back(self.away().find(|node| awaited.contains(&&*node.name))),
            }
        })
    }

    /// Transfers that end without effect look like progress to `transfer_stalled`.
    fn transfer_restarts(&self) -> Option<Finding> {
        let (member, figures) = self.facts.reports().max_by_key(|(_, f)| f.restarting_transfers)?;
        (figures.restarting_transfers > 0).then(|| {
            let name = &member.name;
            // Only a node that cannot recover its own copies is itself the likely cause.
            let is_recovering =
                figures.incomplete_partitions.count > 0 || !figures.forgotten_promises.is_empty();
            let commands = match self.away().next() {
                None if is_recovering => vec![self.facts.tools.advise(
                    Remedy::Replace,
                    &format!("If this continues, replace {name}"),
                    &["commit", "--replace", &format!("{name}=NEW")],
                )],
                None => vec![self.wait_for_network()],
                away => self.bring_back(away),
            };
            Finding {
                level: Level::Look,
                kind: "transfer_restarts",
                title: format!(
                    "{name} keeps restarting the transfer of {}",
                    count(figures.restarting_transfers, "partition")
                ),
                detail: "Check the logs for nodes that repeatedly disconnect or lose data.".into(),
                since: None,
                commands,
            }
        })
    }

    fn disk_low(&self) -> Option<Finding> {
        let low = |f: &Figures| f.free_bytes.filter(|free| free / 2 < f.free_bytes_min);
        let all = self.facts.reports().filter_map(|(member, f)| Some((low(f)?, member, f)));
        let (free, worst, figures) = all.min_by_key(|(free, ..)| *free)?;
        let soon = if free < figures.free_bytes_min { "" } else { "soon " };
        let names = self.facts.reporting(|figures| low(figures).is_some());
        Some(Finding {
            level: Level::Look,
            kind: "disk_low",
            title: format!("{} {soon}refuses writes: {} GB left", worst.name, gigabytes(free)),
            detail: format!("Make room on {}, or add a node.", list(&names)),
            since: None,
            commands: vec![self.facts.tools.enlarge(&worst.name)],
        })
    }

    fn refill_stalled(&self) -> Option<Finding> {
        let all = self.facts.reports().map(|(member, f)| (member, f.incomplete_partitions));
        let (member, left) = all.max_by_key(|(_, left)| left.stalled_seconds)?;
        let has_known_cause = self.away().next().is_some() || self.without_voters().is_some();
        (left.stalled_seconds >= REFILL_SECONDS && !has_known_cause).then(|| Finding {
            level: Level::Look,
            kind: "refill_stalled",
            title: format!("{} still fills {}", member.name, count(left.count, "partition")),
            detail: "It makes no progress although all members are up. Its log says why.".into(),
            since: Some(self.facts.time.before(left.stalled_seconds)),
            commands: Vec::new(),
        })
    }

    fn expiry_stalled(&self) -> Option<Finding> {
        let seconds = self.facts.reports().map(|(_, f)| f.settling_overdue_seconds).max()?;
        let names = self.facts.reporting(|f| f.settling_overdue_seconds >= SETTLING_SECONDS);
        (!names.is_empty()).then(|| Finding {
            level: Level::Look,
            kind: "expiry_stalled",
            title: format!("Expired data stays on {}", list(&names)),
            detail: "It goes once all nodes have stayed connected for a while, and transfers have ended."
                .into(),
            since: Some(self.facts.time.before(seconds)),
            commands: self.bring_back(self.away().next()),
        })
    }

    pub(crate) fn who_may_stop(&self) -> String {
        let free = self.summary.names(|node| node.may_stop);
        let needed = self.summary.names(|node| node.is_up() && !node.may_stop);
        let other = if self.away().next().is_some() { "other " } else { "" };
        if free.is_empty() {
            let reason = self.summary.buckets_needing_all_copies();
            format!("Keep all {other}nodes running, or some requests fail.{reason}")
        } else if needed.is_empty() {
            format!("Any one {other}node may stop: reads and writes go on.")
        } else if needed.len() < free.len() {
            format!("Keep {} running. Any one other node may stop.", list(&needed))
        } else if let [name] = free[..] {
            format!("Only {name} may stop.")
        } else {
            format!("Only one of these may stop: {}.", list(&free))
        }
    }

    /// What a waiting node needs, or what a newcomer can try next in the source tree.
    fn next_step(&self) -> Option<Command> {
        let Facts { tools, own, members, transfers, saw_return, .. } = self.facts;
        if !transfers.is_empty() {
            return Some(tools.dynamo("Follow the transfers", &["transfers", "--watch"]));
        }
        if let Some(new) = members.iter().find(|member| member.status == MemberStatus::Joining) {
            let purpose = format!("Let {} join", new.name);
            return Some(tools.dynamo(&purpose, &["cluster", "plan", "--join", &new.name]));
        }
        let other = self.summary.nodes.iter().find(|node| node.node != *own && node.may_stop)?;
        let number = tools.number(&other.name)?;
        Some(if *saw_return {
            Command::xtask("Try it: add a node and watch", "add")
        } else if self.facts.reporting(|figures| figures.puts_stored > 0).is_empty() {
            tools.dynamo("Try it: put a key", &["put", "carts", "alice", "milk"])
        } else {
            Command::xtask("Try it: stop a node and watch", &format!("kill {number}"))
        })
    }
}
