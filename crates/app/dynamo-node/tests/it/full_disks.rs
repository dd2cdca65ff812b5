//! What a node with a full disk tells load balancers and operators.

use crate::cluster::{Cluster, until};
use crate::hints::PATIENT;
use crate::http_client::{get, request};
use crate::large_keys::wait_connected;

#[test]
fn a_node_with_a_full_disk_stays_ready_and_every_node_names_the_disk() {
    let mut cluster = Cluster::create(3);
    let mut command = cluster.command(3);
    command.env("DYNAMO_STORAGE_FREE_BYTES_MIN", "1024TiB");
    cluster.run_command(3, command);
    (1..=2).for_each(|number| cluster.run(number));
    (1..=3).for_each(|number| wait_connected(&mut cluster, number, 0));

    let key = format!("/v1/kv/b/k?{PATIENT}");
    assert_eq!(request(cluster.http(3), "PUT", &key, &[], Some(b"v")).status, 204);
    let ready = get(cluster.http(3), "/readyz");
    assert_eq!((ready.status, ready.json()["disk"].as_str()), (200, Some("full")));
    until("node 1 names the disk", || {
        let overview = get(cluster.http(1), "/v1/overview").json();
        overview["verdict"]["title"] == "node-3 stores no puts: its disk is full"
    });
}
