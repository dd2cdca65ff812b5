//! What clients are told when the cluster fails an update.

use std::time::Duration;

use dynamo_datatypes::{CommandError, Outcome};
use dynamo_messages::Failure;

use crate::stage::start;

const TOO_FEW: Failure = Failure::NotEnoughReplicas { reached: 1, needed: 2 };
const UNKNOWN: Failure = Failure::OutcomeUnknown { reached: 1, needed: 2 };

#[tokio::test]
async fn a_client_is_told_to_try_again_only_if_it_would_repeat_nothing_that_may_have_run() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    for (request, failure, expected) in [
        ("INCR k|", TOO_FEW, "-TRYAGAIN not-enough-replicas (reached 1 of 2"),
        ("INCR k|", UNKNOWN, "-ERR outcome-unknown (1 of 2"),
        ("INCR k|PING|", TOO_FEW, "-ERR not-enough-replicas"),
        ("MULTI|INCR k|EXEC|", TOO_FEW, "+PONG|+OK|+QUEUED|*1|-ERR not-enough-replicas"),
    ] {
        client.send(request).await;
        node.next().await.fail(failure);
        client.expect(expected).await;
    }
}

#[tokio::test]
async fn a_command_on_several_keys_names_the_key_that_failed() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send("MSET a 1 b 2|").await;
    let (a, b) = (node.next().await, node.next().await);
    node.serve(a);
    b.fail(TOO_FEW);
    let error = client.lines(1).await;
    assert!(error.starts_with("-ERR outcome-unknown") && error.contains("at key 'b'"), "{error}");
}

#[tokio::test]
async fn a_full_disk_fails_only_the_writes_of_a_joined_update() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send("GET k|SET k 1|DEL k|").await;
    for _ in 0..4 {
        let asked = node.next().await;
        if asked.update().commands.iter().all(|one| one.is_read() || one.is_removal()) {
            node.serve(asked);
        } else {
            asked.fail(Failure::StorageFull);
        }
    }
    client.expect("$-1|-ERR storage-full").await;
    client.expect(":0|").await;
}

#[tokio::test]
async fn an_update_of_unknown_outcome_is_not_sent_again_and_overdue_commands_fail_behind_it() {
    let (stage, mut node) = start(|settings| settings.timing.request_timeout = Duration::ZERO);
    let mut client = stage.connect().await;
    client.send("INCR k|GET k|").await;
    let joined = node.next().await;
    client.send("INCR k|GET other|").await;
    let other = node.next().await;
    node.serve(other);
    joined.fail(UNKNOWN);
    for expected in ["-ERR outcome-unknown", "-ERR not-enough", "-ERR not-enough", "$-1|"] {
        client.expect(expected).await;
    }
    assert!(node.arrived().await.is_empty());
}

#[tokio::test]
async fn overloaded_and_postponed_commands_are_sent_again_without_the_client() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send("APPEND k a|APPEND k b|GET k|").await;
    node.next().await.fail(Failure::Overloaded { retry_after_ms: 1 });
    let postponed = Outcome::Failed(CommandError::Postponed);
    node.next().await.answer(vec![Outcome::Integer(7), postponed.clone(), postponed]);
    let rest = node.next().await;
    assert_eq!(rest.shape(), ("k", 2));
    node.serve(rest);
    client.expect(":7|:1|$1|b|").await;
}
