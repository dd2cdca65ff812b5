//! Nodes in this process that share one map, and the files a client needs to reach them.

mod commits;
mod feeds;
mod stale;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};

use dynamo_messages::datatypes::Replica;
use dynamo_messages::feed::FeedSetting;
use dynamo_messages::listing::{ListedObject, ListedValue};
use dynamo_messages::range::{RangePage, RangeRequest};
use dynamo_messages::{
    ClusterChange, ClusterView, Explanation, Failure, HintView, Invalid, LeftOverView, LinkView,
    ListPage, MemberView, Mutation, ObjectReply, PlanView, PlannedNodeView, Receipt, ReplicaState,
    ReplicaView, Reply, ReplyExtras, Request, RingView, SiblingReply, SiblingView, TransferView,
    TransfersView, Update, Updated,
};
use dynamo_transport::certificates::Authority;
use dynamo_transport::{PeerName, Role};
use dynamo_types::{
    ActorId, Bucket, BucketSettings, ClusterId, Expiry, Format, Key, NodeId, ObjectName,
    PartitionId, Profile, Replication, RequestId, WallTime,
};
use dynamo_versioning::{Content, Dot, VersionsDigest};
use nix::pty::openpty;
use tokio::runtime::Runtime;

use crate::fake_node::{self, Behaviour};
use feeds::Feeds;

/// The nodes' tasks end when the store is dropped.
pub(crate) struct FakeStore {
    folder: tempfile::TempDir,
    store: Arc<Mutex<Store>>,
    _runtime: Runtime,
}

#[derive(Default)]
struct Store {
    objects: BTreeMap<ObjectName, Vec<SiblingReply>>,
    typed: BTreeMap<ObjectName, Replica>,
    buckets: BTreeMap<Bucket, (BucketSettings, u64)>,
    feeds: Feeds,
    stale: stale::StaleNodes,
    puts: u64,
    /// The replies to all puts. On a slow machine the client may retry a put, which counts once.
    stored: BTreeMap<RequestId, Reply>,
    members: Vec<MemberView>,
    /// Objects that this node has lost.
    lost: Vec<(NodeId, Key)>,
    /// Objects that fit into no reply.
    too_large: Vec<Key>,
    /// A get that gives its node fewer milliseconds than this fails.
    read_ms: u32,
    /// Objects of which this node keeps a hint.
    hinted: Vec<(NodeId, Key)>,
    /// The overviews or activity reports to give, one for each request. The last one repeats.
    overviews: Vec<String>,
    /// Changes that were committed, one after the other.
    changes: Vec<ClusterChange>,
    /// Partitions in transfer: one fewer after each request for them.
    moving: u32,
    /// Whether the answer to a commit, a force or a linearizable write gets lost.
    forgetful: bool,
    outdated_plans: usize,
    /// Whether listings fail.
    unlistable: bool,
    /// Whether listings bring the values of objects. `Some(false)` lets such listings fail.
    lists_values: Option<bool>,
    /// What another client writes to an object after its next read.
    rival: Option<(ObjectName, SiblingReply)>,
    /// An object that another client creates after so many further listings.
    latecomer: Option<(u32, ObjectName)>,
    /// Gets and typed reads that fallbacks could have answered.
    sloppy_gets: u64,
    /// The r of each get, update and listing.
    read_quorums: Vec<Option<u8>>,
    /// The r of the latest get.
    last_r: Option<u8>,
    /// N, unless it is 1.
    replication: Option<Replication>,
    /// N from the next get on.
    next_replication: Option<Replication>,
}

impl FakeStore {
    pub(crate) fn start(nodes: u64) -> Self {
        Self::with_formats((0..nodes).map(|_| Format::NEWEST))
    }

    /// Starts a node for each format, which is the newest that the node knows.
    pub(crate) fn with_formats(formats: impl IntoIterator<Item = Format>) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let authority = Authority::create("fake").unwrap();
        let store = Arc::new(Mutex::new(Store::default()));
        let _inside = runtime.enter();
        for (node, format) in (1..).map(NodeId).zip(formats) {
            let shared = store.clone();
            let answer =
                move |request| Behaviour::Answer(shared.lock().unwrap().serve(node, request));
            let listen = (Ipv4Addr::LOCALHOST, 0).into();
            let (address, _) = fake_node::start(&authority, node, listen, format, answer);
            store.lock().unwrap().members.push(fake_node::member(node, address));
        }
        let folder = tempfile::tempdir().unwrap();
        let fake = Self { folder, store, _runtime: runtime };
        fake.write_client_files(&authority);
        fake
    }

    fn write_client_files(&self, authority: &Authority) {
        let issued = authority.issue(Role::Admin, &PeerName::new("tester").unwrap()).unwrap();
        let write = |name: &str, text: &str| {
            std::fs::write(self.folder.path().join(name), text).unwrap();
        };
        write("certificate.pem", &issued.certificate_pem);
        write("key.pem", &issued.private_key_pem);
        write("ca.pem", authority.certificate_pem());
        let seed = self.store.lock().unwrap().members[0].address.clone();
        write(
            "client.toml",
            &format!(
                "seeds = [\"{seed}\"]\ncertificate = \"certificate.pem\"\nkey = \"key.pem\"\n\
                 ca = \"ca.pem\"\n"
            ),
        );
    }

    /// A path in a folder that is removed with the store.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The command, configured for this store.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_dynamo"));
        command.arg("--config").arg(self.path("client.toml")).args(arguments);
        command
    }

    /// Lets every listing fail, and asks the client to try again after a second.
    pub(crate) fn refuse_listings(&self) {
        self.store.lock().unwrap().unlistable = true;
    }

    pub(crate) fn report_unreachable(&self, index: usize, state: &str) -> String {
        let member = &mut self.store.lock().unwrap().members[index];
        (member.reachable, member.state) = (false, state.to_owned());
        member.name.clone()
    }

    pub(crate) fn set_n(&self, n: u8) {
        let (store, n) = (&mut *self.store.lock().unwrap(), Replication::new(n).unwrap());
        (store.replication, store.next_replication) = (Some(n), Some(n));
    }

    pub(crate) fn change_n_at_next_get(&self, n: u8) {
        self.store.lock().unwrap().next_replication = Some(Replication::new(n).unwrap());
    }

    /// Runs the command.
    pub(crate) fn dynamo(&self, arguments: &[&str]) -> Output {
        self.dynamo_with_input(arguments, b"")
    }

    /// Runs the command, which must succeed.
    #[track_caller]
    pub(crate) fn must(&self, arguments: &[&str]) -> Output {
        let output = self.dynamo(arguments);
        assert_says(&output, 0, "");
        output
    }

    /// Runs the command, and returns the JSON that it prints.
    #[track_caller]
    pub(crate) fn json(&self, arguments: &[&str]) -> serde_json::Value {
        serde_json::from_slice(&self.dynamo(arguments).stdout).unwrap()
    }

    /// Runs the command with this on stdin.
    pub(crate) fn dynamo_with_input(&self, arguments: &[&str], input: &[u8]) -> Output {
        let mut child = self
            .command(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(input).unwrap();
        child.wait_with_output().unwrap()
    }

    /// Runs the command with a terminal as its stdout, and returns its exit code and what the
    /// terminal received.
    pub(crate) fn dynamo_on_terminal(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let terminal = openpty(None, None).unwrap();
        let mut child =
            self.command(arguments).stdin(Stdio::null()).stdout(terminal.slave).spawn().unwrap();
        // Once the command has ended, Linux reports an error instead of the end of the file.
        let mut shown = Vec::new();
        drop(File::from(terminal.master).read_to_end(&mut shown));
        // The terminal makes a carriage return and a line feed of each line end.
        (child.wait().unwrap().code(), text(&shown).replace("\r\n", "\n"))
    }

    /// Runs the command with a terminal as its stdin, on which this line is typed.
    pub(crate) fn dynamo_answering(&self, arguments: &[&str], line: &str) -> Output {
        let terminal = openpty(None, None).unwrap();
        let mut keyboard = File::from(terminal.master);
        writeln!(keyboard, "{line}").unwrap();
        self.command(arguments).stdin(terminal.slave).output().unwrap()
    }

    /// How many puts the nodes have accepted.
    pub(crate) fn puts(&self) -> u64 {
        self.store.lock().unwrap().puts
    }

    /// Adds a value to an object, as a sibling of its present values.
    pub(crate) fn add(&self, bucket: &str, key: &[u8], value: &'static str, content_type: &str) {
        let name = object_name(bucket, key);
        let mut store = self.store.lock().unwrap();
        store.feeds.log(&name);
        let sibling = store.sibling(value.into(), content_type.to_owned().into());
        store.objects.entry(name).or_default().push(sibling);
    }

    /// Lets another client put a value just after the next read of an object.
    pub(crate) fn add_after_next_read(&self, bucket: &str, key: &str, value: &'static str) {
        let mut store = self.store.lock().unwrap();
        let sibling = store.sibling(value.into(), "text/plain".into());
        store.rival = Some((object_name(bucket, key.as_bytes()), sibling));
    }

    /// Lets another client create an object just after so many further listings.
    pub(crate) fn add_after_listing(&self, listings: u32, bucket: &str, key: &str) {
        self.store.lock().unwrap().latecomer =
            Some((listings, object_name(bucket, key.as_bytes())));
    }

    pub(crate) fn last_r(&self) -> Option<u8> {
        self.store.lock().unwrap().last_r
    }

    /// Lets listings with values bring them, or fail. By default they bring only keys.
    pub(crate) fn list_values(&self, succeeds: bool) {
        self.store.lock().unwrap().lists_values = Some(succeeds);
    }

    pub(crate) fn sloppy_gets(&self) -> u64 {
        self.store.lock().unwrap().sloppy_gets
    }

    /// The r of each get, update and listing since the last call.
    pub(crate) fn take_read_quorums(&self) -> Vec<Option<u8>> {
        std::mem::take(&mut self.store.lock().unwrap().read_quorums)
    }

    /// All changes that were committed.
    pub(crate) fn changes(&self) -> Vec<ClusterChange> {
        self.store.lock().unwrap().changes.clone()
    }

    /// Starts the transfer of this many partitions.
    pub(crate) fn begin_moves(&self, partitions: u32) {
        self.store.lock().unwrap().moving = partitions;
    }

    pub(crate) fn give_overviews(&self, overviews: &[serde_json::Value]) {
        self.store.lock().unwrap().overviews = overviews.iter().map(ToString::to_string).collect();
    }

    /// Sets how the other members see a node.
    pub(crate) fn see(&self, node: u64, reachable: bool, liveness: &str) {
        let mut store = self.store.lock().unwrap();
        let member = store.members.iter_mut().find(|member| member.node == NodeId(node)).unwrap();
        (member.reachable, member.liveness) = (reachable, liveness.to_owned());
    }

    pub(crate) fn rename(&self, node: usize, name: &str) {
        name.clone_into(&mut self.store.lock().unwrap().members[node - 1].name);
    }

    /// Sets the states of the members, from node 1 on.
    pub(crate) fn set_states(&self, states: &[&str]) {
        for (member, state) in self.store.lock().unwrap().members.iter_mut().zip(states) {
            member.state = (*state).to_owned();
        }
    }

    /// From now on, the outcome of each change is unknown.
    pub(crate) fn forget_outcomes(&self) {
        self.store.lock().unwrap().forgetful = true;
    }

    /// Lets the cluster change between each of the next plans and its commit.
    pub(crate) fn outdate_plans(&self, count: usize) {
        self.store.lock().unwrap().outdated_plans = count;
    }

    /// Lets a node lose an object.
    pub(crate) fn lose(&self, node: u64, key: &str) {
        let key = Key::new(key.to_owned()).unwrap();
        self.store.lock().unwrap().lost.push((NodeId(node), key));
    }

    /// Makes an object too large for a reply.
    pub(crate) fn outgrow_replies(&self, key: &str) {
        self.store.lock().unwrap().too_large.push(Key::new(key.to_owned()).unwrap());
    }

    /// Fails each get that gives its node less time than this.
    pub(crate) fn need_for_reads(&self, milliseconds: u32) {
        self.store.lock().unwrap().read_ms = milliseconds;
    }

    /// Lets a node keep a hint of an object.
    pub(crate) fn keep_hint(&self, node: u64, key: &str) {
        let key = Key::new(key.to_owned()).unwrap();
        self.store.lock().unwrap().hinted.push((NodeId(node), key));
    }
}

fn object_name(bucket: &str, key: &[u8]) -> ObjectName {
    ObjectName {
        bucket: Bucket::new(bucket.to_owned()).unwrap(),
        key: Key::new(key.to_vec()).unwrap(),
    }
}

/// What the command printed.
pub(crate) fn text(output: &[u8]) -> &str {
    std::str::from_utf8(output).unwrap()
}

/// Checks a command's exit code, and a part of what it printed to stderr.
#[track_caller]
pub(crate) fn assert_says(output: &Output, code: i32, words: &str) {
    let said = text(&output.stderr);
    assert!(
        output.status.code() == Some(code) && said.contains(words),
        "{}: {said}",
        output.status
    );
}

/// The path as an argument.
pub(crate) fn argument(path: &Path) -> &str {
    path.to_str().unwrap()
}

impl Store {
    /// Adds the feeds of buckets, and conditions and versions for the objects of linearizable buckets.
    fn serve(&mut self, node: NodeId, request: Request) -> Reply {
        let (request, extras) = request.into_parts();
        if let Some(reply) = self.stale_reply(node, &request) {
            return reply;
        }
        if let Request::Commit(commit) = &request {
            return self.commit(commit);
        }
        if let (Request::PutBucket { bucket, .. }, Some(setting)) = (&request, extras.feed) {
            self.feeds.set(bucket, setting);
        }
        let Some(name) = request.object().filter(|name| name.bucket.is_linearizable()).cloned()
        else {
            let reply = self.answer(node, request);
            return self.feeds.with_retentions(reply);
        };
        let version = |store: &Self| Some(store.objects.get(&name)?.first()?.dot);
        if extras.condition.is_some_and(|condition| !condition.holds(version(self))) {
            return Reply::ConditionFailed { current: version(self) };
        }
        let writes = matches!(request, Request::Mutate(_));
        if writes {
            self.objects.remove(&name);
        }
        let reply = self.answer(node, request);
        if writes && self.forgetful {
            return Reply::Failed(Failure::OutcomeUnknown { reached: 1, needed: 2 });
        }
        reply.with(ReplyExtras::of_version(version(self)))
    }

    /// Leaves out the values of keys that end in 7.
    fn with_values(&self, bucket: &Bucket, ListPage { keys, more }: ListPage) -> Reply {
        let next = keys.last().filter(|_| more).cloned();
        let listed = |key: Key| {
            let name = ObjectName { bucket: bucket.clone(), key };
            let siblings = self.objects.get(&name).filter(|_| !name.key.as_bytes().ends_with(b"7"));
            ListedObject::new(name.key, siblings.cloned().map(ListedValue::Siblings))
        };
        Reply::Objects { objects: keys.into_iter().map(listed).collect(), next }
    }

    fn answer(&mut self, node: NodeId, request: Request) -> Reply {
        let replication = self.replication.unwrap_or(Replication::new(1).unwrap());
        if let Request::Get { options, .. }
        | Request::List { options, .. }
        | Request::Update(Update { options, .. }) = &request
        {
            self.read_quorums.push(options.r);
        }
        match request {
            Request::Get { name, .. } if self.lost.contains(&(node, name.key.clone())) => {
                Reply::Object(ObjectReply { siblings: Vec::new(), context: String::new() })
            }
            Request::Get { options, .. }
                if options.timeout_ms.is_some_and(|ms| ms < self.read_ms) =>
            {
                Reply::Failed(Failure::NotEnoughReplicas { reached: 0, needed: 1 })
            }
            Request::Get { name, .. } if self.too_large.contains(&name.key) => {
                let (reason, detail) = (Invalid::ValueTooLarge, "it takes 40 MiB".into());
                Reply::Failed(Failure::Invalid { reason, detail })
            }
            Request::Get { name, options } => {
                self.replication = self.next_replication;
                self.last_r = options.r;
                self.sloppy_gets += u64::from(!options.strict);
                let siblings = self.objects.get(&name).cloned().unwrap_or_default();
                let seen: Vec<String> =
                    siblings.iter().map(|sibling| sibling.dot.counter.to_string()).collect();
                if let Some((name, sibling)) = self.rival.take_if(|(rival, _)| *rival == name) {
                    self.objects.entry(name).or_default().push(sibling);
                }
                Reply::Object(ObjectReply { siblings, context: seen.join(",") })
            }
            Request::Mutate(mutation) => match self.stored.get(&mutation.request) {
                Some(reply) => reply.clone(),
                None => {
                    let request = mutation.request;
                    let reply = self.put(mutation);
                    self.stored.insert(request, reply.clone());
                    reply
                }
            },
            Request::Revoke { .. } => panic!("real nodes serve revocations"),
            Request::Time => Reply::Time(WallTime(0)),
            Request::Revocations => Reply::Revocations(Vec::new()),
            Request::ListIndexes { .. } => Reply::Indexes(Vec::new()),
            Request::PutIndex(_) | Request::DropIndex { .. } | Request::Query(_) => {
                panic!("real nodes serve indexes")
            }
            Request::Measurements { .. } => panic!("only real nodes report this"),
            Request::Activity => Reply::Activity(self.overviews[0].clone()),
            // As if a writer recreated each key immediately.
            Request::DeleteKeys { .. } => Reply::KeysDeleted { deleted: 0, next: None },
            Request::BucketSizes { .. } | Request::ListFrom { .. } => {
                panic!("real nodes serve the tests of whole buckets")
            }
            Request::Renew { .. } => panic!("real nodes serve the tests of renewals"),
            Request::Commit(_) | Request::Snapshot(_) => panic!("real nodes serve transactions"),
            Request::Changes(request) => self.feeds.page(&request),
            Request::Update(update) => {
                if update.is_read() {
                    self.sloppy_gets += u64::from(!update.options.strict);
                } else {
                    self.feeds.log(&update.name);
                }
                let new = || Replica::new(ActorId(1));
                let value = self.typed.entry(update.name).or_insert_with(new);
                let outcomes = value.run_all(dynamo_cli::clock::wall(), &update.commands);
                Reply::Updated(Updated::new(outcomes, None))
            }
            Request::ListObjects { .. } if self.lists_values == Some(false) => {
                Reply::Failed(Failure::NotEnoughReplicas { reached: 0, needed: 1 })
            }
            Request::ListObjects { bucket, after, prefix, limit, options } => {
                let list = Request::List { bucket: bucket.clone(), after, prefix, limit, options };
                match self.answer(node, list) {
                    Reply::Page(page) if self.lists_values.is_some() => {
                        self.with_values(&bucket, page)
                    }
                    reply => reply,
                }
            }
            Request::List { .. } if self.unlistable => {
                Reply::Failed(Failure::Overloaded { retry_after_ms: 1000 })
            }
            Request::PutBucket { .. } if self.forgetful => {
                Reply::Failed(Failure::OutcomeUnknown { reached: 1, needed: 2 })
            }
            Request::List { bucket, after, prefix, limit, .. } => {
                let plain = self.objects.iter().filter(|(_, siblings)| !siblings.is_empty());
                let keys: Vec<Key> = (plain.map(|(name, _)| name).chain(self.typed.keys()))
                    .filter(|name| {
                        name.bucket == bucket && name.key.as_bytes().starts_with(&prefix)
                    })
                    .map(|name| name.key.clone())
                    .filter(|key| after.as_ref().is_none_or(|after| key > after))
                    .collect();
                let more = keys.len() > limit as usize;
                let keys = keys.into_iter().take(limit as usize).collect();
                self.admit_latecomer();
                Reply::Page(ListPage { keys, more })
            }
            Request::ListRange(RangeRequest { bucket, range, .. }) => {
                let names = self.objects.keys().filter(|name| name.bucket == bucket);
                let mut keys: Vec<Key> = names.map(|name| name.key.clone()).collect();
                keys.retain(|key| range.contains(key));
                keys.sort_by(|a, b| range.order.compare(a, b));
                Reply::Range(RangePage::new(keys, None))
            }
            Request::GetBucket { bucket } => {
                let default = BucketSettings::of_profile(Profile::default(), replication);
                let (settings, version) =
                    self.buckets.get(&bucket).copied().unwrap_or((default, 0));
                Reply::Bucket { bucket, settings, version }
            }
            Request::PutBucket { bucket, settings } => {
                let version = self.buckets.get(&bucket).map_or(1, |(_, version)| version + 1);
                self.buckets.insert(bucket.clone(), (settings, version));
                Reply::Bucket { bucket, settings, version }
            }
            Request::RemoveBucket { bucket } => {
                self.buckets.remove(&bucket);
                self.feeds.set(&bucket, FeedSetting::new(None));
                self.answer(node, Request::GetBucket { bucket })
            }
            Request::Extended { request, .. } => self.answer(node, *request),
            Request::ListBuckets => Reply::Buckets(
                self.buckets.iter().map(|(b, (s, version))| (b.clone(), *s, *version)).collect(),
            ),
            Request::Cluster => Reply::Cluster(ClusterView {
                cluster: ClusterId(1),
                answered_by: node,
                replication,
                partition_count: 8,
                members: self.members.clone(),
            }),
            Request::Ring => Reply::Ring(RingView {
                version: 1,
                replication,
                replicas: (0..8 * usize::from(replication.get()))
                    .map(|place| self.members[place % self.members.len()].node)
                    .collect(),
            }),
            Request::PlanChange { changes } => Reply::Plan(self.plan(&changes)),
            Request::CommitChange { changes, plan } => {
                let is_outdated = self.outdated_plans > 0;
                self.outdated_plans -= usize::from(is_outdated);
                if is_outdated || plan != self.plan(&changes).plan {
                    let detail = "planned for another cluster".into();
                    return Reply::Failed(Failure::Invalid { reason: Invalid::Change, detail });
                }
                let view = self.plan(&changes);
                self.changes.extend(changes);
                self.committed(view)
            }
            Request::CancelMoves => Reply::Cancelled { moves: std::mem::take(&mut self.moving) },
            Request::ForceMoves { given_up, commit } => {
                let remove = |node: &String| ClusterChange::Remove { node: node.clone() };
                let removed: Vec<ClusterChange> = given_up.iter().map(remove).collect();
                let view = self.plan(&removed);
                if !commit {
                    return Reply::Plan(view);
                }
                self.changes.extend(removed);
                self.committed(view)
            }
            Request::Overview if self.overviews.len() > 1 => {
                Reply::Overview(self.overviews.remove(0))
            }
            Request::Overview => {
                Reply::Overview(self.overviews[0].replace("$NODE", &node.0.to_string()))
            }
            Request::Transfers => Reply::Transfers(self.transfers()),
            Request::Explain { name, .. } => Reply::Explanation(Explanation {
                partition: PartitionId(3),
                replicas: self.members.iter().map(|m| self.replica(m.node, &name)).collect(),
                hints: self.hints(&name),
                verified_ms_ago: (!self.hinted.is_empty()).then_some(1_500),
            }),
        }
    }

    fn admit_latecomer(&mut self) {
        self.latecomer.iter_mut().for_each(|(listings, _)| *listings -= 1);
        if let Some((_, name)) = self.latecomer.take_if(|(listings, _)| *listings == 0) {
            let sibling = self.sibling("late".into(), "text/plain".into());
            self.feeds.log(&name);
            self.objects.insert(name, vec![sibling]);
        }
    }

    /// The same changes of the same members give the same plan.
    fn plan(&self, changes: &[ClusterChange]) -> PlanView {
        let number = self.changes.len() * 100 + changes.len();
        PlanView {
            plan: (0xfeed << 112) + number as u128,
            committed: false,
            partitions_changed: 3,
            copies_moved: 3,
            copies_lower_bound: 2,
            copies: 8,
            bytes: 3 << 20,
            seconds: 75,
            zone_safe_before: 8,
            zone_safe_after: 7,
            out_of_reach: u32::from(
                changes.iter().any(|c| matches!(c, ClusterChange::Remove { .. })),
            ),
            nodes: vec![PlannedNodeView {
                node: NodeId(1),
                name: "node-1".into(),
                before: 4,
                after: 2,
                received: 0,
                sent: 3,
            }],
            links: vec![LinkView { from: NodeId(1), to: NodeId(2), copies: 3, bytes: 3 << 20 }],
        }
    }

    fn committed(&self, view: PlanView) -> Reply {
        if self.forgetful {
            return Reply::Failed(Failure::OutcomeUnknown { reached: 1, needed: 2 });
        }
        Reply::Plan(PlanView { committed: true, ..view })
    }

    fn transfers(&mut self) -> TransfersView {
        let transfer = |partition: u16| TransferView {
            partition: PartitionId(partition),
            stage: "fenced".into(),
            current: vec![NodeId(1)],
            next: vec![NodeId(2)],
            waiting: vec![(NodeId(2), NodeId(1))],
            records: Some(12),
        };
        let moving = self.moving;
        self.moving = moving.saturating_sub(1);
        TransfersView {
            transfers: (0..moving).map(|p| transfer(u16::try_from(p).unwrap())).collect(),
            settled: 8 - moving.min(8),
            partitions: 8,
            leaving: if moving > 0 { vec![NodeId(1)] } else { Vec::new() },
            left_over: LeftOverView {
                partitions: if moving > 0 { 3 } else { 0 },
                untaken: vec![(NodeId(1), 2)],
            },
        }
    }

    /// All nodes hold everything, except the objects that they lost.
    fn replica(&self, node: NodeId, name: &ObjectName) -> ReplicaView {
        let lost = self.lost.contains(&(node, name.key.clone()));
        let held = self.objects.get(name).filter(|_| !lost);
        ReplicaView {
            node,
            state: if held.is_some() { ReplicaState::Present } else { ReplicaState::Missing },
            digest: held.map(|_| VersionsDigest(0xfeed_beef << 96)),
            behind: lost,
            siblings: held.into_iter().flatten().map(sibling_view).collect(),
            context_intervals: u32::from(held.is_some()),
        }
    }

    fn hints(&self, name: &ObjectName) -> Vec<HintView> {
        let holders = self.hinted.iter().filter(|(_, key)| *key == name.key);
        let siblings = self.objects.get(name).into_iter().flatten();
        let siblings: Vec<SiblingView> = siblings.map(sibling_view).collect();
        let hint = |(node, _): &(NodeId, Key)| HintView {
            node: *node,
            digest: VersionsDigest(0xcafe << 112),
            siblings: siblings.clone(),
        };
        holders.map(hint).collect()
    }

    fn put(&mut self, mutation: Mutation) -> Reply {
        self.puts += 1;
        let mut covered = Vec::new();
        for context in mutation.contexts.iter().flat_map(|c| c.split(',')).filter(|c| !c.is_empty())
        {
            let Ok(counter) = context.parse::<u64>() else {
                let detail = "not a context of this store".into();
                return Reply::Failed(Failure::Invalid { reason: Invalid::Context, detail });
            };
            covered.push(counter);
        }
        let mut added = match mutation.content {
            Content::Value { bytes, content_type } => Some(self.sibling(bytes, content_type)),
            Content::Tombstone => None,
        };
        let expiry = self.buckets.get(&mutation.name.bucket).and_then(|entry| entry.0.expiry);
        if let Some((added, expiry)) = added.as_mut().zip(expiry) {
            added.expires_at = Expiry::After(expiry).moment(added.written_at);
        }
        self.feeds.log(&mutation.name);
        let siblings = self.objects.entry(mutation.name).or_default();
        siblings.retain(|sibling| !covered.contains(&sibling.dot.counter));
        siblings.extend(added);
        Reply::Stored {
            context: self.puts.to_string(),
            receipt: Receipt { copies: 1, synced: 1, nodes: 1, zones: 1, hints: 0 },
        }
    }

    fn sibling(&self, value: bytes::Bytes, content_type: bytes::Bytes) -> SiblingReply {
        let known: u64 = self.objects.values().flatten().map(|s| s.dot.counter).max().unwrap_or(0);
        SiblingReply {
            value,
            content_type,
            dot: Dot::new(ActorId(1), known.max(self.puts) + 1),
            written_at: WallTime(1_196_208_000_000_000),
            expires_at: None,
        }
    }
}

fn sibling_view(sibling: &SiblingReply) -> SiblingView {
    SiblingView {
        dot: sibling.dot,
        tombstone: false,
        value_bytes: sibling.value.len() as u64,
        written_at: sibling.written_at,
        expires_at: None,
        request: RequestId(0xabc),
    }
}
