//! What must not land: notes of unfinished work, and tests that prove nothing.

use super::Finding;
use super::packages::Package;
use super::source::{Token, find};
use super::tree::Tree;

/// Markers of unfinished work, split so that this file passes its own check.
const NOTES: [&str; 2] = [concat!("TO", "DO"), concat!("FIX", "ME")];

/// Attributes, and what to do instead.
const ATTRIBUTES: [(&str, &str); 2] = [
    ("ignore", "a test that does not run proves nothing: make it pass or remove it"),
    ("should_panic", "it passes on any panic: call the code and compare the error"),
];

pub(super) fn check(tree: &Tree, _: &[Package]) -> Vec<Finding> {
    let notes = tree.files().flat_map(|(path, text)| check_notes(path, text));
    let code = tree.rust_files().flat_map(|(path, _)| check_attributes(path, tree.tokens(path)));
    notes.chain(code).collect()
}

fn check_notes(path: &str, text: &str) -> Vec<Finding> {
    let in_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut findings = Vec::new();
    for note in NOTES {
        for (at, _) in text.match_indices(note) {
            if text[..at].ends_with(in_word) || text[at + note.len()..].starts_with(in_word) {
                continue;
            }
            let message = format!("{note}: do it now, or describe it in an issue");
            findings.push(Finding::at_offset(path, text, at, message));
        }
    }
    findings
}

fn check_attributes(path: &str, tokens: &[Token]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (banned, remedy) in ATTRIBUTES {
        for at in find(tokens, &format!("# [ {banned}")) {
            let message = format!("`#[{banned}]` is banned: {remedy}");
            findings.push(Finding::at(path, &tokens[at], message));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::{NOTES, check};
    use crate::tidy::tree::Tree;

    fn messages(text: &str) -> Vec<String> {
        let findings = check(&Tree::of([("a.rs", text)]), &[]);
        findings.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn a_note_of_unfinished_work_is_found_as_a_whole_word() {
        let found = messages(&format!("// {}: later", NOTES[0]));
        assert_eq!(found, [format!("{}: do it now, or describe it in an issue", NOTES[0])]);
        assert_eq!(messages(&format!("const {}_LIST: u8 = 1;", NOTES[0])), [""; 0]);
    }

    #[test]
    fn tests_that_do_not_run_are_found_in_code_only() {
        let found = messages("#[ignore = \"slow\"]\nfn f() {}\n// #[ignore]\n\"#[ignore]\"");
        assert_eq!(
            found,
            ["`#[ignore]` is banned: a test that does not run proves nothing: make it pass or \
              remove it"]
        );
        assert!(messages("#[should_panic]")[0].contains("compare the error"));
    }
}
