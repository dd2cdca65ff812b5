//! Clients that speak frames over QUIC.

use std::collections::VecDeque;
use std::path::Path;

use bytes::Bytes;
use dynamo_messages::encoding::{ClientFrame, decode_client, encode_client};
use dynamo_messages::{Failure, Invalid, Mutation, Options, Reply, Request, RequestExtras};
use dynamo_transport::certificates::Authority;
use dynamo_transport::{
    Endpoint, EndpointConfig, Event, Events, HelloConfig, Identity, Lane, Limits, Link, PeerName,
    Role, Trust,
};
use dynamo_types::{
    Bucket, BucketPolicy, BucketSettings, Format, Key, ObjectName, Profile, QuorumScope,
    Replication, RequestId,
};
use dynamo_versioning::Content;
use nix::sys::signal::Signal;

use crate::cluster::{Cluster, errors, run, try_get, until};
use crate::hints::{PATIENT, replicas_of};
use crate::http_client::request;
use crate::large_keys::wait_connected;
use crate::{large_keys, metrics};

fn bind(cluster: &Cluster, identity: Identity, fingerprint: Vec<u8>) -> (Endpoint, Events) {
    bind_knowing(Format::NEWEST, cluster, identity, fingerprint)
}

fn bind_knowing(
    newest: Format,
    cluster: &Cluster,
    identity: Identity,
    fingerprint: Vec<u8>,
) -> (Endpoint, Events) {
    let ca = std::fs::read(cluster.path("ca/certificate.pem")).unwrap();
    let (version_min, version_max) = (Format::FIRST.0, newest.0);
    Endpoint::bind(EndpointConfig {
        listen: "127.0.0.1:0".parse().unwrap(),
        identity,
        trust: Trust::from_pem(&ca).unwrap(),
        hello: HelloConfig { version_min, version_max, fingerprint },
        limits: Limits::default(),
    })
    .unwrap()
}

pub(crate) struct NativeClient {
    endpoint: Endpoint,
    events: Events,
    link: Link,
    unread: VecDeque<Bytes>,
}

impl NativeClient {
    /// Connects to node 1 with a new certificate of `add-client`, named `the-` and the role.
    pub(crate) async fn of_role(cluster: &Cluster, role: &str) -> Self {
        let (directory, name) = (cluster.path(""), format!("the-{role}"));
        let directory = directory.to_str().unwrap();
        let added = run(&["add-client", "--dir", directory, "--name", &name, "--role", role]);
        assert!(added.status.success(), "{}", errors(&added));
        let read = |file| std::fs::read(cluster.path(&name).join(file)).unwrap();
        let identity = Identity::from_pem(&read("certificate.pem"), &read("key.pem")).unwrap();
        Self::connect(cluster, 1, identity).await
    }

    async fn connect(cluster: &Cluster, number: usize, identity: Identity) -> Self {
        let (endpoint, events) = bind(cluster, identity, Vec::new());
        let link = endpoint.dial(cluster.quic(number), None).await.unwrap();
        Self { endpoint, events, link, unread: VecDeque::new() }
    }

    pub(crate) async fn close(self) {
        self.endpoint.shutdown().await;
    }

    pub(crate) fn send(&self, id: u64, request: Request) {
        let frame = encode_client(&ClientFrame::Request { id, request });
        self.link.sender.send(Lane::Foreground(0), frame).unwrap();
    }

    /// The next reply; `None` once the link is gone.
    pub(crate) async fn reply(&mut self) -> Option<(u64, Reply)> {
        loop {
            if let Some(frame) = self.unread.pop_front() {
                match decode_client(frame).unwrap() {
                    ClientFrame::Reply { id, reply } => return Some((id, reply)),
                    other => panic!("{other:?}"),
                }
            }
            match self.events.next().await? {
                Event::Frames { frames, .. } => self.unread.extend(frames),
                Event::Disconnected { .. } => return None,
                Event::Connected(_) | Event::Datagram { .. } => {}
            }
        }
    }

    pub(crate) async fn ask(&mut self, id: u64, request: Request) -> Reply {
        self.send(id, request);
        let (answered, reply) = self.reply().await.expect("the link lives");
        assert_eq!(answered, id);
        reply
    }
}

fn operator(cluster: &Cluster) -> Identity {
    let read = |name: &str| std::fs::read(cluster.path("client/identity").join(name)).unwrap();
    Identity::from_pem(&read("certificate.pem"), &read("key.pem")).unwrap()
}

fn certified(cluster: &Cluster, role: Role, name: &str) -> Identity {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap();
    let certificate = read(&cluster.path("ca/certificate.pem"));
    let authority = Authority::from_pem(&certificate, &read(&cluster.path("ca/key.pem"))).unwrap();
    authority.issue(role, &PeerName::new(name).unwrap()).unwrap().identity().unwrap()
}

fn application(cluster: &Cluster) -> Identity {
    certified(cluster, Role::Client, "shop")
}

pub(crate) fn name(key: &str) -> ObjectName {
    ObjectName { bucket: Bucket::new("b").unwrap(), key: Key::new(key.to_owned()).unwrap() }
}

pub(crate) fn put(key: &str) -> Request {
    put_value(key, b"v".to_vec())
}

fn put_value(key: &str, value: Vec<u8>) -> Request {
    let content = Content::Value { bytes: value.into(), content_type: Bytes::new() };
    Request::Mutate(mutation(1, key, content))
}

/// Options with a timeout that no request reaches on a busy machine.
fn patient() -> Options {
    Options { timeout_ms: Some(60_000), ..Options::default() }
}

fn mutation(id: u64, key: &str, content: Content) -> Mutation {
    Mutation { options: patient(), ..Mutation::new(name(key), content, RequestId(id.into())) }
}

pub(crate) fn put_bucket() -> Request {
    let n = Replication::new(3).unwrap();
    let settings = BucketSettings::of_profile(Profile::Timestamp, n);
    Request::PutBucket { bucket: Bucket::new("s").unwrap(), settings }
}

#[tokio::test]
async fn a_client_puts_and_gets() {
    let cluster = Cluster::start(3);
    let mut client = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    let stored = client.ask(7, put("k")).await;
    assert!(matches!(&stored, Reply::Stored { receipt, .. } if receipt.copies >= 2), "{stored:?}");
    let get = Request::Get { name: name("k"), options: Options::default() };
    let Reply::Object(object) = client.ask(8, get).await else { panic!("an object was asked for") };
    assert_eq!(object.siblings.len(), 1);
    assert_eq!(&object.siblings[0].value[..], b"v");
}

#[tokio::test]
async fn extras_grant_no_permission_and_never_reach_a_client_of_an_older_release() {
    let cluster = Cluster::start(3);
    let mut extras = RequestExtras::default();
    extras.policy = Some(BucketPolicy::default().with_quorum(QuorumScope::Local));
    let bucket = Bucket::new("s").unwrap();
    let mut client = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    for (id, request) in (1..).zip([put_bucket().with(extras), Request::RemoveBucket { bucket }]) {
        let refused = client.ask(id, request).await;
        assert!(
            matches!(&refused, Reply::Failed(Failure::Invalid { detail, .. }) if detail.contains("admin")),
            "{refused:?}"
        );
    }
    let mut admin = NativeClient::connect(&cluster, 1, operator(&cluster)).await;
    admin.ask(1, put_bucket().with(extras)).await;
    assert!(matches!(admin.ask(2, Request::ListBuckets).await, Reply::Extended { .. }));
    let identity = certified(&cluster, Role::Client, "old");
    let (endpoint, events) = bind_knowing(Format(2), &cluster, identity, Vec::new());
    let link = endpoint.dial(cluster.quic(1), None).await.unwrap();
    let mut old = NativeClient { endpoint, events, link, unread: VecDeque::new() };
    assert!(matches!(old.ask(1, Request::ListBuckets).await, Reply::Buckets(_)));
}

#[tokio::test]
async fn older_clients_list_the_ungrouped_buckets_and_their_backups_are_refused_or_reported() {
    let cluster = Cluster::start_with_replication(1);
    for bucket in ["+a", ":+a", "a"] {
        let target = format!("/v1/kv/{bucket}/group/key?{PATIENT}");
        assert_eq!(request(cluster.http(1), "PUT", &target, &[], Some(b"v")).status, 204);
    }
    let sizes = || Request::BucketSizes { after: None, options: patient() };
    for (format, expected) in [(7, "+a :+a a"), (6, "a"), (3, "a")] {
        let identity = certified(&cluster, Role::Client, &format!("format-{format}"));
        let (endpoint, events) = bind_knowing(Format(format), &cluster, identity, Vec::new());
        let link = endpoint.dial(cluster.quic(1), None).await.unwrap();
        let mut client = NativeClient { endpoint, events, link, unread: VecDeque::new() };
        let listed = client.ask(1, sizes()).await;
        let Reply::BucketSizes { sizes: found, next: None } = &listed else { panic!("{listed:?}") };
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.bucket.as_str())).join(" "), expected);

        let for_backup = client.ask(dynamo_messages::BULK_ID_BIT | 2, sizes()).await;
        let is_refused = matches!(&for_backup,
            Reply::Failed(Failure::Invalid { detail, .. }) if detail.contains("upgrade `dynamo`"));
        assert_eq!(is_refused, format < 7, "{for_backup:?}");
    }
    until("health reports the client of format 3", || {
        let overview = try_get(cluster.http(1), "/v1/overview").unwrap().json();
        overview["findings"].as_array().unwrap().iter().any(|it| it["kind"] == "buckets_hidden")
    });
}

#[tokio::test]
async fn only_an_operator_changes_bucket_settings() {
    let cluster = Cluster::start(3);
    let mut client = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    let refused = client.ask(1, put_bucket()).await;
    assert!(
        matches!(refused, Reply::Failed(Failure::Invalid { reason: Invalid::Settings, .. })),
        "{refused:?}"
    );
    let mut operator = NativeClient::connect(&cluster, 2, operator(&cluster)).await;
    let set = operator.ask(1, put_bucket()).await;
    assert!(matches!(set, Reply::Bucket { version: 1, .. }), "{set:?}");
}

#[tokio::test]
async fn only_the_client_that_sends_an_undecodable_frame_loses_its_link() {
    let cluster = Cluster::start(3);
    let mut sane = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    for nonsense in [Bytes::new(), Bytes::from_static(b"nonsense"), Bytes::from(vec![0xff; 5000])] {
        let mut client = NativeClient::connect(&cluster, 1, operator(&cluster)).await;
        client.link.sender.send(Lane::Foreground(0), nonsense).unwrap();
        assert_eq!(client.reply().await, None);
    }
    assert!(matches!(sane.ask(1, put("k")).await, Reply::Stored { .. }));
    let page = try_get(cluster.http(1), "/metrics").unwrap().body;
    let page = String::from_utf8(page).unwrap();
    assert!(page.contains("\ndynamo_undecodable_client_frames_total 3\n"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_nodes_are_accepted_up_to_a_limit() {
    let cluster = Cluster::start(3);
    let genesis = dynamo_node::genesis_file::read(&cluster.path("genesis.toml")).unwrap();
    let mut unknown_nodes = Vec::new();
    for number in 1..=17 {
        let identity = certified(&cluster, Role::Node, &format!("{number:016x}"));
        let (endpoint, events) = bind(&cluster, identity, genesis.fingerprint().to_vec());
        // Depending on which side is faster, the last dial itself fails or the link right after it.
        let _dialled = endpoint.dial_node(cluster.quic(1), None).await;
        unknown_nodes.push((endpoint, events));
    }
    let counted = |name: &str| cluster.metric(1, name);
    until("the unknown nodes are counted", || counted("dynamo_links_of_strangers_total") == 17);
    assert_eq!(counted("dynamo_strangers_refused_total"), 1);
    drop(unknown_nodes);
}

#[tokio::test]
async fn changes_of_the_members_need_the_role_admin() {
    let cluster = Cluster::start(3);
    let mut client = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    let plan = || Request::PlanChange { changes: Vec::new() };
    let refused = client.ask(1, plan()).await;
    assert!(
        matches!(refused, Reply::Failed(Failure::Invalid { reason: Invalid::Change, .. })),
        "{refused:?}"
    );
    assert!(matches!(client.ask(2, Request::Transfers).await, Reply::Transfers(_)));
    let mut operator = NativeClient::connect(&cluster, 2, operator(&cluster)).await;
    assert!(matches!(operator.ask(1, plan()).await, Reply::Plan(_)));
}

#[tokio::test]
async fn requests_of_both_protocols_are_timed_by_outcome() {
    let cluster = Cluster::start(3);
    let mut client = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    client.ask(1, put_value("k", vec![0; (1 << 20) + 1])).await;
    client.ask(2, put("k")).await;
    assert_eq!(try_get(cluster.http(1), "/v1/kv/b/missing").unwrap().status, 404);
    let page = String::from_utf8(try_get(cluster.http(1), "/metrics").unwrap().body).unwrap();
    for expected in [
        r#"seconds_count{operation="put",protocol="native",outcome="ok"} 1"#,
        r#"seconds_count{operation="put",protocol="native",outcome="invalid"} 1"#,
        r#"seconds_count{operation="get",protocol="http",outcome="ok"} 1"#,
        r#"problems_total{operation="put",protocol="native",kind="value-too-large"} 1"#,
    ] {
        assert!(page.lines().any(|line| line.ends_with(expected)), "{expected}");
    }
}

#[tokio::test]
async fn gets_beyond_the_number_or_the_memory_of_replies_are_answered_overloaded() {
    let mut cluster = Cluster::create(3);
    let limits =
        [(1, "DYNAMO_NATIVE_REQUESTS_MAX", "1"), (2, "DYNAMO_LIMITS_BYTES_IN_FLIGHT_MAX", "1MiB")];
    for (number, setting, value) in limits {
        let mut command = cluster.command(number);
        command.env(setting, value);
        cluster.run_command(number, command);
    }
    cluster.run(3);
    (1..=3).for_each(|number| cluster.wait_ready(number));
    let target = "/v1/kv/b/k?w=3&timeout_ms=15000";
    assert_eq!(request(cluster.http(3), "PUT", target, &[], Some(&vec![0; 600_000])).status, 204);
    let options = Options { r: Some(1), timeout_ms: Some(15_000), ..Options::default() };
    for (number, setting, _) in limits {
        let mut client = NativeClient::connect(&cluster, number, application(&cluster)).await;
        // The requests travel together, because this task does not yield between them.
        (0..8).for_each(|id| client.send(id, Request::Get { name: name("k"), options }));
        let mut served = 0;
        for _ in 0..8 {
            match client.reply().await.unwrap().1 {
                Reply::Object(_) => served += 1,
                Reply::Failed(Failure::Overloaded { .. }) => {}
                other => panic!("{other:?}"),
            }
        }
        assert!((1..8).contains(&served), "{setting}: {served} gets were served");
    }
}

#[tokio::test]
async fn a_pipeline_of_more_gets_than_may_start_at_once_is_served_whole() {
    let mut cluster = Cluster::create(3);
    let mut command = cluster.command(1);
    command.env("DYNAMO_TIMING_REQUEST_TIMEOUT", "30s");
    cluster.run_command(1, command);
    (2..=3).for_each(|number| cluster.run(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    let mut client = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    assert!(matches!(client.ask(0, put_value("k", vec![0; 60_000])).await, Reply::Stored { .. }));
    (0..500).for_each(|id| client.send(id, Request::Get { name: name("k"), options: patient() }));
    for _ in 0..500 {
        let (_, reply) = client.reply().await.unwrap();
        assert!(matches!(&reply, Reply::Object(it) if it.siblings.len() == 1), "{reply:?}");
    }
}

#[tokio::test]
async fn a_full_disk_accepts_deletes_that_arrive_together_with_puts() {
    let mut cluster = Cluster::start(3);
    let mut deletes = Vec::new();
    for id in 0..20 {
        let target = format!("/v1/kv/b/{id}?w=3&{PATIENT}");
        let stored = request(cluster.http(1), "PUT", &target, &[], Some(b"v"));
        let mut delete = mutation(id, &id.to_string(), Content::Tombstone);
        delete.contexts.push(stored.header("dynamo-context").unwrap().to_owned());
        delete.options.w = Some(3);
        deletes.push((id, Request::Mutate(delete)));
    }
    for number in 1..=3 {
        assert!(cluster.terminate(number).success());
        let mut command = cluster.command(number);
        command.env("DYNAMO_STORAGE_FREE_BYTES_MIN", "1024TiB");
        cluster.run_command(number, command);
    }
    (1..=3).for_each(|number| wait_connected(&mut cluster, number, 0));
    let mut client = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    // Bring the rows into the caches, so that a delete loads its row in the same turn as a put.
    for id in 0..20 {
        let options = Options { r: Some(3), ..patient() };
        let found = client.ask(id, Request::Get { name: name(&id.to_string()), options }).await;
        assert!(matches!(found, Reply::Object(_)), "{found:?}");
    }
    for (id, delete) in deletes {
        client.send(100 + id, put(&format!("new {id}")));
        client.send(id, delete);
    }
    for _ in 0..40 {
        match client.reply().await.unwrap() {
            (..100, Reply::Stored { .. }) | (100.., Reply::Failed(Failure::StorageFull)) => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_burst_of_large_gets_is_served_or_refused_as_overloaded_and_frees_its_memory() {
    const GETS: u64 = 120;
    let cluster = large_keys::patient_cluster();
    let replicas = replicas_of(cluster.http(1), "k");
    let outsider = (1..=4).find(|number| !replicas.contains(number)).unwrap();
    let target = format!("/v1/kv/b/k?w=3&{PATIENT}");
    assert_eq!(request(cluster.http(1), "PUT", &target, &[], Some(&vec![0; 1 << 20])).status, 204);
    let mut client = NativeClient::connect(&cluster, outsider, application(&cluster)).await;
    // With r=3, a get fails as soon as one replica has no room for its answer.
    let options = Options { r: Some(3), ..patient() };
    (0..GETS).for_each(|id| client.send(id, Request::Get { name: name("k"), options }));
    let mut served = 0;
    for _ in 0..GETS {
        match client.reply().await.unwrap().1 {
            Reply::Object(_) => served += 1,
            Reply::Failed(Failure::Overloaded { .. }) => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(served > 0);
    until("the memory is free", || {
        (1..=4).all(|number| cluster.metric(number, "dynamo_read_memory_bytes") == 0)
    });
}

#[tokio::test]
async fn more_large_puts_than_may_start_at_once_are_all_stored() {
    let cluster = large_keys::patient_cluster();
    let mut client = NativeClient::connect(&cluster, 1, application(&cluster)).await;
    (0..24).for_each(|id| client.send(id, put_value(&id.to_string(), vec![0; 1 << 20])));
    for _ in 0..24 {
        let (id, reply) = client.reply().await.unwrap();
        assert!(matches!(reply, Reply::Stored { .. }), "put {id}: {reply:?}");
    }
}

#[tokio::test]
async fn a_request_whose_client_has_left_is_counted() {
    let cluster = metrics::in_outage();
    let mut client = NativeClient::connect(&cluster, 1, operator(&cluster)).await;
    let name = ObjectName { bucket: Bucket::new("b").unwrap(), key: Key::new("k").unwrap() };
    let options = Options { timeout_ms: Some(3_000), ..Options::default() };
    client.send(1, Request::Get { name, options });
    // Frames arrive in order, so any reply shows that the node has the get.
    client.send(2, Request::ListBuckets);
    client.reply().await.expect("the link lives");
    drop(client);
    let node = cluster.http(1);
    let is_counted = move || metrics::counted(node, "get", "native", &["failed"]) == 1;
    tokio::task::spawn_blocking(move || until("the get is counted", is_counted)).await.unwrap();
}

#[tokio::test]
async fn a_stopping_node_says_so_before_it_closes_a_link() {
    let cluster = Cluster::create_alone("", &[]).run_all();
    let mut client = NativeClient::of_role(&cluster, "write").await;
    assert!(matches!(client.ask(0, put("0")).await, Reply::Stored { .. }));
    cluster.signal(1, Signal::SIGTERM);
    for id in 1.. {
        match client.ask(id, put(&id.to_string())).await {
            Reply::Stored { .. } => {}
            reply => {
                assert_eq!(reply, Reply::Failed(Failure::Overloaded { retry_after_ms: 0 }));
                break;
            }
        }
    }
    assert!(matches!(client.ask(0, put("late")).await, Reply::Failed(_)));
    assert_eq!(client.reply().await, None);
}
