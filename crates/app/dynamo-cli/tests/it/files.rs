//! `import`, `export` and `verify`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use dynamo_types::Format;

use crate::fake_store::{FakeStore, argument, assert_says, text};

fn records(count: u32) -> String {
    (0..count)
        .map(|n| match n % 3 {
            0 => format!("{{\"key\":\"k{n:05}\",\"value\":\"text {n}\"}}\n"),
            1 => format!("{{\"key\":\"k{n:05}\",\"value\":{{\"n\":{n}}}}}\n"),
            _ => format!(
                "{{\"key\":\"k{n:05}\",\"value_base64\":\"AAH/\",\"content_type\":\"x/y\"}}\n"
            ),
        })
        .collect()
}

#[test]
fn objects_survive_import_export_and_import_unchanged() {
    let store = FakeStore::start(2);
    let (file, out, again) = (store.path("in"), store.path("out"), store.path("again"));
    std::fs::write(&file, records(2500)).unwrap();
    let import = store.must(&["import", "b", argument(&file)]);
    assert!(text(&import.stderr).contains("2500 objects written"), "{}", text(&import.stderr));
    assert_eq!(store.puts(), 2500);

    let repeated = store.must(&["import", "b", argument(&file)]);
    assert!(text(&repeated.stderr).contains("2500 unchanged"), "{}", text(&repeated.stderr));
    assert_eq!(store.puts(), 2500, "importing twice writes nothing");

    store.must(&["export", "b", argument(&out)]);
    store.must(&["import", "copy", argument(&out)]);
    store.must(&["export", "copy", argument(&again)]);
    let exported = std::fs::read_to_string(&out).unwrap();
    assert_eq!(exported.lines().count(), 2500);
    assert_eq!(exported, std::fs::read_to_string(&again).unwrap());
}

#[test]
fn an_import_into_an_empty_bucket_reads_only_repeated_keys_where_that_is_safe() {
    let store = FakeStore::start(3);
    store.set_n(3);
    store.must(&["bucket", "set", "stamped", "--profile", "timestamp"]);
    store.must(&["bucket", "set", "expiring", "--expiry-seconds", "60"]);
    store.must(&["bucket", "set", "hasty", "-r", "1"]);
    let lines = records(3) + "{\"key\":\"k00001\",\"value\":\"again\"}\n";
    let reads = |bucket| {
        let import = store.dynamo_with_input(&["import", bucket, "-"], lines.as_bytes());
        assert_says(&import, 0, "1 object repeats");
        let reads = store.take_read_quorums().len();
        assert_eq!(text(&store.must(&["get", bucket, "k00001"]).stdout), "again");
        store.take_read_quorums();
        reads
    };
    // The first two imports also list the bucket.
    assert_eq!(["b", "b", "stamped", "expiring", "hasty"].map(reads), [2, 5, 4, 4, 4]);
    for (bucket, effect) in [("b", "all values stay"), ("stamped", "the last one counts")] {
        let words = ["import", bucket, "-", "--blind"];
        assert_says(&store.dynamo_with_input(&words, lines.as_bytes()), 0, effect);
    }
}

#[test]
fn an_import_replaces_the_existing_versions() {
    let store = FakeStore::start(1);
    store.add("b", b"k", "old", "text/plain");
    store.add("b", b"k", "older", "text/plain");
    let lines = b"{\"key\":\"k\",\"value\":\"new\"}\n";
    assert!(store.dynamo_with_input(&["import", "b", "-"], lines).status.success());
    assert_eq!(text(&store.dynamo(&["get", "b", "k"]).stdout), "new");
}

#[test]
fn the_last_line_of_a_key_wins_and_a_fatal_line_stops_the_import_after_all_earlier_ones() {
    let store = FakeStore::start(1);
    let lines = (0..900).map(|n| format!("{{\"key\":\"k{}\",\"value\":\"{n}\"}}\n", n % 300));
    // The parser holds each object until it has seen the next one, so `held` comes after the typed line.
    let end = r#"{"key":"held","value":"0"} {"key":"k","type":"string","value":"5"}"#;
    let lines = String::from_iter(lines) + end;
    let import = store.dynamo_with_input(&["import", "b", "-"], lines.as_bytes());
    assert_says(&import, 1, "stopped after writing 900 objects");
    let exported = store.must(&["export", "b"]);
    let values = text(&exported.stdout).lines().map(|line| {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        line["value"].as_str().unwrap().parse().unwrap()
    });
    let mut values: Vec<u32> = values.collect();
    values.sort_unstable();
    assert_eq!(values, Vec::from_iter(600..900));
}

#[test]
fn an_import_writes_what_a_pipe_has_delivered_without_waiting_for_more() {
    let store = FakeStore::start(1);
    store.add("b", b"k00000", "old", "text/plain");
    store.outgrow_replies("k00000");
    let mut import = store.command(&["import", "b", "-"]);
    let mut import = import.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut pipe = import.stdin.take().unwrap();
    pipe.write_all(records(10).as_bytes()).unwrap();
    // The refusal of the first key shows that its job has run while the pipe is open.
    let mut said = BufReader::new(import.stderr.take().unwrap()).lines();
    assert!(said.next().unwrap().unwrap().contains("line 1: "));
    drop(pipe);
    assert_eq!((import.wait().unwrap().code(), store.puts()), (Some(1), 9));
}

#[test]
fn siblings_are_exported_a_line_each_and_imported_side_by_side() {
    let store = FakeStore::start(1);
    store.add("b", b"k", "milk", "text/plain; charset=utf-8");
    store.add("b", b"k", "bread", "application/octet-stream");
    let exported = store.dynamo(&["export", "b"]).stdout;
    assert_eq!(text(&exported).lines().count(), 2);
    for _ in 0..2 {
        let import = store.dynamo_with_input(&["import", "copy", "-"], &exported);
        assert!(import.status.success(), "{}", text(&import.stderr));
        assert_eq!(store.dynamo(&["export", "copy"]).stdout, exported);
    }
}

#[test]
fn a_bad_line_is_named_and_the_others_are_imported() {
    let store = FakeStore::start(1);
    let lines = b"{\"key\":\"a\",\"value\":1}\n{\"key\":2}\n{\"key\":\"c\",\"value\":3}\n";
    let import = store.dynamo_with_input(&["import", "b", "-"], lines);
    assert_says(&import, 1, "line 2: ");
    assert!(text(&import.stderr).contains("2 objects written, 0 unchanged, 1 line failed"));
    assert_eq!(store.puts(), 2);
}

#[test]
fn verify_finds_the_node_that_lost_an_object() {
    let store = FakeStore::start(3);
    let file = store.path("in");
    std::fs::write(&file, records(50)).unwrap();
    store.must(&["import", "b", argument(&file)]);
    let sound = store.must(&["verify", "b", argument(&file)]);
    assert!(text(&sound.stdout).contains("50 objects compared at 3 nodes: 0 differences"));

    store.lose(2, "k00007");
    let differs = store.dynamo(&["verify", "b", argument(&file)]);
    assert_eq!(differs.status.code(), Some(1));
    assert!(text(&differs.stdout).contains("node-2: 1 difference\n"), "{}", text(&differs.stdout));
    assert!(text(&differs.stderr).contains("k00007"), "{}", text(&differs.stderr));
}

#[test]
fn verify_asks_every_node_that_holds_data() {
    let store = FakeStore::start(4);
    store.set_states(&["member", "joining", "leaving", "removed"]);
    let verify = store.dynamo(&["verify", "b", "-"]);
    assert!(text(&verify.stdout).contains("compared at 3 nodes"), "{verify:?}");
}

#[test]
fn the_sample_of_the_manual_is_imported_and_verified() {
    let store = FakeStore::start(1);
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/catalogue.ndjson");
    for command in ["import", "verify"] {
        store.must(&[command, "catalogue", sample]);
    }
    assert!(text(&store.dynamo(&["get", "catalogue", "milk"]).stdout).contains("Whole milk"));
}

#[test]
fn export_and_backup_get_only_the_values_that_the_listing_lacks() {
    let mut exports = Vec::new();
    // There are two pages, and every tenth value is left out.
    for (format, succeeds, gets) in
        [(Format::NEWEST, true, 110), (Format::NEWEST, false, 1100), (Format(6), true, 1100)]
    {
        let store = FakeStore::with_formats([format]);
        store.dynamo_with_input(&["import", "b", "-"], records(1100).as_bytes());
        store.list_values(succeeds);
        store.take_read_quorums();
        exports.push(store.must(&["export", "b"]).stdout);
        let export = store.take_read_quorums().len();
        store.must(&["backup", argument(&store.path("backup")), "--bucket", "b"]);
        for reads in [export, store.take_read_quorums().len()] {
            assert!((gets..gets + 100).contains(&reads), "{format}, {succeeds}: {reads} reads");
        }
    }
    assert_eq!(text(&exports[0]).lines().count(), 1100);
    assert!(exports.iter().all(|export| *export == exports[0]));
}

#[test]
fn an_export_reads_no_fallbacks() {
    let store = FakeStore::start(1);
    store.add("carts", b"alice", "milk", "text/plain");
    store.must(&["export", "carts"]);
    assert_eq!(store.sloppy_gets(), 0);
}

#[test]
fn verifying_an_empty_file_warns_that_nothing_was_compared() {
    let verified = FakeStore::start(1).must(&["verify", "carts", "-"]);
    assert!(text(&verified.stderr).contains("holds no objects"), "{verified:?}");
}

#[test]
fn bulk_commands_read_a_majority_even_if_the_bucket_reads_one_replica() {
    let store = FakeStore::start(3);
    store.change_n_at_next_get(3);
    store.add("b", b"k", "milk", "text/plain");
    store.must(&["get", "b", "k"]);
    store.must(&["bucket", "set", "b", "-r", "1"]);
    store.take_read_quorums();
    let file = store.path("export");
    for (command, r) in [
        (&["export", "b", argument(&file), "--settings"][..], 2),
        (&["import", "b", argument(&file)], 2),
        // Without an answer to its question, this only counts the keys.
        (&["bucket", "delete", "b"], 2),
        (&["export", "b", "-r", "1"], 1),
    ] {
        let output = store.dynamo(command);
        let mut quorums = store.take_read_quorums();
        quorums.dedup();
        assert_eq!(quorums, [Some(r)], "{command:?}: {output:?}");
    }
}

#[test]
fn export_import_and_verify_use_the_settings_of_the_majority() {
    // Every node is stale once, whichever the client would choose.
    for stale in 1..=3 {
        let store = FakeStore::start(3);
        let file = store.path("earlier");
        store.must(&["bucket", "set", "b", "--expiry-seconds", "60"]);
        store.must(&["export", "b", argument(&file), "--settings"]);
        store.freeze_settings(stale);
        store.must(&["bucket", "set", "b", "--expiry-seconds", "90"]);
        assert_eq!(store.json(&["export", "b", "--settings"])["settings"]["expiry_ms"], 90_000);
        let verified = store.dynamo(&["verify", "b", argument(&file)]);
        assert!(text(&verified.stdout).contains("settings differ"), "{verified:?}");
        let imported = store.must(&["import", "b", argument(&file)]);
        assert!(text(&imported.stderr).contains("now has the settings"), "{imported:?}");
    }
}

#[test]
fn an_import_waits_for_members_that_are_not_connected_yet() {
    let store = FakeStore::start(3);
    // The client dials these nodes only in the background, after the command has begun.
    store.see(2, false, "suspect");
    store.see(3, false, "suspect");
    let line = b"{\"key\":\"k\",\"value\":1}\n";
    for command in [&["import", "b", "-"][..], &["import", "b", "-", "--blind"]] {
        let import = store.dynamo_with_input(command, line);
        assert_says(&import, 0, "1 object written");
        assert!(!text(&import.stderr).contains("warning"), "{import:?}");
    }
}

#[test]
fn without_a_majority_only_a_blind_import_continues() {
    let store = FakeStore::start(2);
    store.fail_metadata(2);
    assert_says(&store.dynamo(&["import", "b", "-"]), 1, "no majority");
    assert_says(&store.dynamo(&["import", "b", "-", "--blind"]), 0, "may be stale");
}

#[test]
fn a_blind_import_of_typed_values_needs_only_the_r_of_the_bucket() {
    let store = FakeStore::start(3);
    store.set_n(3);
    store.must(&["bucket", "set", "@b", "-r", "1"]);
    let line = br#"{"key":"k","type":"string","value":"5"}"#;
    let import = store.dynamo_with_input(&["import", "@b", "-", "--blind"], line);
    assert_says(&import, 0, "1 object written");
    assert_eq!(store.take_read_quorums(), [Some(1)]);
}

#[test]
fn an_import_compares_with_replicas_and_not_with_fallbacks() {
    let store = FakeStore::start(1);
    for (bucket, line) in
        [("b", r#"{"key":"k","value":1}"#), ("@b", r#"{"key":"k","type":"string","value":"5"}"#)]
    {
        for said in ["1 object written", "1 unchanged"] {
            assert_says(
                &store.dynamo_with_input(&["import", bucket, "-"], line.as_bytes()),
                0,
                said,
            );
        }
        assert_eq!(store.sloppy_gets(), 0, "{bucket}");
    }
}

#[test]
fn bulk_commands_use_the_n_of_the_majority() {
    // Every node is stale once, whichever the client would choose.
    for stale in 1..=3 {
        let store = FakeStore::start(3);
        store.set_n(3);
        store.must(&["bucket", "set", "b", "-r", "1", "--changes-seconds", "60"]);
        store.add("b", b"k", "milk", "text/plain");
        store.freeze_n(stale, 1);
        for (command, code) in [
            (&["changes", "b", "--all"][..], 0),
            (&["bucket", "delete", "b"], 1),
            (&["export", "b"], 0),
        ] {
            assert_says(&store.dynamo(command), code, "");
            let mut quorums = store.take_read_quorums();
            quorums.dedup();
            assert_eq!(quorums, [Some(2)], "{command:?}");
        }
    }
}

#[test]
fn changing_one_setting_does_not_bring_back_the_others_from_a_stale_node() {
    for stale in 1..=3 {
        let store = FakeStore::start(3);
        store.must(&["bucket", "set", "b", "--expiry-seconds", "60"]);
        store.freeze_settings(stale);
        store.must(&["bucket", "set", "b", "--expiry-seconds", "90"]);
        store.must(&["bucket", "set", "b", "--durability", "buffered"]);
        assert_eq!(store.json(&["export", "b", "--settings"])["settings"]["expiry_ms"], 90_000);
    }
}

#[test]
fn verify_fails_if_it_reaches_only_nodes_without_data() {
    let store = FakeStore::start(2);
    store.set_joining(&[1]);
    let _silent = store.make_unreachable(2);
    let verify = ["verify", "b", "-", "--reachable"];
    assert_says(&store.dynamo_with_input(&verify, records(1).as_bytes()), 1, "no node with data");
}
