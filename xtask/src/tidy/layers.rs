//! The table of layers: each crate uses only the crates that its row allows.
//!
//! docs/internals/architecture.md draws the same table and says why; this is the copy that is checked.

use super::Finding;
use super::packages::Package;
use super::tree::Tree;

/// One crate, where it belongs, and which of ours it may use.
struct Row {
    layer: &'static str,
    name: &'static str,
    uses: &'static [&'static [&'static str]],
}

const fn row(
    layer: &'static str,
    name: &'static str,
    uses: &'static [&'static [&'static str]],
) -> Row {
    Row { layer, name, uses }
}

const TYPES: &[&str] = &["dynamo-types"];
const MODEL: &[&str] = &[
    "dynamo-types",
    "dynamo-ring",
    "dynamo-versioning",
    "dynamo-merkle",
    "dynamo-datatypes",
    "dynamo-messages",
];
const MACHINES: &[&str] = &[
    "dynamo-membership",
    "dynamo-coordination",
    "dynamo-repair",
    "dynamo-register",
    "dynamo-ledger",
];
const REPLICA: &[&str] = &["dynamo-replica"];
const PROTOCOL: &[&str] = &["dynamo-protocol"];
const ADMISSION: &[&str] = &["dynamo-admission"];
const STORAGE: &[&str] = &["dynamo-storage"];
const TEXT: &[&str] = &["dynamo-text"];
const TRANSPORT: &[&str] = &["dynamo-transport"];
const TLS: &[&str] = &["dynamo-tls"];
const CLIENT: &[&str] = &["dynamo-client"];
const JSON: &[&str] = &["dynamo-json"];
const ACTIVITY: &[&str] = &["dynamo-activity"];
const LUA: &[&str] = &["dynamo-lua"];
const CONFIG: &[&str] = &["dynamo-config"];
const OVERVIEW: &[&str] = &["dynamo-overview"];
/// The crates that `dynamo-node` brings together.
const WIRED: &[&str] = &["dynamo-init", "dynamo-runtime", "dynamo-http", "dynamo-redis"];
/// What the runtime and the listeners share.
const SEAM: &[&str] =
    &["dynamo-membership", "dynamo-activity", "dynamo-config", "dynamo-overview", "dynamo-service"];
const BENCH: &[&str] = &["dynamo-bench"];
/// The libraries behind the bulk commands of `dynamo-cli`.
const BULK: &[&str] = &["dynamo-bulk", "dynamo-backup", "dynamo-import"];
/// Checks may use everything.
const ALL: &[&[&str]] = &[
    MODEL,
    MACHINES,
    REPLICA,
    PROTOCOL,
    ADMISSION,
    STORAGE,
    TEXT,
    TRANSPORT,
    TLS,
    CLIENT,
    JSON,
    LUA,
    SEAM,
    WIRED,
    BENCH,
    BULK,
    &["dynamo-advice", "dynamo-page", "dynamo-node", "dynamo-cli"],
    &["dynamo-test-node", "dynamo-testbed"],
    &["dynamo-checker", "dynamo-simulator", "dynamo-chaos", "dynamo-experiments", "dynamo-perf"],
];

const TABLE: [Row; 45] = [
    row("model", "dynamo-types", &[]),
    row("model", "dynamo-ring", &[TYPES]),
    row("model", "dynamo-versioning", &[TYPES]),
    row("model", "dynamo-merkle", &[TYPES]),
    row("model", "dynamo-datatypes", &[TYPES, &["dynamo-versioning"]]),
    row(
        "model",
        "dynamo-messages",
        &[TYPES, &["dynamo-versioning", "dynamo-merkle", "dynamo-datatypes"]],
    ),
    row("model", "dynamo-advice", &[TYPES, &["dynamo-messages"]]),
    row("protocol", "dynamo-membership", &[MODEL]),
    row("protocol", "dynamo-coordination", &[MODEL]),
    row("protocol", "dynamo-repair", &[MODEL]),
    row("protocol", "dynamo-register", &[MODEL]),
    row("protocol", "dynamo-ledger", &[MODEL]),
    row("protocol", "dynamo-replica", &[MODEL, MACHINES]),
    row("protocol", "dynamo-protocol", &[MODEL, MACHINES, REPLICA]),
    row("protocol", "dynamo-admission", &[MODEL, PROTOCOL]),
    row("io", "dynamo-storage", &[]),
    row("io", "dynamo-text", &[]),
    row("io", "dynamo-transport", &[]),
    row("io", "dynamo-tls", &[]),
    row("server", "dynamo-json", &[MODEL]),
    row("server", "dynamo-activity", &[MODEL, JSON]),
    row("server", "dynamo-lua", &[]),
    row("server", "dynamo-config", &[MODEL, MACHINES, PROTOCOL, TEXT, TRANSPORT, TLS]),
    row("server", "dynamo-overview", &[MODEL, MACHINES, TEXT, JSON]),
    row("server", "dynamo-init", &[MODEL, MACHINES, TEXT, TRANSPORT, CONFIG]),
    row("server", "dynamo-page", &[MODEL, MACHINES, ACTIVITY, OVERVIEW]),
    row(
        "server",
        "dynamo-service",
        &[MODEL, MACHINES, PROTOCOL, STORAGE, TRANSPORT, JSON, ACTIVITY, CONFIG, OVERVIEW],
    ),
    row("server", "dynamo-runtime", &[MODEL, PROTOCOL, ADMISSION, STORAGE, TRANSPORT, JSON, SEAM]),
    // A listener names neither the state machine, nor storage, nor another listener.
    row("server", "dynamo-http", &[MODEL, TEXT, TLS, JSON, SEAM, &["dynamo-page"]]),
    row("server", "dynamo-redis", &[MODEL, TLS, LUA, SEAM]),
    row("app", "dynamo-client", &[MODEL, TEXT, TRANSPORT]),
    row("app", "dynamo-bench", &[MODEL, TEXT, TRANSPORT, TLS, CLIENT]),
    // The testbed starts nodes as processes, so it can also run those of another release.
    row("app", "dynamo-testbed", &[MODEL, CLIENT, BENCH]),
    row("app", "dynamo-node", &[MODEL, PROTOCOL, STORAGE, TEXT, TRANSPORT, TLS, SEAM, WIRED]),
    row(
        "app",
        "dynamo-test-node",
        &[TYPES, CLIENT, CONFIG, &["dynamo-init", "dynamo-runtime", "dynamo-node"]],
    ),
    row("app", "dynamo-bulk", &[TYPES, CLIENT, JSON]),
    row("app", "dynamo-backup", &[TYPES, TEXT, TLS, CLIENT, JSON, &["dynamo-bulk"]]),
    row("app", "dynamo-import", &[TYPES, TEXT, TLS, CLIENT, &["dynamo-bulk"]]),
    row(
        "app",
        "dynamo-cli",
        &[MODEL, TEXT, TRANSPORT, CLIENT, JSON, ACTIVITY, BENCH, BULK, &["dynamo-advice"]],
    ),
    // The checker is independent of the crates that run a cluster.
    row("check", "dynamo-checker", &[MODEL]),
    row("check", "dynamo-simulator", ALL),
    row("check", "dynamo-chaos", ALL),
    row("check", "dynamo-perf", ALL),
    // Experiments on placement and gossip run no cluster.
    row("check", "dynamo-experiments", &[MODEL, MACHINES]),
    row("check", "dynamo-features", ALL),
];

/// Layers from the bottom up: the tests of a crate may use its own layer and what is below it.
const ORDER: [&str; 6] = ["model", "protocol", "io", "server", "app", "check"];

/// The runtime and the listeners meet only in `dynamo-service`, even in their tests.
const APART: [&str; 3] = ["dynamo-runtime", "dynamo-http", "dynamo-redis"];

/// External crates, each with the only crates of ours that may use it.
const CONFINED: [(&str, &[&str]); 7] = [
    ("rocksdb", STORAGE),
    ("quinn", TRANSPORT),
    ("rustls", &["dynamo-transport", "dynamo-tls"]),
    ("tokio-rustls", TLS),
    ("rkyv", &["dynamo-messages"]),
    ("axum", &["dynamo-http"]),
    ("mlua", LUA),
];

/// External crates that use no clock, file or socket, so pure crates may use them.
const PURE: [&str; 15] = [
    "arrayvec",
    "base64",
    "blake3",
    "bytes",
    "crc32fast",
    "foca",
    "hashbrown",
    "num-bigint",
    "rand_core",
    "rand_xoshiro",
    "rkyv",
    "rustc-hash",
    "siphasher",
    "smallvec",
    "thiserror",
];

const REMEDY: &str = "move what both need into a crate below them, or change the table in \
                      xtask/src/tidy/layers.rs together with docs/internals/architecture.md";

/// Whether crates of this layer are pure: no IO, no async, no clock, no randomness of the system.
pub(super) fn is_pure(layer: &str) -> bool {
    matches!(layer, "model" | "protocol")
}

pub(super) fn check(_: &Tree, packages: &[Package]) -> Vec<Finding> {
    packages.iter().flat_map(check_package).collect()
}

fn check_package(package: &Package) -> Vec<Finding> {
    let finding = |message: String| Finding::new(package.manifest(), message);
    if package.name == "xtask" {
        let ours = package.dependencies.iter().filter(|d| d.name.starts_with("dynamo-"));
        return ours
            .map(|d| finding(format!("xtask must build while {} does not: run it instead", d.name)))
            .collect();
    }
    let Some(row) = TABLE.iter().find(|row| row.name == package.name) else {
        return vec![finding(format!(
            "{} is in no layer; give it a row in xtask/src/tidy/layers.rs",
            package.name
        ))];
    };
    let mut findings = Vec::new();
    let expected = format!("crates/{}/{}", row.layer, row.name);
    if package.folder != expected {
        findings.push(finding(format!("{} belongs in {expected}; move it there", row.name)));
    }
    for dependency in &package.dependencies {
        let allowed = match TABLE.iter().find(|other| other.name == dependency.name) {
            Some(other) if APART.contains(&row.name) && APART.contains(&other.name) => false,
            Some(other) if dependency.only_for_tests => height(other) <= height(row),
            Some(other) => row.uses.iter().any(|group| group.contains(&other.name)),
            None if dependency.only_for_tests => true,
            None => {
                findings.extend(check_foreign(row, &dependency.name).map(&finding));
                true
            }
        };
        if !allowed {
            let purpose = if dependency.only_for_tests { " in its tests" } else { "" };
            findings.push(finding(format!(
                "{} must not use {}{purpose}: {REMEDY}",
                row.name, dependency.name
            )));
        }
    }
    findings
}

fn check_foreign(row: &Row, dependency: &str) -> Option<String> {
    if row.layer == "check" {
        return None;
    }
    if is_pure(row.layer) && !PURE.contains(&dependency) {
        return Some(format!(
            "{} is pure and must not use {dependency}: turn what it does into an effect that the \
             node carries out, or list it in xtask/src/tidy/layers.rs if it is pure as well",
            row.name
        ));
    }
    let (_, owners) = CONFINED.iter().find(|(name, _)| *name == dependency)?;
    let owner = owners.join(" or ");
    (!owners.contains(&row.name))
        .then(|| format!("only {owner} knows {dependency}: let {} ask {owner} for it", row.name))
}

fn height(row: &Row) -> usize {
    ORDER.iter().position(|layer| *layer == row.layer).expect("ORDER names every layer of TABLE")
}

#[cfg(test)]
mod tests {
    use super::{ORDER, TABLE, check_package};
    use crate::tidy::packages::Package;

    fn messages(folder: &str, dependencies: &[&str]) -> Vec<String> {
        let findings = check_package(&Package::of(folder, dependencies));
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
    fn a_crate_without_a_row_or_in_the_wrong_folder_is_found() {
        assert!(messages("crates/model/dynamo-util", &[])[0].contains("is in no layer"));
        let found = messages("crates/io/dynamo-ring", &[]);
        assert_eq!(found, ["dynamo-ring belongs in crates/model/dynamo-ring; move it there"]);
    }

    #[test]
    fn xtask_builds_while_the_project_does_not() {
        assert!(messages("xtask", &["clap", "dynamo-types"])[0].contains("while dynamo-types"));
    }

    #[test]
    fn no_crate_uses_a_higher_layer() {
        for row in &TABLE {
            for used in row.uses.iter().copied().flatten() {
                let used = TABLE.iter().find(|other| other.name == *used).unwrap();
                let downwards = super::height(used) <= super::height(row);
                assert!(downwards, "{} uses {}", row.name, used.name);
            }
            assert!(ORDER.contains(&row.layer));
        }
    }
}
