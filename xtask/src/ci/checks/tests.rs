//! Runs of checks on a small tree, one after the other.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, bail};
use tempfile::TempDir;

use super::{Checks, Records, Tier, report};
use crate::ci::Group;

const SOURCE: &str = "crates/model/ring/src/lib.rs";

struct Tree(TempDir);

impl Tree {
    fn new() -> Self {
        let tree = Self(tempfile::tempdir().unwrap());
        for path in [SOURCE, "Cargo.lock", "docs/page.md"] {
            tree.write(path, "first");
        }
        tree
    }

    /// Replaces a file as editors do, by a rename.
    fn write(&self, path: &str, text: &str) {
        let (path, fresh) = (self.0.path().join(path), self.0.path().join("fresh"));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&fresh, text).unwrap();
        fs::rename(fresh, path).unwrap();
    }

    fn checks(&self, setting: &str, resumes: bool) -> Checks {
        let root = self.0.path();
        let records = Records::new(root, root.join("target/passed"), setting.into());
        Checks::new(records.unwrap(), resumes, Some(root.join("journal")))
    }

    /// Whether a new run does the work of the check.
    fn runs(&self, work: impl FnOnce() -> Result<()>) -> bool {
        runs(&self.checks("rustc 1", true), work)
    }
}

fn runs(checks: &Checks, work: impl FnOnce() -> Result<()>) -> bool {
    runs_in(Tier::Gate, checks, work)
}

fn runs_in(tier: Tier, checks: &Checks, work: impl FnOnce() -> Result<()>) -> bool {
    let mut ran = false;
    checks.run(tier, "check", || {
        ran = true;
        work()
    });
    ran
}

fn pass() -> Result<()> {
    Ok(())
}

#[test]
fn a_passed_check_runs_again_only_after_a_change_of_the_tree() {
    let tree = Tree::new();
    assert!(tree.runs(pass));
    tree.write("crates/model/ring/__pycache__/a.pyc", "");
    tree.write(SOURCE, "first");
    assert!(!tree.runs(pass));

    let (added, moved) = ("crates/model/ring/src/new.rs", "crates/model/ring/src/moved.rs");
    let path = |path: &str| tree.0.path().join(path);
    let changes: [&dyn Fn(); 7] = [
        &|| tree.write("docs/page.md", "other"),
        &|| tree.write(SOURCE, "other"),
        &|| tree.write("Cargo.lock", "other"),
        &|| tree.write(added, ""),
        &|| fs::rename(path(added), path(moved)).unwrap(),
        &|| fs::set_permissions(path(moved), fs::Permissions::from_mode(0o755)).unwrap(),
        &|| fs::remove_file(path(moved)).unwrap(),
    ];
    for (number, change) in changes.iter().enumerate() {
        change();
        assert!(tree.runs(pass) && !tree.runs(pass), "change {number}");
    }
    assert!(runs(&tree.checks("rustc 2", true), pass));
}

#[test]
fn a_check_that_failed_runs_again() {
    let tree = Tree::new();
    assert!(tree.runs(|| bail!("broken")));
    assert!(tree.runs(pass));
}

#[test]
fn a_run_that_does_not_resume_ignores_a_record_and_removes_it_on_a_failure() {
    let tree = Tree::new();
    assert!(tree.runs(pass));
    assert!(runs(&tree.checks("rustc 1", false), || bail!("flaky")));
    assert!(tree.runs(pass));
}

#[test]
fn the_full_tier_resumes_even_if_the_gate_does_not_and_ignores_only_the_manual() {
    let tree = Tree::new();
    let runs_after_a_write = |path| {
        tree.write(path, "second");
        runs_in(Tier::Full(Group::Release), &tree.checks("rustc 1", false), pass)
    };
    let inputs = [SOURCE, "crates/README.md", "docs/monitoring/dashboard.json"];
    assert_eq!(inputs.map(runs_after_a_write), [true; 3]);
    assert_eq!(["docs/page.md", "CHANGELOG.md"].map(runs_after_a_write), [false; 2]);
}

#[test]
fn a_check_whose_input_changed_meanwhile_is_recorded_for_neither_state() {
    for afterwards in ["first", "second"] {
        let tree = Tree::new();
        assert!(tree.runs(|| {
            tree.write(SOURCE, "second");
            pass()
        }));
        tree.write(SOURCE, afterwards);
        assert!(tree.runs(pass), "{afterwards}");
    }
}

#[test]
fn a_change_that_was_undone_during_the_check_is_noticed() {
    let tree = Tree::new();
    // With a second link the first inode stays in use, so no later file can get its number.
    fs::hard_link(tree.0.path().join(SOURCE), tree.0.path().join("kept")).unwrap();
    assert!(tree.runs(|| {
        tree.write(SOURCE, "second");
        tree.write(SOURCE, "first");
        pass()
    }));
    assert!(tree.runs(pass));
}

#[test]
fn a_change_after_the_start_of_a_run_keeps_a_check_from_being_skipped() {
    let tree = Tree::new();
    assert!(tree.runs(pass));
    let checks = tree.checks("rustc 1", true);
    tree.write("crates/model/ring/src/new.rs", "");
    assert!(runs(&checks, pass));
}

#[test]
fn a_run_goes_on_after_a_failure_and_the_journal_has_the_failures_of_all_runs() {
    let tree = Tree::new();
    let (first, second) = (tree.checks("", true), tree.checks("", true));
    first.run(Tier::Gate, "format", || bail!("a space"));
    assert!(runs(&first, pass));
    assert_eq!(first.end().unwrap_err().to_string(), "failed: format");
    assert!(!second.prepare("build", || bail!("a type")));
    assert!(second.end().is_err());
    let entries = report::read(&tree.0.path().join("journal")).unwrap();
    assert_eq!(report::verdict(&entries).unwrap_err().to_string(), "failed: format, build");
}
