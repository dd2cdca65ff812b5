//! `Paper §4.6` names a section that the Dynamo paper has. `protocol rule 4` and `history 9` name
//! headings of the pages that explain them.

use super::Finding;
use super::packages::Package;
use super::tree::Tree;

/// The sections of "Dynamo: Amazon's Highly Available Key-value Store" (SOSP 2007).
const SECTIONS: [&str; 31] = [
    "1", "2", "2.1", "2.2", "2.3", "3", "3.1", "3.2", "3.3", "4", "4.1", "4.2", "4.3", "4.4",
    "4.5", "4.6", "4.7", "4.8", "4.8.1", "4.8.2", "4.8.3", "4.9", "5", "6", "6.1", "6.2", "6.3",
    "6.4", "6.5", "6.6", "7",
];

/// In two pieces, so that this line is no citation itself.
const TAG: &str = concat!("Paper ", "§");

/// A page whose numbered headings are cited.
struct Numbered {
    /// What stands before one cited number, and before several, in lower case.
    words: [&'static str; 2],
    page: &'static str,
    /// What stands before the number in a heading. A colon stands after it.
    heading: &'static str,
}

const RULES: Numbered = Numbered {
    words: ["protocol rule", "protocol rules"],
    page: "docs/internals/protocol.md",
    heading: "## Rule",
};
const HISTORIES: Numbered = Numbered {
    words: ["history", "histories"],
    page: "docs/internals/histories.md",
    heading: "## History",
};

pub(super) fn check(tree: &Tree, _: &[Package]) -> Vec<Finding> {
    let mut findings = unexplained(tree, &RULES);
    findings.extend(unexplained(tree, &HISTORIES));
    for (path, text) in tree.files() {
        for (at, _) in text.match_indices(TAG) {
            let sections = cited(&text[at + TAG.len()..]);
            // A page that explains the form quotes it bare.
            let is_quoted = text[at + TAG.len()..].starts_with(['`', '"']);
            if sections.is_empty() && !is_quoted {
                let message = "a citation needs its section: write `Paper §4.6`";
                findings.push(Finding::at_offset(path, text, at, message));
            }
            for section in sections.iter().filter(|section| !SECTIONS.contains(section)) {
                let message =
                    format!("the paper has no section {section}: cite the one that says this");
                findings.push(Finding::at_offset(path, text, at, message));
            }
        }
    }
    findings
}

/// Finds citations of numbers that have no heading.
fn unexplained(tree: &Tree, numbered: &Numbered) -> Vec<Finding> {
    let Numbered { words, page, heading } = numbered;
    let (name, headings) = (words[0], tree.text(page).unwrap_or_default());
    let mut findings = Vec::new();
    for (path, text) in tree.files() {
        // A citation may begin a sentence. Lower case leaves all offsets as they are.
        let lower = text.to_ascii_lowercase();
        for (at, word) in words.iter().flat_map(|word| lower.match_indices(*word)) {
            for number in cited_numbers(&lower[at + word.len()..]) {
                if !headings.contains(&format!("{heading} {number}:")) {
                    let message = format!("{page} has no {name} {number}: cite one that it has");
                    findings.push(Finding::at_offset(path, text, at, message));
                }
            }
        }
    }
    findings
}

/// The numbers after the words of a citation: `4`, or `4 and 5`, `19, 21` and `16 to 20` for
/// several.
fn cited_numbers(mut rest: &str) -> Vec<&str> {
    let mut numbers = Vec::new();
    while rest.starts_with([' ', '\n']) {
        // The number may stand in the next line of a comment.
        let next = rest.trim_start_matches([' ', '\n', '/', '!']);
        let length = next.find(|c: char| !c.is_ascii_digit()).unwrap_or(next.len());
        if length == 0 {
            break;
        }
        numbers.push(&next[..length]);
        let after = &next[length..];
        let joints = [",", " and", " to"];
        rest = joints.into_iter().find_map(|joint| after.strip_prefix(joint)).unwrap_or_default();
    }
    numbers
}

/// The sections after a tag: `4.5`, or `4.5, §4.6` and `4.5-§4.6` for several.
fn cited(mut rest: &str) -> Vec<&str> {
    let mut sections = Vec::new();
    loop {
        let length = rest.find(|c: char| !(c.is_ascii_digit() || c == '.')).unwrap_or(rest.len());
        let section = rest[..length].trim_end_matches('.');
        if section.is_empty() {
            return sections;
        }
        sections.push(section);
        let after = rest[section.len()..].trim_start_matches([',', ' ', '-', '/']);
        match after.strip_prefix("and ").unwrap_or(after).strip_prefix('§') {
            Some(next) => rest = next,
            None => return sections,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{TAG, check};
    use crate::tidy::tree::Tree;

    fn messages(cited: &str) -> Vec<String> {
        let text = format!("//! Text.\n// {TAG}{cited}");
        let tree = Tree::of([("a.rs", text.as_str())]);
        let findings = check(&tree, &[]);
        assert!(findings.iter().all(|finding| finding.place == "a.rs:2"));
        findings.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn sections_that_exist_may_be_cited_alone_and_in_lists() {
        for cited in
            ["` tags", "4.6: first N", "6.2, strategy 3.", "4.8.1.", "4.5, §5 and §6.4", "2.1-§2.3"]
        {
            assert_eq!(messages(cited), [""; 0], "{cited}");
        }
    }

    #[test]
    fn a_section_that_does_not_exist_is_found() {
        let expected = "the paper has no section 4.10: cite the one that says this";
        assert_eq!(messages("4.10"), [expected]);
        assert_eq!(messages("4.5, §4.10"), [expected]);
        assert_eq!(messages("?"), ["a citation needs its section: write `Paper §4.6`"]);
    }

    /// What is found in a text, beside pages that explain two rules and one history.
    fn found(text: &str) -> Vec<String> {
        let tree = Tree::of([
            ("a.rs", text),
            ("docs/internals/histories.md", "# Histories\n\n## History 9: A late retry"),
            (
                "docs/internals/protocol.md",
                "# Protocol\n\n## Rule 4: Messages\n\n## Rule 5: Deletes",
            ),
        ]);
        let findings = check(&tree, &[]);
        findings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn rules_and_histories_with_a_heading_may_be_cited() {
        for text in [
            "Protocol rule 4.",
            "(protocol rules 4 and 5, history 9)",
            "//! protocol rule\n//! 5",
            "the history of 40 histories, and history_31_",
        ] {
            assert_eq!(found(text), [""; 0], "{text}");
        }
    }

    #[test]
    fn a_rule_or_a_history_without_a_heading_is_found() {
        let rule =
            "a.rs:2: docs/internals/protocol.md has no protocol rule 6: cite one that it has";
        let history = "a.rs:3: docs/internals/histories.md has no history 1: cite one that it has";
        assert_eq!(found("//\n// protocol rules 4 and 6,\n// history 1"), [rule, history]);
        assert_eq!(found("\n\nHistories 9, 1"), [history]);
    }
}
