//! Bad input, bounds, slow clients and the stop.

use std::time::Duration;

use dynamo_config::access::Permission::{Read, Write};
use dynamo_datatypes::Outcome;
use tokio::io::AsyncWriteExt as _;

use crate::access::token;
use crate::stage::{soon, start, start_serving, with_large_word};

#[tokio::test]
async fn a_handshake_switches_the_protocol_between_pipelined_commands() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.check("GET k|HELLO 3|GET k|", "$-1|%7|$6|server|$5|redis|$7|version|").await;
    assert!(client.lines(20).await.ends_with("$7|modules|*0|_|"));
    client.check("HELLO 4|", "-NOPROTO unsupported protocol version|").await;
    client.check("CLIENT SETINFO LIB-NAME x|CONFIG GET nosuch|", "+OK|%0|").await;
    let unknown = "-ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP.|";
    client.check("CLIENT MAINT_NOTIFICATIONS ON|", unknown).await;
    client.check("INFO persistence|", "=30|txt:# Persistence|loading:0||").await;
    client.check("LPUSH k a|", "-ERR unsupported ('lpush' is refused: Dynamo has no lists").await;
    client.check("RESET|GET k|QUIT|PING|", "+RESET|$-1|+OK|").await;
    assert_eq!(client.drain().await, 0);
}

#[tokio::test]
async fn malformed_input_ends_the_connection_after_the_earlier_replies() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.check("GET k|*1|$x|PING|", "$-1|-ERR Protocol error: invalid bulk length|").await;
    assert_eq!(client.drain().await, 0);
}

#[tokio::test]
async fn a_browser_cannot_send_commands() {
    let (stage, mut node) = start(|_| {});
    for head in ["POST / HTTP/1.1|", "PUT / HTTP/1.1|Host: localhost|"] {
        let mut client = stage.connect().await;
        client.send(&format!("{head}|SET k 1|")).await;
        assert_eq!(client.drain().await, 0);
    }
    assert!(node.arrived().await.is_empty());
}

#[tokio::test]
async fn an_oversized_request_is_refused_and_the_connection_goes_on() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.check(&with_large_word(&["SET", "k"], 18 << 20), "-ERR value-too-large").await;
    client.check(&with_large_word(&["GET"], 1025), "-ERR invalid-key").await;
    client.check("GET k|", "$-1|").await;
}

#[tokio::test]
async fn a_large_request_is_refused_while_another_holds_the_memory_but_a_small_one_is_not() {
    let (stage, mut node) = start(|settings| settings.bytes_in_flight_max = 1 << 20);
    let (mut first, mut second) = (stage.connect().await, stage.connect().await);
    first.send(&with_large_word(&["SET", "k"], 900_000)).await;
    let held = node.next().await;
    second.check(&with_large_word(&["ECHO"], 200_000), "-TRYAGAIN overloaded").await;
    second.check("PING|", "+PONG|").await;
    node.serve(held);
    first.expect("+OK|").await;
    second.check(&with_large_word(&["ECHO"], 200_000), "$200000|").await;
}

#[tokio::test]
async fn the_keys_of_a_request_count_at_the_size_of_their_steps() {
    let (stage, mut node) = start(|settings| settings.bytes_in_flight_max = 4 << 20);
    let (mut first, mut second) = (stage.connect().await, stage.connect().await);
    // The words of each request take 0.7 MB, and its steps 2 MB.
    let keys: String = (0..5000).map(|number| format!("$4|{number:04}|")).collect();
    first.send(&format!("*5001|$6|EXISTS|{keys}")).await;
    let _held = node.next().await;
    second.check(&format!("*5001|$3|DEL|{keys}"), "-TRYAGAIN overloaded").await;
    second.send(&format!("MULTI|*5001|$3|DEL|{keys}EXEC|")).await;
    for expected in ["+OK|", "+QUEUED|", "-EXECABORT"] {
        second.expect(expected).await;
    }
    second.check("PING|", "+PONG|").await;
}

#[tokio::test]
async fn a_listing_that_is_late_behind_another_clients_is_refused_but_not_behind_its_own() {
    let (stage, mut node) = start(|settings| settings.timing.request_timeout = Duration::ZERO);
    let (mut first, mut second) = (stage.connect().await, stage.connect().await);
    let long = || vec![Outcome::Members(vec![vec![b'm'; 600_000].into()])];
    first.send("SMEMBERS k|SMEMBERS k|").await;
    let asked = node.next().await;
    second.send("SMEMBERS k|GET other|").await;
    let other = node.next().await;
    node.serve(other);
    asked.answer(long());
    node.next().await.answer(long());
    second.expect("-ERR overloaded").await;
    assert!(node.arrived().await.is_empty());
}

#[tokio::test]
async fn a_client_may_send_more_than_the_sockets_hold_before_it_reads() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.send(&with_large_word(&["ECHO"], 1 << 20).repeat(48)).await;
    client.0.shutdown().await.unwrap();
    assert_eq!(client.drain().await, 48 * "$1048576\r\n\r\n".len() + (48 << 20));
}

#[tokio::test]
async fn a_client_that_does_not_read_is_disconnected() {
    let stage = start_serving(|settings| {
        settings.bytes_in_flight_max = 1 << 20;
        settings.http.body_timeout = Duration::from_millis(50);
        settings.http.body_rate_min = 16 << 20;
    });
    let mut client = stage.connect().await;
    client.send(&with_large_word(&["SET", "k"], 50_000)).await;
    let gets = "GET k\r\n".repeat(1000);
    soon(async { while client.0.write_all(gets.as_bytes()).await.is_ok() {} }).await;
}

#[tokio::test]
async fn a_reader_above_the_minimum_rate_gets_its_whole_reply_although_writes_stall() {
    let stage = start_serving(|settings| settings.http.body_timeout = Duration::from_millis(200));
    let (mut slow, size) = (stage.connect().await, 12 << 20);
    slow.send(&with_large_word(&["ECHO"], size)).await;
    slow.expect(&format!("${size}|")).await;
    // Each of these clients is disconnected after the timeout, and the reader pauses meanwhile.
    for _ in 0..2 {
        let mut silent = stage.connect().await;
        silent.send("*2|").await;
        assert_eq!(silent.drain().await, 0);
    }
    slow.0.shutdown().await.unwrap();
    assert_eq!(slow.drain().await, size + 2);
}

#[tokio::test]
async fn a_stalled_reader_is_disconnected_once_another_request_needs_its_memory() {
    let (stage, mut node) = start(|settings| {
        settings.bytes_in_flight_max = 1 << 20;
        settings.http.body_timeout = Duration::from_millis(200);
        settings.http.body_rate_min = 1;
    });
    let value = |bytes: usize| vec![Outcome::Value(Some(vec![b'x'; bytes].into()))];
    let (mut stalled, size) = (stage.connect().await, 12 << 20);
    stalled.send("GET k|").await;
    node.next().await.answer(value(size));
    stalled.expect(&format!("${size}|")).await;
    let mut other = stage.connect().await;
    soon(async {
        loop {
            other.send("GET k|").await;
            node.next().await.answer(value(100_000));
            if other.lines(1).await == "$100000|" {
                break;
            }
        }
    })
    .await;
    assert!(stalled.drain().await < size);
}

#[tokio::test]
async fn a_silent_client_is_disconnected_inside_a_request_or_after_the_idle_timeout() {
    let short = Duration::from_millis(20);
    let stage = start_serving(|s| s.http.body_timeout = short);
    let mut client = stage.connect().await;
    client.send("*2|$3|GET|").await;
    assert_eq!(client.drain().await, 0);
    let stage = start_serving(|s| s.redis.idle_timeout = short);
    let mut client = stage.connect().await;
    assert_eq!(client.drain().await, 0);
}

#[tokio::test]
async fn a_connection_beyond_the_bound_is_told_why() {
    let stage = start_serving(|settings| settings.redis.connections_max = 1);
    let mut first = stage.connect().await;
    first.check("PING|", "+PONG|").await;
    stage.connect().await.expect("-ERR max number of clients reached|").await;
}

#[tokio::test]
async fn at_the_bound_an_idle_connection_of_the_largest_client_makes_room_for_another_client() {
    const TOO_MANY: &str = "-ERR max number of clients reached|";
    let stage = start_serving(|settings| settings.redis.connections_max = 3);
    stage.tokens.replace(vec![token("noisy", &[Read, Write]), token("quiet", &[Read])]).unwrap();
    let mut noisy = Vec::new();
    for commands in ["MULTI|", "SELECT 1|", "SELECT 2|"] {
        let mut client = stage.connect().await;
        client.check(&format!("AUTH noisy-secret|{commands}"), "+OK|+OK|").await;
        noisy.push(client);
    }
    let mut extra = stage.connect().await;
    extra.check("AUTH noisy-secret|SET k 1|", TOO_MANY).await;
    assert_eq!(extra.drain().await, 0);
    stage
        .connect()
        .await
        .check("PING|", &format!("-NOAUTH Authentication required.|{TOO_MANY}"))
        .await;

    let mut quiet = stage.connect().await;
    quiet.check("AUTH quiet-secret|GET k|", "+OK|$-1|").await;
    assert_eq!(noisy[1].drain().await, 0);
    noisy[0].check("EXEC|", "*0|").await;
    noisy[2].check("PING|", "+PONG|").await;
    stage.connect().await.check("AUTH quiet-secret|", TOO_MANY).await;
    quiet.check("PING|", "+PONG|").await;
}

#[tokio::test]
async fn the_node_learns_the_tenant_of_each_update_and_listing() {
    let (stage, mut node) = start(|_| {});
    stage.tokens.replace(vec![token("one", &[Read]), token("other", &[Read])]).unwrap();
    let mut asked = Vec::new();
    for name in ["one", "other"] {
        for command in [format!("GET {name}"), "SCAN 0".to_owned()] {
            let mut client = stage.connect().await;
            client.check(&format!("AUTH {name}-secret|{command}|"), "+OK|").await;
            asked.push((node.next().await, client));
        }
    }
    let tenants = Vec::from_iter(asked.iter().map(|(asked, _)| asked.answer.tenant().index()));
    assert_eq!(tenants, [1, 1, 2, 2]);
}

#[tokio::test]
async fn a_stop_closes_idle_connections_and_answers_the_commands_in_progress() {
    let (stage, mut node) = start(|settings| settings.shutdown_grace = Duration::from_secs(600));
    let (mut idle, mut busy) = (stage.connect().await, stage.connect().await);
    idle.check("PING|", "+PONG|").await;
    busy.send("SET k 1|").await;
    let asked = node.next().await;
    stage.stop.send_replace(true);
    assert_eq!(idle.drain().await, 0);
    busy.send("SET k 2|").await;
    node.serve(asked);
    busy.expect("+OK|-TRYAGAIN stopping (the node is stopping)|").await;
    assert_eq!(busy.drain().await, 0);
    drop(busy);
    soon(stage.server).await.unwrap();
    assert!(node.arrived().await.is_empty());
}

#[tokio::test]
async fn a_stop_refuses_the_commands_that_are_on_their_way() {
    let (stage, mut node) = start(|settings| settings.shutdown_grace = Duration::from_secs(600));
    let (mut idle, mut queuing) = (stage.connect().await, stage.connect().await);
    idle.check("PING|", "+PONG|").await;
    queuing.check("MULTI|SET k 1|", "+OK|+QUEUED|").await;
    // The listener shares this thread, and runs only when the test waits.
    let mut unaccepted = stage.send_before_accept("SET k 4|");
    stage.stop.send_replace(true);
    idle.send("SET k 2|SET k 3|").await;
    queuing.send("EXEC|").await;
    idle.expect("-ERR stopping (the node is stopping)|-TRYAGAIN stopping").await;
    queuing.expect("-EXECABORT Transaction discarded because of: TRYAGAIN stopping").await;
    unaccepted.expect("-TRYAGAIN stopping").await;
    for mut client in [idle, queuing, unaccepted] {
        assert_eq!(client.drain().await, 0);
    }
    soon(stage.server).await.unwrap();
    assert!(node.arrived().await.is_empty());
}

#[tokio::test]
async fn a_stop_does_not_wait_for_a_client_that_keeps_sending() {
    let (stage, _node) = start(|settings| {
        settings.shutdown_grace = Duration::from_secs(600);
        settings.http.body_timeout = Duration::from_secs(600);
    });
    let mut sender = stage.connect().await;
    sender.check("PING|", "+PONG|").await;
    stage.stop.send_replace(true);
    // Each piece ends inside a command, so the connection is never idle.
    sender.send("PI").await;
    let (mut replies, mut commands) = sender.0.into_inner().into_split();
    tokio::spawn(async move { tokio::io::copy(&mut replies, &mut tokio::io::sink()).await });
    soon(async {
        while commands.write_all(b"NG\r\nPI").await.is_ok() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    soon(stage.server).await.unwrap();
}

#[tokio::test]
async fn a_stop_answers_a_command_that_has_no_plan_yet() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send(&format!("EVALSHA {} 0|", "0".repeat(40))).await;
    let fetch = node.next().await;
    stage.stop.send_replace(true);
    fetch.answer(vec![Outcome::Value(None)]);
    client.expect("-NOSCRIPT").await;
}
