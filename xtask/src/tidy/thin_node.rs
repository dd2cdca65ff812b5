//! `dynamo-node` stays small: it only wires the crates of the server layer into a process.

use super::Finding;
use super::packages::Package;
use super::tree::Tree;

const SOURCES: &str = "crates/app/dynamo-node/src/";

/// Enough for arguments, start, reload, logging and shutdown, but not for a listener.
const LINES_MAX: usize = 2_000;

pub(super) fn check(tree: &Tree, _: &[Package]) -> Vec<Finding> {
    let sources = tree.files().filter(|(path, _)| path.starts_with(SOURCES));
    let lines: usize = sources.map(|(_, text)| text.lines().count()).sum();
    if lines <= LINES_MAX {
        return Vec::new();
    }
    let message = format!(
        "{lines} lines are more than {LINES_MAX}: move logic into a crate of crates/server"
    );
    vec![Finding::new(SOURCES, message)]
}

#[cfg(test)]
mod tests {
    use super::{LINES_MAX, check};
    use crate::tidy::tree::Tree;

    #[test]
    fn the_lines_of_all_sources_count_together_and_those_of_tests_do_not() {
        let half = "\n".repeat(LINES_MAX / 2);
        let findings = |third: &str| {
            let tree = Tree::of([
                ("crates/app/dynamo-node/src/main.rs", &half),
                ("crates/app/dynamo-node/src/run/a.rs", &half),
                (third, "\n"),
            ]);
            check(&tree, &[]).len()
        };
        assert_eq!(findings("crates/app/dynamo-node/tests/it/main.rs"), 0);
        assert_eq!(findings("crates/app/dynamo-node/src/run.rs"), 1);
    }
}
