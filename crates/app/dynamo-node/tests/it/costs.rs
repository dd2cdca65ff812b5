//! The allocations and frames that each kind of request may cost.
//!
//! The nodes are copies of this test program, whose allocator counts. One client sends one request at
//! a time, so that no two share a packet or a sync.

use std::alloc::System;
use std::io::{Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::{env, mem, thread};

use dynamo_messages::{Mutation, Options, Reply, Request};
use dynamo_node::config_file;
use dynamo_testbed::process::confined;
use dynamo_types::{Bucket, Key, ObjectName, RequestId};
use dynamo_versioning::Content;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::cluster::Cluster;
use crate::http_client::{Connection, request};
use crate::native_clients::NativeClient;
use crate::redis;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The allocations and the frames of one request, summed over three nodes. After a gain, lower the
/// figure to the one that the test prints. `cargo xtask bench --count` shows more.
const BUDGETS: [(&str, f64, f64); 6] = [
    ("native put", 129.0, 5.0),
    ("native get", 46.0, 5.0),
    ("HTTP put", 136.0, 4.0),
    ("HTTP get", 45.0, 4.0),
    ("SET", 176.0, 6.0),
    ("GET", 47.0, 4.0),
];
const GROWTH_MAX: f64 = 1.1;

/// Gossip and other timers add work to some windows, so the median of these counts.
const WINDOWS: usize = 11;
/// Eight requests take less time than any timer's period, even on a busy machine.
const REQUESTS_PER_WINDOW: u32 = 8;
/// A start brings work of its own, for many seconds on a busy machine. So a kind of request gets this many
/// chances. One that is too dear fails them all, because other work only adds to the counts.
const ATTEMPTS: usize = 60;

/// If this variable names a node's directory, the program runs as that node.
const NODE_VARIABLE: &str = "COUNTED_NODE";
const SOCKET: &str = "allocations";

#[test]
fn no_request_allocates_or_sends_a_tenth_more_than_its_budget() {
    if let Some(directory) = env::var_os(NODE_VARIABLE) {
        return run_node(directory.as_ref());
    }
    let cluster = start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut native = runtime.block_on(NativeClient::of_role(&cluster, "write"));
    let mut http = Connection::open(cluster.http(1));
    let mut redis = redis::Client::connect(&cluster, 1);
    let (value, mut id) = ("v".repeat(1024), 0);
    let mut send = |kind: &str, key: u32| {
        id += 1;
        let (bucket, key) = (Bucket::new("b").unwrap(), Key::new(format!("key-{key}")).unwrap());
        let (target, name) = (format!("/v1/kv/b/{key}"), ObjectName { bucket, key });
        match kind {
            "native put" => {
                let content =
                    Content::Value { bytes: value.clone().into(), content_type: "".into() };
                let put = Request::Mutate(Mutation::new(name, content, RequestId(id.into())));
                assert!(matches!(runtime.block_on(native.ask(id, put)), Reply::Stored { .. }));
            }
            "native get" => {
                let get = Request::Get { name, options: Options::default() };
                let reply = runtime.block_on(native.ask(id, get));
                assert!(matches!(reply, Reply::Object(object) if object.siblings.len() == 1));
            }
            "HTTP put" => {
                assert_eq!(http.request("PUT", &target, &[], Some(value.as_bytes())).status, 204);
            }
            "HTTP get" => assert_eq!(http.request("GET", &target, &[], None).status, 200),
            "SET" => assert_eq!(redis.call(&format!("SET {} {value}", name.key)), "OK"),
            _ => assert_eq!(redis.call(&format!("GET {}", name.key)), value),
        }
    };

    let is_forwarded = |key: &u32| {
        send("SET", *key);
        cluster.metric(1, "dynamo_puts_forwarded_total") > 0
    };
    let key = (0..100).find(is_forwarded).expect("most keys have their home on another node");

    for (kind, allocations_max, frames_max) in BUDGETS {
        let fits = (0..ATTEMPTS).any(|_| {
            let [allocations, frames] = measure(&cluster, || send(kind, key));
            println!("{kind}: {allocations:.1} allocations, {frames:.2} frames");
            assert!(allocations > allocations_max / 2.0 && frames > 0.0, "lower the budget");
            allocations < allocations_max * GROWTH_MAX && frames < frames_max * GROWTH_MAX
        });
        assert!(fits, "a {kind} exceeds {allocations_max} allocations or {frames_max} frames");
    }
}

/// The allocations and the frames of one request.
fn measure(cluster: &Cluster, mut send: impl FnMut()) -> [f64; 2] {
    let (mut allocations, mut frames) = (Vec::new(), Vec::new());
    let mut frames_so_far = frames_of(cluster);
    for _ in 0..WINDOWS {
        // Showing the metrics allocates, so it happens between the windows.
        let before = allocations_of(cluster);
        (0..REQUESTS_PER_WINDOW).for_each(|_| send());
        allocations.push(allocations_of(cluster) - before);
        let before = mem::replace(&mut frames_so_far, frames_of(cluster));
        frames.push(frames_so_far - before);
    }
    [allocations, frames].map(|mut counts| {
        counts.sort_unstable();
        counts[WINDOWS / 2] as f64 / f64::from(REQUESTS_PER_WINDOW)
    })
}

fn start() -> Cluster {
    let mut cluster = Cluster::create(3);
    let test = thread::current().name().unwrap().to_owned();
    for number in 1..=3 {
        let mut command = confined(&env::current_exe().unwrap());
        command
            .args(["--exact", &test])
            .env(NODE_VARIABLE, cluster.path(&format!("node-{number}")));
        command.env("DYNAMO_REDIS_ADDRESS", redis::address(&cluster, number).to_string());
        cluster.run_command(number, command);
    }
    (1..=3).for_each(|number| cluster.wait_ready(number));
    let settings = br#"{"profile": "timestamp"}"#;
    let json = [("Content-Type", "application/json")];
    assert_eq!(request(cluster.http(1), "PUT", "/v1/buckets/b", &json, Some(settings)).status, 200);
    cluster
}

/// Serves until the test kills the process, and sends its number of allocations to each client of the socket.
fn run_node(directory: &Path) {
    let listener = UnixListener::bind(directory.join(SOCKET)).unwrap();
    thread::spawn(move || {
        for visitor in listener.incoming() {
            let stats = ALLOCATOR.stats();
            let count = (stats.allocations + stats.reallocations) as u64;
            visitor.unwrap().write_all(&count.to_be_bytes()).unwrap();
        }
    });
    // A busy machine must not make a node hedge, or ask another one.
    let patient =
        ["request_timeout=30s", "hop_timeout=20s", "stand_in_delay=20s", "hedge_delay_min=10s"];
    let mut overrides = Vec::from(patient.map(|setting| format!("timing.{setting}")));
    overrides.extend(["threads=1", "quic.idle_timeout=60s"].map(str::to_owned));
    // The HTTP connection waits while the other protocols are measured.
    overrides.push("http.idle_timeout=10min".to_owned());
    let settings =
        config_file::load(&directory.join("dynamo.toml"), env::vars(), &overrides, directory);
    dynamo_node::run::run(settings.unwrap()).unwrap();
}

fn allocations_of(cluster: &Cluster) -> u64 {
    let of_node = |number| {
        let mut socket =
            UnixStream::connect(cluster.path(&format!("node-{number}/{SOCKET}"))).unwrap();
        let mut count = [0; 8];
        socket.read_exact(&mut count).unwrap();
        u64::from_be_bytes(count)
    };
    (1..=3).map(of_node).sum()
}

fn frames_of(cluster: &Cluster) -> u64 {
    (1..=3).map(|number| cluster.metric(number, "dynamo_transport_frames_sent_total")).sum()
}
