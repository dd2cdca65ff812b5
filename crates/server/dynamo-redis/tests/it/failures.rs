//! What clients are told when the cluster fails an update.

use std::time::Duration;

use dynamo_datatypes::{CommandError, Outcome};
use dynamo_messages::{Failure, Reply, Updated};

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
    let read = node.next().await;
    assert!(read.update().is_read());
    node.serve(read);
    for expected in ["-ERR outcome-unknown", "$-1|", "-ERR not-enough", "$-1|"] {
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

#[tokio::test]
async fn a_read_outlives_an_update_of_unknown_outcome_unless_it_could_see_its_own_later_write() {
    let (stage, mut node) = start(|_| {});
    let (mut writer, mut reader) = (stage.connect().await, stage.connect().await);
    writer.send("SET k 1|").await;
    let first = node.next().await;
    // The request for another key shows that the commands before it are queued.
    for (client, request) in [(&mut reader, "GET k|GET a|"), (&mut writer, "GET k|INCR k|GET b|")] {
        client.send(request).await;
        let other = node.next().await;
        node.serve(other);
    }
    node.serve(first);
    node.next().await.fail(UNKNOWN);
    let read = node.next().await;
    assert_eq!(read.shape(), ("k", 1));
    node.serve(read);
    reader.expect("$1|1|").await;
    for expected in ["+OK|", "-ERR not-enough", "-ERR outcome-unknown"] {
        writer.expect(expected).await;
    }
}

#[tokio::test]
async fn the_writes_of_a_repeat_are_never_sent_again_and_no_read_shows_a_later_one() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send("GET k|APPEND k a|GET k|").await;
    let [lost, postponed] =
        [CommandError::ResultLost, CommandError::Postponed].map(Outcome::Failed);
    let mut repeat = Updated::new(vec![Outcome::Value(Some("a".into())), lost, postponed], None);
    repeat.is_repeat = true;
    node.next().await.reply(Reply::Updated(repeat));
    let rest = node.next().await;
    assert!(rest.update().is_read());
    node.serve(rest);
    for expected in ["-ERR not-enough", "-ERR outcome-unknown", "$-1|"] {
        client.expect(expected).await;
    }
}

#[tokio::test]
async fn an_error_has_a_bounded_length() {
    let (stage, mut node) = start(|_| {});
    let (mut client, long) = (stage.connect().await, "x".repeat(60_000));
    client.send("GET k|").await;
    let detail = long.clone();
    node.next().await.fail(Failure::Invalid { reason: dynamo_messages::Invalid::Option, detail });
    for script in
        [format!("#!{long}\n"), format!("#!lua {long}\n"), format!("#!lua flags={long}\n")]
    {
        client.send(&format!("*3|$4|EVAL|${}|{script}|$1|0|", script.len())).await;
    }
    for _ in 0..4 {
        let error = client.lines(1).await;
        assert!(
            error.starts_with("-ERR ") && error.contains("xxx") && error.len() < 4200,
            "{error:.200}"
        );
    }
}
