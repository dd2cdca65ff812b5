//! How scripts and watched transactions share the updates of a key with other commands.

use dynamo_datatypes::{CommandError, Outcome};
use dynamo_messages::{Failure, Invalid};

use crate::stage::start;

fn encoded(reply: impl Into<Vec<u8>>) -> Outcome {
    Outcome::Value(Some(reply.into().into()))
}

#[tokio::test]
async fn a_cluster_that_refuses_scripts_serves_the_write_beside_one() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send("EVAL 'return 1' 1 k|SET k 1|").await;
    for commands in [2, 1] {
        let asked = node.next().await;
        assert_eq!(asked.shape(), ("k", commands));
        asked.fail(Failure::Invalid { reason: Invalid::Unsupported, detail: String::new() });
    }
    let set = node.next().await;
    node.serve(set);
    client.expect("-UNSUPPORTED").await;
    client.expect("+OK|").await;
}

#[tokio::test]
async fn a_script_waits_for_its_turn_and_is_never_sent_again_in_doubt() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send("EVAL 'return 1' 1 k|").await;
    node.next().await.answer(vec![Outcome::Failed(CommandError::Postponed)]);
    node.next().await.answer(vec![encoded(":1\r\n")]);
    client.expect(":1|").await;
    for (failure, code) in [
        (Failure::OutcomeUnknown { reached: 1, needed: 2 }, "-UNKNOWN "),
        (Failure::NotEnoughReplicas { reached: 1, needed: 2 }, "-ABORTED "),
        (Failure::StorageFull, "-ABORTED "),
    ] {
        client.send("EVAL 'return 1' 1 k|PING|").await;
        node.next().await.fail(failure);
        client.expect(code).await;
        client.expect("+PONG|").await;
    }
    assert!(node.arrived().await.is_empty());
}

#[tokio::test]
async fn the_replies_of_scripts_in_a_transaction_stay_within_the_memory_for_replies() {
    let (stage, mut node) = start(|settings| settings.bytes_in_flight_max = 4 << 20);
    let mut client = stage.connect().await;
    let scripts: String = (0..8).map(|key| format!("EVAL 'return 1' 1 {key}|")).collect();
    client.check(&format!("MULTI|{scripts}EXEC|"), &format!("+OK|{}", "+QUEUED|".repeat(8))).await;
    for _ in 0..8 {
        node.next().await.answer(vec![encoded(format!("+{}\r\n", "x".repeat(1 << 20)))]);
    }
    let replies = client.lines(9).await;
    assert!(replies.matches("-UNKNOWN ").count() >= 4, "{} bytes", replies.len());
}

#[tokio::test]
async fn a_watched_transaction_follows_no_large_read_and_holds_no_script_for_several_keys() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send("WATCH k|MULTI|SET k 1|EVAL 'return 1' 2 k other|EXEC|").await;
    node.next().await.answer(vec![encoded("digest")]);
    client.expect("+OK|+OK|+QUEUED|+QUEUED|-EXECABORT").await;

    client.send("WATCH k|GET k|MULTI|SET k 1|EXEC|").await;
    node.next().await.answer(vec![encoded("digest")]);
    node.next().await.answer(vec![Outcome::Value(None), encoded("digest")]);
    node.next().await.answer(vec![Outcome::Flag(true); 2]);
    client.expect("+OK|$-1|+OK|+QUEUED|*1|+OK|").await;
}
