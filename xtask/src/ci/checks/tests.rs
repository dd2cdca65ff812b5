//! Runs of checks on a small tree, one after the other.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use anyhow::{Result, bail};
use tempfile::TempDir;

use super::{Checks, Input, Records, report};
use crate::tidy::packages::Package;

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
        let (root, packages) = (self.0.path(), vec![Package::of("crates/model/ring", &[])]);
        let records = Records::new(root, &root.join("target/passed"), setting.into(), packages);
        Checks::new(records.unwrap(), resumes, Some(root.join("journal")))
    }

    /// Whether a new run does the work of the check.
    fn runs(&self, work: impl FnOnce() -> Result<()>) -> bool {
        runs(&self.checks("rustc 1", true), work)
    }
}

fn runs(checks: &Checks, work: impl FnOnce() -> Result<()>) -> bool {
    let mut ran = false;
    checks.run("step", "check", &[Input::code("ring")], || {
        ran = true;
        work()
    });
    ran
}

fn pass() -> Result<()> {
    Ok(())
}

#[test]
fn a_passed_check_runs_again_only_after_a_change_of_its_inputs() {
    let tree = Tree::new();
    assert!(tree.runs(pass));
    tree.write("docs/page.md", "second");
    tree.write("crates/model/ring/__pycache__/a.pyc", "");
    tree.write(SOURCE, "first");
    assert!(!tree.runs(pass));

    let (added, moved) = ("crates/model/ring/src/new.rs", "crates/model/ring/src/moved.rs");
    let path = |path: &str| tree.0.path().join(path);
    let changes: [&dyn Fn(); 6] = [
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
fn a_page_that_a_crate_embeds_is_one_of_its_inputs() {
    let tree = Tree::new();
    tree.write(SOURCE, &format!("include_str!(\"{}docs/page.md\")", "../".repeat(4)));
    assert!(tree.runs(pass));
    tree.write("docs/page.md", "second");
    assert!(tree.runs(pass));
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
fn a_check_of_the_full_tier_resumes_even_if_the_gate_does_not() {
    let tree = Tree::new();
    assert!(tree.runs(pass));
    let mut checks = tree.checks("rustc 1", false);
    checks.always_resume(["check".to_owned()].iter());
    assert!(!runs(&checks, pass));
}

#[test]
fn a_batch_repeats_only_the_items_that_failed_or_changed() {
    let tree = Tree::new();
    let items = [("code", vec![Input::code("ring")]), ("docs", vec![Input::path("docs")])];
    let pending = |work: fn() -> Result<()>| {
        let mut ran = String::new();
        tree.checks("", true).run_batch("step", "batch", &items, |pending| {
            ran = pending.join(" ");
            work()
        });
        ran
    };
    assert_eq!(pending(pass), "code docs");
    tree.write("docs/page.md", "second");
    assert_eq!([pending(|| bail!("broken")), pending(pass), pending(pass)], ["docs", "docs", ""]);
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
    first.run("format", "format", &[], || bail!("a space"));
    assert!(runs(&first, pass));
    assert_eq!(first.end().unwrap_err().to_string(), "failed: format");
    assert_eq!(second.prepare("test", "build", || -> Result<()> { bail!("a type") }), None);
    assert!(second.end().is_err());
    let entries = report::read(&tree.0.path().join("journal")).unwrap();
    assert_eq!(report::verdict(&entries).unwrap_err().to_string(), "failed: format, build");
}
