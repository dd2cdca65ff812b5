//! What a machine can do to a node: limits, a broken log, a full disk, other editors, new addresses.

use std::fs::{self, File, Permissions};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::process::Command;

use crate::cluster::{Cluster, errors, until};
use crate::http_client::{Connection, get, request};
use crate::large_keys::wait_connected;

const DROPPED_LINES: &str = "dynamo_log_lines_dropped_total";

/// Starts a node from a shell that runs `prelude` first, and waits until the node serves.
fn run_after(cluster: &mut Cluster, number: usize, prelude: &str) {
    let node = cluster.command(number);
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("{prelude}; exec \"$@\""), "sh"]);
    shell.arg(node.get_program()).args(node.get_args());
    cluster.run_command(number, shell);
    cluster.wait(number, "there", |_| true);
}

#[test]
fn a_node_survives_a_log_that_cannot_be_written() {
    let mut cluster = Cluster::create(3);
    run_after(&mut cluster, 1, "exec 2>/dev/full");
    until("failed writes are counted", || cluster.metric(1, DROPPED_LINES) > 0);
    assert!(cluster.terminate(1).success());
}

#[test]
fn an_unread_log_blocks_neither_requests_nor_shutdown_and_dropped_lines_are_counted() {
    let mut cluster = Cluster::create_alone("log.filter = 'error'", &[]);
    let path = cluster.path("pipe");
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    let mut pipe =
        File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(&path).unwrap();
    run_after(&mut cluster, 1, &format!("exec 2>'{}'", path.display()));
    cluster.wait_ready(1);

    // Each request logs an audit line of about 4 KiB.
    let changes = vec![serde_json::json!({"leave": "x".repeat(60)}); 60];
    let plan = serde_json::json!({"changes": changes}).to_string();
    let flood = |count: u64| {
        let mut connection = Connection::open(cluster.http(1));
        for _ in 0..count {
            let reply = connection.request("POST", "/v1/cluster/plan", &[], Some(plan.as_bytes()));
            assert_eq!(reply.status, 409);
        }
    };
    flood(1500);
    assert_eq!(request(cluster.http(1), "PUT", "/v1/kv/b/k", &[], Some(b"v")).status, 204);
    let dropped = cluster.metric(1, DROPPED_LINES);
    assert!(dropped > 0);

    let mut log = String::new();
    until("the audit log reports its gap", || {
        assert_eq!(pipe.read_to_string(&mut log).unwrap_err().kind(), ErrorKind::WouldBlock);
        log.ends_with(&format!("audit: dropped lines count={dropped}\n"))
    });
    assert_eq!(log.matches("audit: administration").count() as u64 + dropped, 1500);

    flood(300);
    assert!(cluster.terminate(1).success());
}

#[test]
fn the_soft_limit_on_open_files_rises_and_connections_fit_the_hard_one() {
    let mut cluster = Cluster::create(3);
    run_after(&mut cluster, 1, "ulimit -Sn 100; ulimit -Hn 1024");
    cluster.wait_for_log(1, "limit=1024 connections_max=448");
}

#[test]
fn the_variables_of_a_kubernetes_service_cause_only_warnings() {
    let mut cluster = Cluster::create(3);
    run_after(
        &mut cluster,
        1,
        "export DYNAMO_SERVICE_HOST=127.0.0.1 DYNAMO_PORT=tcp://127.0.0.1:1",
    );
    cluster.wait_for_log(1, "ignoring environment variable DYNAMO_PORT");
}

#[test]
fn data_and_tokens_are_private_and_wider_permissions_cause_warnings() {
    let mut cluster = Cluster::create_on_machines(3);
    run_after(&mut cluster, 1, "umask 022");
    assert!(cluster.terminate(1).success());
    assert!(!cluster.log(1).contains("chmod"));
    let path = |name| cluster.path("node-1").join(name);
    let mode = |name| path(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(["data", "data/database/CURRENT", "dynamo.toml"].map(mode), [0o700, 0o600, 0o600]);
    let widened = ["data", "dynamo.toml", "http-token", "identity/key.pem"].map(path);
    for path in &widened {
        fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
    }
    run_after(&mut cluster, 1, "umask 022");
    assert!(cluster.terminate(1).success());
    assert_eq!(cluster.log(1).matches("chmod go=").count(), widened.len());
}

#[test]
fn a_full_disk_refuses_puts_and_accepts_deletes_and_settings() {
    let mut cluster = Cluster::start(3);
    let node = cluster.http(1);
    let put = |target, body: &str| request(node, "PUT", target, &[], Some(body.as_bytes()));
    let key = "/v1/kv/carts/alice?w=3";
    let siblings = ["milk", "eggs"].map(|value| put(key, value));
    for number in 1..=3 {
        assert!(cluster.terminate(number).success());
        run_after(&mut cluster, number, "export DYNAMO_STORAGE_FREE_BYTES_MIN=1024TiB");
    }
    (1..=3).for_each(|number| wait_connected(&mut cluster, number, 0));

    for (sibling, afterwards) in siblings.iter().zip([200, 404]) {
        let context = [("dynamo-context", sibling.header("dynamo-context").unwrap())];
        assert_eq!(request(node, "DELETE", key, &context, None).status, 204);
        assert_eq!(get(node, "/v1/kv/carts/alice").status, afterwards);
    }
    assert_eq!(put("/v1/buckets/carts", r#"{"expiry_ms": 60000}"#).status, 200);
    assert_eq!(put(key, "tea").problem(), "storage-full");
}

#[test]
fn nodes_that_all_move_at_once_find_each_other_through_one_seed() {
    let mut cluster = Cluster::start(3);
    (1..=3).for_each(|number| cluster.kill(number));
    let moved = [11, 12, 13].map(|number| cluster.quic(number));
    for (number, address) in (1..).zip(moved) {
        let prelude =
            format!("export DYNAMO_ADVERTISE_ADDRESS={address} DYNAMO_SEEDS={}", moved[0]);
        run_after(&mut cluster, number, &prelude);
    }
    for number in 1..=3 {
        cluster.wait(number, "connected", |ready| {
            ready.json()["unreachable"] == serde_json::json!([])
        });
    }
    until("the new address is known", || cluster.member(2, 3)["address"] == moved[2].to_string());
}

#[test]
fn all_files_of_a_node_may_be_saved_as_on_windows() {
    let mut cluster = Cluster::create_on_machines(3);
    let token = fs::read_to_string(cluster.path("node-1/http-token")).unwrap();
    let clean = cluster.check(1);
    let identity = fs::read_dir(cluster.path("node-1/identity")).unwrap();
    let others = ["dynamo.toml", "genesis.toml", "http-token"];
    let others = others.map(|name| cluster.path("node-1").join(name));
    for path in identity.map(|entry| entry.unwrap().path()).chain(others) {
        let text = format!("\u{feff}{}", fs::read_to_string(&path).unwrap().replace('\n', "\r\n"));
        fs::write(path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
            .unwrap();
    }
    let saved = cluster.check(1);
    assert_eq!(saved.stdout, clean.stdout, "{}", errors(&saved));
    cluster.run(1);
    cluster.wait(1, "there", |_| true);
    assert_eq!(cluster.status_with_token(1, token.trim()), 200);
}
