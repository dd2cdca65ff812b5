//! Large collections on a real disk: their tails outlive the process, and a full disk takes removals.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::hints::PATIENT;
use crate::http_client::request;

fn members(numbers: std::ops::Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("{number:036}")).collect()
}

fn run(cluster: &Cluster, command: &Value) -> (u16, Value) {
    let (path, body) = (format!("/v1/kv/@sets/k?{PATIENT}"), json!({ "commands": [command] }));
    let answer = request(cluster.http(1), "POST", &path, &[], Some(body.to_string().as_bytes()));
    (answer.status, answer.json()["results"][0].clone())
}

#[test]
fn patches_survive_a_crash_and_only_those_that_remove_pass_a_full_disk() {
    let mut cluster = Cluster::start_with_replication(1);
    let add = |numbers| json!({ "op": "add-members", "members": members(numbers) });
    assert_eq!(run(&cluster, &add(0..1000)), (200, json!(1000)));
    for number in 1000..1010 {
        assert_eq!(run(&cluster, &add(number..number + 1)), (200, json!(1)));
    }
    cluster.kill(1);

    let mut command = cluster.command(1);
    command.env("DYNAMO_STORAGE_FREE_BYTES_MIN", "1024TiB");
    cluster.run_command(1, command);
    cluster.wait_ready(1);
    assert_eq!(run(&cluster, &add(2000..2001)).0, 507);
    // The first removals are patches, and the later ones make the set begin anew.
    for first in (0..900).step_by(100) {
        let remove = json!({ "op": "remove-members", "members": members(first..first + 100) });
        assert_eq!(run(&cluster, &remove), (200, json!(100)));
    }
    assert_eq!(run(&cluster, &json!({ "op": "read" })).1["value"], json!(members(900..1010)));
}
