//! Which files of the tree can change the outcome of a check.
//!
//! Every check depends on the toolchain, `xtask/src`, `.ci`, `.cargo`, the manifests and the lock file.
//! A check in the table also depends on the crates and files that its row lists. A crate's tests depend
//! on the crate, its dependencies and the pages that they read.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};

use crate::tidy::packages::Package;

/// Besides the manifests, these take part in every check.
const COMMON: [&str; 4] = [".cargo", ".ci", "Cargo.lock", "xtask/src"];
/// What leads from the folder of a crate to the top of the tree.
const TO_THE_TOP: &str = "../../../";

/// Something that a check reads.
#[derive(Debug, Clone)]
pub(crate) enum Input {
    /// A file or a folder, from the top of the tree. The empty path is the whole tree.
    Path(String),
    /// What the library and the programs of a crate are made from, its dependencies included.
    Code(String),
    /// What the tests of a crate are made from, and their data. The pages that they read are not
    /// included: see [`named_paths`].
    Tests(String),
}

impl Input {
    pub(crate) fn path(path: &str) -> Self {
        Self::Path(path.to_owned())
    }

    pub(crate) fn code(package: &str) -> Self {
        Self::Code(package.to_owned())
    }

    pub(crate) fn tests(package: &str) -> Self {
        Self::Tests(package.to_owned())
    }
}

/// The files that some inputs stand for.
#[derive(Debug, Default)]
pub(super) struct Selection {
    paths: BTreeSet<String>,
    /// The folders of crates, and whether their tests count.
    crates: BTreeMap<String, bool>,
}

impl Selection {
    /// `embedded` has the files outside the crates that `include_str!` puts into each crate.
    pub(super) fn of(
        inputs: &[Input],
        packages: &[Package],
        embedded: &BTreeMap<String, BTreeSet<String>>,
    ) -> Result<Self> {
        let mut selection = Self { paths: COMMON.map(str::to_owned).into(), ..Self::default() };
        for input in inputs {
            let (name, with_tests) = match input {
                Input::Path(path) => {
                    selection.paths.insert(path.clone());
                    continue;
                }
                Input::Code(name) => (name, false),
                Input::Tests(name) => (name, true),
            };
            let package = packages.iter().find(|package| package.name == *name);
            let package = package.with_context(|| format!("there is no crate named {name}"))?;
            if with_tests {
                selection.paths.insert(format!("{}/README.md", package.folder));
            }
            // Tests also borrow modules and data from the tests of their dependencies.
            for used in with_dependencies(package, packages, with_tests) {
                *selection.crates.entry(used.folder.clone()).or_default() |= with_tests;
                selection.paths.extend(embedded.get(&used.name).into_iter().flatten().cloned());
            }
        }
        Ok(selection)
    }

    pub(super) fn has(&self, file: &str) -> bool {
        // The manifest of any crate can switch on a feature for all others.
        if file.ends_with("Cargo.toml") || self.paths.iter().any(|path| is_in(file, path)) {
            return true;
        }
        self.crates.iter().any(|(folder, with_tests)| {
            let inner = file.strip_prefix(folder.as_str()).and_then(|it| it.strip_prefix('/'));
            inner.is_some_and(|inner| {
                let is_of_tests = is_in(inner, "tests") || is_in(inner, "testdata");
                !inner.ends_with("README.md") && (*with_tests || !is_of_tests)
            })
        })
    }
}

/// Whether `file` is `path` or lies beneath it.
pub(super) fn is_in(file: &str, path: &str) -> bool {
    path.is_empty()
        || file.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A crate, and the crates of the workspace that it is compiled with.
fn with_dependencies<'a>(
    first: &'a Package,
    packages: &'a [Package],
    with_tests: bool,
) -> Vec<&'a Package> {
    let mut found = vec![first];
    let mut next = 0;
    while let Some(user) = found.get(next).copied() {
        let is_tested = with_tests && next == 0;
        for dependency in user.dependencies.iter().filter(|it| is_tested || !it.only_for_tests) {
            if !found.iter().any(|package| package.name == dependency.name) {
                found.extend(packages.iter().find(|package| package.name == dependency.name));
            }
        }
        next += 1;
    }
    found
}

/// The paths that a line of Rust reaches through the top of the tree, as in
/// `"/../../../docs/use/errors.md"`. A path with a placeholder stands for its folder.
pub(crate) fn named_paths(line: &str) -> impl Iterator<Item = String> {
    let code = if line.trim_start().starts_with("//") { "" } else { line };
    code.split('"').filter_map(|text| {
        let (_, path) = text.rsplit_once(TO_THE_TOP)?;
        let fixed = match path.split_once('{') {
            Some((fixed, _)) => fixed.rsplit_once('/').map_or("", |(folder, _)| folder),
            None => path.trim_end_matches('/'),
        };
        Some(fixed.to_owned())
    })
}

/// The paths of [`named_paths`] whose files become part of the code of a source file.
pub(super) fn embedded_paths(source: &str) -> Vec<String> {
    let code = source.split_once("#[cfg(test)]\nmod tests").map_or(source, |(code, _)| code);
    let calls = ["include!(", "include_str!(", "include_bytes!("].into_iter();
    let arguments = calls.flat_map(|call| code.split(call).skip(1));
    let arguments = arguments.map(|rest| rest.split_once(';').map_or(rest, |(own, _)| own));
    arguments.flat_map(str::lines).flat_map(named_paths).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{Input, Selection, embedded_paths, named_paths};
    use crate::tidy::packages::Package;

    const FILES: [&str; 12] = [
        "cli/src/main.rs",
        "docs/embedded.md",
        "docs/page.md",
        "node/README.md",
        "node/src/main.rs",
        "node/testdata/README.md",
        "node/tests/it/main.rs",
        "ring-2/src/lib.rs",
        "ring/README.md",
        "ring/src/lib.rs",
        "ring/testdata/a.hex",
        "xtask/tests/it/main.rs",
    ];

    fn selection(inputs: &[Input]) -> anyhow::Result<Selection> {
        let packages = [
            Package::of("ring", &["bytes", "~ring-2"]),
            Package::of("ring-2", &[]),
            Package::of("cli", &["ring"]),
            Package::of("node", &["ring", "~cli"]),
        ];
        let embedded = BTreeMap::from([("cli".to_owned(), ["docs/embedded.md".to_owned()].into())]);
        Selection::of(inputs, &packages, &embedded)
    }

    fn selected(input: Input) -> Vec<&'static str> {
        let selection = selection(&[input]).unwrap();
        FILES.into_iter().filter(|file| selection.has(file)).collect()
    }

    #[test]
    fn a_program_is_made_from_its_dependencies_and_not_from_tests_or_readmes() {
        assert_eq!(selected(Input::code("node")), ["node/src/main.rs", "ring/src/lib.rs"]);
    }

    #[test]
    fn tests_also_need_their_own_dependencies_their_data_and_embedded_pages() {
        let expected = [
            "cli/src/main.rs",
            "docs/embedded.md",
            "node/README.md",
            "node/src/main.rs",
            "node/tests/it/main.rs",
            "ring/src/lib.rs",
            "ring/testdata/a.hex",
        ];
        assert_eq!(selected(Input::tests("node")), expected);
    }

    #[test]
    fn a_path_is_a_file_a_folder_or_the_whole_tree() {
        assert_eq!(selected(Input::path("docs/page.md")), ["docs/page.md"]);
        assert_eq!(selected(Input::path("ring")), FILES[8..11]);
        assert_eq!(selected(Input::path("")), FILES);
    }

    #[test]
    fn every_check_depends_on_the_tasks_the_lock_file_and_all_manifests() {
        let selection = selection(&[]).unwrap();
        for file in ["xtask/src/ci.rs", "Cargo.lock", "Cargo.toml", "cli/Cargo.toml", ".ci/run"] {
            assert!(selection.has(file), "{file}");
        }
    }

    #[test]
    fn an_unknown_crate_is_refused() {
        let error = selection(&[Input::code("gone")]).unwrap_err();
        assert_eq!(error.to_string(), "there is no crate named gone");
    }

    #[test]
    fn only_what_the_code_includes_is_embedded() {
        let source = "const A: &str = include_str!(\n\"^a\"\n);\nread(\"^b\");\n\
                      #[cfg(test)]\nmod tests { include_str!(\"^c\"); }";
        assert_eq!(embedded_paths(&source.replace('^', &"../".repeat(4))), ["a"]);
    }

    #[test]
    fn paths_through_the_top_of_the_tree_are_found_in_code_only() {
        let named = |line: &str| named_paths(&line.replace('^', "../")).collect::<Vec<_>>();
        assert_eq!(named(r#"concat!(env!("DIR"), "/^^^docs/a.md");"#), ["docs/a.md"]);
        assert_eq!(named(r#"include_str!("^^^^README.md")"#), ["README.md"]);
        assert_eq!(named(r#"format!("{crate}/^^^docs/use/{page}.md")"#), ["docs/use"]);
        assert_eq!(named(r#"join("^^^")"#), [""]);
        assert_eq!(named(r#"include_str!("^README.md")"#), [""; 0]);
        assert_eq!(named("    /// See [it](^^^docs/a.md)."), [""; 0]);
    }
}
