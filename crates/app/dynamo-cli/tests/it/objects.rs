//! `put`, `get`, `delete`, `list`, `bucket`, `cluster`, `ring`, `explain`.

use crate::fake_store::{FakeStore, argument, assert_says, text};

#[test]
fn a_get_returns_exactly_the_bytes_of_the_put() {
    let store = FakeStore::start(2);
    let value: Vec<u8> = (0..=255).collect();
    let put = store.dynamo_with_input(&["put", "carts", "a/b c"], &value);
    assert!(put.status.success(), "{}", text(&put.stderr));
    assert!(text(&put.stdout).contains("context: "), "{}", text(&put.stdout));
    let get = store.must(&["get", "carts", "a/b c"]);
    assert_eq!(get.stdout, value);

    let file = store.path("value");
    std::fs::write(&file, "from a file").unwrap();
    store.must(&["put", "carts", "f", &format!("@{}", argument(&file))]);
    assert_eq!(text(&store.dynamo(&["get", "carts", "f"]).stdout), "from a file");
}

#[test]
fn a_get_exits_with_4_for_an_absent_key_and_with_3_for_siblings() {
    let store = FakeStore::start(1);
    let absent = store.dynamo(&["get", "carts", "k"]);
    assert_eq!(absent.status.code(), Some(4));
    assert!(absent.stdout.is_empty());
    assert!(text(&absent.stderr).contains("carts/k"));

    store.add("carts", b"k", "milk", "text/plain");
    store.add("carts", b"k", "bread", "text/plain");
    let several = store.dynamo(&["get", "carts", "k"]);
    assert_eq!(several.status.code(), Some(3));
    let json: serde_json::Value = serde_json::from_slice(&several.stdout).unwrap();
    assert_eq!(json["siblings"][0]["value"], "bWlsaw==");
    assert_eq!(json["siblings"][1]["content_type"], "text/plain");
    assert_eq!(json["siblings"][0]["written_at"], "2007-11-28T00:00:00.000000Z");

    let context = json["context"].as_str().unwrap();
    store.must(&["put", "carts", "k", "both", "--context", context]);
    assert_eq!(text(&store.dynamo(&["get", "carts", "k"]).stdout), "both");
}

#[test]
fn scripts_can_rely_on_every_byte_of_a_get_and_a_put() {
    let store = FakeStore::start(1);
    let put = store.dynamo(&["put", "carts", "k", "milk"]);
    let receipt = "stored: 1 copy, 1 synced, on 1 node in 1 zone, 0 as hints\ncontext: 1\n";
    assert_eq!(text(&put.stdout), receipt);
    assert_eq!(text(&store.dynamo(&["get", "carts", "k"]).stdout), "milk");

    store.add("carts", b"k", "\u{7}", "audio/bell");
    let versions = concat!(
        r#"{"context":"2,3","siblings":["#,
        r#"{"content_type":"application/octet-stream","dot":"0000000000000001:2","expires_at":null,"#,
        r#""value":"bWlsaw==","written_at":"2007-11-28T00:00:00.000000Z"},"#,
        r#"{"content_type":"audio/bell","dot":"0000000000000001:3","expires_at":null,"#,
        r#""value":"Bw==","written_at":"2007-11-28T00:00:00.000000Z"}]}"#,
        "\n"
    );
    for get in [&["get", "carts", "k"][..], &["get", "carts", "k", "--json"]] {
        let get = store.dynamo(get);
        assert_eq!((get.status.code(), text(&get.stderr)), (Some(3), ""));
        assert_eq!(text(&get.stdout), versions);
    }
}

#[test]
fn a_terminal_shows_all_versions_as_text_and_how_to_replace_them() {
    let store = FakeStore::start(1);
    store.add("carts", b"it's", "milk", "text/plain");
    store.add("carts", b"it's", "\u{1b}[2Jtrick", "image/\u{1b}[2J");
    let (code, shown) = store.dynamo_on_terminal(&["get", "carts", "it's"]);
    assert_eq!(code, Some(3));
    let config = store.path("client.toml");
    let expected = format!(
        "2 concurrent versions:\n\
         \n--- 1, written 2007-11-28T00:00:00.000000Z\nmilk\n\
         \n--- 2, written 2007-11-28T00:00:00.000000Z\n(binary: 9 B of image/\\u{{1b}}[2J)\n\
         \nReplace them all with: dynamo --config {} put --replace carts 'it'\\''s' VALUE\n",
        config.display()
    );
    assert_eq!(shown, expected);
    let (code, json) = store.dynamo_on_terminal(&["get", "carts", "it's", "--json"]);
    let piped = store.dynamo(&["get", "carts", "it's"]);
    assert_eq!((code, json.as_str()), (Some(3), text(&piped.stdout)));
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["siblings"][0]["value"], "bWlsaw==");
}

#[test]
fn a_terminal_shows_a_value_as_text_and_describes_a_binary_one() {
    let store = FakeStore::start(1);
    store.add("carts", b"k", "milk", "text/plain");
    store.add("carts", b"bell", "\u{7}", "audio/bell");
    let get = |arguments: &[&str]| {
        let (code, shown) = store.dynamo_on_terminal(&[&["get", "carts"], arguments].concat());
        assert_eq!(code, Some(0), "{shown}");
        shown
    };
    assert_eq!(get(&["k"]), "milk\n");
    assert_eq!(get(&["k", "--raw"]), "milk");
    let config = store.path("client.toml");
    let described = format!(
        "(binary: 1 B of audio/bell)\nSave it with: dynamo --config {} get carts bell > FILE\n",
        config.display()
    );
    assert_eq!(get(&["bell"]), described);
    assert_eq!(get(&["bell", "--raw"]), "\u{7}");
    assert_eq!(text(&store.dynamo(&["get", "carts", "bell"]).stdout), "\u{7}");
}

#[test]
fn a_put_replaces_the_versions_that_it_reads_and_no_others() {
    let store = FakeStore::start(1);
    for put in [&["carts", "k", "x"][..], &["carts", "k", "y"], &["--replace", "carts", "k", "z"]] {
        store.must(&[&["put"], put].concat());
    }
    assert_eq!(text(&store.dynamo(&["get", "carts", "k"]).stdout), "z");

    store.add_after_next_read("carts", "k", "rival");
    store.must(&["put", "--replace", "carts", "k", "last"]);
    let json = store.json(&["get", "carts", "k"]);
    assert_eq!(json["siblings"].as_array().unwrap().len(), 2);

    let unclear = store.dynamo(&["put", "--replace", "--context", "1", "carts", "k", "v"]);
    assert_eq!(unclear.status.code(), Some(2));
}

#[test]
fn a_delete_leaves_nothing() {
    let store = FakeStore::start(1);
    store.add("carts", b"k", "milk", "text/plain");
    store.must(&["delete", "carts", "k"]);
    assert_eq!(store.dynamo(&["get", "carts", "k"]).status.code(), Some(4));
}

#[test]
fn a_key_that_is_no_text_is_written_in_base64() {
    let store = FakeStore::start(1);
    store.add("carts", &[0xff, 0], "v", "text/plain");
    let get = store.dynamo(&["get", "carts", "/wA=", "--key-base64"]);
    assert_eq!(text(&get.stdout), "v");
    assert_eq!(text(&store.dynamo(&["list", "carts", "--key-base64"]).stdout), "/wA=\n");
}

#[test]
fn keys_are_listed_up_to_the_limit() {
    let store = FakeStore::start(1);
    for key in ["a", "b", "c"] {
        store.add("carts", key.as_bytes(), "v", "text/plain");
    }
    assert_eq!(text(&store.dynamo(&["list", "carts"]).stdout), "a\nb\nc\n");
    assert_eq!(text(&store.dynamo(&["list", "carts", "--limit", "2"]).stdout), "a\nb\n");
}

#[test]
fn a_range_has_the_same_bounds_in_both_orders() {
    let store = FakeStore::start(1);
    for key in [b"a", b"b", b"c", b"d"] {
        store.add("carts", key, "v", "text/plain");
    }
    for (order, keys) in [("asc", "b\nc\n"), ("desc", "c\nb\n")] {
        let list = ["list", "carts", "--from=b", "--below=d", "--order", order];
        assert_eq!(text(&store.dynamo(&list).stdout), keys);
    }
    assert_says(&store.dynamo(&["list", "carts", "--from=b"]), 2, "--order");
    assert_says(&store.dynamo(&["list", "carts", "--order=asc", "--below="]), 2, "--below");
}

#[test]
fn bucket_settings_without_an_option_stay_unchanged() {
    let store = FakeStore::start(1);
    store.must(&["bucket", "set", "s", "--profile", "timestamp"]);
    store.must(&["bucket", "set", "s", "--expiry-seconds", "60"]);
    let json = store.json(&["bucket", "show", "s", "--json"]);
    assert_eq!(json["profile"], "timestamp");
    assert_eq!(json["expiry_ms"], 60_000);
    assert_eq!(json["version"], 2);
    assert!(text(&store.dynamo(&["bucket", "list"]).stdout).contains("timestamp"));
}

#[test]
fn members_and_table_are_shown() {
    let store = FakeStore::start(2);
    let cluster = store.dynamo(&["cluster"]);
    let shown = text(&cluster.stdout);
    assert!(shown.contains("node-2") && shown.contains("liveness"), "{shown}");
    let json = store.json(&["ring", "--json"]);
    assert_eq!(json["partitions"].as_array().unwrap().len(), 8);
    let members = store.json(&["cluster", "--json"]);
    for document in [json, members] {
        assert!(document["n"].is_u64() && document["n"] == document["replication"], "{document}");
    }
}

#[test]
fn a_refused_put_prints_the_reason_and_exits_with_1() {
    let store = FakeStore::start(1);
    let put = store.dynamo(&["put", "carts", "k", "v", "--context", "garbled"]);
    assert_says(&put, 1, "not a context of this store");
}

#[test]
fn an_explanation_shows_the_stale_replicas() {
    let store = FakeStore::start(3);
    store.add("carts", b"k", "milk", "text/plain");
    let all = store.must(&["explain", "carts", "k"]);
    assert!(text(&all.stdout).ends_with("all replicas agree\n"), "{}", text(&all.stdout));

    store.lose(2, "k");
    let table = store.dynamo(&["explain", "carts", "k"]);
    let lines: Vec<Vec<&str>> =
        text(&table.stdout).lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0].join(" "), "carts/k lies in partition 3");
    assert_eq!(lines[2][..3], ["node-1", "present", "feedbeef"]);
    assert_eq!(lines[2][4..6], ["value", "4"]);
    assert_eq!(lines[3][..3], ["node-2", "missing", "-"]);
    assert_eq!(lines[5].join(" "), "behind: node-2");

    let json = store.json(&["explain", "carts", "k", "--json"]);
    assert_eq!((&json["key"], &json["agree"]), (&"k".into(), &false.into()));
    assert_eq!(json["behind"], serde_json::json!(["node-2"]));
    assert_eq!(json["replicas"][1]["digest"], serde_json::Value::Null);
    assert_eq!(json["replicas"][0]["siblings"][0]["bytes"], 4);
}

#[test]
fn an_explanation_has_a_line_for_each_hint() {
    let store = FakeStore::start(3);
    store.add("carts", b"k", "milk", "text/plain");
    let without = store.json(&["explain", "carts", "k", "--json"]);
    assert_eq!(without["hints"], serde_json::json!([]));
    assert_eq!(without["verified_until"], serde_json::Value::Null);

    store.keep_hint(2, "k");
    let table = store.dynamo(&["explain", "carts", "k"]);
    let lines: Vec<Vec<&str>> =
        text(&table.stdout).lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[5][..3], ["node-2", "hint", "cafe0000"]);
    assert_eq!(lines[5][4..6], ["value", "4"]);
    assert_eq!(lines[6].join(" "), "all replicas agree");
    assert!(lines[7].join(" ").starts_with("the partition's replicas were last found equal at 20"));

    let with = store.json(&["explain", "carts", "k", "--json"]);
    assert_eq!(with["hints"][0]["name"], "node-2");
    assert_eq!(with["hints"][0]["digest"], format!("cafe{}", "0".repeat(28)));
    assert_eq!(with["hints"][0]["siblings"], with["replicas"][1]["siblings"]);
    assert!(with["verified_until"].as_str().unwrap().ends_with('Z'));
}

#[test]
fn a_put_warns_if_other_versions_stay_beside_it() {
    let store = FakeStore::start(1);
    assert_eq!(text(&store.dynamo(&["put", "b", "k", "x"]).stderr), "");
    assert_says(&store.dynamo(&["put", "b", "k", "y"]), 0, "the key now has 2 versions");
    assert_eq!(text(&store.dynamo(&["put", "--replace", "b", "k", "z"]).stderr), "");
}

#[test]
fn an_endless_value_is_refused() {
    let store = FakeStore::start(1);
    assert_says(&store.dynamo(&["put", "b", "k", "@/dev/zero"]), 1, "more than 16 MiB");
}

#[test]
fn keys_are_listed_exactly_in_a_pipe_and_harmlessly_on_a_terminal() {
    let store = FakeStore::start(1);
    for key in [&b"a'\\"[..], b"b\nc", b"\xff\x07"] {
        store.add("b", key, "v", "text/plain");
    }
    let lines = store.dynamo(&["list", "b"]);
    assert_eq!(lines.stdout, b"a'\\\nb\\nc\n\xff\x07\n");
    assert_says(&lines, 0, "1 key is escaped");
    assert_eq!(store.dynamo(&["list", "b", "-0"]).stdout, b"a'\\\0b\nc\0\xff\x07\0");
    let json = [r#"{"key":"a'\\"}"#, r#"{"key":"b\nc"}"#, r#"{"key_base64":"/wc="}"#, ""];
    assert_eq!(text(&store.dynamo(&["list", "b", "--json"]).stdout), json.join("\n"));
    assert_eq!(store.dynamo_on_terminal(&["list", "b"]).1, "a'\\\nb\\nc\n\\xff\\u{7}\n");
}

#[test]
fn the_timeout_covers_connecting() {
    let store = FakeStore::start(1);
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let file = std::fs::read_to_string(store.path("client.toml")).unwrap();
    let file = format!("seeds = [\"{}\"]\n#{file}", silent.local_addr().unwrap());
    std::fs::write(store.path("client.toml"), file).unwrap();
    let get = store.dynamo(&["get", "b", "k", "--timeout", "50ms"]);
    assert_says(&get, 1, "cannot connect within 50ms");
}

#[test]
fn bucket_set_reports_a_missing_majority() {
    let store = FakeStore::start(1);
    store.forget_outcomes();
    let set = store.dynamo(&["bucket", "set", "b", "-r", "1"]);
    assert_says(&set, 1, "no majority of the members confirmed the settings (only 1 of the 2");
}

#[test]
fn a_percentile_that_looks_like_a_fraction_causes_a_warning() {
    let store = FakeStore::start(1);
    let set = |percentile| {
        store.must(&["bucket", "set", "b", "--sla-percentile", percentile, "--sla-within-ms", "5"])
    };
    assert_says(&set("0.999"), 0, "0.999 means 0.999 %");
    assert!(!text(&set("99.9").stderr).contains("warning"));
}

#[test]
fn a_put_warns_if_it_falls_back_to_an_empty_stdin() {
    let store = FakeStore::start(1);
    assert_says(&store.dynamo_with_input(&["put", "b", "k"], b""), 0, "stdin is empty");
    assert_eq!(text(&store.must(&["put", "b", "other", ""]).stderr), "");
}
