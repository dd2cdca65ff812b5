//! Tests of one run of `add-node`, mostly on the directory of a single node.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use dynamo_config::config_file;
use dynamo_config::settings::{ListenAddress, Settings};
use dynamo_transport::certificates::{Certificate, Subject};
use dynamo_types::{Format, PartitionCount, Replication};
use tempfile::TempDir;

use super::*;
use crate::{MachinesPlan, create_on_machines, prepare_single_node};

const THREE: &str = "node-1=10.0.0.1 b=10.0.0.2 c=10.0.0.3";
const TOKEN: &str = "the-token-of-the-first-node";

/// The directory of a single node that has run.
fn single_node() -> TempDir {
    let place = tempfile::tempdir().unwrap();
    prepare_single_node(place.path()).unwrap();
    fs::create_dir(place.path().join("node-1/data")).unwrap();
    place
}

fn on_machines(nodes: &str) -> TempDir {
    let place = tempfile::tempdir().unwrap();
    let AdditionPlan { directory, machines, data, .. } = plan(&place, nodes);
    let (replication, partition_count) =
        (Replication::new(1).unwrap(), PartitionCount::new(16).unwrap());
    let name = "test".into();
    create_on_machines(&MachinesPlan {
        directory,
        machines,
        data,
        replication,
        partition_count,
        name,
    })
    .unwrap();
    place
}

fn plan(place: &TempDir, nodes: &str) -> AdditionPlan {
    AdditionPlan {
        directory: place.path().to_owned(),
        machines: nodes.split(' ').map(|text| text.parse().unwrap()).collect(),
        data: "data".into(),
        keep_existing: false,
        variables: Vec::new(),
    }
}

fn add(place: &TempDir, nodes: &str) -> String {
    add_machines(&plan(place, nodes)).unwrap().text
}

fn settings(place: &TempDir, node: &str) -> Settings {
    let file = place.path().join(node).join("dynamo.toml");
    config_file::load(&file, [], &[], Path::new("/")).unwrap()
}

fn read(place: &TempDir, file: &str) -> String {
    fs::read_to_string(place.path().join(file)).unwrap()
}

fn change(place: &TempDir, file: &str, from: &str, to: &str) {
    let text = read(place, file);
    assert!(text.contains(from), "{text}");
    fs::write(place.path().join(file), text.replace(from, to)).unwrap();
}

fn all_files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.append(&mut all_files(&path));
            files.insert(path, Vec::new());
        } else {
            files.insert(path.clone(), fs::read(path).unwrap());
        }
    }
    files
}

fn assert_refused(plan: &AdditionPlan, expected: &str) {
    let before = all_files(&plan.directory);
    let refused = add_machines(plan).unwrap_err().to_string();
    assert!(refused.contains(expected), "{refused}");
    assert!(all_files(&plan.directory) == before, "files have changed: {refused}");
}

#[test]
fn a_single_node_gets_an_address_and_all_get_seeds() {
    let place = single_node();
    let genesis = read(&place, "genesis.toml");
    let said = add(&place, THREE);
    let seeds = ["10.0.0.1:7100", "10.0.0.2:7100", "10.0.0.3:7100"];
    for (node, address) in ["node-1", "b", "c"].into_iter().zip(seeds) {
        assert_eq!(settings(&place, node).seeds, seeds);
        assert_eq!(settings(&place, node).advertise.address.unwrap(), address);
    }
    assert!(read(&place, "client/client.toml").starts_with(&format!("seeds = {seeds:?}\n")));
    let first = settings(&place, "node-1");
    assert_eq!(first.http, settings(&place, "b").http);
    assert_eq!(first.redis.address, "10.0.0.1:6379".parse().ok());
    assert_eq!(first.listen, ListenAddress::FromGenesis);
    assert_eq!(first.advertise.http_address.unwrap(), "10.0.0.1:8100");
    assert_eq!(settings(&place, "b").redis.address, "10.0.0.2:6379".parse().ok());
    assert_eq!(read(&place, "b/http-token"), read(&place, "client/http-token"));
    assert_eq!(read(&place, "genesis.toml"), genesis);
    let mode = |file| place.path().join(file).metadata().unwrap().permissions().mode() & 0o077;
    assert_eq!(["node-1/dynamo.toml", "node-1/http-token", "client/http-token"].map(mode), [0; 3]);
    for part in [
        "off this machine",
        "/node-1/dynamo.toml",
        "cluster commit --join b --join c --replication 3\n",
        "a new token",
        "HTTP at 10.0.0.1:8100 instead of 127.0.0.1:8100",
    ] {
        assert!(said.contains(part), "{part}\n{said}");
    }
    assert!(!said.contains("return_window"), "{said}");
}

#[test]
fn a_container_keeps_its_token_and_listens_for_its_name() {
    let place = single_node();
    let variables = [("DYNAMO_HTTP_TOKEN", TOKEN), ("DYNAMO_HTTP_ADDRESS", "0.0.0.0:8100")];
    let variables = variables.map(|(name, value)| (name.into(), value.into())).into();
    add_machines(&AdditionPlan { variables, ..plan(&place, "node-1=one b=two") }).unwrap();
    let first = settings(&place, "node-1");
    assert_eq!(first.listen, ListenAddress::Explicit(([0; 4], 7100).into()));
    assert_eq!(first.advertise.http_address.unwrap(), "one:8100");
    assert_eq!(read(&place, "b/http-token").trim(), TOKEN);
    assert_eq!(settings(&place, "b").redis.address, "0.0.0.0:6379".parse().ok());
}

#[test]
fn only_a_token_with_all_permissions_goes_to_the_new_nodes() {
    let entry = |permissions: &str| {
        format!(
            "[[http.tokens]]\nprincipal = 'p'\ntoken = '{TOKEN}'\npermissions = [{permissions}]"
        )
    };
    let all = "'read', 'write', 'script', 'admin'";
    for (text, is_taken) in [
        (format!("[http]\ntoken = '{TOKEN}'"), true),
        ("[http]\ntoken_file = 'token'".to_owned(), true),
        (entry(all), true),
        (entry(all) + "\nbuckets = ['carts']", false),
        (entry("'read'"), false),
    ] {
        let place = single_node();
        fs::write(place.path().join("node-1/token"), TOKEN).unwrap();
        change(&place, "node-1/dynamo.toml", "[redis]", &format!("{text}\n[redis]"));
        add(&place, THREE);
        assert_eq!(read(&place, "c/http-token").trim() == TOKEN, is_taken, "{text}");
    }
}

#[test]
fn a_listener_on_loopback_follows_the_new_address() {
    let place = single_node();
    change(&place, "node-1/dynamo.toml", "[redis]", "listen = '127.0.0.1:7100'\n[redis]");
    add(&place, THREE);
    let listen = settings(&place, "node-1").listen;
    assert_eq!(listen, ListenAddress::Explicit(([10, 0, 0, 1], 7100).into()));
}

#[test]
fn nodes_on_the_machine_of_the_first_get_their_own_redis_ports() {
    let place = single_node();
    add(&place, "b=127.0.0.1,quic=7102,http=8102 c=127.0.0.1,quic=7103,http=8103");
    let port = |node| settings(&place, node).redis.address.unwrap().port();
    assert_eq!(["node-1", "b", "c"].map(port), [6379, 6380, 6381]);
    assert_eq!(settings(&place, "node-1").seeds.len(), 3);
}

#[test]
fn bad_input_changes_nothing() {
    let place = single_node();
    for (nodes, expected) in [
        ("b=10.0.0.2", "add --node node-1=HOST"),
        ("node-1=localhost b=10.0.0.2", "at localhost:7100, which is loopback"),
        ("node-1=10.0.0.1 b=10.0.0.2 b=10.0.0.3", "two nodes would have `b`"),
        ("node-1=10.0.0.1 b=10.0.0.1", "two nodes would have `10.0.0.1:7100`"),
        ("b=127.0.0.1,quic=7102", "two nodes would have `127.0.0.1:8100`"),
        ("node-1=10.0.0.1,zone=z b=10.0.0.2", "commit --zone"),
        ("node-1=10.0.0.1,weight=2 b=10.0.0.2", "commit --weight"),
        ("node-1=10.0.0.1,http=8200 b=10.0.0.2", "set `http.address`"),
        ("node-1=10.0.0.1 b=10.0.0.2 zone-1=10.0.0.3", "name the failure zone"),
    ] {
        assert_refused(&plan(&place, nodes), expected);
    }
    let variables = vec![("DYNAMO_HTTP_TOKEN".into(), "short".into())];
    assert_refused(&AdditionPlan { variables, ..plan(&place, THREE) }, "at least 16 characters");
    fs::remove_dir(place.path().join("node-1/data")).unwrap();
    assert_refused(&plan(&place, THREE), "it has never run");
}

#[test]
fn a_repeated_run_completes_the_edits_and_then_changes_nothing() {
    let place = single_node();
    let first = read(&place, "node-1/dynamo.toml");
    add(&place, THREE);
    let whole = all_files(place.path());
    fs::write(place.path().join("node-1/dynamo.toml"), first).unwrap();
    assert_refused(&plan(&place, THREE), "exists already");
    let keeping = |nodes| AdditionPlan { keep_existing: true, ..plan(&place, nodes) };
    for expected in ["--replication 3", "nothing changed"] {
        let said = add_machines(&keeping(THREE)).unwrap().text;
        assert!(said.contains(expected), "{said}");
        assert!(all_files(place.path()) == whole);
    }
    for nodes in ["b=10.0.0.9", "b=10.0.0.2,weight=2", "b=10.0.0.2,zone=z"] {
        assert_refused(&keeping(nodes), "cannot keep");
    }
}

#[test]
fn a_later_node_needs_no_restart_of_the_others() {
    let place = on_machines("a=a.example");
    let said = add(&place, "b=b.example c=c.example");
    assert!(said.contains("--replication 3") && !said.contains("--single-node"), "{said}");
    assert_eq!(settings(&place, "a").seeds.len(), 3);
    assert_eq!(read(&place, "b/http-token"), read(&place, "a/http-token"));
    let earlier = || ["a", "b", "c"].map(|node| read(&place, &format!("{node}/dynamo.toml")));
    let before = earlier();
    let said = add(&place, "d=d.example");
    assert!(said.contains("cluster commit --join d\n"), "{said}");
    assert_eq!(earlier(), before);
    assert_eq!(settings(&place, "d").seeds.len(), 4);
    assert!(read(&place, "client/client.toml").contains("d.example:7100"));
}

#[test]
fn the_report_names_the_seeds_for_a_first_node_whose_files_are_elsewhere() {
    let place = on_machines("a=10.0.0.1");
    fs::remove_file(place.path().join("a/dynamo.toml")).unwrap();
    let said = add(&place, "b=10.0.0.2");
    assert!(said.contains("seeds = [\"10.0.0.1:7100\", \"10.0.0.2:7100\"]"), "{said}");
}

#[test]
fn the_report_explains_the_wait_of_an_older_format() {
    let place = single_node();
    change(&place, "genesis.toml", &format!("format = {}", Format::NEWEST.0), "format = 4");
    let said = add(&place, THREE);
    let setting = "timing.return_window=1s";
    assert!(said.contains("needs format 5") && said.contains(setting), "{said}");
    config_file::load_without_file([], &[setting.into()], Path::new("/")).unwrap();
}

#[test]
fn a_larger_cluster_gets_all_its_new_nodes_or_none() {
    let place = on_machines("a=10.0.0.1 b=10.0.0.2");
    assert_refused(&plan(&place, "c=10.0.0.3 a=10.0.0.4"), "exists already");
    let before = all_files(place.path());
    let nodes = "a=10.0.0.1 c=10.0.0.3 d=10.0.0.4";
    let said = add_machines(&AdditionPlan { keep_existing: true, ..plan(&place, nodes) }).unwrap();
    assert!(said.text.contains("commit --join c --join d\n"), "{}", said.text);
    let after = all_files(place.path());
    assert!(before.iter().all(|(path, bytes)| after[path] == *bytes));
    assert_eq!(settings(&place, "d").redis.address, None);
}

#[test]
fn the_https_certificate_gains_the_new_host_unless_another_ca_issued_it() {
    let (place, file) = (single_node(), "node-1/identity/https-certificate.pem");
    let certificate = || Certificate::from_pem(&read(&place, file)).unwrap();
    let key = certificate().public_key_digest();
    add(&place, THREE);
    let Ok(Subject::Https(hosts)) = certificate().subject() else { panic!("not for HTTPS") };
    assert!(hosts.contains(&"10.0.0.1".into()) && hosts.contains(&"localhost".into()), "{hosts:?}");
    assert_eq!(certificate().public_key_digest(), key);

    let other = single_node();
    fs::write(other.path().join(file), read(&place, file)).unwrap();
    let warnings = add_machines(&plan(&other, "node-1=one b=two")).unwrap().warnings;
    assert!(warnings.concat().contains("another CA"), "{warnings:?}");
    assert_eq!(read(&other, file), read(&place, file));
}

#[test]
fn the_first_node_keeps_its_ports_unless_its_entry_has_one() {
    for (nodes, quic, http) in [
        (THREE, "10.0.0.1:7200", "10.0.0.1:8200"),
        ("node-1=10.0.0.1 b=10.0.0.1", "10.0.0.1:7200", "10.0.0.1:8200"),
        ("node-1=10.0.0.1,quic=7100 b=10.0.0.2", "10.0.0.1:7100", "10.0.0.1:8200"),
        ("b=127.0.0.2", "127.0.0.1:7200", "127.0.0.1:8200"),
    ] {
        let place = single_node();
        let ports = "listen = '127.0.0.1:7200'\nhttp.address = '127.0.0.1:8200'\n[redis]";
        change(&place, "node-1/dynamo.toml", "[redis]", ports);
        add(&place, nodes);
        let first = settings(&place, "node-1");
        let expected = [quic, http].map(|it| ListenAddress::Explicit(it.parse().unwrap()));
        assert_eq!([first.listen, first.http.address], expected, "{nodes}");
        assert_eq!(first.advertise.address.unwrap(), quic);
        assert_eq!(settings(&place, "b").seeds[0], quic);
        assert!(read(&place, "client/client.toml").starts_with(&format!("seeds = [{quic:?}")));
    }
}

#[test]
fn all_listeners_follow_a_second_move() {
    let place = single_node();
    change(&place, "node-1/dynamo.toml", "[redis]", "listen = '127.0.0.1:7100'\n[redis]");
    add(&place, "node-1=10.0.0.1");
    assert_eq!(read(&place, "node-1/http-token"), read(&place, "client/http-token"));
    add(&place, "node-1=10.0.0.9 b=10.0.0.2");
    let text = read(&place, "node-1/dynamo.toml");
    assert!(!text.contains("10.0.0.1"), "{text}");
    assert_eq!(settings(&place, "node-1").http, settings(&place, "b").http);
}

#[test]
fn a_variable_that_would_override_a_new_address_causes_a_warning() {
    let place = single_node();
    let variables = vec![("DYNAMO_LISTEN".into(), "127.0.0.1:7200".into())];
    let report = add_machines(&AdditionPlan { variables, ..plan(&place, THREE) }).unwrap();
    assert!(report.warnings.concat().contains("DYNAMO_LISTEN"), "{report:?}");
    assert_eq!(settings(&place, "b").seeds[0], "10.0.0.1:7200");
}

#[test]
fn an_unrelated_token_file_of_the_first_node_is_not_overwritten() {
    let place = single_node();
    fs::write(place.path().join("node-1/http-token"), TOKEN).unwrap();
    assert_refused(&plan(&place, THREE), "holds another token");
}

#[test]
fn a_port_from_the_command_line_reaches_the_client_file_and_survives_growth() {
    let place = single_node();
    let seeds = || read(&place, "client/client.toml").lines().next().unwrap().to_owned();
    let start = |port: u16| {
        let mut settings = settings(&place, "node-1");
        settings.listen = ListenAddress::Explicit(([0; 4], port).into());
        crate::record_single_node_address(place.path(), &settings).unwrap();
        seeds()
    };
    for port in [7300, 7100, 7400] {
        assert_eq!(start(port), format!("seeds = [\"127.0.0.1:{port}\"]"));
    }
    change(&place, "client/client.toml", "127.0.0.1:7400", "mine:1");
    assert_eq!(start(7200), r#"seeds = ["mine:1"]"#);
    change(&place, "client/client.toml", "mine:1", "127.0.0.1:7200");
    add(&place, "node-1=10.0.0.1 b=10.0.0.2");
    assert_eq!(seeds(), r#"seeds = ["10.0.0.1:7200", "10.0.0.2:7100"]"#);
}

#[test]
fn the_report_gives_the_source_of_the_token_and_warns_of_nodes_that_differ() {
    let place = on_machines("a=10.0.0.1 b=10.0.0.2");
    let AdditionReport { text, warnings } = add_machines(&plan(&place, "c=10.0.0.3")).unwrap();
    let source = format!("copied from {}", place.path().join("client/http-token").display());
    assert!(text.contains(&source) && warnings.is_empty(), "{text} {warnings:?}");

    fs::write(place.path().join("a/http-token"), TOKEN).unwrap();
    let https = read(&place, "b/dynamo.toml") + "[http.tls]\ncertificate = 'c'\nkey = 'k'\n";
    fs::write(place.path().join("b/dynamo.toml"), https).unwrap();
    let warnings = add_machines(&plan(&place, "d=10.0.0.4")).unwrap().warnings;
    let [tokens, https] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(tokens.starts_with("the files of a have other tokens"), "{tokens}");
    assert!(https.starts_with("the files of b turn on HTTPS"), "{https}");
}
