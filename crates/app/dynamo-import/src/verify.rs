//! Compares the objects of a source with what each node returns for them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use dynamo_bulk::comparing::{follows_expiry, same_values};
use dynamo_bulk::metadata::Metadata;
use dynamo_bulk::progress::Progress;
use dynamo_bulk::reading::{listing, next_page, read_object, read_typed};
use dynamo_bulk::retries::{ObjectError, SHORT_PATIENCE, repeat};
use dynamo_bulk::saved_settings::SavedSettings;
use dynamo_bulk::text::{counted, counted_as, harmless};
use dynamo_bulk::{clock, reporter};
use dynamo_client::{Bucket, BucketSettings, Client, Key, NodeId};

use crate::Running;
use crate::import_file::{Object, TypedObject};
use crate::job::{self, Item, Jobs};
use crate::options::VerifyOptions;
use crate::redis_source::RedisSource;
use crate::source::Source;

/// Bound on the differences held until the file ends: enough for several hundred thousand keys.
const PENDING_BYTES_MAX: usize = 128 << 20;

/// A copy outlives its original by the time that its write took, which is less than this.
const LATE_EXPIRY_MAX: Duration = Duration::from_secs(2);

/// The nodes that differ from the file.
type Differences = Vec<(NodeId, Difference)>;

enum Difference {
    /// The node returned this many versions, which are not those of the file.
    Values(usize),
    /// The values are right, but an import would give them another lifetime.
    Expiry,
    Unreadable(ObjectError),
}

struct Verification {
    client: Client,
    bucket: Bucket,
    metadata: Metadata,
    /// Gets name it, because the bucket's policy may let them end with fewer replicas.
    r: u8,
    /// The expiry that an import of the file gives to its values.
    expiry: Option<Duration>,
    progress: Progress,
    names: BTreeMap<NodeId, String>,
    /// Differences with their line. They count unless a later line repeats the key.
    pending: BTreeMap<Key, (Option<u64>, Differences)>,
    pending_bytes: usize,
    has_overflowed: bool,
    /// Per node: objects that differ or could not be read.
    differences: BTreeMap<NodeId, u64>,
    /// Keys that the bucket has and the server lacks.
    surplus: u64,
    settings_differ: bool,
    bad_lines: u64,
}

/// Compares a source with its bucket, and reports the differences. Returns whether there were
/// neither differences nor unusable records.
///
/// # Errors
/// The source or the cluster's metadata cannot be read, or a required node is unreachable.
pub fn verify(client: &Client, options: VerifyOptions) -> Running<'_, bool> {
    Box::pin(run(client, options))
}

async fn run(client: &Client, options: VerifyOptions) -> anyhow::Result<bool> {
    let VerifyOptions { source, concurrency, reachable } = options;
    let (bucket, source) = Source::open(source).await?;
    let unit = source.unit();
    let metadata = Metadata::discover(client, reachable.then_some(1), SHORT_PATIENCE).await?;
    // Joining and leaving nodes count while they hold data.
    let present = metadata.cluster.members.iter().filter(|member| {
        member.state == "member" || member.state != "removed" && member.replicas_held > 0
    });
    let mut names: BTreeMap<NodeId, String> = present.map(|m| (m.node, m.name.clone())).collect();
    let connected = client.connected_nodes();
    if reachable {
        names.retain(|node, _| connected.contains(node));
        ensure!(!names.is_empty(), "cannot compare anything: no node with data can be reached");
    }
    if let Some((_, name)) = names.iter().find(|(node, _)| !connected.contains(node)) {
        bail!(
            "cannot compare all nodes: {name} cannot be reached; start it, or leave it out with \
             --reachable"
        );
    }
    let BucketSettings { r, expiry, .. } = metadata.settings(&bucket).await?.settings;
    let mut verification = Verification {
        client: client.clone(),
        metadata,
        r,
        expiry,
        bucket: bucket.clone(),
        progress: Progress::new("objects", source.count()),
        names,
        pending: BTreeMap::new(),
        pending_bytes: 0,
        has_overflowed: false,
        differences: BTreeMap::new(),
        surplus: 0,
        settings_differ: false,
        bad_lines: 0,
    };
    let source = job::run(source, &bucket, concurrency, &mut verification).await?;
    verification.count_pending();
    if verification.progress.done() + verification.bad_lines == 0 {
        reporter::note(&format!("warning: {} holds no objects to compare", source.name()));
    }
    // A file may be one of many for its bucket, but the bucket of a server should mirror it.
    if let Some(server) = source.into_server() {
        // With r=1, a stale replica could hide a key. `--reachable` cannot wait for a majority.
        let majority = verification.metadata.cluster.replication.majority();
        let r = if reachable { r } else { r.max(majority) };
        let found = verification.find_surplus(server, r).await;
        found.context("cannot look for keys that only the bucket has")?;
    }
    verification.report(unit)
}

impl Jobs for Verification {
    type Outcome = Differences;

    async fn settings(&mut self, saved: SavedSettings) -> anyhow::Result<()> {
        let fitted = saved.fit_for(&self.bucket, self.metadata.cluster.replication);
        self.settings_differ = !fitted.is_in_force(&self.metadata.settings(&self.bucket).await?);
        self.expiry = fitted.settings.expiry;
        Ok(())
    }

    fn bad_line(&mut self, message: &str) {
        self.bad_lines += 1;
        self.progress.problem(message);
    }

    fn skipped(&mut self, _: u64, message: &str) {
        self.progress.note(&format!("warning: {message}"));
    }

    fn job(&self, item: Item) -> impl Future<Output = Differences> + Send + 'static {
        let (client, bucket) = (self.client.clone(), self.bucket.clone());
        let nodes: Vec<NodeId> = self.names.keys().copied().collect();
        let (r, expiry) = (self.r, self.expiry);
        async move {
            let mut differences = Vec::new();
            for node in nodes {
                let probe = Probe { client: &client, bucket: &bucket, r, node };
                let compared = match &item {
                    Item::Plain(object) => probe.plain(object, expiry).await,
                    Item::Typed(object) => probe.typed(object).await,
                };
                let difference = compared
                    .unwrap_or_else(|error| Some(Difference::Unreadable(error.in_bucket(&bucket))));
                differences.extend(difference.map(|difference| (node, difference)));
            }
            differences
        }
    }

    fn ended(&mut self, item: &Item, differences: Differences) {
        let key = item.key();
        let bytes = |differences: &Differences| {
            size_of::<(Key, Option<u64>, Differences)>()
                + key.as_bytes().len()
                + size_of_val(&differences[..])
        };
        if let Some((_, outdated)) = self.pending.remove(key) {
            self.pending_bytes -= bytes(&outdated);
        }
        if !differences.is_empty() {
            self.pending_bytes += bytes(&differences);
            self.pending.insert(key.clone(), (item.line(), differences));
        }
        if self.pending_bytes > PENDING_BYTES_MAX {
            self.has_overflowed = true;
            self.count_pending();
        }
        self.progress.step();
    }
}

/// How to read a key at one node.
#[derive(Clone, Copy)]
struct Probe<'a> {
    client: &'a Client,
    bucket: &'a Bucket,
    r: u8,
    node: NodeId,
}

impl Probe<'_> {
    async fn plain(
        self,
        object: &Object,
        expiry: Option<Duration>,
    ) -> Result<Option<Difference>, ObjectError> {
        let get = read_object(self.client, self.bucket, &object.key, self.r);
        let found = get.only_at(self.node).await?.siblings;
        if !same_values(&object.values, &found) {
            return Ok(Some(Difference::Values(found.len())));
        }
        Ok((!found.iter().all(|one| follows_expiry(one, expiry))).then_some(Difference::Expiry))
    }

    async fn typed(self, object: &TypedObject) -> Result<Option<Difference>, ObjectError> {
        let TypedObject { key, value, .. } = object;
        let read = read_typed(self.client, self.bucket, key, self.r);
        Ok(match read.only_at(self.node).await? {
            // An import leaves such a value out.
            _ if value.expiry().is_none() => None,
            None => Some(Difference::Values(0)),
            Some(found) if found.contents != *value.contents() => Some(Difference::Values(1)),
            Some(found) => (!value.has_deadline(found.expires_at)).then_some(Difference::Expiry),
        })
    }
}

impl Verification {
    /// Names the keys that the server has lost since an import, such as sessions that have ended.
    async fn find_surplus(&mut self, mut server: Box<RedisSource>, r: u8) -> anyhow::Result<()> {
        let mut list = listing(&self.client, &self.bucket, None, Some(r));
        while let Some((keys, rest)) = next_page(list, SHORT_PATIENCE).await? {
            let absent;
            (absent, server) =
                tokio::task::spawn_blocking(move || (server.absent(keys), server)).await?;
            for key in absent? {
                let read = || read_typed(&self.client, &self.bucket, &key, r);
                let Some(found) = repeat(SHORT_PATIENCE, read).await? else { continue };
                let left = found.expires_at.map(|at| at.0.saturating_sub(clock::wall().0));
                if left.is_none_or(|micros| Duration::from_micros(micros) > LATE_EXPIRY_MAX) {
                    self.surplus += 1;
                    let key = harmless(key.as_bytes());
                    self.progress.problem(&format!("{key} is only in {}", self.bucket));
                }
            }
            list = rest;
        }
        Ok(())
    }

    fn count_pending(&mut self) {
        self.pending_bytes = 0;
        for (key, (line, differences)) in std::mem::take(&mut self.pending) {
            let key = harmless(key.as_bytes());
            let line = line.map_or_else(String::new, |line| format!("line {line}: "));
            for (node, difference) in differences {
                *self.differences.entry(node).or_default() += 1;
                let found = match difference {
                    Difference::Values(0) => "is absent".to_owned(),
                    Difference::Values(1) => "has another value".to_owned(),
                    Difference::Values(several) => format!("has {several} versions"),
                    Difference::Expiry => "has another expiry than an import gives it".to_owned(),
                    Difference::Unreadable(error) => format!("cannot be read: {error}"),
                };
                self.progress.problem(&format!("{}: {line}{key} {found}", self.names[&node]));
            }
        }
    }

    fn report(&self, unit: &str) -> anyhow::Result<bool> {
        self.progress.finish();
        let nodes = counted(self.names.len(), "node");
        let different =
            self.differences.values().sum::<u64>() + self.surplus + u64::from(self.settings_differ);
        reporter::result(&format!(
            "{} compared at {nodes}: {}, {}",
            counted(self.progress.done(), "object"),
            counted(different, "difference"),
            counted(self.bad_lines, &format!("bad {unit}"))
        ))?;
        for (node, count) in &self.differences {
            let name = self.names.get(node).cloned().unwrap_or_default();
            reporter::result(&format!("{name}: {}", counted(count, "difference")))?;
        }
        if self.surplus > 0 {
            let Self { surplus, bucket, .. } = self;
            reporter::result(&format!(
                "{} only in {bucket}; an import deletes no key",
                counted_as(surplus, "key is", "keys are")
            ))?;
        }
        if self.settings_differ {
            reporter::result("the bucket's settings differ from those of the file")?;
        }
        if self.has_overflowed {
            reporter::note(
                "warning: with this many differences, lines that a later line replaces may count too",
            );
        }
        Ok(different == 0 && self.bad_lines == 0)
    }
}
