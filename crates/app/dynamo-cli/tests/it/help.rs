//! `completions`, `man` and the checks of arguments, which need no cluster.

use std::process::{Command, Output};

use crate::fake_store::{argument, text};

fn dynamo(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_dynamo")).args(arguments).output().unwrap()
}

#[test]
fn completions_are_printed_for_each_shell() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let completions = dynamo(&["completions", shell]);
        assert!(completions.status.success(), "{}", text(&completions.stderr));
        let script = text(&completions.stdout);
        assert!(script.contains("explain") && script.contains("expiry-seconds"), "{shell}");
        assert!(shell == "bash" || script.contains("Writes several keys of one group"), "{shell}");
    }
}

#[test]
fn each_subcommand_has_a_man_page() {
    let folder = tempfile::tempdir().unwrap();
    let pages = folder.path().join("share/man1");
    let man = dynamo(&["man", "--dir", argument(&pages)]);
    assert!(man.status.success(), "{}", text(&man.stderr));
    for (page, option) in [
        ("dynamo.1", "config"),
        ("dynamo-put.1", "replace"),
        ("dynamo-commit.1", "stdin"),
        ("dynamo-cluster-commit.1", "weight"),
    ] {
        let page = std::fs::read_to_string(pages.join(page)).unwrap();
        assert!(page.contains(option), "{page}");
    }

    let file = folder.path().join("file");
    std::fs::write(&file, "").unwrap();
    let refused = dynamo(&["man", "--dir", argument(&file)]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(text(&refused.stderr).starts_with("error: cannot write man pages to /"));
}

#[test]
fn an_error_quotes_a_long_argument_only_in_part() {
    let long = "x".repeat(100_000);
    for (arguments, code) in [(&["completions", &long][..], 2), (&["man", "--dir", &long], 1)] {
        let refused = dynamo(arguments);
        assert_eq!(refused.status.code(), Some(code));
        assert!(refused.stderr.len() < 17 << 10, "{} bytes", refused.stderr.len());
        assert!(text(&refused.stderr).starts_with("error: "));
    }
}

#[test]
fn find_warns_of_a_bound_that_only_resembles_a_number() {
    for (bound, warns) in
        [(".5", true), ("1e999", true), ("0.5", false), ("\".5\"", false), ("nan", false)]
    {
        let output = dynamo(&["--config", "absent.toml", "find", "b", "i", "--from", bound]);
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).contains("matches only strings"),
            warns,
            "{bound}"
        );
    }
}

#[test]
fn find_refuses_a_limit_of_zero() {
    let output = dynamo(&["--config", "absent.toml", "find", "b", "i", "--limit", "0"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("invalid value '0' for '--limit"));
}
