//! The text files of the repository, as values: rules read these and never the disk.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, anyhow};
use fs_err as fs;

use super::source::{Token, tokens};
use crate::files;

/// Paths from the top of the tree, with `/` between their parts, and the files' texts.
#[derive(Debug, Default)]
pub(super) struct Tree {
    files: BTreeMap<String, String>,
    /// The Rust files once more, as tokens.
    code: BTreeMap<String, Vec<Token>>,
}

impl Tree {
    /// Reads every UTF-8 file; others (fixtures) have no text that a rule could judge.
    pub(super) fn read(root: &Path) -> Result<Self> {
        let mut tree = Self::default();
        for path in files::list(root)?.keys().filter(|path| !path.contains("/target/")) {
            match String::from_utf8(fs::read(root.join(path))?) {
                Ok(text) => tree.insert(path, text)?,
                // A picture has no text to check, but documents may link to it.
                Err(_) if path.ends_with(".png") => tree.insert(path, String::new())?,
                Err(_) => {}
            }
        }
        Ok(tree)
    }

    fn insert(&mut self, path: &str, text: String) -> Result<()> {
        if path.ends_with(".rs") {
            let tokens = tokens(&text).map_err(|error| {
                anyhow!("{path}:{}: a bracket or a quote is unmatched", error.span().start().line)
            })?;
            self.code.insert(path.to_owned(), tokens);
        }
        self.files.insert(path.to_owned(), text);
        Ok(())
    }

    /// Every file with its text, in the order of paths.
    pub(super) fn files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.files.iter().map(|(path, text)| (path.as_str(), text.as_str()))
    }

    /// Every Rust source file.
    pub(super) fn rust_files(&self) -> impl Iterator<Item = (&str, &str)> {
        self.files().filter(|(path, _)| path.ends_with(".rs"))
    }

    /// The text of a file, if the file exists.
    pub(super) fn text(&self, path: &str) -> Option<&str> {
        self.files.get(path).map(String::as_str)
    }

    /// The tokens of a Rust file; none if the file does not exist.
    pub(super) fn tokens(&self, path: &str) -> &[Token] {
        self.code.get(path).map_or(&[], Vec::as_slice)
    }

    /// Whether a path names a file or a folder with files in it.
    pub(super) fn holds(&self, path: &str) -> bool {
        let folder = format!("{path}/");
        let next = self.files.range(folder.clone()..).next();
        self.files.contains_key(path) || next.is_some_and(|(file, _)| file.starts_with(&folder))
    }

    /// A tree for a test.
    #[cfg(test)]
    pub(super) fn of<const COUNT: usize>(files: [(&str, &str); COUNT]) -> Self {
        let mut tree = Self::default();
        for (path, text) in files {
            tree.insert(path, text.to_owned()).unwrap();
        }
        tree
    }
}

/// A path relative to `folder`, from the top of the tree.
pub(super) fn join(folder: &str, relative: &str) -> String {
    let mut parts = Vec::new();
    for part in folder.split('/').chain(relative.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

pub(super) fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::Tree;

    #[test]
    fn text_is_read_and_build_output_is_not() {
        let root = tempfile::tempdir().unwrap();
        for path in ["README.md", "crates/a/src/lib.rs", "crates/a/target/x.rs", "target/y.rs"] {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "text").unwrap();
        }
        fs::write(root.path().join("crates/a/fixture.bin"), [0xff, 0xfe]).unwrap();
        let tree = Tree::read(root.path()).unwrap();
        let paths: Vec<&str> = tree.files().map(|(path, _)| path).collect();
        assert_eq!(paths, ["README.md", "crates/a/src/lib.rs"]);
    }

    #[test]
    fn a_path_is_held_as_a_file_or_as_a_folder() {
        let tree = Tree::of([("crates/a/src/lib.rs", ""), ("crates/a-b/x", "")]);
        assert!(tree.holds("crates/a/src/lib.rs") && tree.holds("crates/a/src"));
        assert!(!tree.holds("crates/a/sr") && !tree.holds("crates/b"));
    }
}
