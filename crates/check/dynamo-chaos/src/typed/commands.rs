//! Sends changes as Redis commands, and reads keys. An element is its own value in a hash, and its
//! own score in a sorted set.

use std::collections::BTreeSet;
use std::fmt::Debug;

use anyhow::{Result, ensure};

use super::history::{Change, Contents, Element, KeyHistory, Kind};
use crate::calls::Failure;
use crate::redis::{self, Connection, Value, numbers};

/// No run lasts until such a deadline.
const RENEWAL_SECONDS: u32 = 86_400;

/// Returns the elements that the change has removed.
pub(super) async fn send(
    connection: &mut Connection,
    (key, kind): (&str, Kind),
    change: Change,
) -> Result<BTreeSet<Element>, Failure> {
    let commands = Vec::from_iter(lines(key, kind, change).iter().map(redis::line));
    let mut replies = connection.pipeline(&commands).await.map_err(redis::lost)?;
    let odd = |what: &dyn Debug| Failure::Odd(format!("{what:?}"));
    let [seen, reply] = match (change, replies.pop().expect("each command has a reply")) {
        (Change::Delete, Value::Array(both)) => both.try_into().map_err(|all| odd(&all))?,
        (_, reply) => [Value::Nil, reply],
    };
    match (change, redis::answer(reply)?) {
        (Change::Remove(element), Value::Int(1)) => Ok(BTreeSet::from([element])),
        (Change::Add(_), reply @ Value::Int(..=0 | 2..)) => Err(odd(&reply)),
        (_, Value::Int(_) | Value::Okay) => {
            numbers(seen).map(BTreeSet::from_iter).map_err(|error| odd(&error.to_string()))
        }
        (_, reply) => Err(odd(&reply)),
    }
}

pub(super) async fn read(connection: &mut Connection, key: &KeyHistory) -> Result<Contents> {
    let reply = connection.call(redis::line(reading(&key.name, key.kind))).await?;
    if key.kind.counts() {
        let count: Option<i64> = redis::from_redis_value(reply)?;
        return Ok(Contents { count: count.unwrap_or(0), ..Contents::default() });
    }
    let numbers = numbers(reply)?;
    let has_pairs = matches!(key.kind, Kind::Hash | Kind::SortedSet);
    let are_twins = numbers.chunks(2).all(|pair| pair.first() == pair.last());
    ensure!(are_twins || !has_pairs, "a value or score is wrong: {numbers:?}");
    Ok(Contents { elements: numbers.into_iter().collect(), count: 0 })
}

fn reading(key: &str, kind: Kind) -> String {
    match kind {
        Kind::String | Kind::Counter => format!("GET {key}"),
        Kind::Set => format!("SMEMBERS {key}"),
        Kind::Hash => format!("HGETALL {key}"),
        Kind::SortedSet => format!("ZRANGE {key} 0 -1 WITHSCORES"),
        Kind::FieldCounter => format!("HGET {key} count"),
    }
}

fn lines(key: &str, kind: Kind, change: Change) -> Vec<String> {
    vec![match (change, kind) {
        (Change::Add(element), Kind::Set) => format!("SADD {key} {element}"),
        (Change::Add(element), Kind::Hash) => format!("HSET {key} {element} {element}"),
        (Change::Add(element), Kind::SortedSet) => format!("ZADD {key} {element} {element}"),
        (Change::Add(element), _) => format!("SET {key} {element}"),
        (Change::Remove(element), Kind::Hash) => format!("HDEL {key} {element}"),
        (Change::Remove(element), Kind::SortedSet) => format!("ZREM {key} {element}"),
        (Change::Remove(element), _) => format!("SREM {key} {element}"),
        (Change::Increment(amount), Kind::FieldCounter) => format!("HINCRBY {key} count {amount}"),
        (Change::Increment(amount), _) => format!("INCRBY {key} {amount}"),
        (Change::Renew, _) => format!("EXPIRE {key} {RENEWAL_SECONDS}"),
        // A transaction is atomic for its key, so the read shows what the delete removes.
        (Change::Delete, _) => {
            return vec!["MULTI".into(), reading(key, kind), format!("DEL {key}"), "EXEC".into()];
        }
    }]
}
