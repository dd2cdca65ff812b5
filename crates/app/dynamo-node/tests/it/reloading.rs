//! Tokens, certificate, log filter and repair rates change while the node runs, at SIGHUP and with their files.

use std::fs;
use std::time::Duration;

use dynamo_transport::certificates::{Authority, PeerKey};
use dynamo_transport::{Identity, Role};

use crate::cluster::{Cluster, errors, replace, until};
use crate::http_client::request;
use crate::https::HTTPS;

#[test]
fn tokens_and_log_filter_are_reloaded_together_or_not_at_all() {
    let mut cluster = Cluster::create_on_machines(3);
    let (config, token) = (cluster.path("node-1/dynamo.toml"), cluster.path("node-1/http-token"));
    replace(&config, "genesis =", "log.filter = 'error'\ngenesis =");
    cluster.run(1);
    cluster.wait(1, "there", |_| true);
    let (old, new) = (fs::read_to_string(&token).unwrap(), "a-new-token-of-some-length");
    let statuses = || [old.trim(), new].map(|token| cluster.status_with_token(1, token));

    fs::write(&token, new).unwrap();
    replace(&config, "'error'", "'verbose'");
    cluster.reload(1, "`verbose` is not a log filter");
    assert_eq!(statuses(), [200, 401]);

    replace(&config, "'verbose'", "'info'");
    cluster.reload(1, "reloaded tokens");
    assert_eq!(statuses(), [401, 200]);
    assert!(!cluster.log(1).contains("restart the node"));

    replace(&config, "genesis =", "limits.siblings_max = 7\ngenesis =");
    cluster.reload(1, "restart the node");

    fs::write(&config, "").unwrap();
    cluster.reload(1, "cannot reload");
    assert_eq!(statuses(), [401, 200], "an emptied file opens the node to nobody");
}

#[test]
fn a_token_file_is_reloaded_without_a_signal_and_despite_other_unusable_files() {
    let mut cluster = Cluster::create_on_machines(3);
    let token = cluster.path("node-1/http-token");
    cluster.run(1);
    cluster.wait(1, "there", |_| true);
    let (old, new) = (fs::read_to_string(&token).unwrap(), "a-new-token-of-some-length");
    let statuses = || [old.trim(), new].map(|token| cluster.status_with_token(1, token));

    fs::write(&token, "").unwrap();
    until("the node complains", || cluster.log(1).contains("cannot reload a token file"));
    assert_eq!(statuses(), [200, 401]);
    fs::write(cluster.path("node-1/identity/certificate.pem"), "nonsense").unwrap();
    fs::write(cluster.path("node-1/dynamo.toml"), "half edited").unwrap();
    fs::write(&token, new).unwrap();
    until("only the new token counts", || statuses() == [401, 200]);
}

#[test]
fn an_expired_certificate_is_reported_and_renewed_without_a_restart() {
    let mut cluster = Cluster::create(3);
    let read = |name| fs::read_to_string(cluster.path(name)).unwrap();
    let certificate = "node-1/identity/certificate.pem";
    let (valid, key) = (read(certificate), read("node-1/identity/key.pem"));
    let name = Identity::from_pem(valid.as_bytes(), key.as_bytes()).unwrap().peer().name.clone();
    let authority = Authority::from_pem(&read("ca/certificate.pem"), &read("ca/key.pem")).unwrap();
    let key = PeerKey::from_pem(&key).unwrap();
    let expired = authority.issue_for(&key, Role::Node, &name, Duration::ZERO).unwrap();
    fs::write(cluster.path(certificate), expired.certificate_pem).unwrap();
    until("the check fails", || !cluster.check(1).status.success());
    assert!(errors(&cluster.check(1)).contains("expired"));

    (1..=3).for_each(|number| cluster.run(number));
    cluster.wait(1, "not ready, and says why", |response| {
        response.status == 503 && response.json().to_string().contains("expired")
    });
    cluster.wait_ready(2);
    until("a peer warns", || cluster.log(2).contains("expired"));
    cluster.reload(1, "cannot reload");

    fs::write(cluster.path(certificate), valid).unwrap();
    cluster.reload(1, "reloaded");
    cluster.wait(1, "connected", |ready| ready.json()["unreachable"] == serde_json::json!([]));
}

#[test]
fn the_repair_rates_are_reloaded_unless_the_file_is_invalid() {
    const APPLIED: &str = "applied the repair rates";
    let cluster = Cluster::start_with_replication(1);
    let config = cluster.path("node-1/dynamo.toml");
    cluster.wait_for_log(1, "resources memory_bytes=");

    let rates = "[repair]\nbytes_per_second_min = '1MiB'\nbytes_per_second_max = '2MiB'\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + rates).unwrap();
    cluster.reload(1, &format!("{APPLIED} min=1048576 max=2097152\n"));

    replace(&config, "'1MiB'", "'3MiB'");
    replace(&config, "'2MiB'", "'1KiB'");
    cluster.reload(1, "repair.bytes_per_second_max: 1024 bytes is not from 65536 bytes");

    replace(&config, "'1KiB'", "'unlimited'");
    cluster.reload(1, &format!("{APPLIED} min=3145728\n"));
    until("both valid reloads have ended", || {
        cluster.log(1).matches("reloaded tokens").count() == 2
    });
    assert_eq!(cluster.log(1).matches(APPLIED).count(), 2);
    assert!(!cluster.log(1).contains("other settings have changed"));
}

#[test]
fn health_reports_a_token_that_was_not_rotated_everywhere_until_it_is() {
    let mut cluster = Cluster::create_on_machines(3);
    let (config, new) = (cluster.path("node-3/dynamo.toml"), "a-new-token-of-some-length");
    let rotate = |cluster: &Cluster, number: usize| {
        fs::write(cluster.path(&format!("node-{number}/http-token")), new).unwrap();
    };
    rotate(&cluster, 1);
    cluster = cluster.run_all();
    let address = cluster.http(1);
    let await_verdict = |title: &str| {
        let headers = [("authorization", &*format!("Bearer {new}"))];
        until(title, || {
            let overview = request(address, "GET", "/v1/overview", &headers, None).json();
            overview["verdict"]["title"] == title && overview["verdict"]["level"] != "act"
        });
    };
    await_verdict("node-1 has different tokens than node-2 and node-3");
    rotate(&cluster, 2);
    await_verdict("node-3 has different tokens than node-1 and node-2");

    cluster.kill(3);
    rotate(&cluster, 3);
    fs::write(&config, fs::read_to_string(&config).unwrap() + HTTPS).unwrap();
    cluster.run(3);
    await_verdict("node-1 and node-2 serve plain HTTP, but node-3 serves HTTPS");

    cluster.kill(3);
    let mut command = cluster.command(3);
    command.arg("--set=http.compare_access=false");
    cluster.run_command(3, command);
    await_verdict("All 3 nodes are up");
}
