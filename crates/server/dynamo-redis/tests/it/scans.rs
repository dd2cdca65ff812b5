//! The cursors of `SCAN`.

use dynamo_messages::{ListedKey, Reply, Request};
use dynamo_types::{Bucket, Key, Position};

use crate::stage::{Node, start};

/// Answers the next listing, and returns the position after which it began.
async fn list(node: &mut Node, keys: &[&Key], next: Option<Position>) -> Option<Position> {
    let asked = node.next().await;
    let Request::ListFrom { after, .. } = asked.request else { panic!("{:?}", asked.request) };
    let keys = keys.iter().map(|key| ListedKey { key: (*key).clone(), kind: None }).collect();
    asked.reply(Reply::Listed { keys, next });
    after
}

#[tokio::test]
async fn a_cursor_fits_a_double_and_skips_no_key_that_shares_its_bits() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    let key = Key::new("k").unwrap();
    let position = Position::of(&Bucket::redis(0), &key);
    let cursor = position.0 >> (128 - 53);

    client.send("SCAN 0|").await;
    assert_eq!(list(&mut node, &[&key], Some(position)).await, None);
    client.expect(&format!("*2|${}|{cursor}|*0|", cursor.to_string().len())).await;

    // The first page ends within the cursor's range again, so the listener reads on.
    client.send(&format!("SCAN {cursor}|")).await;
    let after = list(&mut node, &[&key], Some(position)).await;
    assert_eq!(after, Some(Position((cursor << (128 - 53)) - 1)));
    assert_eq!(list(&mut node, &[], None).await, Some(position));
    client.expect("*2|$1|0|*1|$1|k|").await;
}

#[tokio::test]
async fn a_cursor_of_64_bits_goes_on_where_it_points() {
    let (stage, mut node) = start(|_| {});
    let mut client = stage.connect().await;
    client.send(&format!("SCAN {}|", 1u64 << 63)).await;
    let after = list(&mut node, &[], Some(Position(u128::MAX))).await;
    assert_eq!(after, Some(Position(u128::MAX / 2)));
    client.expect(&format!("*2|$16|{}|*0|", (1u64 << 53) - 1)).await;
}
