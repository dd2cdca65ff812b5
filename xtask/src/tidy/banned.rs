//! What must not land: notes of unfinished work, tests that prove nothing, and reads of the real clock
//! outside files whose names end in `clock.rs`, where every use is easy to find.

use super::Finding;
use super::packages::Package;
use super::source::find;
use super::tree::Tree;

/// Markers of unfinished work, split so that this file passes its own check.
const NOTES: [&str; 2] = [concat!("TO", "DO"), concat!("FIX", "ME")];

/// Banned tokens, the paths in which they are allowed, and what to do instead.
type Ban = (&'static str, fn(&str) -> bool, &'static str);

const CODE: [Ban; 3] = [
    (
        "# [ ignore",
        |_| false,
        "`#[ignore]` is banned: a test that does not run proves nothing: make it pass or remove it",
    ),
    (
        "# [ should_panic",
        |_| false,
        "`#[should_panic]` is banned: it passes on any panic: call the code and compare the error",
    ),
    (
        // Code must suppress this lint to call the clock functions that clippy.toml bans.
        "clippy :: disallowed_methods",
        // Tests and examples are programs of their own, with deadlines and stopwatches.
        |path| {
            path.ends_with("clock.rs") || path.contains("/tests/") || path.contains("/examples/")
        },
        "only a module named `clock` reads the clock or sleeps: call that, or take the time as an argument",
    ),
];

pub(super) fn check(tree: &Tree, _: &[Package]) -> Vec<Finding> {
    let in_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut findings = Vec::new();
    for (path, text) in tree.files() {
        for (at, note) in NOTES.iter().flat_map(|note| text.match_indices(note)) {
            if !text[..at].ends_with(in_word) && !text[at + note.len()..].starts_with(in_word) {
                let message = format!("{note}: do it now, or describe it in an issue");
                findings.push(Finding::at_offset(path, text, at, message));
            }
        }
        let tokens = tree.tokens(path);
        for (pattern, _, message) in CODE.iter().filter(|(_, is_allowed, _)| !is_allowed(path)) {
            let places = find(tokens, pattern).into_iter();
            findings.extend(places.map(|at| Finding::at(path, &tokens[at], *message)));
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

    #[test]
    fn the_clock_is_read_in_its_own_module_only() {
        let text = "\n#[expect(clippy::disallowed_methods, reason = \"r\")]\nfn now() {}";
        let tree =
            Tree::of([("a/src/clock.rs", text), ("a/src/wall_clock.rs", text), ("b.rs", text)]);
        let found = check(&tree, &[]);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].place, "b.rs:2");
        assert!(found[0].message.starts_with("only a module named `clock`"));
    }
}
