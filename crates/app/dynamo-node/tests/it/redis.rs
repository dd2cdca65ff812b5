//! Redis clients on real nodes.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use dynamo_tls::Connector;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::cluster::{Cluster, errors, until};

/// The names under which libraries call their scripts.
const RATE_LIMIT_REDIS: &str = "895b92e1712734e1b464999be23953485475357b";
const RATE_LIMITER_FLEXIBLE: &str = "a1de965f42e177aa339706bd580f049065eca79a";
const LIMITS: &str = "628bd136a573a06b346879695681af12ccef300f";
const LIMITS_RESET: &str = "f2994557f1daca13bfef97c2a31ca4b174e031ca";
const DJANGO_REDIS: &str = "f4a7da3e5d8ea3b46642af08427151cae0190400";

/// A port between the cluster's QUIC and HTTP ports.
pub(crate) fn address(cluster: &Cluster, number: usize) -> SocketAddr {
    SocketAddr::new(cluster.quic(number).ip(), cluster.quic(number).port() + 10)
}

pub(crate) fn run(cluster: &mut Cluster, number: usize, settings: &[&str]) {
    let mut command = cluster.command(number);
    command.arg(format!("--set=redis.address={}", address(cluster, number)));
    command.args(settings.iter().map(|setting| format!("--set={setting}")));
    cluster.run_command(number, command);
}

pub(crate) fn start() -> Cluster {
    let mut cluster = Cluster::create(3);
    // A busy machine must not make a node look silent.
    let patient = ["timing.request_timeout=30s", "timing.hop_timeout=30s"];
    (1..=3).for_each(|number| run(&mut cluster, number, &patient));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster
}

pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    pub(crate) fn connect(cluster: &Cluster, number: usize) -> Self {
        let socket = TcpStream::connect(address(cluster, number)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        Self(BufReader::new(socket))
    }

    pub(crate) fn send(&mut self, lines: &str) {
        self.0.get_mut().write_all(lines.as_bytes()).unwrap();
    }

    /// The next reply, with spaces between the elements of arrays.
    pub(crate) fn reply(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        match line.trim_end().split_at(1) {
            ("$" | "*", "-1") => "nil".to_owned(),
            ("*", count) => {
                let elements = (0..count.parse().unwrap()).map(|_: u32| self.reply());
                elements.collect::<Vec<_>>().join(" ")
            }
            ("$", _) => (&mut self.0).lines().next().unwrap().unwrap(),
            (_, text) => text.to_owned(),
        }
    }

    pub(crate) fn call(&mut self, line: &str) -> String {
        self.send(&format!("{line}\n"));
        self.reply()
    }
}

#[test]
fn pipelined_increments_at_all_nodes_get_distinct_numbers_and_outlast_a_killed_node() {
    let mut cluster = start();
    let mut clients = [1, 2, 3].map(|number| Client::connect(&cluster, number));
    clients.iter_mut().for_each(|client| client.send(&"INCR hits\n".repeat(1000)));
    let mut numbers = BTreeSet::new();
    for client in &mut clients {
        let own: Vec<u32> = (0..1000).map(|_| client.reply().parse().unwrap()).collect();
        assert!(own.is_sorted());
        numbers.extend(own);
    }
    assert_eq!(numbers, (1..=3000).collect());
    assert_eq!(cluster.metric(1, "dynamo_redis_batched_commands_total"), 1000);
    assert!(cluster.metric(1, "dynamo_redis_batches_total") < 100);

    cluster.kill(3);
    let [first, second, _] = &mut clients;
    until("node 1 serves without node 3", || first.call("GET hits") == "3000");
    assert_eq!(second.call("SET session s EX 1000"), "OK");
    assert_eq!(first.call("FLUSHDB"), "OK");
    assert_eq!(second.call("EXISTS hits session"), "0");
    cluster.wait_for_log(1, "flushdb");
    assert!(cluster.terminate(1).success());
}

#[test]
fn a_node_that_is_left_alone_still_counts_the_keys_for_info() {
    let mut cluster = start();
    let mut client = Client::connect(&cluster, 1);
    assert_eq!(client.call("RANDOMKEY"), "nil");
    assert_eq!(client.call("ZADD scores 1 ann 2 bob"), "2");
    assert_eq!(client.call("MEMORY USAGE scores"), "28");
    assert!((0..20).all(|_| client.call("RANDOMKEY") == "scores"));
    cluster.kill(2);
    cluster.kill(3);
    until("INFO counts the key", || {
        let mut client = Client::connect(&cluster, 1);
        client.send("INFO\nQUIT\n");
        let info = std::io::read_to_string(client.0).unwrap();
        assert!(info.contains("\nused_memory:"), "{info}");
        info.contains("\ndb0:keys=1,")
    });
}

#[test]
fn a_scan_goes_on_at_any_node_and_lists_each_key_once() {
    let cluster = start();
    let mut clients = [1, 2, 3].map(|number| Client::connect(&cluster, number));
    let mut keys: Vec<String> = (0..250).map(|number| format!("user:{number}")).collect();
    assert_eq!(clients[0].call(&format!("MSET {} v", keys.join(" v "))), "OK");
    assert_eq!(clients[0].call("SADD user:set a"), "1");
    let (mut cursor, mut listed, mut pages) = ("0".to_owned(), Vec::new(), 0);
    while pages == 0 || cursor != "0" {
        let page = clients[pages % 3].call(&format!("SCAN {cursor} MATCH user:* TYPE string"));
        let mut words = page.split_whitespace().map(ToOwned::to_owned);
        cursor = words.next().unwrap();
        assert!(cursor.parse::<u64>().unwrap() < 1 << 53, "{cursor} does not fit a double");
        listed.extend(words);
        pages += 1;
    }
    keys.sort();
    listed.sort();
    assert!(pages >= 3 && listed == keys, "{pages} pages: {listed:?}");
    assert_eq!(clients[1].call(&format!("EVALSHA {LIMITS_RESET} 1 user:1*")), "111");
    assert_eq!(clients[2].call("DBSIZE"), "140");
}

#[test]
fn the_known_scripts_run_at_nodes_that_never_loaded_them() {
    let cluster = start();
    let mut clients = [1, 2, 3].map(|number| Client::connect(&cluster, number));
    for (step, (request, expected)) in [
        // A hit that is taken back after its window leaves a count without a deadline.
        ("DECR a".to_owned(), "-1"),
        (format!("EVALSHA {RATE_LIMIT_REDIS} 1 a 900000"), "1 900000"),
        (format!("EVALSHA {RATE_LIMIT_REDIS} 1 a 5"), "2 "),
        ("EXPIRE a 800 LT".to_owned(), "1"),
        (format!("EVALSHA {RATE_LIMITER_FLEXIBLE} 1 b 3 900 10 900"), "3 900000"),
        (format!("EVALSHA {LIMITS} 1 c 900 2"), "2"),
        ("PERSIST c".to_owned(), "1"),
        (format!("EVALSHA {DJANGO_REDIS} 1 c 5"), "7"),
        (format!("EVALSHA {DJANGO_REDIS} 1 absent 5"), "nil"),
        ("SET text x".to_owned(), "OK"),
        (format!("EVALSHA {LIMITS} 1 text 900 2"), "ERR value is not an integer"),
        ("TTL text".to_owned(), "-1"),
        (format!("EVALSHA {} 0", "0".repeat(40)), "NOSCRIPT"),
    ]
    .into_iter()
    .enumerate()
    {
        let reply = clients[step % 3].call(&request);
        assert!(reply.starts_with(expected), "{request}: {reply}");
    }
}

#[test]
fn an_address_beyond_loopback_needs_tokens() {
    let cluster = Cluster::create(3);
    let refused = cluster.command(1).arg("--set=redis.address=0.0.0.0:0").output().unwrap();
    assert!(errors(&refused).contains("`redis.address` 0.0.0.0:0, which is not loopback, needs"));
}

#[tokio::test]
async fn with_https_the_listener_needs_tls_too() {
    let mut cluster = Cluster::create(3);
    let file = |name| cluster.path(&format!("node-1/identity/https-{name}.pem"));
    let settings = ["certificate", "key"].map(|n| format!("http.tls.{n}={}", file(n).display()));
    run(&mut cluster, 1, &settings.each_ref().map(String::as_str));
    until("the node listens", || cluster.log(1).contains("listening"));
    assert!(Client::connect(&cluster, 1).call("PING").contains("use rediss://"));

    let authority = std::fs::read_to_string(cluster.path("ca/certificate.pem")).unwrap();
    let (connector, address) = (Connector::trusting(&authority).unwrap(), address(&cluster, 1));
    let socket = tokio::net::TcpStream::connect(address).await.unwrap();
    let mut stream = connector.connect(&address.ip().to_string(), socket).await.unwrap();
    stream.write_all(b"PING\nQUIT\n").await.unwrap();
    stream.flush().await.unwrap();
    let mut replies = String::new();
    stream.read_to_string(&mut replies).await.unwrap();
    assert_eq!(replies, "+PONG\r\n+OK\r\n");
}
