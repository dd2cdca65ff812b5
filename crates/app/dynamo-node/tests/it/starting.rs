//! What a node checks before it starts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};

use crate::cluster::{Cluster, errors, replace, run, try_get, until};

/// A process that should not start. If it does, it is killed at the end of its test.
struct Stopped(Option<Child>);

impl Drop for Stopped {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            drop(child.kill());
            drop(child.wait());
        }
    }
}

/// Runs a node that must not start, and checks what it says.
fn refused(cluster: &Cluster, number: usize, settings: &[&str], expected: &str) -> Output {
    let mut command = cluster.command(number);
    for setting in settings {
        command.args(["--set", setting]);
    }
    let piped = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut node = Stopped(Some(piped.spawn().unwrap()));
    until("it is refused", || node.0.as_mut().unwrap().try_wait().unwrap().is_some());
    let output = node.0.take().unwrap().wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", errors(&output));
    let said = errors(&output);
    assert!(said.contains(expected), "{said}");
    output
}

#[test]
fn a_node_without_genesis_serves_nothing() {
    let cluster = Cluster::create(3);
    std::fs::remove_file(cluster.path("genesis.toml")).unwrap();
    let output = refused(&cluster, 1, &[], "a node without genesis serves nothing");
    assert!(errors(&output).contains("; copy the file from another node"), "{}", errors(&output));
    assert!(!cluster.path("node-1/data").exists());
}

#[test]
fn a_node_without_identity_is_told_where_it_comes_from() {
    let cluster = Cluster::create(3);
    std::fs::remove_dir_all(cluster.path("node-1/identity")).unwrap();
    let output = refused(&cluster, 1, &[], "identity/certificate.pem");
    assert!(errors(&output).contains("; copy the whole identity directory"), "{}", errors(&output));
}

#[test]
fn an_identity_of_another_cluster_is_refused() {
    let (cluster, other) = (Cluster::create(3), Cluster::create(3));
    std::fs::copy(other.path("genesis.toml"), cluster.path("genesis.toml")).unwrap();
    refused(&cluster, 1, &[], "is not the authority that the genesis file names");
}

#[test]
fn a_node_that_the_genesis_does_not_name_is_refused() {
    let cluster = Cluster::create(4);
    let genesis = cluster.path("genesis.toml");
    let text = std::fs::read_to_string(&genesis).unwrap();
    let shorter = text.rsplit_once("[[members]]").unwrap().0;
    std::fs::write(&genesis, shorter).unwrap();
    refused(&cluster, 4, &[], "is not listed in");
}

/// All files below a directory, with their content.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.insert(path.clone(), std::fs::read(&path).unwrap());
        }
    }
    found
}

pub(crate) fn copy(from: &Path, to: &Path) {
    for (path, bytes) in files(from) {
        let copied = to.join(path.strip_prefix(from).unwrap());
        std::fs::create_dir_all(copied.parent().unwrap()).unwrap();
        std::fs::write(copied, bytes).unwrap();
    }
}

/// A node neither serves nor changes a data directory that is not its own: that of another node,
/// that of another cluster, a copy beside the original, or a directory without a stamp.
#[test]
fn foreign_data_dir() {
    let (mut cluster, mut other) = (Cluster::create(3), Cluster::create(3));
    for (of, number) in [(&mut cluster, 1), (&mut other, 2)] {
        of.run(number);
        of.wait(number, "there", |_| true);
        assert!(of.terminate(number).success());
    }
    let foreign = [cluster.path("node-1/data"), other.path("node-2/data")];
    for directory in foreign {
        let before = files(&directory);
        let setting = format!("data={}", directory.display());
        let output = refused(&cluster, 2, &[&setting], "belongs to node");
        assert!(errors(&output).contains("the data directory cannot be used"));
        assert!(files(&directory) == before, "{} was touched", directory.display());
    }

    // A node may use a copy of its data, but not while another process runs with the original.
    let copied = cluster.path("copied");
    copy(&cluster.path("node-1/data"), &copied);
    let copied = format!("data={}", copied.display());
    refused(&cluster, 2, &[&copied], "belongs to node");
    cluster.run(1);
    cluster.wait(1, "there", |_| true);
    let beside = [copied.as_str(), "http.address=127.0.0.1:0", "listen=127.0.0.1:0"];
    refused(&cluster, 1, &beside, "another process runs with this identity");
    cluster.kill(1);
    cluster.run(1);
    cluster.wait(1, "there again: a lock does not outlive its process", |_| true);

    let unstamped = cluster.path("photos");
    std::fs::create_dir(&unstamped).unwrap();
    std::fs::write(unstamped.join("holiday.jpg"), "x").unwrap();
    let unstamped = format!("data={}", unstamped.display());
    refused(&cluster, 2, &[&unstamped], "photos/holiday.jpg, but no stamp");
    assert_eq!(std::fs::read_dir(cluster.path("photos")).unwrap().count(), 1);
}

/// Runs `config --check` and a start with the same settings. Both must fail with the same words.
fn both_refused(cluster: &Cluster, settings: &[&str], expected: &str) {
    let config = cluster.path("node-1/dynamo.toml");
    let mut arguments = vec!["config", "--check", "--config", config.to_str().unwrap()];
    arguments.extend(settings.iter().flat_map(|setting| ["--set", setting]));
    let check = run(&arguments);
    assert_eq!(check.status.code(), Some(1), "{settings:?}");
    assert!(errors(&check).contains(expected), "{}", errors(&check));
    refused(cluster, 1, settings, expected);
}

#[test]
fn the_check_fails_where_a_start_would() {
    let mut cluster = Cluster::create(3);
    cluster.run(2);
    cluster.wait(2, "there", |_| true);
    assert!(cluster.check(2).status.success(), "a running node holds its own ports");
    let set = |key: &str, inside: &str| format!("{key}={}", cluster.path(inside).display());
    for (setting, expected) in [
        (set("data", "node-2/data"), "belongs to node"),
        (set("data", "client"), "but no stamp of a node"),
        (set("data", "genesis.toml/data"), "the data directory cannot be used"),
        (set("run_marker", "genesis.toml/state"), "genesis.toml/state/has-run"),
        (set("run_marker", "node-1/data/state"), "`run_marker` lies within `data`"),
        (set("ready_file", "missing/ready"), "cannot write the ready file"),
        (format!("listen={}", cluster.quic(2)), "stop the program that uses the port"),
        (format!("http.address={}", cluster.http(2)), "stop the program that uses the port"),
    ] {
        both_refused(&cluster, &[&setting], expected);
    }
}

#[test]
fn a_wildcard_is_never_announced() {
    let cluster = Cluster::create(3);
    let directory = cluster.path("other");
    let init = run(&["init", "--host", "0.0.0.0", "--dir", directory.to_str().unwrap()]);
    assert!(errors(&init).contains("names no single machine"), "{}", errors(&init));
    assert!(!directory.exists());
    replace(&cluster.path("genesis.toml"), &cluster.quic(1).to_string(), "0.0.0.0:7101");
    both_refused(&cluster, &[], "set `advertise.address`");
}

#[test]
fn a_node_starts_on_a_new_volume_and_need_not_write_to_its_identity() {
    let mut cluster = Cluster::create(3);
    std::fs::create_dir_all(cluster.path("node-1/data/lost+found")).unwrap();
    replace(&cluster.path("node-1/dynamo.toml"), "data = ", "run_marker = \"state\"\ndata = ");
    let identity = files(&cluster.path("node-1/identity"));
    assert!(cluster.check(1).status.success());
    cluster.run(1);
    cluster.wait(1, "there", |_| true);
    cluster.kill(1);
    assert!(files(&cluster.path("node-1/identity")) == identity);

    std::fs::remove_dir_all(cluster.path("node-1/data")).unwrap();
    cluster.run(1);
    cluster.wait(1, "there again", |_| true);
    cluster.wait_for_log(1, "this node ran before and its database is gone");
}

#[test]
fn two_processes_cannot_share_a_data_directory() {
    let mut cluster = Cluster::create(3);
    cluster.run(1);
    cluster.wait(1, "there", |_| true);
    let elsewhere = ["http.address=127.0.0.1:0", "listen=127.0.0.1:0"];
    refused(&cluster, 1, &elsewhere, "the data directory cannot be used");
}

#[test]
fn http_on_other_addresses_than_loopback_needs_credentials() {
    let mut cluster = Cluster::create(3);
    let open = "http.address=0.0.0.0:0";
    refused(&cluster, 1, &[open], "which is not loopback, needs credentials");
    assert!(!cluster.path("node-1/data").exists());

    let config = cluster.path("node-1/dynamo.toml");
    let mut text = std::fs::read_to_string(&config).unwrap();
    text.push_str(
        "ready_file = \"ready\"\n[http]\naddress = \"0.0.0.0:0\"\n[[http.tokens]]\n\
         principal = \"shop\"\ntoken = \"a-token-of-some-length\"\npermissions = [\"read\"]\n",
    );
    std::fs::write(&config, text).unwrap();
    cluster.run(1);
    let ready = cluster.path("node-1/ready");
    until("the ready file is there", || ready.exists());
    let ready = std::fs::read_to_string(ready).unwrap();
    let port = ready.trim_end().trim_end_matches('"').rsplit(':').next().unwrap();
    let address = format!("127.0.0.1:{port}").parse().unwrap();
    assert_eq!(try_get(address, "/v1/cluster").unwrap().problem(), "unauthorized");
}

#[test]
fn nodes_of_different_geneses_refuse_each_other() {
    let mut cluster = Cluster::create(3);
    // The authority is the same but the genesis is not, as if somebody had edited the file.
    let other = cluster.path("other-genesis.toml");
    std::fs::copy(cluster.path("genesis.toml"), &other).unwrap();
    replace(&other, "partitions = 16", "partitions = 32");
    replace(&cluster.path("node-3/dynamo.toml"), "../genesis.toml", "../other-genesis.toml");
    (1..=3).for_each(|number| cluster.run(number));
    cluster.wait(1, "connected to node 2 only", |response| {
        let unreachable = response.json()["unreachable"].clone();
        let detail = response.json()["detail"].clone();
        unreachable == serde_json::json!(["node-3"]) || detail == "no connection yet to node-3"
    });
    cluster.wait(3, "not ready, and says why", |response| {
        response.status == 503 && response.json().to_string().contains("different fingerprint")
    });
    cluster.wait_ready(1);
    // Only the node that notices the difference first counts a refusal.
    let refusals: u64 = (1..=3).map(|number| fingerprints_refused(&cluster, number)).sum();
    assert!(refusals > 0, "nobody counted a refusal");
}

fn fingerprints_refused(cluster: &Cluster, number: usize) -> u64 {
    let page = try_get(cluster.http(number), "/metrics").unwrap().body;
    let page = String::from_utf8(page).unwrap();
    let ours = |line: &&str| line.starts_with("dynamo_transport_") && line.contains("fingerprint");
    let values =
        page.lines().filter(ours).filter_map(|line| line.rsplit_once(' ')?.1.parse::<u64>().ok());
    values.sum()
}

#[test]
fn an_unknown_argument_is_refused() {
    let output = run(&["run", "--config", "x", "--port", "1"]);
    assert_eq!(output.status.code(), Some(2));
}

#[test]
fn the_check_warns_of_a_cache_that_exceeds_the_memory() {
    let cluster = Cluster::create(3);
    assert!(!errors(&cluster.check(1)).contains("MiB of memory"));
    replace(
        &cluster.path("node-1/dynamo.toml"),
        "genesis =",
        "storage.cache_bytes = '1TiB'\ngenesis =",
    );
    let checked = cluster.check(1);
    assert!(checked.status.success() && errors(&checked).contains("MiB of memory"), "{checked:?}");
}
