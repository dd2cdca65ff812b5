//! Pure crates are `#![no_std]`, always, and name neither `std` nor an async runtime.

use super::Finding;
use super::layers::is_pure;
use super::module_graph::sources;
use super::packages::{Package, RootKind};
use super::source::{find, find_outside_tests};
use super::tree::Tree;

/// The code that a pure crate cannot have outside its tests, the name in it, and the remedy.
const IMPURE: [(&str, &str, &str); 5] = [
    ("std ::", "std", USE_CORE),
    ("crate std", "std", USE_CORE),
    ("tokio ::", "tokio", RETURN_EFFECT),
    ("crate tokio", "tokio", RETURN_EFFECT),
    ("async", "async", RETURN_EFFECT),
];
const USE_CORE: &str = "use `core` or `alloc`; time and randomness come as arguments";
const RETURN_EFFECT: &str = "return an effect and let the node wait for it";

pub(super) fn check(tree: &Tree, packages: &[Package]) -> Vec<Finding> {
    let pure = packages.iter().filter(|package| is_pure(package.layer()));
    pure.flat_map(|package| check_package(tree, package)).collect()
}

fn check_package(tree: &Tree, package: &Package) -> Vec<Finding> {
    let mut findings = Vec::new();
    for root in package.roots.iter().filter(|root| root.kind == RootKind::Library) {
        if find(tree.tokens(&root.path), "# ! [ no_std ]").is_empty() {
            findings.push(Finding::new(
                &root.path,
                format!(
                    "{} is pure: write `#![no_std]`, without a condition, below its header, and \
                     `#[cfg(test)] extern crate std;` if its tests need it",
                    package.name
                ),
            ));
        }
    }
    for (path, tokens) in sources(tree, package) {
        for (pattern, name, remedy) in IMPURE {
            for at in find_outside_tests(tokens, pattern) {
                let message = format!("a pure crate cannot name `{name}`: {remedy}");
                findings.push(Finding::at(&path, &tokens[at], message));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tidy::packages::Package;
    use crate::tidy::tree::Tree;

    fn findings(lib: &str, other: &str) -> Vec<String> {
        let tree = Tree::of([
            ("crates/model/dynamo-ring/src/lib.rs", lib),
            ("crates/model/dynamo-ring/src/other.rs", other),
        ]);
        let findings = check(&tree, &[Package::of("crates/model/dynamo-ring", &[])]);
        findings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_pure_crate_without_no_std_is_told_what_to_write() {
        for lib in ["//! Ring.", "//! #![no_std]", "#![cfg_attr(not(test), no_std)]"] {
            let found = findings(lib, "");
            assert_eq!(found.len(), 1, "{lib}");
            assert!(found[0].contains("write `#![no_std]`, without a condition"), "{found:?}");
        }
    }

    #[test]
    fn std_is_found_with_its_line() {
        let found = findings("#![no_std]\nmod other;", "// std::fs\nuse std::fs;\n");
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("crates/model/dynamo-ring/src/other.rs:2: a pure crate"));
        let found = findings("#![no_std]\nasync fn f() {}", "");
        assert!(found[0].contains("return an effect"), "{found:?}");
    }

    #[test]
    fn tests_may_use_std() {
        let lib = "#![no_std]\n#[cfg(test)]\nextern crate std;\n#[cfg(test)]\nmod other;";
        assert_eq!(findings(lib, "use std::vec::Vec;"), [""; 0]);
    }

    #[test]
    fn other_layers_may_use_std() {
        let tree = Tree::of([("crates/io/dynamo-storage/src/lib.rs", "use std::fs;")]);
        assert_eq!(check(&tree, &[Package::of("crates/io/dynamo-storage", &[])]), []);
    }
}
