//! Only files whose names end in `clock.rs` may read the real clock, so every use is easy to find.

use super::Finding;
use super::packages::Package;
use super::source::find;
use super::tree::Tree;

/// The lint that code must suppress to call the clock functions that clippy.toml bans.
const EXCEPTION: &str = "clippy :: disallowed_methods";

pub(super) fn check(tree: &Tree, _: &[Package]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, _) in tree.rust_files().filter(|(path, _)| is_checked(path)) {
        let tokens = tree.tokens(path);
        for at in find(tokens, EXCEPTION) {
            findings.push(Finding::at(
                path,
                &tokens[at],
                "only a module named `clock` reads the clock or sleeps: call that, or take the \
                 time as an argument",
            ));
        }
    }
    findings
}

/// Tests and examples are programs of their own, with deadlines and stopwatches.
fn is_checked(path: &str) -> bool {
    !(path.ends_with("clock.rs") || path.contains("/tests/") || path.contains("/examples/"))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tidy::tree::Tree;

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
