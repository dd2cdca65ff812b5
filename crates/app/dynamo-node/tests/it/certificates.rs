//! The procedures of `docs/operate/security.md` on real nodes.

mod load;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use dynamo_cli::client_file;
use dynamo_client::{Client, ConnectError};
use dynamo_transport::certificates::{Authority, Certificate};
use serde_json::json;

use crate::backups::{dynamo, try_dynamo};
use crate::cluster::{Cluster, errors, make, replace, until};
use crate::http_client::{get, request};
use load::{Kind, Load, block_on, https};

const NODES: [usize; 5] = [1, 2, 3, 4, 5];

fn connect(directory: &Path) -> impl Future<Output = Result<Client, ConnectError>> {
    Client::connect(client_file::load(&directory.join("client.toml")).unwrap())
}

/// Why the client of this directory cannot connect.
fn refusal(directory: &Path) -> String {
    format!("{:#}", anyhow::Error::from(block_on(connect(directory)).unwrap_err()))
}

/// Gives the certificate in this directory another lifetime.
fn reissue(cluster: &Cluster, directory: &str, validity: Duration) {
    let read = |name: &str| fs::read_to_string(cluster.path(name)).unwrap();
    let authority = Authority::from_pem(&read("ca/certificate.pem"), &read("ca/key.pem")).unwrap();
    let file = format!("{directory}/certificate.pem");
    let old = Certificate::from_pem(&read(&file)).unwrap();
    fs::write(
        cluster.path(&file),
        authority.renew(&old, &old.subject().unwrap(), validity).unwrap(),
    )
    .unwrap();
}

/// Stands for `scp -r`.
fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-RT").args([from, to]).status().unwrap().success());
}

/// Steps 2 and 3 of a renewal. All clients make requests between any two of its actions.
fn distribute(cluster: &Cluster, loads: &[Load]) {
    for number in NODES {
        let identity = format!("node-{number}/identity");
        for file in cluster.path("operator").join(&identity).read_dir().unwrap() {
            let file = file.unwrap().path();
            if file.extension().is_some_and(|extension| extension == "pem") {
                fs::copy(&file, cluster.path(&identity).join(file.file_name().unwrap())).unwrap();
            }
        }
        cluster.reload(number, "reloaded");
        loads.iter().for_each(Load::await_requests);
    }
    for directory in ["client", "shop", "report"] {
        copy(&cluster.path("operator").join(directory), &cluster.path(directory));
    }
    fs::copy(cluster.path("operator/ca/certificate.pem"), cluster.path("ca.pem")).unwrap();
    loads.iter().for_each(Load::restart);
}

/// The expiries of the certificates that a node uses: its own, that of HTTPS, and the authority's.
fn expiries(cluster: &Cluster, number: usize) -> [u64; 3] {
    let page = https(cluster, number, "GET /metrics").unwrap();
    ["node", "https", "authority"].map(|name| {
        let series =
            format!("dynamo_certificate_expiry_timestamp_seconds{{certificate=\"{name}\"}} ");
        page.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse().unwrap()
    })
}

#[test]
fn five_nodes_renew_all_certificates_replace_their_authority_and_revoke_a_client_under_load() {
    let mut cluster = Cluster::plan(NODES.len());
    let operator = cluster.path("operator");
    let machines = NODES.map(|number| cluster.machine(number)).join(" ");
    make(&format!("init --partitions 16 --data data {machines}"), &operator);
    for client in
        ["shop --role write", "report --role read", "thief --role write", "lazy --role read"]
    {
        make(&format!("add-client --name {client}"), &operator);
    }
    copy(&operator, &cluster.path(""));
    fs::remove_dir_all(cluster.path("ca")).unwrap();
    fs::copy(operator.join("ca/certificate.pem"), cluster.path("ca.pem")).unwrap();
    for number in NODES {
        for line in ["[http.tls]", "certificate =", "key ="] {
            replace(
                &cluster.path(&format!("node-{number}/dynamo.toml")),
                &format!("# {line}"),
                line,
            );
        }
        cluster.run(number);
    }
    until("all nodes serve HTTPS", || {
        NODES.iter().all(|n| https(&cluster, *n, "GET /readyz").is_ok())
    });
    dynamo(&cluster, ["cluster", "wait"]);
    let loads = [Kind::Writer, Kind::Reader, Kind::Https].map(|kind| Load::start(&cluster, kind));
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.unwrap();
    let [thief, lazy] = ["thief", "lazy"].map(|name| {
        let client = runtime.block_on(async { connect(&cluster.path(name)).await }).unwrap();
        until("the client has all links", || client.connected_nodes().len() == NODES.len());
        client
    });

    let certificate = operator.join("thief/certificate.pem");
    dynamo(&cluster, ["cluster", "revoke", certificate.to_str().unwrap(), "--yes"]);
    until("the thief has lost all links", || thief.connected_nodes().is_empty());
    drop(thief);

    let first = NODES.map(|number| expiries(&cluster, number));
    make("renew --days 100", &operator);
    distribute(&cluster, &loads);
    for (number, [node, https, authority]) in NODES.into_iter().zip(first) {
        let renewed = expiries(&cluster, number);
        assert!(renewed[0] < node && renewed[1] < https && renewed[2] == authority, "{renewed:?}");
    }
    let refused = refusal(&operator.join("thief"));
    assert!(refused.contains("certificate was revoked"), "{refused}");

    for step in ["introduce", "switch", "retire"] {
        assert_eq!(lazy.connected_nodes().len(), NODES.len(), "before {step}");
        make(&format!("renew --authority {step}"), &operator);
        distribute(&cluster, &loads);
    }
    until("the client with the old files has lost all links", || lazy.connected_nodes().is_empty());
    let requests = loads.map(Load::finish);
    eprintln!("requests of the writer, the reader and over HTTPS, none failed: {requests:?}");

    // With the new trust, only the old certificate keeps this client out.
    fs::copy(cluster.path("ca.pem"), cluster.path("lazy/ca.pem")).unwrap();
    assert!(refusal(&cluster.path("lazy")).contains("UnknownIssuer"));
    let trusted = Certificate::all_from_pem(&fs::read_to_string(cluster.path("ca.pem")).unwrap());
    assert_eq!(trusted.unwrap().len(), 1);
    cluster.kill(1);
    cluster.run(1);
    until("a node starts with the new authority alone", || {
        https(&cluster, 1, "GET /readyz").is_ok_and(|ready| ready.contains(r#""unreachable":[]"#))
    });
    assert!(refusal(&operator.join("thief")).contains("certificate was revoked"));
}

#[test]
fn a_revocation_reaches_a_member_that_was_away_and_outlasts_restarts() {
    let mut cluster = Cluster::start(3);
    make("add-client --name shop --role admin", &cluster.path(""));
    let post = |cluster: &Cluster, file: &str| {
        let body = json!({"certificate": fs::read_to_string(cluster.path(file)).unwrap()});
        let headers = [("content-type", "application/json")];
        request(
            cluster.http(1),
            "POST",
            "/v1/cluster/revocations",
            &headers,
            Some(body.to_string().as_bytes()),
        )
    };
    for (file, status) in [
        ("node-2/identity/certificate.pem", 409),
        ("node-2/identity/https-certificate.pem", 400),
        ("ca/certificate.pem", 400),
        ("genesis.toml", 400),
    ] {
        assert_eq!(post(&cluster, file).status, status, "{file}");
    }
    let own = cluster.path("client/identity/certificate.pem");
    let refused = try_dynamo(&cluster, ["cluster", "revoke", own.to_str().unwrap(), "--yes"]);
    assert!(refused.unwrap_err().to_string().contains("its own certificate"));

    cluster.terminate(3);
    let revoked = post(&cluster, "shop/certificate.pem").json();
    assert_eq!(revoked["holder"], "shop.admin.dynamo");
    assert_eq!(revoked["unconfirmed"], json!(["node-3"]));
    cluster.wait_for_log(1, "revoke shop.admin.dynamo");
    cluster.kill(1);
    cluster.run(3);
    cluster.wait(3, "there", |_| true);
    until("node 3 has heard", || cluster.metric(3, "dynamo_revocations") == 1);
    let assert_refused = |cluster: &Cluster| {
        let mut config = client_file::load(&cluster.path("shop/client.toml")).unwrap();
        // The first seed is dead, and must not hide what the second one says.
        config.seeds = [1, 3].map(|number| cluster.quic(number).to_string()).into();
        let refused = anyhow::Error::from(block_on(Client::connect(config)).unwrap_err());
        assert!(format!("{refused:#}").contains("certificate was revoked"), "{refused:#}");
    };
    assert_refused(&cluster);
    let is_audited =
        |line: &str| line.contains("audit") && line.contains("certificate was revoked");
    until("the refusal is audited", || {
        cluster.log(3).lines().any(|line| is_audited(line) && line.contains("shop.admin"))
    });

    cluster.terminate(3);
    cluster.kill(2);
    cluster.run(3);
    cluster.wait(3, "there", |_| true);
    let list = || get(cluster.http(3), "/v1/cluster/revocations");
    until("node 3 has tried its peers", || list().status == 200);
    let listed = list().json();
    assert_eq!(listed["revocations"][0]["key"], revoked["key"]);
    assert_refused(&cluster);
}

#[test]
fn a_certificate_near_its_end_is_a_warning_and_a_finding_until_it_is_renewed() {
    let mut cluster = Cluster::create(3);
    make("renew --only node-1 --days 6", &cluster.path(""));
    // A certificate is valid from a day before its issue, so this one is in its last third.
    reissue(&cluster, "node-2/identity", Duration::from_secs(3 * 3600));
    let (near, far) = (cluster.check(2), cluster.check(1));
    assert!(near.status.success() && errors(&near).contains("node certificate has 0 days left"));
    assert!(!errors(&far).contains("days left"));
    (1..=3).for_each(|number| cluster.run(number));
    cluster.wait_ready(1);
    let verdict = || get(cluster.http(1), "/v1/overview").json()["verdict"].clone();
    until("a finding", || {
        verdict()["title"].as_str().unwrap().starts_with("The certificate of node-2 expires in")
    });
    make("renew", &cluster.path(""));
    cluster.reload(2, "reloaded");
    until("no finding", || verdict()["kind"] == "healthy");
}

#[test]
fn an_open_link_ends_with_its_certificate() {
    let cluster = Cluster::start_with_replication(1);
    block_on(async {
        // A slow machine may miss a short lifetime.
        let mut seconds = 2;
        let client = loop {
            reissue(&cluster, "client/identity", Duration::from_secs(seconds));
            match connect(&cluster.path("client")).await {
                Ok(client) => break client,
                Err(error) => assert!(seconds < 30, "{error}"),
            }
            seconds *= 2;
        };
        let is_closed =
            move || client.certificate_problem().is_some_and(|it| it.contains("expired"));
        tokio::task::spawn_blocking(|| until("the link is closed", is_closed)).await.unwrap();
    });
}

#[test]
fn a_renewal_leaves_the_https_files_of_another_issuer_alone() {
    let cluster = Cluster::create(3);
    let issued = Authority::create("company").unwrap().issue_https(&["db.test"]).unwrap();
    let file = cluster.path("node-1/identity/https-certificate.pem");
    fs::write(&file, &issued.certificate_pem).unwrap();
    let renewed = crate::cluster::run(&["renew", "--dir", cluster.path("").to_str().unwrap()]);
    let said = String::from_utf8(renewed.stdout).unwrap();
    assert!(renewed.status.success() && said.contains("left alone"), "{said}");
    assert!(!said.lines().find(|line| line.contains("scp ")).unwrap().contains("/*.pem"), "{said}");
    assert_eq!(fs::read_to_string(file).unwrap(), issued.certificate_pem);
}
