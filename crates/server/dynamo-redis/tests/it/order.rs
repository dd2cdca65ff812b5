//! The order of commands, and how they are joined into updates.

use dynamo_messages::{Reply, Request, Update};

use crate::stage::{Asked, Node, start};

/// Pipelines appends and gets on two keys, and returns whether every reply is the one of that order.
/// The node serves the updates that are in flight together from the last to the first.
async fn replies_follow_the_order_of_commands(serve: fn(&mut Node, Asked)) -> bool {
    let (stage, mut node) = start(|_| {});
    let (mut requests, mut expected) = (String::new(), String::new());
    let mut values = [String::new(), String::new()];
    for step in 0..1500_usize {
        let (key, digit) = (usize::from(step % 7 == 0), step % 10);
        let value = &mut values[key];
        if step % 50 == 49 {
            requests += &format!("GET {key}|");
            expected += &format!("${}|{value}|", value.len());
        } else {
            *value += &digit.to_string();
            requests += &format!("APPEND {key} {digit}|");
            expected += &format!(":{}|", value.len());
        }
    }
    tokio::spawn(async move {
        loop {
            let first = node.next().await;
            let later = node.arrived().await;
            later.into_iter().rev().chain([first]).for_each(|asked| serve(&mut node, asked));
        }
    });
    let mut client = stage.connect().await;
    client.send(&requests).await;
    client.lines(expected.matches('|').count()).await == expected
}

#[tokio::test]
async fn the_commands_of_one_key_run_in_their_order_reads_included() {
    assert!(replies_follow_the_order_of_commands(Node::serve).await);
}

/// The planted bug: the commands of an update reach the node with the first two swapped.
#[tokio::test]
async fn that_check_finds_a_listener_that_reorders_the_commands_of_one_key() {
    fn reordered(node: &mut Node, asked: Asked) {
        let Update { name, mut commands, .. } = asked.update().clone();
        let second = commands.len().min(2) - 1;
        commands.swap(0, second);
        let mut outcomes: Vec<_> = commands.iter().map(|one| node.run(&name, one)).collect();
        outcomes.swap(0, second);
        asked.answer(outcomes);
    }
    assert!(!replies_follow_the_order_of_commands(reordered).await);
}

#[tokio::test]
async fn commands_of_all_connections_wait_for_the_update_in_flight_and_form_the_next() {
    let (stage, mut node) = start(|_| {});
    let (mut first, mut second) = (stage.connect().await, stage.connect().await);
    first.send("APPEND k a|").await;
    let in_flight = node.next().await;
    // The update of another key shows that the listener has read the commands before it.
    for client in [&mut first, &mut second] {
        client.send("APPEND k b|GET k|GET other|").await;
        let other = node.next().await;
        assert_eq!(other.shape(), ("other", 1));
        node.serve(other);
    }
    node.serve(in_flight);
    let next = node.next().await;
    assert_eq!(next.shape(), ("k", 4));
    node.serve(next);
    first.expect(":1|:2|$2|ab|$-1|").await;
    second.expect(":3|$3|abb|$-1|").await;
}

#[tokio::test]
async fn a_transaction_is_one_update_for_each_key_even_where_the_window_is_one_step() {
    let (stage, mut node) = start(|settings| settings.redis.requests_max = 1);
    let mut client = stage.connect().await;
    client.send("MULTI|MSET a 1 b 2|PING|APPEND a 3|SET a|").await;
    client.check("EXEC|", "+OK|+QUEUED|+QUEUED|+QUEUED|-ERR wrong number").await;
    client.expect("-EXECABORT").await;
    client.send("MULTI|MSET a 1 b 2|PING|APPEND a 3|SET a 1 NO|MGET b a|EXEC|").await;
    for expected in [("a", 3), ("b", 2)] {
        let asked = node.next().await;
        assert_eq!(asked.shape(), expected);
        node.serve(asked);
    }
    client.lines(6).await;
    client.expect("*5|+OK|+PONG|:2|-ERR syntax error|*2|$1|2|$2|13|").await;
}

#[tokio::test]
async fn a_listing_waits_for_earlier_commands_and_later_ones_wait_for_it() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send("SET a 1|SCAN 5 MATCH user:*|GET b|").await;
    let set = node.next().await;
    assert!(node.arrived().await.is_empty());
    node.serve(set);
    let scan = node.next().await;
    let Request::ListFrom { after, prefix, .. } = &scan.request else { panic!() };
    assert_eq!((after.unwrap().0 + 1, &prefix[..]), (5 << 75, &b"user:"[..]));
    assert!(node.arrived().await.is_empty());
    scan.reply(Reply::Listed { keys: Vec::new(), next: Some(dynamo_types::Position(7 << 75)) });
    let get = node.next().await;
    node.serve(get);
    client.expect("+OK|*2|$1|7|*0|$-1|").await;
}

#[tokio::test]
async fn a_pipeline_takes_no_more_places_than_there_are_and_leaves_others_their_first_command() {
    let (stage, mut node) = start(|settings| settings.redis.requests_max = 3);
    let (mut greedy, mut modest) = (stage.connect().await, stage.connect().await);
    greedy.send("MGET a b c d e f g|").await;
    let mut held = vec![node.next().await];
    held.extend(node.arrived().await);
    assert_eq!(held.len(), 4);
    modest.send("GET z|").await;
    assert_eq!(node.next().await.shape(), ("z", 1));
}
