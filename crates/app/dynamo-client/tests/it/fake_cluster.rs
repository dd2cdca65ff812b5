//! Fake nodes in the test's process. They describe their members truthfully, and answer everything
//! else as the test's script says.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use dynamo_client::{Bucket, BucketSettings, Client, ClientConfig, Key, Profile};
use dynamo_messages::{
    ClusterView, Failure, MemberView, ObjectReply, Receipt, Reply, Request, RingView,
};
use dynamo_transport::certificates::Authority;
use dynamo_transport::{PeerName, Role};
use dynamo_types::{ClusterId, Format, NodeId, PartitionCount, Position, Replication, WallTime};
use tokio::time::Instant;

use crate::fake_node;
pub(crate) use crate::fake_node::Behaviour;

type Script = dyn FnMut(NodeId, &Request) -> Behaviour + Send;

/// A cluster of fake nodes with N = 2.
pub(crate) struct FakeCluster {
    authority: Authority,
    format: Format,
    nodes: BTreeMap<NodeId, SocketAddr>,
    tasks: BTreeMap<NodeId, tokio::task::JoinHandle<()>>,
    state: Arc<Mutex<State>>,
}

struct State {
    script: Box<Script>,
    asked: Vec<(NodeId, Request)>,
    time_questions: usize,
    ring_questions: usize,
    paused: Option<NodeId>,
    pauses_next: bool,
    view: Option<(ClusterView, RingView)>,
    /// The outdated views of nodes that were removed or have lost their disks.
    last_views: BTreeMap<NodeId, (ClusterView, RingView)>,
}

const PARTITIONS: u32 = 8;

impl FakeCluster {
    /// Starts `count` nodes, numbered from 1. `script` decides how they answer every request except
    /// probes and those for the time, the members and the partition table.
    pub(crate) fn start(
        count: u64,
        script: impl FnMut(NodeId, &Request) -> Behaviour + Send + 'static,
    ) -> Self {
        Self::start_with_format(Format::NEWEST, count, script)
    }

    /// Like [`start`](Self::start), with nodes that know no later format.
    pub(crate) fn start_with_format(
        format: Format,
        count: u64,
        script: impl FnMut(NodeId, &Request) -> Behaviour + Send + 'static,
    ) -> Self {
        let state = State {
            script: Box::new(script),
            asked: Vec::new(),
            time_questions: 0,
            ring_questions: 0,
            paused: None,
            pauses_next: false,
            view: None,
            last_views: BTreeMap::new(),
        };
        let mut cluster = Self {
            authority: Authority::create("fake").unwrap(),
            format,
            nodes: BTreeMap::new(),
            tasks: BTreeMap::new(),
            state: Arc::new(Mutex::new(state)),
        };
        for number in 1..=count {
            cluster.start_node(NodeId(number), SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
        }
        cluster.describe();
        cluster
    }

    /// Starts one more node, on an address of the caller's choice.
    pub(crate) fn add(&mut self, node: NodeId, listen: SocketAddr) {
        self.start_node(node, listen);
        self.describe();
    }

    /// Removes a member, which keeps running and learns of no later change.
    pub(crate) fn remove(&mut self, node: NodeId) {
        let address = self.nodes.remove(&node).unwrap();
        self.describe();
        let mut state = self.state.lock().unwrap();
        let (mut view, ring) = state.view.clone().unwrap();
        view.members
            .push(MemberView { state: "removed".into(), ..fake_node::member(node, address) });
        state.last_views.insert(node, (view, ring));
    }

    /// Makes a node describe the cluster as it began, with this node alone.
    pub(crate) fn lose_disk(&self, node: NodeId) {
        let mut state = self.state.lock().unwrap();
        let (mut view, _) = state.view.clone().unwrap();
        view.members.retain(|member| member.node == node);
        view.replication = Replication::new(1).unwrap();
        let replicas = vec![node; PARTITIONS as usize];
        let ring = RingView { version: 1, replication: view.replication, replicas };
        state.last_views.insert(node, (view, ring));
    }

    /// Describes the cluster as if each of its nodes held every partition.
    pub(crate) fn replicate_everywhere(&self) {
        let mut state = self.state.lock().unwrap();
        let (view, ring) = state.view.as_mut().unwrap();
        view.replication = Replication::new(u8::try_from(self.nodes.len()).unwrap()).unwrap();
        ring.replication = view.replication;
        ring.replicas = (0..PARTITIONS).flat_map(|_| self.nodes.keys().copied()).collect();
    }

    /// Makes a node ignore all requests, including probes. Its connections stay open.
    pub(crate) fn set_paused(&self, node: Option<NodeId>) {
        self.state.lock().unwrap().paused = node;
    }

    /// Pauses the node that gets the next scripted request, once it has answered.
    pub(crate) fn pause_after_next_answer(&self) {
        self.state.lock().unwrap().pauses_next = true;
    }

    /// Lists a member as joining.
    pub(crate) fn list_as_joining(&self, node: NodeId) {
        let mut state = self.state.lock().unwrap();
        let (view, _) = state.view.as_mut().unwrap();
        view.members.iter_mut().find(|it| it.node == node).unwrap().state = "joining".into();
    }

    fn start_node(&mut self, node: NodeId, listen: SocketAddr) {
        let state = self.state.clone();
        let script = move |request| state.lock().unwrap().behave(node, &request);
        let (address, task) = fake_node::start(&self.authority, node, listen, self.format, script);
        self.nodes.insert(node, address);
        self.tasks.insert(node, task);
    }

    /// Describes the cluster. Two successive nodes hold each partition, and the first node follows
    /// the last.
    fn describe(&self) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let replication = Replication::new(2.min(u8::try_from(nodes.len()).unwrap())).unwrap();
        let replica = |p: usize, i: usize| nodes[(p + i) % nodes.len()];
        let members = self.nodes.iter().map(|(node, address)| fake_node::member(*node, *address));
        let view = ClusterView {
            cluster: ClusterId(1),
            answered_by: nodes[0],
            replication,
            partition_count: PARTITIONS,
            members: members.collect(),
        };
        let n = usize::from(replication.get());
        let ring = RingView {
            version: 2,
            replication,
            replicas: (0..PARTITIONS as usize)
                .flat_map(|p| (0..n).map(move |i| (p, i)))
                .map(|(p, i)| replica(p, i))
                .collect(),
        };
        self.state.lock().unwrap().view = Some((view, ring));
    }

    /// Stops a node and remembers its address.
    pub(crate) async fn stop(&mut self, node: NodeId) {
        let task = self.tasks.remove(&node).unwrap();
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
    }

    /// Starts a stopped node at its old address once that is free. The old socket closes a moment
    /// after its endpoint, and another test may hold the port for a while.
    pub(crate) async fn restart(&mut self, node: NodeId) {
        let address = self.nodes[&node];
        until("the port is free", || std::net::UdpSocket::bind(address).is_ok()).await;
        self.start_node(node, address);
    }

    /// The replicas of a key.
    pub(crate) fn replicas(&self, bucket: &Bucket, key: &Key) -> BTreeSet<NodeId> {
        self.in_ring_order(bucket, key).into_iter().collect()
    }

    pub(crate) fn home(&self, bucket: &Bucket, key: &Key) -> NodeId {
        self.in_ring_order(bucket, key)[0]
    }

    fn in_ring_order(&self, bucket: &Bucket, key: &Key) -> Vec<NodeId> {
        let count = PartitionCount::new(PARTITIONS).unwrap();
        let partition = usize::from(count.partition_of(Position::of(bucket, key)).0);
        let state = self.state.lock().unwrap();
        let (_, ring) = state.view.as_ref().unwrap();
        ring.replicas[partition * 2..partition * 2 + 2].to_vec()
    }

    /// Connects a client with short timeouts, and waits until it is connected to all running nodes.
    pub(crate) async fn client(&self) -> Client {
        let client = Client::connect(self.config()).await.unwrap();
        let running = || client.connected_nodes().len() == self.tasks.len();
        until("all nodes are connected", running).await;
        client
    }

    /// A client configuration with all nodes as seeds and short timeouts.
    pub(crate) fn config(&self) -> ClientConfig {
        let name = PeerName::new("tester").unwrap();
        let issued = self.authority.issue(Role::Client, &name).unwrap();
        let seeds = self.nodes.values().map(SocketAddr::to_string).collect();
        let identity = issued.identity().unwrap();
        let mut config = ClientConfig::new(seeds, identity, self.authority.trust().unwrap());
        config.attempt_timeout = Duration::from_millis(150);
        config
    }

    /// All requests so far, except probes and those for the time, the members and the partition table.
    pub(crate) fn asked(&self) -> Vec<(NodeId, Request)> {
        self.state.lock().unwrap().asked.clone()
    }

    pub(crate) fn time_questions(&self) -> usize {
        self.state.lock().unwrap().time_questions
    }

    pub(crate) fn ring_questions(&self) -> usize {
        self.state.lock().unwrap().ring_questions
    }

    /// Like [`asked`](Self::asked), without the extras of the requests.
    pub(crate) fn asked_plain(&self) -> Vec<(NodeId, Request)> {
        self.asked().into_iter().map(|(node, request)| (node, request.into_parts().0)).collect()
    }
}

impl State {
    fn behave(&mut self, node: NodeId, request: &Request) -> Behaviour {
        let (view, ring) = self.last_views.get(&node).or(self.view.as_ref()).unwrap().clone();
        let behaviour = match request {
            Request::GetBucket { bucket } if bucket.to_string() == "probe" => {
                let settings = BucketSettings::of_profile(Profile::default(), view.replication);
                Behaviour::Answer(Reply::Bucket { bucket: bucket.clone(), settings, version: 0 })
            }
            Request::Cluster => {
                Behaviour::Answer(Reply::Cluster(ClusterView { answered_by: node, ..view }))
            }
            Request::Time => {
                self.time_questions += 1;
                Behaviour::Answer(Reply::Time(node_time()))
            }
            Request::Ring => {
                self.ring_questions += 1;
                Behaviour::Answer(Reply::Ring(ring))
            }
            other => {
                self.asked.push((node, other.clone()));
                let behaviour = (self.script)(node, other);
                if std::mem::take(&mut self.pauses_next) {
                    self.paused = Some(node);
                    return behaviour;
                }
                behaviour
            }
        };
        if self.paused == Some(node) { Behaviour::Silence } else { behaviour }
    }
}

/// The time of all fake nodes, which has nothing to do with the client's wall clock.
pub(crate) fn node_time() -> WallTime {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    WallTime(1_000_000_000 + u64::try_from(START.elapsed().as_micros()).unwrap())
}

/// Waits until a condition holds. Fails after ten seconds.
pub(crate) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(10), waiting).await;
    assert!(waited.is_ok(), "not in time: {what}");
}

/// The script of a healthy node: it answers every request with success.
pub(crate) fn healthy(_: NodeId, request: &Request) -> Behaviour {
    Behaviour::Answer(match request {
        Request::Get { .. } => {
            Reply::Object(ObjectReply { siblings: Vec::new(), context: "seen".into() })
        }
        _ => Reply::Stored {
            context: "stored".into(),
            receipt: Receipt { copies: 2, synced: 2, nodes: 2, zones: 1, hints: 0 },
        },
    })
}

pub(crate) fn failed(failure: Failure) -> Behaviour {
    Behaviour::Answer(Reply::Failed(failure))
}

/// A script that plays these turns, one for each request, and is [`healthy`] afterwards.
pub(crate) fn in_turn(turns: Vec<Behaviour>) -> impl FnMut(NodeId, &Request) -> Behaviour + Send {
    let mut turns = turns.into_iter();
    move |node, request| turns.next().unwrap_or_else(|| healthy(node, request))
}

/// Starts a cluster, as [`FakeCluster::start`] does, and connects a client.
pub(crate) async fn connected(
    count: u64,
    script: impl FnMut(NodeId, &Request) -> Behaviour + Send + 'static,
) -> (FakeCluster, Client) {
    let cluster = FakeCluster::start(count, script);
    let client = cluster.client().await;
    (cluster, client)
}

pub(crate) fn object(number: u32) -> (Bucket, Key) {
    (Bucket::new("carts").unwrap(), Key::new(format!("customer/{number}")).unwrap())
}
