//! Every remedy that a finding advises, taken from a real overview and followed in that very
//! situation. It must lead to a healthy cluster that has lost no write.

use std::collections::BTreeSet;

use dynamo_overview::advice::Remedy;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, program, until};
use crate::hints::PATIENT;
use crate::http_client::{get, request};
use crate::large_keys::wait_connected;

/// Makes a test of each story, which must follow exactly the remedies before it. The match has no
/// wildcard, so a new remedy does not compile without a story.
macro_rules! stories {
    ($($($remedy:ident)|+ => $story:ident,)+) => {
        fn story_of(remedy: Remedy) -> &'static str {
            match remedy { $($(Remedy::$remedy)|+ => stringify!($story),)+ }
        }
        mod story {
            $(#[test]
            fn $story() {
                let followed = super::$story().followed;
                for remedy in [$(super::Remedy::$remedy),+] {
                    assert!(followed.contains(&remedy), "{} omits {remedy:?}", super::story_of(remedy));
                }
            })+
        }
    };
}

stories! {
    Start | Force | Replace => a_node_stops_then_two_disks_are_lost_then_a_machine,
    Wait | Enlarge => half_of_the_nodes_are_cut_off_then_a_disk_fills,
    Join | GiveUp => two_machines_of_three_die_one_after_the_other,
    Tune => a_bucket_needs_all_replicas_while_one_restarts,
}

fn a_node_stops_then_two_disks_are_lost_then_a_machine() -> Operator {
    let mut operator = Operator::of(3);
    operator.stop(3);
    operator.write(2);
    let down = operator.finding("node_down");
    operator.follow(&down, Remedy::Start);
    // With exactly N nodes there are no hints, so `wait` has to wait for anti-entropy.
    operator.check_health(&[1, 2, 3]);

    for number in [2, 3] {
        operator.stop(number);
        std::fs::remove_dir_all(operator.cluster.path(&format!("node-{number}/data"))).unwrap();
    }
    [2, 3].into_iter().for_each(|number| operator.cluster.run(number));
    [1, 2, 3].into_iter().for_each(|number| wait_connected(&mut operator.cluster, number, 0));
    operator.finding("votes_lost");
    let unreadable = operator.finding("keys_unreadable");
    assert_eq!(unreadable["title"], "100 % of all keys cannot be read");
    assert_eq!(get(operator.cluster.http(1), "/v1/kv/b/0").status, 503);
    operator.follow(&unreadable, Remedy::Force);
    operator.check_health(&[1, 2, 3]);

    operator.stop(3);
    operator.write(2);
    let down = operator.finding("node_down");
    operator.follow(&down, Remedy::Replace);
    operator.check_health(&[1, 2, 4]);
    operator
}

fn half_of_the_nodes_are_cut_off_then_a_disk_fills() -> Operator {
    let mut operator = Operator::of(4);
    // To the other half, paused processes look like those behind a cut.
    [3, 4].into_iter().for_each(|number| operator.cluster.signal(number, Signal::SIGSTOP));
    wait_connected(&mut operator.cluster, 1, 2);
    wait_connected(&mut operator.cluster, 2, 2);
    let cut = operator.finding("network_cut");
    assert_eq!(cut["title"], "The network may be cut: no answer from node-3 and node-4");
    operator.write(2);
    let error = try_dynamo(&operator.cluster, ["cluster", "commit", "--remove", "node-3", "--yes"]);
    assert!(format!("{:#}", error.unwrap_err()).contains("reaches 2 of 4 members"));
    [3, 4].into_iter().for_each(|number| operator.cluster.signal(number, Signal::SIGCONT));
    operator.follow(&cut, Remedy::Wait);
    operator.check_health(&[1, 2, 3, 4]);

    let free = operator.overview()["totals"]["least_free_bytes"].as_u64().unwrap();
    operator.stop(4);
    let mut command = operator.cluster.command(4);
    command.env("DYNAMO_STORAGE_FREE_BYTES_MIN", (free * 2).to_string());
    operator.cluster.run_command(4, command);
    wait_connected(&mut operator.cluster, 4, 0);
    let full = operator.finding("disk_full");
    operator.follow(&full, Remedy::Enlarge);
    until("node 4 has left", || operator.cluster.member(1, 4)["state"] == "removed");
    operator.check_health(&[1, 2, 3, 5]);
    operator
}

fn two_machines_of_three_die_one_after_the_other() -> Operator {
    let mut operator = Operator::of(3);
    operator.stop(3);
    operator.write(2);
    let time = |value: &Value| humantime::parse_rfc3339(value.as_str().unwrap()).unwrap();
    let since = time(&operator.finding("node_down")["since"]);
    until("a second death does not look like a cut", || {
        time(&operator.overview()["time"]).duration_since(since).unwrap().as_secs() > 10
    });
    // Nothing but the survivor's copy will be left, so it has to hold every write.
    operator.check_copies(1);
    operator.stop(2);
    until("both are down", || {
        operator.finding("node_down")["title"] == "node-2 and node-3 are down"
    });
    operator.follow(&operator.finding("keys_unreadable"), Remedy::Join);
    let offers_force = |finding: &Value| command_for(finding, Remedy::GiveUp).is_some();
    until("the advice moves on", || offers_force(&operator.finding("keys_unreadable")));
    operator.follow(&operator.finding("keys_unreadable"), Remedy::GiveUp);
    operator.check_health(&[1, 4, 5]);
    operator
}

fn a_bucket_needs_all_replicas_while_one_restarts() -> Operator {
    let mut operator = Operator::of(3);
    let settings = "bucket set carts -r 3 -w 3 --sla-percentile 90 --sla-within-ms 60000";
    dynamo(&operator.cluster, settings.split(' '));
    let address = operator.cluster.http(1);
    until("node 1 has the SLA", || get(address, "/v1/buckets/carts").json()["r"] == 3);
    let shop = |expected: [u16; 2]| {
        for key in 0..200 {
            let target = format!("/v1/kv/carts/{key}?{PATIENT}");
            let put = request(address, "PUT", &target, &[], Some(b"milk"));
            assert_eq!([put.status, get(address, &target).status], expected);
        }
    };
    shop([204, 200]);
    operator.stop(3);
    shop([503, 503]);
    let missed = operator.finding("sla_missed");
    assert_eq!(missed["title"], "Bucket carts misses its SLA");
    operator.cluster.run(3);
    [1, 2, 3].into_iter().for_each(|number| wait_connected(&mut operator.cluster, number, 0));
    // Failures forbid advice for a minute, and count for an hour, unless the SLA gets another time.
    dynamo(&operator.cluster, "bucket set carts --sla-within-ms 50000".split(' '));
    until("the failures are forgotten", || {
        try_dynamo(&operator.cluster, ["bucket", "advise", "carts"]).is_ok()
    });
    operator.follow(&missed, Remedy::Tune);
    operator.check_health(&[1, 2, 3]);
    operator
}

/// A cluster, and a person who looks at node 1.
struct Operator {
    cluster: Cluster,
    /// The keys written so far are the numbers below this one.
    keys: usize,
    followed: Vec<Remedy>,
}

impl Operator {
    fn of(nodes: usize) -> Self {
        let mut cluster = Cluster::start(nodes);
        (1..=nodes).for_each(|number| wait_connected(&mut cluster, number, 0));
        let mut operator = Self { cluster, keys: 0, followed: Vec::new() };
        operator.write(3);
        operator
    }

    fn write(&mut self, w: u8) {
        for key in self.keys..self.keys + 24 {
            let (target, value) = (format!("/v1/kv/b/{key}?w={w}&{PATIENT}"), key.to_string());
            let put = request(self.cluster.http(1), "PUT", &target, &[], Some(value.as_bytes()));
            assert_eq!(put.status, 204, "{put:?}");
        }
        self.keys += 24;
    }

    fn stop(&mut self, number: usize) {
        assert!(self.cluster.terminate(number).success());
        until("node 1 notices", || self.cluster.member(1, number)["reachable"] == false);
    }

    fn overview(&self) -> Value {
        get(self.cluster.http(1), "/v1/overview").json()
    }

    /// Waits for a finding.
    fn finding(&self, kind: &str) -> Value {
        let mut found = None;
        until(kind, || {
            let findings = self.overview()["findings"].take();
            found = findings.as_array().unwrap().iter().find(|f| f["kind"] == kind).cloned();
            found.is_some()
        });
        found.unwrap()
    }

    /// Runs the advised command as it stands. Each `NEW` becomes a new node, and each question is
    /// answered with yes.
    fn follow(&mut self, finding: &Value, remedy: Remedy) {
        let advice = command_for(finding, remedy).unwrap_or_else(|| panic!("{finding}"));
        let words = advice["command"].as_str().unwrap().split(' ');
        let words: Vec<String> = words.map(|word| self.fill_in(word.trim_matches('\''))).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words[..] {
            ["dynamo", "cluster", "wait"] | ["dynamo", "bucket", "advise", _] => {
                dynamo(&self.cluster, words[1..].iter().copied())
            }
            ["dynamo", ..] => dynamo(&self.cluster, [&words[1..], &["--yes"]].concat()),
            ["dynamo-node", ..] => {
                let mut purpose = advice["purpose"].as_str().unwrap().split(' ');
                let name = purpose.find(|word| word.starts_with("node-")).unwrap();
                let mut command = program();
                command.args(&words[1..]).current_dir(self.cluster.path(name));
                self.cluster.run_command(name["node-".len()..].parse().unwrap(), command);
            }
            _ => panic!("no such program: {advice}"),
        }
        self.followed.push(remedy);
    }

    fn fill_in(&mut self, word: &str) -> String {
        let Some((before, _)) = word.split_once("NEW") else { return word.to_owned() };
        let number = self.cluster.add();
        self.cluster.run(number);
        self.cluster.wait(number, "listening", |_| true);
        let nodes = self.overview()["nodes"].take();
        // A joining node lists no later nodes while it reaches fewer than half of the members.
        let is_running = |node: &&Value| node["presence"] == "up" && node["state"] != "joining";
        let running = nodes.as_array().unwrap().iter().filter(is_running);
        for name in running.map(|node| node["name"].as_str().unwrap()) {
            let at = name["node-".len()..].parse().unwrap();
            until("the new node is known", || self.cluster.member(at, number)["reachable"] == true);
        }
        format!("{before}node-{number}")
    }

    fn check_health(&self, members: &[usize]) {
        dynamo(&self.cluster, ["cluster", "wait", "--timeout", "90s"]);
        members.iter().for_each(|number| self.check_copies(*number));
        let expected: BTreeSet<String> = members.iter().map(|n| format!("node-{n}")).collect();
        until("the cluster is healthy", || {
            let overview = self.overview();
            let nodes = overview["nodes"].as_array().unwrap().iter();
            let names: BTreeSet<String> =
                nodes.map(|n| n["name"].as_str().unwrap().into()).collect();
            overview["findings"] == json!([]) && names == expected
        });
    }

    /// With r = 1 a replica answers from its own copy.
    fn check_copies(&self, number: usize) {
        for key in 0..self.keys {
            let found = get(self.cluster.http(number), &format!("/v1/kv/b/{key}?r=1&{PATIENT}"));
            let expected = (200, key.to_string().into_bytes());
            assert_eq!((found.status, found.body), expected, "key {key} at node {number}");
        }
    }
}

fn command_for(finding: &Value, remedy: Remedy) -> Option<&Value> {
    finding["commands"]
        .as_array()
        .unwrap()
        .iter()
        .find(|command| command["remedy"] == json!(remedy))
}
