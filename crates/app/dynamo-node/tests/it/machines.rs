//! Clusters with a machine for each node.

use std::os::unix::fs::PermissionsExt as _;

use dynamo_node::config_file;
use dynamo_node::run::check;

use crate::cluster::{Cluster, errors, run};
use crate::http_client::request;

#[test]
fn nodes_start_from_copied_directories_and_serve_with_the_operators_token() {
    let mut cluster = Cluster::create_on_machines(3);
    (1..=3).for_each(|number| cluster.run(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));

    let put = |headers: &[(&str, &str)]| {
        request(cluster.http(1), "PUT", "/v1/kv/carts/alice", headers, Some(b"milk"))
    };
    assert_eq!(put(&[]).problem(), "unauthorized");
    let token = cluster.path("client/http-token");
    assert_eq!(token.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let bearer = format!("Bearer {}", std::fs::read_to_string(token).unwrap().trim_end());
    let headers = [("authorization", &*bearer)];
    assert_eq!(put(&headers).status, 204);
    let got = request(cluster.http(3), "GET", "/v1/kv/carts/alice", &headers, None);
    assert_eq!((got.status, &*got.body), (200, &b"milk"[..]));
}

#[test]
fn the_files_of_init_and_add_node_pass_the_check_of_a_start() {
    let place = tempfile::tempdir().unwrap();
    let dir = place.path().join("cluster");
    let command = |line: &str| {
        let words: Vec<_> = line.split(' ').chain(["--dir", dir.to_str().unwrap()]).collect();
        String::from_utf8(run(&words).stdout).unwrap()
    };
    let said = command("init --node a=127.0.0.2 --node b=127.0.0.3,zone=b2 --node c=localhost")
        + &command("add-node --node d=127.0.0.5")
        + &command("add-node --name e --address 127.0.0.6:1 --http-address 127.0.0.6:2");
    // Node e shares the cluster's directory. Each other directory is all that its machine needs.
    for name in ["a", "b", "c", "d"] {
        std::fs::rename(dir.join(name), place.path().join(name)).unwrap();
    }
    for path in ["a", "b", "c", "d", "cluster/e"].map(|path| place.path().join(path)) {
        let settings = config_file::load(&path.join("dynamo.toml"), [], &[], &path).unwrap();
        let (name, node) = (path.file_name().unwrap(), check(&settings).unwrap().node);
        assert!(said.contains(&format!("{}  {node}  QUIC", name.display())), "{said}");
    }
}

#[test]
fn nodes_that_would_share_a_port_or_a_name_are_refused_and_nothing_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let target = directory.path().join("cluster");
    let init = |nodes: [&str; 3]| {
        let [a, b, c] = nodes;
        let dir = target.to_str().unwrap();
        let output = run(&["init", "--dir", dir, "--node", a, "--node", b, "--node", c]);
        assert!(!output.status.success() && !target.exists());
        errors(&output)
    };
    let said = init(["a=10.0.0.1", "b=10.0.0.2", "c=10.0.0.1,quic=7101"]);
    assert!(said.contains("the address \"10.0.0.1:8100\" is given twice"), "{said}");
    let said = init(["a=10.0.0.1", "b=10.0.0.2", "a=10.0.0.3"]);
    assert!(said.contains("two members have the name \"a\""), "{said}");
    let said = init(["a=10.0.0.1", "b=10.0.0.2", "c=10.0.0.3:7100"]);
    assert!(said.contains("ports follow it"), "{said}");
}
