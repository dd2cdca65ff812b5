//! Renewals and new clients on real directories, with interruptions and refusals.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use dynamo_config::identity_files::{self, names};
use dynamo_transport::certificates::{PEER_VALIDITY, PeerKey, Subject};
use dynamo_transport::{Identity, Trust};
use dynamo_types::{PartitionCount, Replication};
use tempfile::TempDir;

use super::AuthorityStep::{Introduce, Retire, Switch};
use super::*;
use crate::{
    AddClientError, ClientPlan, ClientRole, MachinesPlan, add_client, add_machine,
    create_on_machines,
};

/// Nodes `a` and `b`, and a client `report` that may read.
fn cluster() -> TempDir {
    let place = tempfile::tempdir().unwrap();
    create_on_machines(&MachinesPlan {
        directory: place.path().to_owned(),
        machines: ["a=10.0.0.1", "b=db-2.example"].map(|text| text.parse().unwrap()).into(),
        data: "data".into(),
        replication: Replication::new(1).unwrap(),
        partition_count: PartitionCount::new(16).unwrap(),
        name: "test".into(),
    })
    .unwrap();
    add_client(&client(place.path(), "report")).unwrap();
    place
}

fn client(root: &Path, name: &str) -> ClientPlan {
    let (directory, name) = (root.to_owned(), name.to_owned());
    ClientPlan { directory, name, role: ClientRole::Read, validity: PEER_VALIDITY }
}

fn plan(root: &Path, authority: Option<AuthorityStep>) -> RenewalPlan {
    let (directory, only, https_names) = (root.to_owned(), Vec::new(), Vec::new());
    RenewalPlan { directory, only, validity: PEER_VALIDITY, https_names, authority }
}

fn certificate(root: &Path, file: &str) -> Certificate {
    authorities::read_certificates(&root.join(file)).unwrap().swap_remove(0)
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => contents(&path),
        false => [(path.clone(), fs::read(path).unwrap())].into(),
    };
    paths.flat_map(read).collect()
}

/// The identity and the trust of all nodes and clients, as they would read them.
fn peers(root: &Path) -> Vec<(Identity, Trust)> {
    let fingerprint = genesis_file::read(&root.join("genesis.toml")).unwrap().ca_fingerprint;
    let nodes = ["a", "b"].map(|name| {
        let read = identity_files::read(&root.join(name).join("identity"), &fingerprint).unwrap();
        (read.identity, read.trust)
    });
    let clients = ["client/identity", "report"].map(|directory| {
        let read = |name| fs::read(root.join(directory).join(name)).unwrap();
        let identity = Identity::from_pem(&read(names::CERTIFICATE), &read(names::KEY)).unwrap();
        (identity, Trust::from_pem(&read(names::AUTHORITY)).unwrap())
    });
    nodes.into_iter().chain(clients).collect()
}

fn accept_each_other(some: &[(Identity, Trust)], others: &[(Identity, Trust)]) -> bool {
    let accepts = |(_, trust): &(_, Trust), (identity, _): &(_, _)| trust.verify(identity).is_ok();
    some.iter().all(|one| others.iter().all(|other| accepts(one, other) && accepts(other, one)))
}

#[test]
fn a_step_interrupted_after_any_file_leaves_all_peers_connected_and_can_be_repeated() {
    let place = cluster();
    let root = place.path();
    let first = peers(root);
    for step in [None, Some(Introduce), Some(Switch), Some(Retire)] {
        let (before, saved) = (peers(root), contents(root));
        let count = prepare(&plan(root, step)).unwrap().0.len();
        for written in 0..=count {
            contents(root).keys().for_each(|path| fs::remove_file(path).unwrap());
            saved.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
            let mut files = prepare(&plan(root, step)).unwrap().0;
            files.truncate(written);
            files.replace().unwrap();
            let interrupted = peers(root);
            renew(&plan(root, step)).unwrap();
            let completed = peers(root);
            assert!(accept_each_other(&before, &interrupted), "{step:?} after {written}");
            assert!(accept_each_other(&interrupted, &completed), "{step:?} after {written}");
        }
    }
    for ((old, _), (_, trust)) in first.iter().zip(peers(root)) {
        trust.verify(old).unwrap_err();
    }
    assert!(!root.join(NEXT_KEY).exists());
}

#[test]
fn renewal_keeps_keys_and_roles_and_needs_no_private_key_of_a_holder() {
    let place = cluster();
    let root = place.path();
    let files = [
        "a/identity/certificate.pem",
        "a/identity/https-certificate.pem",
        "report/certificate.pem",
    ];
    let before = files.map(|file| certificate(root, file));
    for key in ["a/identity/key.pem", "a/identity/https-key.pem", "report/key.pem"] {
        fs::remove_file(root.join(key)).unwrap();
    }
    renew(&RenewalPlan { validity: Duration::from_secs(60), ..plan(root, None) }).unwrap();
    for (old, new) in before.iter().zip(files.map(|file| certificate(root, file))) {
        assert_eq!(new.public_key_digest(), old.public_key_digest());
        assert_eq!(new.subject().unwrap(), old.subject().unwrap());
        assert!(new.expires_at() < old.expires_at());
    }
    assert!(matches!(before[2].subject(), Ok(Subject::ReadOnlyClient(_))));
}

#[test]
fn a_directory_of_an_older_release_gets_certificates_for_https_which_keep_further_names() {
    let place = cluster();
    let root = place.path();
    add_machine(root, &"c=10.0.0.3".parse().unwrap(), "data").unwrap();
    fs::remove_file(root.join("client/identity/ca.pem")).unwrap();
    for file in [names::HTTPS_CERTIFICATE, names::HTTPS_KEY] {
        for node in ["b", "c"] {
            fs::remove_file(root.join(node).join("identity").join(file)).unwrap();
        }
    }
    let (only, https_names) = (vec!["b".into()], vec!["Store.example".into()]);
    renew(&RenewalPlan { only, https_names, ..plan(root, None) }).unwrap();
    renew(&plan(root, None)).unwrap();
    for (node, hosts) in [("b", &["db-2.example", "store.example"][..]), ("c", &["10.0.0.3"])] {
        let https = certificate(root, &format!("{node}/identity/{}", names::HTTPS_CERTIFICATE));
        let hosts = hosts.iter().map(ToString::to_string).collect();
        assert_eq!(https.subject().unwrap(), Subject::Https(hosts));
        let key = fs::read_to_string(root.join(node).join("identity/https-key.pem")).unwrap();
        assert_eq!(PeerKey::from_pem(&key).unwrap().public_key_digest(), https.public_key_digest());
    }
}

#[test]
fn a_refused_command_changes_nothing() {
    let (place, other) = (cluster(), cluster());
    let root = place.path();
    let refuse = |plan: RenewalPlan, expected: &str| {
        let before = contents(root);
        let refusal = renew(&plan).unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
        assert_eq!(contents(root), before);
    };
    refuse(plan(root, Some(Switch)), "begin with `--authority introduce`");
    refuse(plan(root, Some(Retire)), "begin with `--authority introduce`");
    refuse(RenewalPlan { only: vec!["ca".into()], ..plan(root, None) }, "holds no certificate");
    refuse(RenewalPlan { https_names: vec!["a b".into()], ..plan(root, None) }, "`a b` is neither");
    renew(&plan(root, Some(Introduce))).unwrap();
    refuse(plan(root, Some(Retire)), "key.pem still belongs to the old authority");

    let outdated = fs::read(root.join("report/certificate.pem")).unwrap();
    renew(&plan(root, Some(Switch))).unwrap();
    refuse(plan(root, Some(Introduce)), "finish with `--authority retire`");
    fs::write(root.join("report/certificate.pem"), outdated).unwrap();
    refuse(plan(root, Some(Retire)), "certificate.pem still belongs to the old authority");

    fs::rename(other.path().join("report"), root.join("stranger")).unwrap();
    refuse(plan(root, None), "stranger/certificate.pem was not issued by this cluster");
}

#[test]
fn a_lost_key_is_replaced_and_new_nodes_and_clients_get_the_latest_authority() {
    let place = cluster();
    let root = place.path();
    fs::remove_file(root.join(KEY)).unwrap();
    for step in [Introduce, Switch, Retire, Introduce, Switch, Retire] {
        renew(&plan(root, Some(step))).unwrap();
    }
    for name in ["b", "report"] {
        fs::remove_dir_all(root.join(name)).unwrap();
    }
    assert!(renew(&plan(root, None)).unwrap().to_string().contains("LEFT OUT: b."));
    add_machine(root, &"b=10.0.0.3".parse().unwrap(), "data").unwrap();
    add_client(&client(root, "report")).unwrap();
    assert!(accept_each_other(&peers(root), &peers(root)));
}

#[test]
fn a_first_member_whose_name_a_later_node_has_is_not_missed() {
    let place = cluster();
    let root = place.path();
    fs::remove_dir_all(root.join("b")).unwrap();
    add_machine(root, &"b=10.0.0.3".parse().unwrap(), "data").unwrap();
    let report = renew(&plan(root, None)).unwrap().to_string();
    assert!(!report.contains("LEFT OUT") && !report.contains("db-2.example"), "{report}");
}

#[test]
fn a_client_needs_a_free_name_that_suits_a_certificate() {
    let place = cluster();
    let before = contents(place.path());
    for name in ["", "Shop", "../x", "a_b", "ca", "client", "a"] {
        let refused = add_client(&client(place.path(), name));
        assert!(matches!(refused, Err(AddClientError::Name { .. })), "{name}");
    }
    let refused = add_client(&client(place.path(), "report"));
    assert!(matches!(refused, Err(AddClientError::Exists { .. })));
    assert_eq!(contents(place.path()), before);
}
