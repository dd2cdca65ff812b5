//! The switch of a planted bug is the whole condition of an `if`, so the real rule reads alone.

use super::Finding;
use super::module_graph::sources;
use super::packages::Package;
use super::source::{Token, find_outside_tests, inside, text_at};
use super::tree::Tree;

pub(super) fn check(tree: &Tree, packages: &[Package]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, tokens) in packages.iter().flat_map(|package| sources(tree, package)) {
        for at in find_outside_tests(tokens, "planted (") {
            if !stands_alone(tokens, at) {
                let message = "a planted bug's switch is part of an expression: write \
                               `if planted(…) { … }` as a statement of its own";
                findings.push(Finding::at(&path, &tokens[at], message));
            }
        }
    }
    findings
}

/// Whether `planted` at this index is a whole condition, or the function's definition.
fn stands_alone(tokens: &[Token], at: usize) -> bool {
    let end = at + inside(tokens, at + 1).len() + 3;
    let after = text_at(tokens, end);
    let mut before = &tokens[..at];
    while let [rest @ .., _module, separator] = before
        && separator.text == "::"
    {
        before = rest;
    }
    match before.last().map(|token| &*token.text) {
        Some("fn") => true,
        // A block follows the condition, or the `=>` of a match guard.
        Some("if") => after == "{" || after == "=" && text_at(tokens, end + 1) == ">",
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tidy::packages::Package;
    use crate::tidy::tree::Tree;

    fn findings(code: &str) -> usize {
        check(&Tree::of([("a/src/lib.rs", code)]), &[Package::of("a", &[])]).len()
    }

    #[test]
    fn a_switch_may_be_a_whole_condition() {
        for code in [
            "if planted(Bug::A) { return; }",
            "if a {} else if types::planted::planted(Bug::A) {}",
            "match a { _ if planted(Bug::A) => {} }",
            "fn planted(bug: Bug) -> bool {}",
            "#[cfg(test)] mod tests { assert!(!planted(Bug::A)); }",
        ] {
            assert_eq!(findings(code), 0, "{code}");
        }
    }

    #[test]
    fn a_switch_inside_an_expression_is_found() {
        for code in [
            "if !planted(Bug::A) {}",
            "if planted(Bug::A) && a {}",
            "if a || planted(Bug::A) {}",
            "let lie = planted(Bug::A);",
        ] {
            assert_eq!(findings(code), 1, "{code}");
        }
    }
}
