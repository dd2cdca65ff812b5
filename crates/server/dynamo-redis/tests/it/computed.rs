//! Commands whose reply the listener computes, and the bounds of that work.

use dynamo_datatypes::{Contents, Outcome, Snapshot};

use crate::stage::{start, start_serving, with_large_word};

fn holding(contents: Contents) -> Vec<Outcome> {
    vec![Outcome::Snapshot(Some(Snapshot { contents, expires_at: None }))]
}

#[tokio::test]
async fn a_transaction_shares_one_budget_and_a_pipeline_does_not() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    for (key, bytes) in [("a", 1500), ("b", 3000)] {
        client.check(&with_large_word(&["SET", key], bytes), "+OK|").await;
    }
    client.check("LCS a b|", "-ERR value-too-large").await;
    client.check("LCS a a LEN|LCS a a LEN|RESET|", ":1500|:1500|+RESET|").await;
    client.check("MULTI|LCS a a LEN|LCS a a LEN|", "+OK|+QUEUED|+QUEUED|").await;
    client.check("EXEC|", "*2|:1500|-ERR value-too-large").await;
}

#[tokio::test]
async fn repeated_random_members_are_bounded_by_their_number_and_their_bytes() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    for (count, bytes, expected) in [
        (-2, 1, "*2|$1|x|$1|x|"),
        (i64::MAX, 1, "*1|$1|x|"),
        (-i64::MAX, 1, "-ERR value-too-large"),
        (-100, 100_000, "-ERR value-too-large"),
    ] {
        client.send(&format!("ZRANDMEMBER z {count}|")).await;
        node.next().await.answer(vec![Outcome::Scored(vec![("x".repeat(bytes).into(), 1.into())])]);
        client.expect(expected).await;
    }
}

#[tokio::test]
async fn a_union_weighs_sets_and_sorted_sets_up_to_the_budget() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    for (member, expected) in
        [("b".to_owned(), "*4|$1|b|$1|2|$1|a|$1|5|"), ("b".repeat(8 << 20), "-ERR value-too-large")]
    {
        client.send("ZUNION 2 set zset WEIGHTS 2 1 WITHSCORES|").await;
        for _ in 0..2 {
            let asked = node.next().await;
            let contents = match asked.shape().0 {
                "set" => Contents::Set(vec!["a".into(), member.clone().into()]),
                _ => Contents::SortedSet(vec![("a".into(), 3.into())]),
            };
            asked.answer(holding(contents));
        }
        client.expect(expected).await;
    }
}

#[tokio::test]
async fn a_form_that_needs_several_keys_aborts_its_transaction() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    for request in ["MSETNX a 1 b 2|", "SORT a STORE b|", "SORT_RO a BY weight:*|"] {
        client.check("MULTI|SET a 1|", "+OK|+QUEUED|").await;
        client.check(request, "-ERR unsupported").await;
        client.check("EXEC|", "-EXECABORT").await;
    }
    client.check("MSETNX a 1|SELECT 100|LCS a b|", ":1|+OK|-ERR unsupported").await;
}
