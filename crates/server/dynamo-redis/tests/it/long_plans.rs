//! Requests with so many keys that another thread plans them.

use crate::stage::{start, start_serving, with_large_word};

/// `EXISTS` of the key `k`, and of 6,000 missing keys.
fn long_exists() -> String {
    format!("EXISTS k{}|", String::from_iter((0..6_000).map(|key| format!(" {key}"))))
}

#[tokio::test]
async fn a_long_command_keeps_its_place_in_a_pipeline_and_the_state_of_its_connection() {
    let stage = start_serving(|_| {});
    let (mut client, exists) = (stage.connect().await, long_exists());
    client.check("CLIENT SETNAME me|SELECT 3|", "+OK|+OK|").await;
    client.send(&format!("{exists}SET k v|{exists}{exists}GET k|CLIENT GETNAME|")).await;
    client.expect(":0|+OK|:1|:1|$1|v|$2|me|").await;
}

#[tokio::test]
async fn a_long_transaction_ends_and_leaves_its_database_selected() {
    let stage = start_serving(|_| {});
    let mut client = stage.connect().await;
    client.send(&format!("MULTI|SELECT 3|SET k v|{}EXEC|", long_exists())).await;
    client.expect("+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|+OK|:1|").await;
    client.check("EXEC|", "-ERR EXEC without MULTI").await;
    client.send("CLIENT INFO|").await;
    assert!(client.lines(2).await.contains(" db=3 "));
}

#[tokio::test]
async fn a_long_command_without_room_for_its_plan_is_refused() {
    let (stage, mut node) = start(|settings| settings.bytes_in_flight_max = 3 << 20);
    let (mut other, mut client) = (stage.connect().await, stage.connect().await);
    other.send(&with_large_word(&["SET", "k"], 900_000)).await;
    let _held = node.next().await;
    client.check(&long_exists(), "-TRYAGAIN overloaded").await;
    client.check("PING|", "+PONG|").await;
}
