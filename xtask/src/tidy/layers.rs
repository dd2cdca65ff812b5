//! A crate's folder is its layer, and the crate uses only its own layer and those below it. Some crates
//! may use less. docs/internals/architecture.md draws the layers, and says why.

use super::Finding;
use super::packages::{Dependency, Package};
use super::tree::Tree;

/// From the bottom up.
const LAYERS: [&str; 6] = ["model", "protocol", "io", "server", "app", "check"];

/// Crates, and the only layers and crates of ours that they may use outside their tests. The names lack
/// the prefix `dynamo-`.
const RESTRICTED: [(&str, &str); 9] = [
    ("ring versioning merkle", "types"),
    // These meet only in dynamo-replica and dynamo-protocol.
    ("coordination repair membership register ledger sampling tenants", "model"),
    // These know nothing of Dynamo.
    ("storage transport tls text lua", ""),
    // A listener names neither the state machine nor storage.
    ("http redis", "model membership text tls server"),
    // Clients contain no part of a node.
    ("client", "model text transport"),
    ("bench bulk backup import", "model text transport tls json client bulk"),
    ("cli", "model text transport json activity client bench bulk backup import"),
    // The testbed starts nodes as processes, so it can also run those of another release.
    ("testbed", "model client bench"),
    // The checker is independent of the crates that run a cluster.
    ("checker", "model"),
];

/// The runtime and the listeners meet only in `dynamo-service`, even in their tests.
const APART: [&str; 3] = ["dynamo-runtime", "dynamo-http", "dynamo-redis"];

/// External crates, each with the only crates of ours that may use it.
const CONFINED: [(&str, &[&str]); 7] = [
    ("rocksdb", &["dynamo-storage"]),
    ("quinn", &["dynamo-transport"]),
    ("rustls", &["dynamo-transport", "dynamo-tls"]),
    ("tokio-rustls", &["dynamo-tls"]),
    ("rkyv", &["dynamo-messages"]),
    ("axum", &["dynamo-http"]),
    ("mlua", &["dynamo-lua"]),
];

/// External crates that use no clock, file or socket, so pure crates may use them.
const PURE: [&str; 16] = [
    "arrayvec",
    "base64",
    "blake3",
    "bytes",
    "crc32fast",
    "foca",
    "hashbrown",
    "hifijson",
    "num-bigint",
    "rand_core",
    "rand_xoshiro",
    "rkyv",
    "rustc-hash",
    "siphasher",
    "smallvec",
    "thiserror",
];

const REMEDY: &str = "move what both need into a crate below them, or change the rules in \
                      xtask/src/tidy/layers.rs together with docs/internals/architecture.md";

/// Whether crates of this layer are pure: no IO, no async, no clock, no randomness of the system.
pub(super) fn is_pure(layer: &str) -> bool {
    matches!(layer, "model" | "protocol")
}

pub(super) fn check(_: &Tree, packages: &[Package]) -> Vec<Finding> {
    packages.iter().flat_map(|package| check_package(package, packages)).collect()
}

fn check_package(user: &Package, packages: &[Package]) -> Vec<Finding> {
    let name = &user.name;
    if name != "xtask" && height(user).is_none() {
        let message = format!("{name} is in no layer; move it to crates/LAYER, one of {LAYERS:?}");
        return vec![Finding::new(user.manifest(), message)];
    }
    let problems = user.dependencies.iter().filter_map(|dependency| {
        match packages.iter().find(|used| used.name == dependency.name) {
            Some(used) => check_own(user, used, dependency),
            None if dependency.only_for_tests => None,
            None => check_foreign(user, &dependency.name),
        }
    });
    problems.map(|message| Finding::new(user.manifest(), message)).collect()
}

fn check_own(user: &Package, used: &Package, dependency: &Dependency) -> Option<String> {
    if user.name == "xtask" {
        let is_launcher = used.name == "dynamo-testbed" && dependency.features.is_empty();
        let message = format!("xtask must build while {} does not: run it instead", used.name);
        return (!is_launcher).then_some(message);
    }
    let lists = |names: &str, name: &str| names.split(' ').any(|it| it == name);
    let is_restricted = RESTRICTED.iter().any(|(users, allowed)| {
        lists(users, short_name(user))
            && !lists(allowed, used.layer())
            && !lists(allowed, short_name(used))
    });
    let are_apart = [user, used].iter().all(|it| APART.contains(&it.name.as_str()));
    let is_refused =
        height(used) > height(user) || are_apart || is_restricted && !dependency.only_for_tests;
    let purpose = if dependency.only_for_tests { " in its tests" } else { "" };
    is_refused.then(|| format!("{} must not use {}{purpose}: {REMEDY}", user.name, used.name))
}

fn check_foreign(user: &Package, dependency: &str) -> Option<String> {
    let name = user.name.as_str();
    if user.is_pure() && !PURE.contains(&dependency) {
        return Some(format!(
            "{name} is pure and must not use {dependency}: turn what it does into an effect that the \
             node carries out, or list it in xtask/src/tidy/layers.rs if it is pure as well"
        ));
    }
    let (_, owners) = CONFINED.iter().find(|(confined, _)| *confined == dependency)?;
    let owner = owners.join(" or ");
    (user.layer() != "check" && !owners.contains(&name))
        .then(|| format!("only {owner} knows {dependency}: let {name} ask {owner} for it"))
}

fn height(package: &Package) -> Option<usize> {
    LAYERS.iter().position(|layer| *layer == package.layer())
}

fn short_name(package: &Package) -> &str {
    package.name.trim_start_matches("dynamo-")
}

#[cfg(test)]
mod tests {
    use super::check_package;
    use crate::tidy::packages::{self, Package};
    use crate::workspace::Workspace;

    /// The findings of a crate with these dependencies, among the real crates.
    fn messages(folder: &str, dependencies: &[&str]) -> Vec<String> {
        let packages = packages::read(&Workspace::find().unwrap()).unwrap();
        let findings = check_package(&Package::of(folder, dependencies), &packages);
        findings.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn a_crate_may_not_use_its_own_layer_at_will() {
        let found = messages("crates/model/dynamo-ring", &["dynamo-types", "dynamo-merkle"]);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("dynamo-ring must not use dynamo-merkle: move what both"));
    }

    #[test]
    fn storage_knows_no_dynamo_at_all() {
        assert_eq!(messages("crates/io/dynamo-storage", &["rocksdb", "tokio"]), [""; 0]);
        assert_eq!(messages("crates/io/dynamo-storage", &["dynamo-types"]).len(), 1);
    }

    #[test]
    fn the_runtime_and_a_listener_never_name_each_other() {
        let runtime = ["dynamo-service", "dynamo-http", "~dynamo-http"];
        assert_eq!(messages("crates/server/dynamo-runtime", &runtime).len(), 2);
        let http = ["dynamo-service", "dynamo-runtime", "dynamo-protocol", "dynamo-storage"];
        assert_eq!(messages("crates/server/dynamo-http", &http).len(), 3);
    }

    #[test]
    fn a_pure_crate_uses_pure_crates() {
        let found = messages("crates/protocol/dynamo-repair", &["tokio", "bytes"]);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("dynamo-repair is pure and must not use tokio"), "{found:?}");
    }

    #[test]
    fn a_confined_crate_is_known_by_its_owner_alone() {
        assert_eq!(messages("crates/io/dynamo-transport", &["quinn", "rustls"]), [""; 0]);
        let found = messages("crates/app/dynamo-node", &["quinn"]);
        assert!(found[0].starts_with("only dynamo-transport knows quinn"), "{found:?}");
        assert_eq!(messages("crates/check/dynamo-chaos", &["quinn"]), [""; 0]);
    }

    #[test]
    fn tests_may_use_their_own_layer_and_those_below() {
        assert_eq!(messages("crates/model/dynamo-ring", &["~proptest", "~dynamo-merkle"]), [""; 0]);
        let found = messages("crates/model/dynamo-ring", &["~dynamo-simulator"]);
        assert!(found[0].contains("must not use dynamo-simulator in its tests"), "{found:?}");
    }

    #[test]
    fn a_crate_outside_the_layers_is_found() {
        assert!(messages("crates/misc/dynamo-util", &[])[0].contains("is in no layer"));
    }

    #[test]
    fn xtask_builds_while_the_project_does_not() {
        assert!(messages("xtask", &["clap", "dynamo-types"])[0].contains("while dynamo-types"));
    }

    #[test]
    fn the_other_edges_that_the_architecture_forbids_are_found() {
        for (user, used) in [
            ("server/dynamo-config", "dynamo-client"),
            ("protocol/dynamo-coordination", "dynamo-replica"),
            ("protocol/dynamo-ledger", "dynamo-register"),
            ("server/dynamo-redis", "dynamo-http"),
            ("io/dynamo-transport", "dynamo-types"),
            ("check/dynamo-checker", "dynamo-protocol"),
            ("check/dynamo-checker", "dynamo-testbed"),
        ] {
            assert_eq!(messages(&format!("crates/{user}"), &[used]).len(), 1, "{user}: {used}");
        }
    }
}
