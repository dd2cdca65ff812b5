//! Documents and tree agree: every crate is on the map, every path and every link leads somewhere.

use std::collections::{BTreeMap, BTreeSet};

use super::Finding;
use super::packages::Package;
use super::tree::{Tree, join, parent};

const MAP: &str = "docs/internals/architecture.md";

/// A path in a document refers to this tree if it begins with one of these.
const TOP_FOLDERS: [&str; 4] = ["crates/", "docs/", "scripts/", "xtask/"];

pub(super) fn check(tree: &Tree, packages: &[Package]) -> Vec<Finding> {
    let map = tree.text(MAP).unwrap_or_default();
    let missing = packages.iter().filter(|package| !names(map, &package.name)).map(|package| {
        let message =
            format!("{} is not on the map: say what it is and what it uses", package.name);
        Finding::new(MAP, message)
    });
    let mut findings: Vec<Finding> = missing.collect();
    for (path, text) in tree.files().filter(|(path, _)| is_document(path)) {
        let paths = TOP_FOLDERS.iter().flat_map(|top| written_paths(text, top));
        let mut missing: BTreeMap<usize, String> =
            paths.filter(|(_, to)| !tree.holds(to)).map(|(at, to)| (at, to.to_owned())).collect();
        for (at, target) in links(text) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let to = if file.is_empty() { path.to_owned() } else { join(parent(path), file) };
            if !tree.holds(&to) {
                missing.insert(at, to);
            } else if let Some(page) = tree.text(&to).filter(|_| to.ends_with(".md"))
                && !anchor.is_empty()
                && !anchors(page).contains(anchor)
            {
                missing.insert(at, format!("{to}#{anchor}"));
            }
        }
        findings.extend(missing.into_iter().map(|(at, to)| {
            let message = format!("{to} does not exist: correct the path or remove it");
            Finding::at_offset(path, text, at, message)
        }));
    }
    findings
}

fn is_document(path: &str) -> bool {
    path.ends_with(".md") && (path.starts_with("docs/") || !path.contains('/'))
}

/// Whether a text names a crate, and not only one whose name begins alike.
fn names(text: &str, name: &str) -> bool {
    let continues = |rest: &str| rest.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '-');
    text.match_indices(name).any(|(at, _)| !continues(&text[at + name.len()..]))
}

/// The paths in a text that begin with `top`, except those with a wildcard or an ellipsis.
fn written_paths<'text>(
    text: &'text str,
    top: &'static str,
) -> impl Iterator<Item = (usize, &'text str)> {
    text.match_indices(top).filter_map(move |(at, _)| {
        if text[..at].ends_with(|c: char| c.is_ascii_alphanumeric() || "/-_.(".contains(c)) {
            return None;
        }
        let part = |c: char| c.is_ascii_alphanumeric() || "/-_.".contains(c);
        let length = text[at..].find(|c| !part(c)).unwrap_or(text.len() - at);
        if text[at + length..].starts_with(['*', '{', '<', '…', '[']) {
            return None;
        }
        let written = text[at..at + length].trim_end_matches(['.', '/']);
        Some((at, written))
    })
}

/// The target of each Markdown link into this tree.
fn links(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices("](").filter_map(|(at, opening)| {
        let at = at + opening.len();
        let target = &text[at..at + text[at..].find(')')?];
        let target = target.split(' ').next().unwrap_or_default();
        (!target.is_empty() && !target.contains(':')).then_some((at, target))
    })
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let (mut anchors, mut in_code) = (BTreeSet::new(), false);
    for line in page.lines() {
        in_code ^= line.trim_start().starts_with("```");
        if in_code || !line.starts_with('#') {
            continue;
        }
        let mut words = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        words.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        // A repeated heading gets a number.
        let mut numbered = (1..).map(|number| format!("{words}-{number}"));
        if !anchors.insert(words.clone()) {
            anchors.extend(numbered.find(|anchor| !anchors.contains(anchor)));
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tidy::packages::Package;
    use crate::tidy::tree::Tree;

    #[test]
    fn a_crate_that_is_not_on_the_map_is_found() {
        let tree = Tree::of([("docs/internals/architecture.md", "`dynamo-node-x` only")]);
        let found = check(&tree, &[Package::of("crates/app/dynamo-node", &[])]);
        assert_eq!(found.len(), 1);
        assert_eq!(
            found[0].message,
            "dynamo-node is not on the map: say what it is and what it uses"
        );
    }

    #[test]
    fn a_link_is_followed_from_where_its_page_is() {
        let tree = Tree::of([
            ("README.md", "[a](docs/A.md) [b](https://example.org/x#y) [d](docs/D.md)"),
            ("docs/A.md", "[up](../README.md)\n[beside](B.md) [gone](decisions/0001.md \"One\")"),
            ("docs/B.md", ""),
        ]);
        let found: Vec<(String, String)> =
            check(&tree, &[]).into_iter().map(|f| (f.place, f.message)).collect();
        let gone = |to: &str| format!("{to} does not exist: correct the path or remove it");
        assert_eq!(
            found,
            [
                ("README.md:1".to_owned(), gone("docs/D.md")),
                ("docs/A.md:2".to_owned(), gone("docs/decisions/0001.md")),
            ]
        );
    }

    #[test]
    fn an_anchor_needs_its_heading() {
        let page = "# The `max_age`, again!\n## Keys\n## Keys\n```sh\n# comment\n```\n";
        let links = "# Top\n[a](#top) [b](A.md#the-max_age-again) [c](A.md#keys-1)\n\
                     [d](A.md#comment)\n[e](#keys)";
        let found = check(&Tree::of([("docs/A.md", page), ("docs/B.md", links)]), &[]);
        let found: Vec<&str> = found.iter().filter_map(|f| f.message.split(' ').next()).collect();
        assert_eq!(found, ["docs/A.md#comment", "docs/B.md#keys"]);
    }

    #[test]
    fn a_path_that_is_gone_is_found_with_its_line() {
        let tree = Tree::of([
            ("README.md", "See\n[ring](crates/model/dynamo-ring/src/gone.rs)."),
            (
                "docs/A.md",
                "crates/*/dynamo-*, `crates/model/dynamo-ring/`, crates/{a,b}, crates/model.",
            ),
            ("crates/model/dynamo-ring/src/lib.rs", ""),
            ("crates/model/dynamo-ring/README.md", "crates/nowhere is not checked here"),
        ]);
        let found = check(&tree, &[]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].place, "README.md:2");
        assert!(
            found[0].message.starts_with("crates/model/dynamo-ring/src/gone.rs does not exist")
        );
    }
}
