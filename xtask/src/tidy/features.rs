//! `dynamo-features` enables every feature that a development build can select, and no other.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::packages::Package;
use super::tree::Tree;
use crate::programs::FEATURES;

/// The Cassandra driver brings 30 packages, and no test uses it. Clippy still checks all features.
const LEFT_TO_CLIPPY: &str = "cassandra";

pub(super) fn check(_: &Tree, packages: &[Package]) -> Vec<Finding> {
    let Some(unifier) = packages.iter().find(|package| package.name == FEATURES) else {
        return vec![Finding::new("Cargo.toml", format!("the workspace lacks {FEATURES}"))];
    };
    let mut wanted = wanted(packages);
    let mut messages = Vec::new();
    for listed in &unifier.dependencies {
        match wanted.remove(listed.name.as_str()) {
            Some(features) if features == listed.features => {}
            Some(features) => {
                messages.push(format!("`{}` must have the features {features:?}", listed.name));
            }
            None => messages.push(format!("no test uses `{}`: remove its line", listed.name)),
        }
    }
    messages.extend(wanted.iter().map(|(name, features)| {
        format!("add `{name}` with the features {features:?}, or Cargo compiles libraries twice")
    }));
    messages.into_iter().map(|message| Finding::new(unifier.manifest(), message)).collect()
}

/// Our libraries, and the dependencies that depending on those libraries does not bring in.
fn wanted(packages: &[Package]) -> BTreeMap<&str, BTreeSet<String>> {
    let mut wanted: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for package in packages.iter().filter(|package| package.name != FEATURES) {
        if package.has_library() {
            let features = package.features.iter().filter(|it| *it != LEFT_TO_CLIPPY);
            wanted.entry(&package.name).or_default().extend(features.cloned());
        }
        for used in &package.dependencies {
            if used.only_for_tests || !package.has_library() {
                wanted.entry(&used.name).or_default().extend(used.features.clone());
            }
        }
    }
    wanted
}

#[cfg(test)]
mod tests {
    use super::{FEATURES, Package, Tree, check};

    fn messages(ring: &Package, listed: &[&str]) -> Vec<String> {
        let findings = check(&Tree::default(), &[ring.clone(), Package::of(FEATURES, listed)]);
        findings.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn a_missing_crate_a_missing_feature_and_an_unused_line_are_found() {
        let mut ring = Package::of("ring", &["bytes", "~proptest"]);
        assert_eq!(messages(&ring, &["ring", "proptest"]), [""; 0]);
        assert!(messages(&ring, &["proptest"])[0].starts_with("add `ring`"));
        assert!(messages(&ring, &["ring"])[0].starts_with("add `proptest`"));
        assert!(messages(&ring, &["ring", "proptest", "old"])[0].starts_with("no test uses `old`"));
        ring.features.insert("testing".into());
        ring.dependencies[1].features.insert("fork".into());
        let expected = [
            r#"`ring` must have the features {"testing"}"#,
            r#"`proptest` must have the features {"fork"}"#,
        ];
        assert_eq!(messages(&ring, &["ring", "proptest"]), expected);
    }
}
