//! `changes`, and `bucket set --changes-seconds`.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, Output, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::fake_store::{FakeStore, argument, assert_says, text};

/// A store whose bucket `carts` has a feed, and the key `old`.
fn store_with_feed() -> FakeStore {
    let store = FakeStore::start(2);
    store.must(&["bucket", "set", "carts", "--changes-seconds", "3600"]);
    write(&store, &["old"]);
    store
}

fn write(store: &FakeStore, keys: &[&str]) {
    for key in keys {
        store.add("carts", key.as_bytes(), "milk", "text/plain");
    }
}

/// The command for `carts`, with the store's cursor file.
fn command(store: &FakeStore, options: &[&str]) -> std::process::Command {
    let mut command =
        store.command(&["changes", "carts", "--cursor-file", argument(&store.path("cursor"))]);
    command.args(options).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn changes(store: &FakeStore, options: &[&str]) -> Output {
    command(store, options).output().unwrap()
}

#[track_caller]
fn printed(store: &FakeStore, options: &[&str]) -> String {
    let output = changes(store, options);
    assert_says(&output, 0, "");
    text(&output.stdout).to_owned()
}

fn next_line(child: &mut Child) -> String {
    let mut line = String::new();
    BufReader::with_capacity(1, child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    line
}

fn terminate(child: &Child) {
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM).unwrap();
}

#[test]
fn a_bucket_keeps_its_feed_until_it_is_turned_off() {
    let store = store_with_feed();
    let kept = store.must(&["bucket", "set", "carts", "--profile", "timestamp"]);
    assert!(text(&kept.stdout).contains("changes") && text(&kept.stdout).ends_with("1h\n"));
    assert_eq!(store.json(&["bucket", "list", "--json"])["changes_ms"], 3_600_000);
    let too_long = store.dynamo(&["bucket", "set", "carts", "--changes-seconds", "2592001"]);
    assert_says(&too_long, 2, "30 days");

    let off = store.must(&["bucket", "set", "carts", "--changes-seconds", "0"]);
    assert!(!text(&off.stdout).contains("changes"));
    assert_says(&changes(&store, &["--follow"]), 1, "bucket set carts --changes-seconds");
    assert!(!store.path("cursor").exists());
}

#[test]
fn each_run_prints_the_keys_that_changed_since_the_last_one() {
    let store = store_with_feed();
    assert_says(&store.dynamo(&["changes", "carts"]), 2, "--cursor-file");
    assert_eq!(printed(&store, &[]), "");
    write(&store, &["a", "b", "c\nd"]);
    let run = changes(&store, &["--all"]);
    assert_says(&run, 0, "1 key is escaped");
    assert_eq!(text(&run.stdout), "a\nb\nc\\nd\n");
    write(&store, &["ada", "bob"]);
    assert_eq!(printed(&store, &["--prefix", "a", "--json"]), "{\"key\":\"ada\"}\n");
    store.miss_logs(1);
    assert_says(&changes(&store, &[]), 0, "warning: 1 node's log is missing");
}

#[test]
fn lost_changes_exit_with_8_until_the_follower_begins_again() {
    let store = store_with_feed();
    assert_eq!(printed(&store, &["--all"]), "old\n");
    write(&store, &["new"]);
    store.trim_feeds();
    for options in [["--all"], ["--follow"]] {
        assert_says(&changes(&store, &options), 8, "begin again with --all");
    }
    fs::remove_file(store.path("cursor")).unwrap();
    assert_eq!(printed(&store, &["--all"]), "new\nold\n");
}

#[test]
fn a_cursor_file_survives_an_editor_and_a_damaged_one_stays_as_it_is() {
    let store = store_with_feed();
    let file = store.path("cursor");
    printed(&store, &[]);
    let cursor = fs::read_to_string(&file).unwrap();
    write(&store, &["a"]);
    fs::write(&file, format!("\u{feff}{}\r\n", cursor.trim())).unwrap();
    assert_eq!(printed(&store, &[]), "a\n");
    for (content, reason) in [("", "empty"), ("\r\n", "empty"), ("car", "damaged")] {
        fs::write(&file, content).unwrap();
        let refused = changes(&store, &["--all"]);
        assert_says(&refused, 1, reason);
        assert!(refused.stdout.is_empty());
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
    let nowhere = store.path("absent/cursor");
    let refused = store.dynamo(&["changes", "carts", "--all", "--cursor-file", argument(&nowhere)]);
    assert_says(&refused, 1, "cannot write");
    assert!(refused.stdout.is_empty());
}

#[test]
fn keys_that_cannot_be_printed_are_printed_by_the_next_run() {
    let store = store_with_feed();
    printed(&store, &[]);
    write(&store, &["a"]);
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    assert_says(&command(&store, &[]).stdout(full).output().unwrap(), 1, "cannot print the keys");
    assert_eq!(printed(&store, &[]), "a\n");
}

#[test]
fn a_follower_outlasts_failures_and_ends_at_a_signal() {
    let store = store_with_feed();
    let mut child = command(&store, &["--all", "--follow"]).spawn().unwrap();
    assert_eq!(next_line(&mut child), "old\n");
    // The client library makes four attempts.
    store.fail_feeds(4);
    write(&store, &["a"]);
    assert_eq!(next_line(&mut child), "a\n");
    terminate(&child);
    assert_says(&child.wait_with_output().unwrap(), 0, "still trying");
}

#[test]
fn an_idle_follower_ends_silently_with_its_reader() {
    let store = store_with_feed();
    let mut child = command(&store, &["--all", "--follow"]).spawn().unwrap();
    assert_eq!(next_line(&mut child), "old\n");
    drop(child.stdout.take());
    let ended = child.wait_with_output().unwrap();
    assert_eq!((ended.status.code(), text(&ended.stderr)), (Some(1), ""));
}

#[test]
fn a_listing_that_is_interrupted_at_a_full_pipe_fails_and_saves_no_cursor() {
    let store = store_with_feed();
    for number in 0..300 {
        write(&store, &[&format!("{number:01000}")]);
    }
    let mut child = command(&store, &["--all", "--follow"]).spawn().unwrap();
    let mut stdout = child.stdout.take().unwrap();
    stdout.read_exact(&mut [0]).unwrap();
    terminate(&child);
    assert_says(&child.wait_with_output().unwrap(), 1, "terminated before all keys");
    assert!(!store.path("cursor").exists());
}

#[test]
fn keys_that_a_dead_consumer_left_in_the_pipe_are_printed_again() {
    let store = store_with_feed();
    write(&store, &["new"]);
    // The first round covers the listing, and the others cover pages of the feed.
    for (option, keys) in [("--all", "new\nold\n"), ("--all", "a\nb\n"), ("--follow", "a\nb\n")] {
        let mut child = command(&store, &[option]).spawn().unwrap();
        // Like most programs, this consumer reads as much as the pipe holds. It dies at its first key.
        let read = child.stdout.take().unwrap().read(&mut [0; 8192]).unwrap();
        assert!(read < keys.len(), "the last key must wait until the others are read");
        assert_says(&child.wait_with_output().unwrap(), 1, "");
        assert_eq!(printed(&store, &["--all"]), keys);
        write(&store, &["a", "b"]);
    }
}

#[test]
fn exec_saves_the_cursor_of_each_page_whose_command_succeeds() {
    let store = store_with_feed();
    assert_says(&changes(&store, &["--all", "--exec", "exit 3"]), 1, "exit status: 3");
    assert_says(&changes(&store, &["--all", "--exec", " "]), 2, "the command is empty");
    assert_eq!(printed(&store, &["--all", "--exec", "cat"]), "old\n");
    assert_eq!(printed(&store, &["--exec", "echo called for an empty page"]), "");
    write(&store, &["a", "b", "c", "d", "e"]);
    assert_says(&changes(&store, &["--follow", "--exec", "grep a"]), 1, "exit status: 1");
    assert_eq!(printed(&store, &["-0", "--exec", "xargs -0 echo"]), "c d\ne\n");
}

#[test]
fn exec_passes_exact_keys_on_a_terminal_and_lets_the_command_ignore_them() {
    let store = store_with_feed();
    write(&store, &["a\tb"]);
    let shown = store.dynamo_on_terminal(&["changes", "carts", "--all", "--exec", r"tr '\t' -"]);
    assert_eq!(shown, (Some(0), "a-b\nold\n".to_owned()));
    (0..300).for_each(|number| write(&store, &[&format!("{number:01000}")]));
    printed(&store, &["--all", "--exec", "true"]);
    assert_eq!(printed(&store, &["--all"]), "");
}

#[test]
fn exec_waits_for_its_command_after_a_signal() {
    let store = store_with_feed();
    let gate = store.path("gate");
    let script = format!("mkfifo {0}; echo ready; cat {0}; exit 3", argument(&gate));
    let mut child = command(&store, &["--all", "--exec", &script]).spawn().unwrap();
    assert_eq!(next_line(&mut child), "ready\n");
    let gate = fs::File::options().write(true).open(gate).unwrap();
    terminate(&child);
    child.stderr.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    drop(gate);
    assert_says(&child.wait_with_output().unwrap(), 1, "exit status: 3");
    assert!(!store.path("cursor").exists());
}
