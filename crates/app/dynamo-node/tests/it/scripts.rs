//! Lua scripts and `WATCH` on real nodes. `dynamo-lua` tests the language and its limits.

use std::collections::BTreeSet;

use crate::cluster::{Cluster, token};
use crate::http_client::request;
use crate::redis::{self, Client};

/// Loses increments unless it is atomic.
const COUNT: &str =
    r#"local n = (redis.call("GET", KEYS[1]) or 0) + 1 redis.call("SET", KEYS[1], n) return n"#;

fn clients(cluster: &Cluster, database: u32) -> [Client; 3] {
    [1, 2, 3].map(|node| {
        let mut client = Client::connect(cluster, node);
        assert_eq!(client.call(&format!("SELECT {database}")), "OK");
        client
    })
}

#[track_caller]
fn check(client: &mut Client, request: &str, expected: &str) {
    let reply = client.call(request);
    assert!(reply.starts_with(expected), "{request}: {reply}");
}

#[test]
fn a_script_that_one_node_has_loaded_runs_atomically_through_all() {
    let cluster = redis::start();
    let name = Client::connect(&cluster, 1).call(&format!("SCRIPT LOAD '{COUNT}'"));
    for database in [0, 100] {
        let mut clients = clients(&cluster, database);
        clients
            .iter_mut()
            .for_each(|client| client.send(&format!("EVALSHA {name} 1 n\n").repeat(200)));
        let replies = clients.iter_mut().flat_map(|client| (0..200).map(|_| client.reply()));
        assert_eq!(replies.collect::<BTreeSet<_>>(), (1..=600).map(|n| n.to_string()).collect());

        // A transaction stays one step although its script must be fetched.
        check(&mut clients[1], "SCRIPT FLUSH", "OK");
        clients[1].send(&format!("MULTI\nSET n 5\nEVALSHA {name} 1 n\nEXEC\n"));
        assert_eq!([(); 4].map(|()| clients[1].reply()), ["OK", "QUEUED", "QUEUED", "OK 6"]);
        check(&mut clients[2], r#"EVAL_RO 'return redis.call("GET", KEYS[1])' 1 n"#, "6");
        check(
            &mut clients[2],
            &format!("EVALSHA_RO {name} 1 n"),
            "ERR Write commands are not allowed",
        );
    }

    // A text that does not have its name is not run.
    let (mut client, forged) = (Client::connect(&cluster, 3), "0".repeat(40));
    let url = format!("/v1/kv/@redis-scripts/{forged}");
    let body = br#"{"commands": [{"op": "set", "value": "return 1"}]}"#;
    assert_eq!(request(cluster.http(1), "POST", &url, &[], Some(body)).status, 200);
    check(&mut client, &format!("EVALSHA {forged} 0"), "NOSCRIPT");
    check(&mut client, &format!("SCRIPT EXISTS {name} {forged}"), "1 0");
}

#[test]
fn a_refused_script_changes_nothing_and_has_a_code_of_its_own() {
    let mut cluster = redis::start();
    for database in [0, 100] {
        let [mut client, mut other, _] = clients(&cluster, database);
        for (rest, expected) in [
            (r#"redis.pcall("GET", "other")"#, "CROSSSLOT"),
            (r#"pcall(redis.call, "LPUSH", KEYS[1], 1)"#, "UNSUPPORTED"),
            (r#"redis.pcall("KEYS", "*")"#, "UNSUPPORTED"),
            (r#"redis.pcall("SELECT", 1)"#, "UNSUPPORTED unsupported (a script cannot leave"),
            (r#"redis.pcall("MGET", "k", "k", "k", "k", "k")"#, "ABORTED"),
            ("while true do pcall(function() while true do end end) end", "ABORTED"),
            (r#"return string.rep("x", 2^30)"#, "ABORTED"),
        ] {
            check(
                &mut client,
                &format!(r#"EVAL 'redis.call("SET", KEYS[1], 1) {rest}' 1 k"#),
                expected,
            );
            check(&mut other, "EXISTS k", "0");
        }
        let select = r#"'return redis.call("SELECT", tonumber(ARGV[1]))'"#;
        for (command, keys) in [("EVAL", "1 k"), ("EVAL_RO", "1 k"), ("EVAL", "0")] {
            check(&mut client, &format!("{command} {select} {keys} {database}"), "OK");
            check(&mut client, &format!("{command} {select} {keys} {}", 100 - database), "UNSUPP");
        }
        check(&mut client, "EVAL 'return 1' 2 a b", "CROSSSLOT");
        check(&mut client, r#"EVAL 'return redis.call("GET", "k")' 0"#, "CROSSSLOT");
        check(
            &mut client,
            r#"EVAL 'redis.call("SET", KEYS[1], "kept") redis.call("SADD", KEYS[1], 1)' 1 k"#,
            "WRONGTYPE",
        );
        check(&mut other, "GET k", "kept");
    }

    let mut client = Client::connect(&cluster, 1);
    (0..100).for_each(|_| check(&mut client, "EVAL 'return 1' 2 a b", "CROSSSLOT"));
    assert!(cluster.terminate(1).success());
    let lines = cluster.log(1).matches("e0e1f9fabfc9d4800c877a703b823ac0578ff8db").count();
    assert!((1..100).contains(&lines), "{lines} lines");
}

#[test]
fn other_clients_are_served_between_the_endless_scripts_of_a_pipeline() {
    let cluster = redis::start();
    let [mut looping, mut other, _] = clients(&cluster, 0);
    looping.send(&format!("SET k 0\n{}INCR k\n", "EVAL 'while true do end' 1 k\n".repeat(100)));
    assert_eq!(looping.reply(), "OK");
    check(&mut other, "INCR another", "1");
    (0..100).for_each(|_| assert!(looping.reply().starts_with("ABORTED")));
    assert_eq!(looping.reply(), "1");
}

#[test]
fn a_script_needs_a_permission_of_its_own() {
    let principals = [
        ("writer", "permissions = ['read', 'write']"),
        ("blind", "permissions = ['write', 'script']"),
        ("reader", "permissions = ['read', 'script']"),
        ("all", "permissions = ['read', 'write', 'script']\nbuckets = ['@redis-0']"),
    ];
    let mut cluster = Cluster::create_alone("", &principals);
    redis::run(&mut cluster, 1, &[]);
    cluster.wait_ready(1);
    let mut client = Client::connect(&cluster, 1);
    for (principal, eval, eval_ro) in [
        ("writer", "NOPERM", "NOPERM"),
        ("blind", "NOPERM", "NOPERM"),
        ("reader", "NOPERM", "1"),
        ("all", "1", "1"),
    ] {
        check(&mut client, &format!("AUTH {}", token(principal)), "OK");
        check(&mut client, "EVAL 'return 1' 1 k", eval);
        check(&mut client, "EVAL_RO 'return 1' 1 k", eval_ro);
    }
}

#[test]
fn clients_that_race_with_watch_lose_no_increment() {
    let cluster = redis::start();
    for database in [0, 100] {
        std::thread::scope(|scope| {
            for mut client in clients(&cluster, database) {
                scope.spawn(move || (0..20).for_each(|_| while !tries_increment(&mut client) {}));
            }
        });
        check(&mut clients(&cluster, database)[0], "GET n", "60");
    }
}

fn tries_increment(client: &mut Client) -> bool {
    check(client, "WATCH n", "OK");
    let count: u32 = client.call("GET n").parse().unwrap_or(0);
    client.send(&format!("MULTI\nSET n {}\nEXEC\n", count + 1));
    match [(); 3].map(|()| client.reply()).each_ref().map(String::as_str) {
        ["OK", "QUEUED", "OK"] => true,
        ["OK", "QUEUED", "nil"] => false,
        replies => panic!("{replies:?}"),
    }
}

#[test]
fn a_transaction_never_runs_without_the_watch_that_its_client_asked_for() {
    let cluster = redis::start();
    let [mut client, mut other, _] = clients(&cluster, 0);
    let exec = |client: &mut Client, command: &str, expected: &str| {
        check(client, "MULTI", "OK");
        check(client, command, "QUEUED");
        check(client, "EXEC", expected);
    };
    check(&mut client, "WATCH a b", "UNSUPPORTED");
    exec(&mut client, "SET a 1", "EXECABORT");
    check(&mut client, "WATCH a", "OK");
    check(&mut client, "WATCH b", "UNSUPPORTED");
    exec(&mut client, "SET a 1", "EXECABORT");
    for command in ["SET b 1", "SELECT 1", "DBSIZE"] {
        check(&mut client, "WATCH a", "OK");
        exec(&mut client, command, "EXECABORT");
    }
    check(&mut other, "EXISTS a b", "0");

    // The client has read a value that is gone again by `EXEC`.
    check(&mut client, "WATCH a", "OK");
    check(&mut other, "SET a 1", "OK");
    check(&mut client, "GET a", "1");
    check(&mut other, "DEL a", "1");
    exec(&mut client, "SET a 2", "nil");

    check(&mut client, "WATCH a", "OK");
    check(&mut other, "SET a 1", "OK");
    check(&mut client, "UNWATCH", "OK");
    exec(&mut client, "INCR a", "2");
}
