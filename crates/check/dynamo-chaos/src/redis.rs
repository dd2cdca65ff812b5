//! Operations as Redis commands, and the meaning of their replies.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, ensure};
use dynamo_testbed::redis::{Cmd, command, from_redis_value};
pub(crate) use dynamo_testbed::redis::{Connection, Value, line};
use tokio::time::timeout;

use crate::calls::{Failure, Key, Kind, Operation, Outcome, Precondition, Reply};

const CONNECT_WITHIN: Duration = Duration::from_millis(500);
/// Longer than a starting node's wait for its peers and its timeout of two seconds, so that the
/// nodes' errors are seen.
const REPLY_WITHIN: Duration = Duration::from_secs(6);
const RELEASE_SCRIPT: &str = r#"if redis.call("get",KEYS[1]) == ARGV[1] then return redis.call("del",KEYS[1]) else return 0 end"#;

/// Connects without a round trip, so the first command may arrive before the node reads any.
pub(crate) async fn connect(address: SocketAddr) -> Result<Connection> {
    Ok(timeout(CONNECT_WITHIN, Connection::open(address, REPLY_WITHIN)).await??)
}

/// Connects, and waits for the node to select a database. A paused node gives no connection.
pub(crate) async fn select(address: SocketAddr, database: u32) -> Result<Connection> {
    let mut connection = connect(address).await?;
    let reply = timeout(CONNECT_WITHIN, connection.call(command(("SELECT", database)))).await??;
    ensure!(reply == Value::Okay, "the node answers SELECT with {reply:?}");
    Ok(connection)
}

/// Sends operations in one pipeline, and returns the outcome of each.
pub(crate) async fn perform(
    connection: &mut Connection,
    requests: &[(Key, Operation)],
) -> Vec<Outcome> {
    let batches = Vec::from_iter(requests.iter().map(|(key, operation)| commands(key, *operation)));
    let mut values = match connection.pipeline(&batches.concat()).await {
        Ok(values) => values.into_iter(),
        Err(error) => return vec![Err(Failure::Lost(error.to_string())); requests.len()],
    };
    let outcomes = requests.iter().zip(batches).map(|((key, operation), batch)| {
        let last = values.nth(batch.len() - 1).expect("each command has a reply");
        reply(key.kind, *operation, last)
    });
    outcomes.collect()
}

fn commands(of: &Key, operation: Operation) -> Vec<Cmd> {
    use Operation::{Claim, Delete, DeleteIf, Get, Increment, Put, PutIf, Remove};
    let key = &of.name.key;
    vec![line(match (operation, of.kind) {
        (Get, Kind::Set) => format!("SMEMBERS {key}"),
        (Get, Kind::Hash) => format!("HGETALL {key}"),
        (Get, Kind::SortedSet) => format!("ZRANGE {key} 0 -1 WITHSCORES"),
        (Get, Kind::FieldCounter) => format!("HGET {key} count"),
        (Get, _) => format!("GET {key}"),
        (Put(element), Kind::Set) => format!("SADD {key} {element}"),
        (Put(element), Kind::Hash) => format!("HSET {key} {element} {element}"),
        (Put(element), Kind::SortedSet) => format!("ZADD {key} {element} {element}"),
        (Put(value), _) => format!("SET {key} {value}"),
        (PutIf(value, Precondition::Absent), _) => format!("SETNX {key} {value}"),
        (Claim(value, None), _) => format!("SET {key} {value} NX"),
        (Claim(value, Some(lease)), _) => format!("SET {key} {value} NX PX {}", lease.as_millis()),
        (Delete | DeleteIf(Precondition::Present), _) => format!("DEL {key}"),
        (Remove(element), Kind::Set) => format!("SREM {key} {element}"),
        (Remove(element), Kind::Hash) => format!("HDEL {key} {element}"),
        (Remove(element), Kind::SortedSet) => format!("ZREM {key} {element}"),
        (Remove(value), _) => {
            return vec![command(("EVAL", RELEASE_SCRIPT, 1, key.to_string(), value))];
        }
        (Operation::Take, _) => {
            let (read, delete) = (commands(of, Get), commands(of, Delete));
            return [vec![line("MULTI")], read, delete, vec![line("EXEC")]].concat();
        }
        (Increment(amount), Kind::FieldCounter) => format!("HINCRBY {key} count {amount}"),
        (Increment(1), _) => format!("INCR {key}"),
        (Increment(amount), _) => format!("INCRBY {key} {amount}"),
        (Operation::Expire(lifetime), _) => format!("EXPIRE {key} {}", lifetime.as_secs()),
        (Operation::TimeToLive, _) => format!("PTTL {key}"),
        (PutIf(..) | DeleteIf(_), _) => unreachable!("Redis has no command for {operation:?}"),
    })]
}

/// Interprets a reply. It is odd unless the command can have a reply of that form.
fn reply(kind: Kind, operation: Operation, value: Value) -> Outcome {
    use Operation::{Claim, Delete, DeleteIf, Expire, Get, Put, PutIf, Remove, TimeToLive};
    let is_collection = matches!(kind, Kind::Set | Kind::Hash | Kind::SortedSet);
    match (operation, value) {
        (_, Value::ServerError(error)) => {
            Err(Failure::of_problem(error.details().unwrap_or_default().to_owned()))
        }
        (Get, Value::Nil) if !is_collection => Ok(Reply::showing([])),
        (Get, Value::BulkString(value)) if !is_collection => Reply::parse([value]),
        (Get, words @ Value::Array(_)) if is_collection => {
            let mut reply =
                Reply::parse(from_redis_value::<Vec<String>>(words).map_err(Failure::odd)?)?;
            if kind != Kind::Set {
                if reply.values.chunks(2).any(|pair| pair.len() < 2 || pair[0] != pair[1]) {
                    return Err(Failure::Odd(format!(
                        "a value or score is wrong: {:?}",
                        reply.values
                    )));
                }
                reply.values.dedup();
            }
            Ok(reply)
        }
        (Put(_) | Claim(..), Value::Okay) if !is_collection => Ok(Reply::applied(true)),
        (Claim(..), Value::Nil) | (TimeToLive, Value::Int(-2)) => Ok(Reply::applied(false)),
        (Put(_), Value::Int(count @ 0..=1)) if is_collection => Ok(Reply::applied(count == 1)),
        (PutIf(..) | Delete | DeleteIf(_) | Remove(_) | Expire(_), Value::Int(count @ 0..=1)) => {
            Ok(Reply::applied(count == 1))
        }
        (Operation::Take, Value::Array(both)) => {
            let [seen, deleted] = both.try_into().map_err(Failure::odd)?;
            let is_applied = reply(kind, Delete, deleted)?.is_applied;
            // The delete has run, so an error of the read must not count as a refusal.
            Ok(Reply { is_applied, ..reply(kind, Get, seen).map_err(Failure::odd)? })
        }
        (Operation::Increment(_), Value::Int(sum)) => Ok(Reply::showing([sum])),
        (TimeToLive, Value::Int(ms @ -1..)) => {
            let lifetime = u64::try_from(ms).ok().map(Duration::from_millis);
            Ok(Reply { lifetime, ..Reply::applied(true) })
        }
        (_, odd) => Err(Failure::odd(odd)),
    }
}
