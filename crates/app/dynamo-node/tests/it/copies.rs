//! Cloned machines: second processes with the files of running nodes.

use std::net::SocketAddr;
use std::process::{Child, Stdio};

use crate::cluster::{Cluster, program, try_get, until};
use crate::http_client::{get, request};
use crate::starting::copy;

/// A copy of a node's files, and its process.
struct Copy {
    process: Child,
    quic: SocketAddr,
    http: SocketAddr,
}

impl Copy {
    /// Starts the copy at the addresses of node `10 + number`.
    fn start(cluster: &Cluster, number: usize) -> Self {
        let (quic, http) = (cluster.quic(10 + number), cluster.http(10 + number));
        let seeds = [11, 12, 13].map(|copy| cluster.quic(copy).to_string()).join(",");
        let mut command = program();
        command.arg("run").arg("--config").arg(cluster.path(&format!("copy-{number}/dynamo.toml")));
        command.arg(format!("--set=advertise.address={quic}"));
        command.arg(format!("--set=advertise.http_address={http}"));
        command.arg(format!("--set=seeds={seeds}"));
        Self { process: command.stderr(Stdio::null()).spawn().unwrap(), quic, http }
    }
}

impl Drop for Copy {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

#[test]
fn copies_of_all_nodes_serve_nothing_and_the_cluster_reports_them() {
    let mut cluster = Cluster::start(3);
    assert_eq!(request(cluster.http(1), "PUT", "/v1/kv/b/k?w=3", &[], Some(b"v")).status, 204);
    for number in 1..=3 {
        assert!(cluster.terminate(number).success());
        copy(&cluster.path(&format!("node-{number}")), &cluster.path(&format!("copy-{number}")));
    }
    (1..=3).for_each(|number| cluster.run(number));
    for number in 1..=3 {
        cluster
            .wait(number, "linked", |ready| ready.json()["unreachable"] == serde_json::json!([]));
    }

    let copies = [1, 2, 3].map(|number| Copy::start(&cluster, number));
    for (copy, number) in copies.iter().zip(1..) {
        until("the copy is refused", || {
            let says_why =
                |body: String| body.contains("another process already runs as this node");
            try_get(copy.http, "/readyz").is_ok_and(|ready| says_why(ready.json().to_string()))
        });
        for method in ["DELETE", "GET"] {
            let refused = request(copy.http, method, "/v1/kv/b/k?r=1", &[], None);
            assert_eq!((refused.status, refused.problem().as_str()), (503, "not-ready"));
        }
        let verdict = &get(copy.http, "/v1/overview").json()["verdict"];
        assert_eq!(verdict["kind"], "refused_as_copy");
        assert!(verdict.to_string().contains(&cluster.quic(number).to_string()), "{verdict}");
        let page = String::from_utf8(get(copy.http, "/").body).unwrap();
        assert!(page.contains("This is a second node-") && !page.contains("<table"), "{page}");
    }
    until("the cluster names all copies", || {
        let findings = get(cluster.http(2), "/v1/overview").json()["findings"].to_string();
        copies.iter().all(|copy| findings.contains(&copy.quic.to_string()))
    });

    // The copy does not use the moment in which its original restarts.
    assert!(cluster.terminate(1).success());
    cluster.run(1);
    cluster.wait(1, "linked again", |ready| ready.json()["unreachable"] == serde_json::json!([]));
    assert_eq!(get(cluster.http(1), "/v1/kv/b/k").body, b"v");
    assert_eq!(cluster.member(2, 1)["address"], cluster.quic(1).to_string());
}
