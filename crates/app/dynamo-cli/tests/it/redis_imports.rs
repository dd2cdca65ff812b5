//! `import` and `verify` with a Redis server as their source.

use std::process::Output;

use serde_json::json;

use crate::fake_redis::{DATABASE, Keys, Manner, PASSWORD, Stored, serve_each};
use crate::fake_store::{FakeStore, assert_says, text};

fn keys() -> Keys {
    let members = (0..2500).map(|number| format!("{number:04}"));
    [
        ("session", Stored { time_to_live: 3_600_000, ..Stored::new("string", [b"\xff"]) }),
        ("empty", Stored::new("string", [""])),
        ("vanishing", Stored { time_to_live: -2, ..Stored::new("string", ["v"]) }),
        ("many", Stored::new("set", members.chain(["0007".to_owned()]))),
        ("user", Stored::new("hash", ["name", "Ada", "visits", "3"])),
        ("ranking", Stored::new("zset", ["b", "0.10000000000000001", "a", "inf"])),
        ("queue", Stored::new("list", ["job"])),
        ("events", Stored::new("stream", ["event"])),
    ]
    .map(|(key, stored)| (key.into(), stored))
    .into()
}

/// Runs a command against a new server. Also returns the commands that the server got.
fn run(store: &FakeStore, command: &str, password: &str, keys: Keys) -> (Output, Vec<String>) {
    run_in(vec![Manner::default()], store, command, password, keys)
}

fn run_in(
    manners: Vec<Manner>,
    store: &FakeStore,
    command: &str,
    password: &str,
    keys: Keys,
) -> (Output, Vec<String>) {
    let (address, server) = serve_each(keys, manners);
    let url = format!("redis://ada:{password}@{address}/{DATABASE}");
    let output = store.dynamo(&[command, "--from", &url]);
    let printed = [text(&output.stdout), text(&output.stderr)].concat();
    assert!(!printed.contains(password), "{printed}");
    assert!(output.status.code().is_some_and(|code| code < 2), "{printed}");
    (output, server.join().unwrap())
}

#[test]
fn an_import_copies_the_four_types_with_their_expiry_and_names_the_others() {
    let store = FakeStore::start(1);
    let (import, commands) = run(&store, "import", PASSWORD, keys());
    assert_says(&import, 0, "5 objects written, 0 unchanged, 2 skipped, 0 keys failed");
    assert_says(&import, 0, "skipped 1 key of the unsupported type list: `queue`");
    assert_says(&import, 0, "database 5 has keys too");
    assert_eq!(commands.iter().filter(|command| command.starts_with("SSCAN many")).count(), 3);

    let get = |key| store.json(&["get", "@redis-3", key, "--json"]);
    assert_eq!(get("session")["value"], json!({"base64": "/w=="}));
    assert!(get("session")["expires_at"].is_string());
    assert_eq!(get("empty"), json!({"type": "string", "value": "", "expires_at": null}));
    assert_eq!(get("many")["value"].as_array().unwrap().len(), 2500);
    assert_eq!(get("user")["value"], json!({"name": "Ada", "visits": "3"}));
    assert_eq!(get("ranking")["value"], json!([["b", 0.1], ["a", "inf"]]));
    assert!(get("vanishing").is_null());

    // The fake server's time to live does not run down.
    let mut lasting = keys();
    lasting.retain(|_, stored| stored.time_to_live < 0);
    assert_says(
        &run(&store, "import", PASSWORD, lasting.clone()).0,
        0,
        "0 objects written, 4 unchanged",
    );
    store.must(&["set", "remove", "@redis-3", "many", "0007"]);
    assert_says(&run(&store, "verify", PASSWORD, lasting).0, 1, "many has another value");
}

#[test]
fn oversized_keys_and_values_fail_alone_and_are_not_read() {
    let store = FakeStore::start(1);
    let huge = |kind| Stored { length: Some(100_000_000), ..Stored::new(kind, ["x"]) };
    let small = Stored::new("string", ["x"]);
    let keys = [
        (vec![b'k'; 2000], small.clone()),
        (Vec::new(), small.clone()),
        (b"film".into(), huge("string")),
        (b"crowd".into(), huge("set")),
        (b"small".into(), small),
    ];
    let (import, commands) = run(&store, "import", PASSWORD, keys.into());
    assert_says(&import, 1, "1 object written, 0 unchanged, 4 keys failed");
    assert_says(&import, 1, "`film`: no node accepts a value of more than 16 MiB");
    assert_says(&import, 1, "k…`: a key has at most 1024 bytes");
    assert!(!commands.iter().any(|command| command == "GET film" || command.starts_with("SSCAN")));
}

#[test]
fn no_message_shows_the_password() {
    let store = FakeStore::start(1);
    // The server quotes the command that it refuses.
    assert_says(&run(&store, "import", "wr0ng", keys()).0, 1, "refuses to sign in");
    // Each of these is refused before the command connects to the server.
    let url = format!("redis://:{PASSWORD}@127.0.0.1:0");
    for words in [
        &["import", &url][..],
        &["import", "@b", &url],
        &["import", "plain", "--from", &url],
        &["import", "@b", "file", "--from", &url],
        &["import", "@b", "file", &url],
    ] {
        let output = store.dynamo(words);
        assert!(!output.status.success() && !text(&output.stderr).contains(PASSWORD), "{output:?}");
    }
}

#[test]
fn what_a_server_holds_beyond_the_import_is_said_also_without_the_right_to_info() {
    let store = FakeStore::start(1);
    for (replies, words) in [
        (vec![("HELLO", "*2 $4 mode $7 cluster ")], "one shard of a cluster; repeat this"),
        (vec![("HELLO", "*2 $4 role $7 replica ")], "a replica, and does not say whether"),
        (vec![("INFO replication", "$10 role:slave ")], "a replica that has lost its primary"),
        (vec![], "does not say whether it is one shard"),
        (vec![("INFO", "-NOPERM "), ("SELECT", "+OK ")], "database 20 has keys too"),
        (vec![("INFO", "-NOPERM ")], "does not say whether other databases have keys"),
        (vec![("HPTTL user", "*2 :-1 :5000 ")], "fields of 1 hashes lose their own expiry: `user`"),
    ] {
        let manner = Manner { replies, closes_at: None };
        assert_says(&run_in(vec![manner], &store, "import", PASSWORD, keys()).0, 0, words);
    }
    let beyond = store.dynamo(&["import", "--from", "redis://127.0.0.1:0/16"]);
    assert_says(&beyond, 1, "Redis clients cannot select @redis-16");
}

#[test]
fn an_import_goes_on_at_its_cursor_unless_another_process_answers() {
    let process = |id, closes_at| Manner { replies: vec![("INFO server", id)], closes_at };
    for (next, first_pages) in [("$8 run_id:1 ", 1), ("$8 run_id:2 ", 2)] {
        let store = FakeStore::start(1);
        let manners = vec![process("$8 run_id:1 ", Some("SCAN 4")), process(next, None)];
        let (import, commands) = run_in(manners, &store, "import", PASSWORD, keys());
        assert_says(&import, 0, "2 skipped, 0 keys failed");
        assert_eq!(commands.iter().filter(|it| *it == "SCAN 0 COUNT 1000").count(), first_pages);
        assert_eq!(text(&store.must(&["list", "@redis-3"]).stdout).lines().count(), 5);
    }
}

#[test]
fn an_import_fails_if_the_server_restarts_without_its_keys() {
    let manners = vec![
        Manner { replies: vec![("INFO server", "$8 run_id:1 ")], closes_at: Some("SCAN 4") },
        Manner {
            replies: vec![("INFO server", "$8 run_id:2 "), ("DBSIZE", ":0 ")],
            closes_at: None,
        },
    ];
    let (import, _) = run_in(manners, &FakeStore::start(1), "import", PASSWORD, keys());
    assert_says(&import, 1, "has only 0 of its");
}

#[test]
fn verify_names_the_keys_that_the_server_has_lost_since_the_import() {
    let store = FakeStore::start(1);
    let mut keys = keys();
    keys.remove(&b"session"[..]);
    assert_says(&run(&store, "import", PASSWORD, keys.clone()).0, 0, "4 objects written");
    assert_says(&run(&store, "verify", PASSWORD, keys.clone()).0, 0, "");
    keys.remove(&b"user"[..]);
    assert_says(&run(&store, "verify", PASSWORD, keys).0, 1, "user is only in @redis-3");
}

#[test]
fn verify_asks_a_majority_for_the_keys_that_only_the_bucket_has() {
    let store = FakeStore::start(3);
    store.set_n(3);
    store.must(&["bucket", "set", "@redis-3", "-r", "1"]);
    store.must(&["put", "@redis-3", "extra", "value"]);
    store.take_read_quorums();
    assert_says(&run(&store, "verify", PASSWORD, keys()).0, 1, "extra is only in @redis-3");
    assert!(store.take_read_quorums().ends_with(&[Some(2), Some(2)]));
}

#[test]
fn a_port_that_is_silent_after_the_start_of_tls_is_named() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("rediss://{}", silent.local_addr().unwrap());
    let output = FakeStore::start(1).dynamo(&["import", "--from", &url]);
    assert_says(&output, 1, "if the port has none, write redis://");
}
