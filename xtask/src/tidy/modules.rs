//! Every Rust file says what it is, something compiles it, and its tests run.

use std::collections::BTreeSet;

use super::Finding;
use super::module_graph::{reached, reached_from};
use super::packages::Package;
use super::source::find;
use super::tree::Tree;

pub(super) fn check(tree: &Tree, packages: &[Package]) -> Vec<Finding> {
    let reached: BTreeSet<String> =
        packages.iter().flat_map(|package| reached(tree, package).into_keys()).collect();
    let roots = packages.iter().flat_map(|package| &package.roots);
    let tested = reached_from(tree, roots.filter(|root| root.is_tested));
    let mut findings = Vec::new();
    for (path, text) in tree.rust_files() {
        if !text.trim_start().starts_with("//!") {
            let message = "open the file with `//!` and a sentence on what it holds";
            findings.push(Finding::new(path, message));
        }
        if !reached.contains(path) {
            let message = "nothing compiles this file: declare it with `mod` or remove it";
            findings.push(Finding::new(path, message));
        } else if !tested.contains_key(path) && has_tests(tree, path) {
            let message =
                "nothing runs these tests: set `test = true` for the target in Cargo.toml";
            findings.push(Finding::new(path, message));
        }
    }
    findings
}

fn has_tests(tree: &Tree, path: &str) -> bool {
    ["# [ test ]", "# [ tokio :: test"].iter().any(|it| !find(tree.tokens(path), it).is_empty())
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tidy::packages::Package;
    use crate::tidy::tree::Tree;

    #[test]
    fn a_test_in_a_target_that_cargo_does_not_test_is_found() {
        for attribute in ["#[test]", "#[tokio::test(start_paused = true)]"] {
            let text = format!("//! B.\n{attribute} fn f() {{}}");
            let tree = Tree::of([("a/src/lib.rs", "//! A.\nmod b;"), ("a/src/b.rs", &text)]);
            let mut packages = [Package::of("a", &[])];
            assert_eq!(check(&tree, &packages), []);
            packages[0].roots[0].is_tested = false;
            let places: Vec<_> = check(&tree, &packages).into_iter().map(|it| it.place).collect();
            assert_eq!(places, ["a/src/b.rs"]);
        }
    }

    #[test]
    fn a_forgotten_file_and_a_file_without_a_header_are_found() {
        let tree = Tree::of([
            ("a/src/lib.rs", "//! A.\nmod told;"),
            ("a/src/told.rs", "fn f() {}"),
            ("a/src/forgotten.rs", "//! Forgotten."),
        ]);
        let found: Vec<String> =
            check(&tree, &[Package::of("a", &[])]).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "a/src/forgotten.rs: nothing compiles this file: declare it with `mod` or remove it",
                "a/src/told.rs: open the file with `//!` and a sentence on what it holds",
            ]
        );
    }
}
