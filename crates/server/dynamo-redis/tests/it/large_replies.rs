//! Replies that would hold up the node, or outgrow its memory.

use bytes::Bytes;
use dynamo_datatypes::Outcome;
use dynamo_messages::Failure;

use crate::stage::{start, start_serving, with_large_word};

#[tokio::test]
async fn a_long_array_arrives_whole_and_before_the_next_reply() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.check(&with_large_word(&["SET", "k"], 700_000), "+OK|").await;
    let value = format!("$700000|{}|", "x".repeat(700_000));
    let expected = format!("*5|{value}{value}$-1|{value}{value}+PONG|");
    client.send("MGET k k none k k|PING|").await;
    assert!(client.lines(11).await == expected);
}

#[tokio::test]
async fn reads_that_alone_exhaust_the_memory_are_not_told_to_try_again() {
    let (stage, mut node) = start(|settings| settings.bytes_in_flight_max = 1 << 20);
    tokio::spawn(async move {
        loop {
            let asked = node.next().await;
            match asked.shape().0 {
                "held" => asked.answer(vec![Outcome::Value(Some(vec![0; 600_000].into()))]),
                _ => asked.fail(Failure::Overloaded { retry_after_ms: u32::MAX }),
            }
        }
    });
    let mut client = stage.connect().await;
    client.check("MGET held refused|", "-ERR value-too-large").await;
    client.check("MGET refused|", "-TRYAGAIN overloaded").await;
}

#[tokio::test]
async fn lists_of_members_share_an_update_only_if_they_are_short() {
    for (member_bytes, is_shared) in [(1, true), (2 << 20, false)] {
        let (stage, mut node) = start(|_| {});
        let mut client = stage.connect().await;
        client.send(&"SMEMBERS k|".repeat(40)).await;
        tokio::spawn(async move { client.drain().await });
        let (members, mut counts) =
            (Outcome::Members(vec![Bytes::from(vec![0; member_bytes])]), Vec::new());
        while counts.iter().sum::<usize>() < 40 {
            let asked = node.next().await;
            counts.push(asked.shape().1);
            let outcomes = vec![members.clone(); asked.shape().1];
            asked.answer(outcomes);
        }
        assert_eq!(counts.iter().any(|count| *count > 1), is_shared, "{counts:?}");
    }
}

#[tokio::test]
async fn long_arrays_in_a_transaction_arrive_whole() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.check(&with_large_word(&["SET", "k"], 700_000), "+OK|").await;
    let value = format!("$700000|{}|", "x".repeat(700_000));
    let array = format!("*3|{value}$-1|{value}");
    client
        .check("MULTI|MGET k none k|EXISTS k|MGET k none k|", "+OK|+QUEUED|+QUEUED|+QUEUED|")
        .await;
    client.send("EXEC|PING|").await;
    assert!(client.lines(15).await == format!("*3|{array}:1|{array}+PONG|"));
}

#[tokio::test]
async fn a_long_read_that_finds_no_memory_asks_for_no_further_keys() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    let keys: Vec<String> = (0..6000).map(|number| format!("k{number}")).collect();
    let request = format!("MGET {}|", keys.join(" "));
    let mut asked = 0;
    tokio::select! {
        () = client.check(&request, "-TRYAGAIN overloaded") => {}
        () = async {
            loop {
                node.next().await.fail(Failure::Overloaded { retry_after_ms: u32::MAX });
                asked += 1;
            }
        } => {}
    }
    assert!((1..=512).contains(&asked), "{asked}");
}

#[tokio::test]
async fn a_key_that_is_named_again_and_again_exists_each_time_and_is_deleted_once() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    let keys = " a none b a".repeat(100);
    client.check("SET a 1|SET b 1|", "+OK|+OK|").await;
    client.check(&format!("EXISTS{keys}|DEL{keys}|EXISTS{keys}|"), ":300|:2|:0|").await;
}

#[tokio::test]
async fn a_transaction_of_very_many_reports_is_refused() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.send(&format!("MULTI|{}EXEC|", "CLIENT INFO|".repeat(10_000))).await;
    client.lines(10_001).await;
    client.expect("-EXECABORT").await;
}
