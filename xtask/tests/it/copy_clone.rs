//! `.ci/copy-clone`. CI would test outdated programs if a changed file kept its time.

use std::process::Command;

/// Runs a script in a new clone with the files `kept`, `changed` and `removed`, and returns its output.
/// There `copy` copies the current clone to `../copy`.
fn in_clone(script: &str) -> String {
    let start = r#"
        unset $(git rev-parse --local-env-vars)
        copy() { bash "$0" ../copy; }
        commit() { git add --all; git -c user.name=a -c user.email=a@example.org commit -qm "$1"; }
        git init -q clone; cd clone
        echo ignored >.gitignore; echo old | tee kept changed >removed; commit first
    "#;
    let place = tempfile::tempdir().expect("a temporary directory can be made");
    let mut bash = Command::new("bash");
    bash.args(["-euc", &format!("{start}{script}")]).current_dir(&place);
    bash.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/copy-clone"));
    let output = bash.env("GIT_CONFIG_GLOBAL", "/dev/null").output().expect("bash is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn only_a_file_with_other_content_gets_a_new_time() {
    let script = "
        copy; touch -d 2001-01-01 ../copy/*
        git clone -q . ../next; cd ../next
        echo new >changed; commit second; touch -d 2000-01-01 changed
        copy; cd ../copy; find * -newermt 2002-01-01; cat changed; git log --format=%s";
    assert_eq!(in_clone(script), "changed new second first");
}

#[test]
fn the_copy_has_uncommitted_changes_and_nothing_of_an_earlier_run() {
    let script = "
        copy; echo spoilt | tee ../copy/kept ../copy/ignored >../copy/left
        echo new | tee changed added >ignored; rm removed
        copy; git status --short; cd ../copy; grep . *";
    assert_eq!(in_clone(script), "M changed D removed ?? added added:new changed:new kept:old");
}

#[test]
fn a_shallow_clone_and_a_whole_one_may_follow_each_other() {
    let script = "
        echo new >changed; commit second; git clone -q --depth 1 \"file://$PWD\" ../shallow
        (cd ../shallow; copy); git -C ../copy log --format=%s
        copy; git -C ../copy log --format=%s
        (cd ../shallow; copy); cat ../copy/changed";
    assert_eq!(in_clone(script), "second second first new");
}

#[test]
fn an_update_that_did_not_end_does_not_block_the_next() {
    let script = "
        copy; touch ../copy/.git/index.lock; echo new >changed
        copy || echo failed; copy; cat ../copy/changed";
    assert_eq!(in_clone(script), "failed new");
}

#[test]
fn a_directory_that_is_no_copy_stays_as_it_is() {
    let script = "mkdir ../copy; touch ../copy/own; copy || echo refused; ls -A ../copy";
    assert_eq!(in_clone(script), "refused own");
}
