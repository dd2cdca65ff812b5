//! Plays episodes with the commands of `docs/operate`, and never with `force`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dynamo_checker::history::HostIndex;
use dynamo_checker::random::Stream;
use dynamo_types::Bucket;
use serde::Deserialize;
use serde_json::{Value, json};

use super::episodes::{Episode, Way};
use super::{PATIENCE, plain, program};
use crate::clock;
use crate::cluster::{REPLICATION, name, nodes};
use crate::run::Run;

/// Each question starts a process, so it is repeated less often than other conditions.
const ASK_EVERY: Duration = Duration::from_millis(250);
/// How long `dynamo` may run beyond its own timeout.
const COMMAND_GRACE: Duration = Duration::from_secs(10);

pub(super) struct Operator<'a> {
    /// The members of its cluster are in the order of their joins.
    pub(super) run: &'a mut Run,
    random: Stream,
    /// There are only five names and five addresses, so both are soon used again.
    free_names: VecDeque<HostIndex>,
    free_addresses: Vec<HostIndex>,
    /// The address of each node that has one.
    addresses: BTreeMap<HostIndex, HostIndex>,
    first_members: BTreeSet<HostIndex>,
    /// The ids of all nodes that have been members.
    ids: BTreeSet<String>,
    /// The node that was replaced after its death, until it returns.
    dead: Option<HostIndex>,
    /// The revoked node that still runs. It stops when another one returns, or its name is needed.
    revoked: Option<HostIndex>,
    /// The member whose disk has an image.
    imaged: Option<HostIndex>,
}

/// A line of `dynamo cluster`.
#[derive(Debug, Deserialize)]
struct Listed {
    id: String,
    name: String,
    state: String,
    reachable: bool,
    liveness: String,
}

impl<'a> Operator<'a> {
    pub(super) fn new(run: &'a mut Run) -> Self {
        let (members, free) = (run.cluster.members(), nodes().skip(REPLICATION.into()));
        Self {
            random: run.stream("operator"),
            free_names: free.clone().collect(),
            free_addresses: free.collect(),
            addresses: members.iter().map(|node| (*node, *node)).collect(),
            first_members: members.into_iter().collect(),
            ids: BTreeSet::new(),
            dead: None,
            revoked: None,
            imaged: None,
            run,
        }
    }

    /// How many different nodes `dynamo cluster` has listed as members.
    pub(super) fn members_ever(&self) -> usize {
        self.ids.len()
    }

    /// Plays an episode, and waits until the cluster has healed.
    pub(super) async fn play(&mut self, episode: Episode) -> Result<()> {
        let mut members = self.run.cluster.members();
        let (oldest, newest) = (members[0], members[members.len() - 1]);
        match episode {
            Episode::Replace(Way::JoinThenLeave) => {
                self.join().await?;
                self.heal().await?;
                self.leave(oldest).await?;
            }
            Episode::Replace(Way::Running) => {
                self.replace(oldest).await?;
                self.stop_when_removed(oldest).await?;
            }
            Episode::Replace(Way::Dead) => {
                self.kill_for_good(oldest).await?;
                self.replace(oldest).await?;
                self.dead = Some(oldest);
            }
            Episode::Return => self.let_return().await?,
            Episode::ReturnRevoked => self.let_return_revoked().await?,
            Episode::Join => self.join().await?,
            Episode::Leave => self.leave(oldest).await?,
            Episode::TakeImage => {
                self.run.cluster.stop(newest).await?;
                self.run.cluster.save_disk(newest)?;
                self.imaged = Some(newest);
                self.start(newest, "starts after an image of its disk was taken").await?;
            }
            Episode::LoseDisk => {
                members.retain(|node| Some(*node) != self.imaged);
                let node = *self.random.pick(&members);
                self.run.cluster.kill(&[node])?;
                self.run.cluster.wipe(node)?;
                self.start(node, "starts with an empty disk").await?;
            }
            Episode::SetDiskBack => self.set_disk_back().await?,
        }
        self.heal().await
    }

    async fn join(&mut self) -> Result<()> {
        let node = self.add().await?;
        self.commit(["--join", &name(node)], (node, "joining")).await?;
        self.change_members(Some(node), None).await
    }

    async fn leave(&mut self, node: HostIndex) -> Result<()> {
        self.commit(["--leave", &name(node)], (node, "member")).await?;
        self.change_members(None, Some(node)).await?;
        self.stop_when_removed(node).await
    }

    /// Waits until the other members judge the node down. Before that, `--replace` would let it leave,
    /// which a dead node never finishes.
    async fn kill_for_good(&mut self, node: HostIndex) -> Result<()> {
        self.run.cluster.kill(&[node])?;
        self.note(node, "is killed");
        let (http, mut others) = (&self.run.http, self.run.cluster.members());
        others.retain(|other| *other != node);
        let judges_it_down = async |address| {
            let listed: Vec<Listed> = http.get_field(address, "/v1/cluster", "members").await?;
            let dead = listed.iter().find(|it| it.name == name(node) && it.state == "member");
            ensure!(dead.is_some_and(|it| !it.reachable && it.liveness == "down"), "{dead:?}");
            Ok(())
        };
        self.run.cluster.wait_for_each(&others, PATIENCE, judges_it_down).await
    }

    async fn replace(&mut self, old: HostIndex) -> Result<()> {
        let new = self.add().await?;
        let pair = format!("{}={}", name(old), name(new));
        self.commit(["--replace", &pair], (old, "member")).await?;
        self.change_members(Some(new), Some(old)).await
    }

    /// Makes and starts a node, and waits until the cluster lists it as joining.
    async fn add(&mut self) -> Result<HostIndex> {
        if self.free_names.is_empty() {
            self.retire_revoked().await?;
        }
        let node = self.free_names.pop_front().context("no name is free")?;
        let address = self.free_addresses.remove(self.random.index(self.free_addresses.len()));
        // The manual asks for seeds only if no first member runs.
        let needs_seeds = !self.first_members.iter().any(|node| self.run.cluster.is_up(*node));
        let mut seeds = self.run.cluster.members();
        seeds.retain(|node| needs_seeds && self.run.cluster.is_up(*node));
        self.run.cluster.add(node, address, &seeds)?;
        self.addresses.insert(node, address);
        self.run.cluster.serve_redis_at_own_port(node, &program(&self.run.options));
        let address = self.run.cluster.advertised(node);
        self.start(node, &format!("is new at {address}, with {} seeds", seeds.len())).await?;
        self.wait(async || {
            let is_listed = self.state(node).await?.is_some_and(|state| state == "joining");
            ensure!(is_listed, "`dynamo cluster` does not list {} as joining", name(node));
            Ok(node)
        })
        .await
    }

    /// Plans and commits a change. After a failure, the operator plans again unless `node` has left
    /// the state that it had before.
    async fn commit(&self, change: [&str; 2], (node, before): (HostIndex, &str)) -> Result<()> {
        let [option, value] = change;
        let mut has_tried = false;
        let attempt = async || {
            let is_repeated = std::mem::replace(&mut has_tried, true);
            if is_repeated && self.state(node).await?.as_deref() != Some(before) {
                return Ok(());
            }
            let plan = self.dynamo(&["cluster", "plan", option, value, "--json"]).await?;
            let plan: Value = serde_json::from_str(&plan)?;
            ensure!(plan["out_of_reach"] == 0, "the plan would give up data: {plan}");
            let id = plan["plan"].as_str().context("the plan has no id")?;
            self.dynamo(&["cluster", "commit", option, value, "--plan", id]).await.map(drop)
        };
        self.wait(attempt).await?;
        self.run.journal.note(&format!("committed {option} {value}"));
        Ok(())
    }

    /// Notes a committed change, and watches its transfers.
    async fn change_members(
        &mut self,
        joins: Option<HostIndex>,
        goes: Option<HostIndex>,
    ) -> Result<()> {
        let mut members = self.run.cluster.members();
        members.retain(|node| Some(*node) != goes);
        members.extend(joins);
        self.first_members.retain(|node| Some(*node) != goes);
        self.run.cluster.set_members(members);
        self.wait(async || self.dynamo(&["transfers", "--watch"]).await).await?;
        self.run.journal.note("the transfers have ended");
        Ok(())
    }

    async fn stop_when_removed(&mut self, node: HostIndex) -> Result<()> {
        self.cluster_wait().await?;
        self.retire(node).await
    }

    /// Stops a removed node for good, which frees its name and its address.
    async fn retire(&mut self, node: HostIndex) -> Result<()> {
        self.run.cluster.stop(node).await?;
        self.note(node, "has stopped for good");
        self.free_names.push_back(node);
        self.free_addresses.extend(self.addresses.remove(&node));
        Ok(())
    }

    async fn retire_revoked(&mut self) -> Result<()> {
        match self.revoked.take() {
            Some(node) => self.retire(node).await,
            None => Ok(()),
        }
    }

    async fn let_return(&mut self) -> Result<()> {
        let node = self.dead.take().context("no dead node was replaced")?;
        self.start(node, "starts after its removal").await?;
        let (http, address) = (&self.run.http, self.run.cluster.address(node)?);
        self.wait(async || {
            let own: Value = http.get_json(address, "/v1/cluster").await?;
            let members = Vec::<Listed>::deserialize(&own["members"])?;
            let knows = |it: &Listed| own["answered_by"] == it.id && it.state == "removed";
            ensure!(members.iter().any(knows), "{} does not learn of its removal", name(node));
            Ok(())
        })
        .await?;
        // Meanwhile the node offers its data, which includes values that were deleted since.
        self.heal().await?;
        self.revoke(node).await?;
        self.retire(node).await
    }

    async fn let_return_revoked(&mut self) -> Result<()> {
        let node = self.dead.take().context("no dead node was replaced")?;
        self.retire_revoked().await?;
        self.revoke(node).await?;
        self.start(node, "starts after its removal and revocation").await?;
        self.revoked = Some(node);
        // No other node confirms the settings, so the answer may be an error. What counts is that the
        // node holds them: if they ever reach the members, values expire.
        let (http, address) = (&self.run.http, self.run.cluster.address(node)?);
        let bucket = Bucket::new(plain::BUCKET)?;
        self.wait(async || {
            let answer = http.put_bucket(address, &bucket, json!({ "expiry_ms": 1000 })).await;
            let held: Value = http.get_json(address, &format!("/v1/buckets/{bucket}")).await?;
            ensure!(held["expiry_ms"] == 1000, "{} takes no settings: {answer:?}", name(node));
            Ok(())
        })
        .await
    }

    async fn revoke(&self, node: HostIndex) -> Result<()> {
        let certificate = self.run.cluster.certificate(node);
        let certificate = certificate.to_str().context("a path must be UTF-8")?;
        let arguments = ["cluster", "revoke", certificate, "--yes"];
        self.wait(async || self.dynamo(&arguments).await).await?;
        self.note(node, "is revoked");
        Ok(())
    }

    async fn set_disk_back(&mut self) -> Result<()> {
        let node = self.imaged.take().context("no disk has an image")?;
        self.run.cluster.kill(&[node])?;
        self.run.cluster.restore_disk(node)?;
        self.start(node, "starts from the image of its disk").await?;
        // This also proves that the image was old enough to matter.
        self.wait(async || {
            let noticed = self.run.metric(node, "dynamo_rollbacks_noticed_total").await?;
            ensure!(noticed > 0.0, "no member notices the old disk of {}", name(node));
            Ok(())
        })
        .await
    }

    async fn start(&mut self, node: HostIndex, what: &str) -> Result<()> {
        self.note(node, what);
        self.run.cluster.start(&[node]).await
    }

    async fn cluster_wait(&self) -> Result<()> {
        let timeout = format!("{}s", PATIENCE.as_secs());
        self.dynamo(&["cluster", "wait", "--timeout", &timeout]).await.map(drop)
    }

    /// Runs `dynamo cluster wait` once, and demands that the cluster then has the intended members.
    pub(super) async fn heal(&mut self) -> Result<()> {
        self.cluster_wait().await?;
        let intended: BTreeSet<String> = self.run.cluster.members().into_iter().map(name).collect();
        let listed = self.wait(async || {
            let listed = self.listed().await?;
            let is_intended = |it: &Listed| it.state == "member" && intended.contains(&it.name);
            let are_right = listed.len() == intended.len() && listed.iter().all(is_intended);
            ensure!(are_right, "the members are {listed:?}, and not {intended:?}");
            Ok(listed)
        });
        let listed = listed.await?;
        self.ids.extend(listed.into_iter().map(|member| member.id));
        self.run.cluster.conclude(Ok(()))
    }

    /// None if the node is unknown or removed.
    async fn state(&self, node: HostIndex) -> Result<Option<String>> {
        Ok(self.listed().await?.into_iter().find(|it| it.name == name(node)).map(|it| it.state))
    }

    /// The nodes that `dynamo cluster` lists, without the removed ones.
    async fn listed(&self) -> Result<Vec<Listed>> {
        let view: Value = serde_json::from_str(&self.dynamo(&["cluster", "--json"]).await?)?;
        let mut listed = Vec::<Listed>::deserialize(&view["members"])?;
        // A new node may answer, and for its first seconds it knows only the genesis file.
        let is_current = self.ids.iter().all(|id| listed.iter().any(|it| it.id == *id));
        ensure!(is_current, "`dynamo cluster` lacks earlier members: {listed:?}");
        listed.retain(|member| member.state != "removed");
        Ok(listed)
    }

    async fn dynamo(&self, arguments: &[&str]) -> Result<String> {
        self.run
            .cluster
            .operate(&self.run.options.dynamo(), arguments, PATIENCE + COMMAND_GRACE)
            .await
    }

    async fn wait<T>(&self, attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        self.run.cluster.retry(clock::now() + PATIENCE, ASK_EVERY, attempt).await
    }

    fn note(&self, node: HostIndex, what: &str) {
        self.run.journal.note(&format!("{} {what}", name(node)));
    }
}
