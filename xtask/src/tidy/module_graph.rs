//! Which files a package's roots reach through `mod` lines, and which of them only tests see.

use std::collections::BTreeMap;

use super::packages::{Package, Root, RootKind};
use super::source::{Token, find, inside, text_at};
use super::tree::{Tree, join, parent};

/// The compiled files of a package. The value says whether only tests compile the file.
pub(super) fn reached(tree: &Tree, package: &Package) -> BTreeMap<String, bool> {
    reached_from(tree, &package.roots)
}

/// As [`reached`], from some of a package's roots.
pub(super) fn reached_from<'a>(
    tree: &Tree,
    roots: impl IntoIterator<Item = &'a Root>,
) -> BTreeMap<String, bool> {
    let mut reached = BTreeMap::new();
    for root in roots {
        let folder = parent(&root.path).to_owned();
        visit(tree, &root.path, &folder, root.kind == RootKind::Check, &mut reached);
    }
    reached
}

/// The files of a package that are compiled outside tests, with their tokens.
pub(super) fn sources<'tree>(
    tree: &'tree Tree,
    package: &Package,
) -> Vec<(String, &'tree [Token])> {
    let paths = reached(tree, package).into_iter().filter(|(_, only_for_tests)| !only_for_tests);
    paths.map(|(path, _)| (path.clone(), tree.tokens(&path))).collect()
}

fn visit(
    tree: &Tree,
    path: &str,
    modules_folder: &str,
    only_for_tests: bool,
    reached: &mut BTreeMap<String, bool>,
) {
    // Visit a file again only to record that not only tests compile it.
    let is_known = reached.get(path).is_some_and(|before| !before || only_for_tests);
    if is_known || tree.text(path).is_none() {
        return;
    }
    reached.insert(path.to_owned(), only_for_tests);
    let tokens = tree.tokens(path);
    // The folders of the inline modules so far, each with the index at which the module ends.
    let mut enclosing = vec![(modules_folder.to_owned(), tokens.len())];
    for at in find(tokens, "mod") {
        enclosing.retain(|(_, end)| at < *end);
        let folder = format!("{}/{}", enclosing[enclosing.len() - 1].0, text_at(tokens, at + 1));
        let only_for_tests = only_for_tests || tokens[at].only_for_tests;
        if text_at(tokens, at + 2) == "{" {
            enclosing.push((folder, at + 3 + inside(tokens, at + 2).len()));
        } else if let Some(chosen) = path_attribute(&tokens[..at]) {
            let file = join(parent(path), chosen);
            visit(tree, &file, parent(&file), only_for_tests, reached);
        } else {
            visit(tree, &format!("{folder}.rs"), &folder, only_for_tests, reached);
            visit(tree, &format!("{folder}/mod.rs"), &folder, only_for_tests, reached);
        }
    }
}

/// The value of `#[path = "…"]` on the item that follows these tokens.
fn path_attribute(before: &[Token]) -> Option<&str> {
    let attributes = before.rsplit(|token| matches!(&*token.text, ";" | "{" | "}")).next()?;
    let at = *find(attributes, "# [ path =").first()?;
    Some(text_at(attributes, at + 4).trim_matches('"'))
}

#[cfg(test)]
mod tests {
    use super::reached;
    use crate::tidy::packages::Package;
    use crate::tidy::tree::Tree;

    #[test]
    fn modules_are_followed_through_files_folders_and_blocks() {
        let tree = Tree::of([
            ("c/src/lib.rs", "mod a;\npub mod b { mod inner; }\n// mod not_this;\n"),
            ("c/src/a.rs", "#[cfg(test)]\nmod tests;\nmod deep;"),
            ("c/src/a/tests.rs", "mod helper;"),
            ("c/src/a/tests/helper.rs", ""),
            ("c/src/a/deep.rs", "#[path = \"odd.rs\"]\nmod even;"),
            ("c/src/a/odd.rs", ""),
            ("c/src/b/inner.rs", ""),
            ("c/src/not_this.rs", ""),
        ]);
        let reached: Vec<(String, bool)> =
            reached(&tree, &Package::of("c", &[])).into_iter().collect();
        let expected = [
            ("c/src/a.rs", false),
            ("c/src/a/deep.rs", false),
            ("c/src/a/odd.rs", false),
            ("c/src/a/tests.rs", true),
            ("c/src/a/tests/helper.rs", true),
            ("c/src/b/inner.rs", false),
            ("c/src/lib.rs", false),
        ];
        assert_eq!(reached, expected.map(|(path, tests)| (path.to_owned(), tests)));
    }
}
