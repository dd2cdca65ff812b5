//! Nodes as containers run them: by one command, from variables, and under a probe.

use std::process::{Command, Output};

use crate::cluster::{Cluster, errors, make, program, run, token, until};
use crate::http_client::request_as;

/// The program with these words, and with the addresses of the first node in variables.
fn with_addresses(cluster: &Cluster, words: &[&str]) -> Command {
    let mut command = program();
    command.args(words).env("DYNAMO_HTTP_ADDRESS", cluster.http(1).to_string());
    command.env("DYNAMO_LISTEN", cluster.quic(1).to_string()).env("DYNAMO_REDIS_ADDRESS", "");
    command
}

fn probe(cluster: &Cluster) -> Output {
    with_addresses(cluster, &["ready"]).output().unwrap()
}

#[test]
fn a_single_node_makes_its_files_and_finds_its_data_again() {
    let mut cluster = Cluster::plan(1);
    // The directory also has the node's log.
    std::fs::create_dir_all(cluster.path("node-1")).unwrap();
    let (directory, token) = (cluster.path("single"), token("single"));
    assert!(errors(&probe(&cluster)).contains("no answer from"));
    for (method, body, status) in [("PUT", "milk", 204), ("GET", "", 200)] {
        let mut command = with_addresses(&cluster, &["run", "--single-node"]);
        command.arg(&directory).env("DYNAMO_HTTP_TOKEN", &token);
        cluster.run_command(1, command);
        until("the probe succeeds", || probe(&cluster).status.success());
        assert_eq!(
            request_as(&token, cluster.http(1), (method, "/v1/kv/b/k"), body).status,
            status
        );
        assert_eq!(cluster.status_with_token(1, "not-the-token-of-this-node"), 401);
        cluster.wait_for_log(1, "one copy (N = 1)");
        let client = directory.join("client/client.toml");
        cluster.wait_for_log(1, &format!("dynamo --config {}", client.display()));
        assert!(std::fs::read_to_string(&client).unwrap().contains(&cluster.quic(1).to_string()));
        assert!(client.is_file() && cluster.terminate(1).success());
    }
    let mut check = with_addresses(&cluster, &["config", "--check", "--single-node"]);
    let checked = check.arg(&directory).output().unwrap();
    assert!(checked.status.success(), "{}", errors(&checked));
}

#[test]
fn a_single_node_refuses_the_directory_of_a_larger_cluster() {
    let cluster = Cluster::create(3);
    let output = run(&["run", "--single-node", cluster.path("").to_str().unwrap()]);
    assert_eq!(output.status.code(), Some(1));
    assert!(errors(&output).contains("a cluster of several nodes"), "{}", errors(&output));
}

#[test]
fn variables_alone_configure_a_node_whose_token_file_may_change() {
    let mut cluster = Cluster::create_alone("", &[]);
    let file = cluster.path("token");
    std::fs::write(&file, format!("{}\r\n", token("first"))).unwrap();
    let command = |cluster: &Cluster| {
        let mut command = program();
        command.arg("run").current_dir(cluster.path("node-1"));
        command.env("DYNAMO_GENESIS", "../genesis.toml").env("DYNAMO_HTTP_TOKEN_FILE", &file);
        command
    };
    let both = command(&cluster).env("DYNAMO_HTTP_TOKEN", token("second")).output().unwrap();
    assert!(errors(&both).contains("exclude each other"), "{}", errors(&both));
    cluster.run_command(1, command(&cluster));
    cluster.wait_ready(1);
    assert_eq!(cluster.status_with_token(1, &token("second")), 401);
    std::fs::write(&file, token("second")).unwrap();
    until("the new token holds", || cluster.status_with_token(1, &token("second")) != 401);
    assert_eq!(cluster.status_with_token(1, &token("first")), 401);
}

#[test]
fn init_keeps_only_the_cluster_that_its_arguments_describe() {
    let on_machines = "--node a=127.0.0.1 --node b=127.0.0.2 --node c=127.0.0.3";
    for (nodes, other) in [("--nodes 3", "--nodes 4"), (on_machines, "--node a=127.0.0.1")] {
        let directory = tempfile::tempdir().unwrap();
        let genesis = || std::fs::read(directory.path().join("genesis.toml")).unwrap();
        make(&format!("init --keep-existing {nodes}"), directory.path());
        let first = genesis();
        make(&format!("init --keep-existing {nodes}"), directory.path());
        let mut command = program();
        command.args(["init", "--keep-existing", "--dir"]).arg(directory.path());
        let output = command.args(other.split(' ')).output().unwrap();
        assert!(errors(&output).contains("has other nodes"), "{}", errors(&output));
        assert_eq!(genesis(), first);
    }
}

#[test]
fn add_node_prepares_a_single_node_and_two_more_in_one_repeatable_run() {
    let place = tempfile::tempdir().unwrap();
    dynamo_node::init::prepare_single_node(place.path()).unwrap();
    std::fs::create_dir(place.path().join("node-1/data")).unwrap();
    let nodes = ["--node=node-1=127.0.0.2", "--node=b=127.0.0.3", "--node=c=127.0.0.4"];
    for expected in ["--join b --join c --replication 3", "nothing changed"] {
        let mut command = program();
        command.args(["add-node", "--keep-existing", "--dir"]).arg(place.path()).args(nodes);
        let output = command.env("DYNAMO_HTTP_TOKEN", token("single")).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(expected), "{output:?}");
    }
    let saved = std::fs::read_to_string(place.path().join("c/http-token")).unwrap();
    assert_eq!(saved.trim(), token("single"));
    for node in ["node-1", "b", "c"] {
        let file = place.path().join(node).join("dynamo.toml");
        let settings = dynamo_node::config_file::load(&file, [], &[], place.path()).unwrap();
        dynamo_node::run::check(&settings).unwrap();
    }
}
