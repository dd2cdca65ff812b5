//! `cargo xtask tidy`: checks the project's rules that no compiler checks.
//!
//! The rules catch what would mislead a reader, such as a dead link, a forbidden dependency or a
//! file that nothing compiles. None is a matter of taste. Each rule is a module with a `check`
//! function, and each finding says how to fix it.
//!
//! [`tree`] and [`packages`] read the repository. [`source`] and [`module_graph`] understand just
//! enough Rust. Every other module is a rule.

mod banned;
mod citations;
mod commands;
mod documents;
mod features;
mod layers;
pub(crate) mod lock_file;
mod machines;
mod manifests;
mod module_graph;
mod modules;
pub(crate) mod packages;
mod planted_bugs;
mod purity;
mod source;
mod tree;

use std::fmt;

use anyhow::{Result, bail};

use crate::console::{progress, say};
use crate::workspace::Workspace;
use packages::Package;
use source::Token;
use tree::Tree;

type Rule = fn(&Tree, &[Package]) -> Vec<Finding>;

const RULES: [Rule; 12] = [
    layers::check,
    purity::check,
    machines::check,
    planted_bugs::check,
    modules::check,
    manifests::check,
    features::check,
    documents::check,
    citations::check,
    commands::check,
    banned::check,
    lock_file::check,
];

/// One place that breaks a rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    /// A path from the top of the tree, with the line where there is one.
    place: String,
    /// What is wrong, and how to put it right.
    message: String,
}

impl Finding {
    fn new(place: impl Into<String>, message: impl Into<String>) -> Self {
        Self { place: place.into(), message: message.into() }
    }

    fn at_offset(path: &str, text: &str, offset: usize, message: impl Into<String>) -> Self {
        let line = text[..offset].matches('\n').count() + 1;
        Self::new(format!("{path}:{line}"), message)
    }

    fn at(path: &str, token: &Token, message: impl Into<String>) -> Self {
        Self::new(format!("{path}:{}", token.line), message)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.place, self.message)
    }
}

/// Prints every finding; fails when there is one.
pub(crate) fn run(workspace: &Workspace) -> Result<()> {
    let findings = check(workspace)?;
    for finding in &findings {
        say(&finding.to_string());
    }
    if !findings.is_empty() {
        bail!("tidy: problems found: {}", findings.len());
    }
    progress("tidy: no problems found");
    Ok(())
}

/// Checks the whole tree against all rules.
fn check(workspace: &Workspace) -> Result<Vec<Finding>> {
    let tree = Tree::read(workspace.root())?;
    let packages = packages::read(workspace)?;
    let mut findings = Vec::from_iter(RULES.iter().flat_map(|rule| rule(&tree, &packages)));
    findings.sort();
    findings.dedup();
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::workspace::Workspace;

    #[test]
    fn the_tree_is_tidy() {
        let findings = check(&Workspace::find().unwrap()).unwrap();
        let lines: Vec<String> = findings.iter().map(ToString::to_string).collect();
        assert!(lines.is_empty(), "put these right:\n{}", lines.join("\n"));
    }
}
