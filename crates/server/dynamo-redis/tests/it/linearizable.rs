//! What the listener does differently in the databases 100 to 115.

use dynamo_config::access::BucketScope;
use dynamo_config::access::Permission::Admin;
use dynamo_datatypes::{CommandError, Outcome};
use dynamo_messages::{Failure, Invalid, Reply, Request};

use crate::access::token;
use crate::stage::{start, start_serving};

#[tokio::test]
async fn what_would_take_several_updates_is_refused_and_changes_nothing() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    for number in [16, 99, 116] {
        client.check(&format!("SELECT {number}|"), "-ERR DB index is out of range").await;
    }
    client.check("SELECT 100|MULTI|SET a 1|APPEND a 2|", "+OK|+OK|+QUEUED|+QUEUED|").await;
    client.check("EXEC|", "*2|+OK|:2|").await;
    for request in ["MSET a 3 b 3|", "MGET a b|", "DEL a b|", "RENAME a b|", "RENAMENX a b|"] {
        client.check(request, "-ERR unsupported").await;
    }
    for rest in ["SET b 3|", "DEL a b|", "DBSIZE|", "SELECT 0|SET a 3|", &"GET a|".repeat(256)] {
        let queued = "+QUEUED|".repeat(1 + rest.matches('|').count());
        client
            .check(&format!("MULTI|SET a 3|{rest}EXEC|"), &format!("+OK|{queued}-EXECABORT"))
            .await;
    }
    client.check("MGET a|GET b|SELECT 0|GET a|", "*1|$2|12|$-1|+OK|$-1|").await;
}

#[tokio::test]
async fn neither_an_unknown_write_nor_the_rest_of_a_transaction_is_sent_again() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.check("SELECT 100|SET a 1 NX|", "+OK|").await;
    node.next().await.fail(Failure::OutcomeUnknown { reached: 1, needed: 2 });
    client.expect("-ERR outcome-unknown (a linearizable bucket needs a majority").await;

    client.send("GET a|MULTI|SET a 2|GET a|EXEC|").await;
    let read = node.next().await;
    assert_eq!(read.shape(), ("a", 1), "its outcome could leave the transaction no room");
    node.serve(read);
    node.next().await.answer(vec![Outcome::Flag(true), Outcome::Failed(CommandError::Postponed)]);
    client.expect("$-1|+OK|+QUEUED|+QUEUED|*2|-ERR outcome-unknown").await;
    assert!(node.arrived().await.is_empty());
}

#[tokio::test]
async fn an_update_that_a_limit_has_undone_is_split_until_the_guilty_transaction_is_alone() {
    let (stage, mut node) = start(|_| {});
    let undone = |count| vec![Outcome::Failed(CommandError::TooLarge); count];
    let mut client = stage.connect().await;
    client.check("SELECT 100|MULTI|SET a 1|APPEND a 2|EXEC|", "+OK|+OK|+QUEUED|+QUEUED|").await;
    node.next().await.answer(undone(2));
    client.expect("*2|-ERR value-too-large").await;

    let mut client = stage.connect().await;
    client.check("SELECT 100|SET b 1|APPEND b 2|", "+OK|").await;
    node.next().await.answer(undone(2));
    for outcome in [Outcome::Flag(true), Outcome::Failed(CommandError::TooLarge)] {
        let alone = node.next().await;
        assert_eq!(alone.shape(), ("b", 1));
        alone.answer(vec![outcome]);
    }
    client.expect("+OK|-ERR").await;
}

#[tokio::test]
async fn flushall_passes_over_databases_that_the_token_or_the_format_lacks() {
    let (stage, mut node) = start(|_| {});
    let scope = BucketScope::parse(&["@redis-*", "@:redis-3"]).unwrap();
    stage.tokens.replace(vec![token("app", &[Admin]).limited_to(scope)]).unwrap();
    let mut client = stage.connect().await;
    client.check("AUTH app-secret|", "+OK|").await;
    for (failure, expected) in [
        (Failure::Invalid { reason: Invalid::Unsupported, detail: String::new() }, "+OK|"),
        (Failure::NotEnoughReplicas { reached: 1, needed: 2 }, "-ERR outcome-unknown"),
    ] {
        client.send("FLUSHALL|").await;
        for _ in 0..16 {
            node.next().await.reply(Reply::KeysDeleted { deleted: 0, next: None });
        }
        let last = node.next().await;
        assert!(
            matches!(&last.request, Request::DeleteKeys { bucket, .. } if bucket.as_str() == "@:redis-3")
        );
        last.fail(failure);
        client.expect(expected).await;
    }
}

#[tokio::test]
async fn a_flush_settles_for_a_majority_only_if_replicas_are_missing() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    let missing = || Reply::Failed(Failure::NotEnoughReplicas { reached: 1, needed: 2 });
    let done = Reply::KeysDeleted { deleted: 1, next: None };
    for (last, expected) in [(done, "+OK|"), (missing(), "-ERR outcome-unknown")] {
        client.send("FLUSHDB|").await;
        for (r, reply) in [(None, missing()), (Some(2), last)] {
            let asked = node.next().await;
            assert!(
                matches!(&asked.request, Request::DeleteKeys { options, .. } if options.r == r)
            );
            asked.reply(reply);
        }
        client.expect(expected).await;
    }
}
