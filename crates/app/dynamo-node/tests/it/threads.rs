//! Real nodes whose listeners have threads of their own.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use dynamo_messages::Reply;

use crate::cluster::{Cluster, until};
use crate::http_client::{Connection, get};
use crate::native_clients::{self, NativeClient};
use crate::redis;

/// A busy machine must not make a node look silent.
const SETTINGS: [&str; 3] = ["threads=3", "timing.request_timeout=30s", "timing.hop_timeout=30s"];

#[tokio::test]
async fn all_listeners_of_a_cluster_serve_at_once() {
    let mut cluster = Cluster::create(3);
    let file = |name| cluster.path(&format!("node-3/identity/https-{name}.pem"));
    let tls = ["certificate", "key"].map(|n| format!("http.tls.{n}={}", file(n).display()));
    redis::run(&mut cluster, 3, &[&SETTINGS[..], &[&*tls[0], &*tls[1]]].concat());
    (1..=2).for_each(|number| redis::run(&mut cluster, number, &SETTINGS));
    (1..=2).for_each(|number| cluster.wait_ready(number));
    let authority = cluster.path("ca/certificate.pem");
    let secure = || Connection::try_open_tls(cluster.http(3), &authority);
    until("node 3 is ready", || {
        let ready = secure().and_then(|mut open| open.try_request("GET", "/readyz", &[], None));
        ready.is_ok_and(|response| response.status == 200)
    });
    cluster.wait_for_log(1, "threads=3");

    let mut counters = [1, 1, 2, 2].map(|number| redis::Client::connect(&cluster, number));
    counters.iter_mut().for_each(|client| client.send(&"INCR hits\n".repeat(250)));
    let callers: Vec<_> = (0..4)
        .map(|caller| {
            let (mut plain, mut secure) = (Connection::open(cluster.http(2)), secure().unwrap());
            thread::spawn(move || {
                for round in 0..20 {
                    let path = format!("/v1/kv/b/{caller}-{round}");
                    assert_eq!(plain.request("PUT", &path, &[], Some(path.as_bytes())).status, 204);
                    assert_eq!(secure.request("GET", &path, &[], None).body, path.as_bytes());
                }
            })
        })
        .collect();
    let mut native = NativeClient::of_role(&cluster, "write").await;
    for id in 0..20 {
        let reply = native.ask(id, native_clients::put(&format!("native-{id}"))).await;
        assert!(matches!(reply, Reply::Stored { .. }), "{reply:?}");
    }
    callers.into_iter().for_each(|caller| caller.join().unwrap());
    let mut numbers = BTreeSet::new();
    for client in &mut counters {
        let own: Vec<u32> = (0..250).map(|_| client.reply().parse().unwrap()).collect();
        assert!(own.is_sorted());
        numbers.extend(own);
    }
    assert_eq!(numbers, (1..=1000).collect());

    let page = String::from_utf8(get(cluster.http(2), "/metrics").body).unwrap();
    let seconds = |name| -> f64 {
        page.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap()
    };
    let state_machine = seconds("dynamo_state_machine_cpu_seconds_total ");
    assert!(0.0 < state_machine && state_machine < seconds("process_cpu_seconds_total "));
    (1..=3).for_each(|number| assert!(cluster.terminate(number).success()));
}

#[test]
fn a_node_that_stops_under_load_keeps_all_that_it_has_acknowledged() {
    let mut cluster = Cluster::create_alone("threads = 3", &[]).run_all();
    let (address, count) = (cluster.http(1), &AtomicUsize::new(0));
    let write_until_refused = |caller| {
        let mut connection = Connection::open(address);
        let paths = (0..).map(|round: u32| format!("/v1/kv/b/{caller}-{round}"));
        let is_stored = |path: &String| {
            count.fetch_add(1, Ordering::Relaxed);
            let response = connection.try_request("PUT", path, &[], Some(b"v"));
            response.is_ok_and(|response| response.status == 204)
        };
        paths.take_while(is_stored).collect::<Vec<_>>()
    };
    let stored: Vec<String> = thread::scope(|scope| {
        let callers = [1, 2, 3, 4].map(|caller| scope.spawn(move || write_until_refused(caller)));
        until("the load runs", || count.load(Ordering::Relaxed) > 100);
        assert!(cluster.terminate(1).success());
        callers.into_iter().flat_map(|caller| caller.join().unwrap()).collect()
    });
    assert!(cluster.log(1).contains("unanswered=0"));

    let cluster = cluster.run_all();
    let mut connection = Connection::open(cluster.http(1));
    for path in stored {
        assert_eq!(connection.request("GET", &path, &[], None).body, b"v", "{path}");
    }
}
